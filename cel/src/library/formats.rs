//! The named formats: `format.dns1123Label().validate(text)`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::validate::{
    label_value, name_is_dns_label, name_is_dns_subdomain, name_is_dns1035_label, qualified_name,
};

use super::time::Moment;
use super::{Row, network};
use crate::Value;
use crate::meter::no_overload;
use crate::price::Price::{Unit, Validate};
use crate::value::Opaque;

const CONSTRUCTORS: &str = "format.dns1123Label format.dns1123Subdomain format.dns1035Label format.dns1123LabelPrefix \
    format.dns1123SubdomainPrefix format.dns1035LabelPrefix format.qualifiedName format.labelValue format.uri \
    format.uuid format.byte format.date format.datetime";

pub(super) const ROWS: &[Row] = &[
    Row(CONSTRUCTORS, "() NamedFormat", Unit, |_, context| {
        named(context.name().trim_start_matches("format.")).map_or_else(no_overload, Ok)
    }),
    Row("format.named", "(string) ?NamedFormat", Unit, |args, _| Ok(Value::optional(named(args[0].text())))),
    Row("validate", "NamedFormat.(string) ?[string]", Validate, |args, _| {
        let Some(Opaque::Format(format)) = args[0].opaque() else { return no_overload() };
        let faults: Vec<_> = (format.faults)(args[1].text()).into_iter().map(Value::string).collect();
        Ok(Value::optional((!faults.is_empty()).then(|| Value::list(faults))))
    }),
];

#[derive(Debug)]
pub struct Format {
    name: &'static str,
    /// Validating costs as much as matching a pattern of this length.
    pub(crate) pattern_length: u64,
    faults: fn(&str) -> Vec<String>,
}

impl PartialEq for Format {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

const fn format(name: &'static str, pattern_length: u64, faults: fn(&str) -> Vec<String>) -> Format {
    Format { name, pattern_length, faults }
}

static FORMATS: [Format; 13] = [
    format("dns1123Label", 30, |text| name_is_dns_label(text, false)),
    format("dns1123Subdomain", 60, |text| name_is_dns_subdomain(text, false)),
    format("dns1035Label", 30, |text| name_is_dns1035_label(text, false)),
    format("dns1123LabelPrefix", 30, |text| name_is_dns_label(text, true)),
    format("dns1123SubdomainPrefix", 60, |text| name_is_dns_subdomain(text, true)),
    format("dns1035LabelPrefix", 30, |text| name_is_dns1035_label(text, true)),
    format("qualifiedName", 60, qualified_name),
    format("labelValue", 40, label_value),
    format("uri", 1103, |text| network::request_uri(text).err().into_iter().collect()),
    format("uuid", 70, |text| unless(is_uuid(text), "does not match the UUID format")),
    format("byte", 84, |text| unless(!text.is_empty() && STANDARD.decode(text).is_ok(), "invalid base64")),
    format("date", 71, |text| unless(Moment::parse(&format!("{text}T00:00:00Z")).is_some(), "invalid date")),
    format("datetime", 71, |text| unless(Moment::parse(&text.to_ascii_uppercase()).is_some(), "invalid datetime")),
];

fn named(name: &str) -> Option<Value<'static>> {
    FORMATS.iter().find(|format| format.name == name).map(|format| Opaque::Format(format).value())
}

fn unless(is_valid: bool, fault: &str) -> Vec<String> {
    if is_valid { Vec::new() } else { vec![fault.to_owned()] }
}

/// Each dash may be left out.
fn is_uuid(text: &str) -> bool {
    let rest = [8, 4, 4, 4, 12].into_iter().try_fold(text, |rest, length| {
        let (group, rest) = rest.split_at_checked(length)?;
        group.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| rest.strip_prefix('-').unwrap_or(rest))
    });
    rest == Some("") && !text.ends_with('-')
}
