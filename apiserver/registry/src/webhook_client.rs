//! How a webhook is reached and spoken to; admission and conversion share it.

use quorate_api::quote::quote;
use quorate_api::url::Url;
use quorate_api::validate as names;
use serde_json::Value;

use super::defaulting::{default_value, with};
use super::lists::{contains, marked};
use super::rules::{At, Errors};

const HTTPS_PORT: i64 = 443;
const DESIRED: &str = "desired format: https://host[/path]";

pub(super) fn default(client: &mut Value) {
    with(client, "service", |service| default_value(service, "port", HTTPS_PORT));
}

pub(super) fn validate(client: &At<'_>, errors: &mut Errors) {
    let (address, service) = (client.field("url"), client.field("service"));
    if address.is_set() == service.is_set() {
        return errors.required(client, "exactly one of url or service is required");
    }
    if address.is_set() {
        return url(&address, errors);
    }
    // Upstream reports each of these two under the other's name.
    let (name, namespace) = (service.field("name"), service.field("namespace"));
    errors.need(&namespace.filed_under(&name));
    errors.need(&name.filed_under(&namespace));
    port(&service.field("port"), errors);
    path(&service.field("path"), errors);
}

pub(super) fn port(at: &At<'_>, errors: &mut Errors) {
    errors.invalid_each(at, names::port_number(at.number()).iter().map(|why| format!("port is not valid: {why}")));
}

fn path(at: &At<'_>, errors: &mut Errors) {
    if matches!(at.text(), "" | "/") {
        return;
    }
    let mut letters = at.text().chars();
    if letters.next() != Some('/') {
        errors.invalid(at, "must start with a '/'");
    }
    let rest = letters.as_str();
    for (index, segment) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
        match segment {
            "" => errors.invalid(at, format!("segment[{index}] may not be empty")),
            _ => errors.invalid_each(
                at,
                names::dns1123_subdomain(segment).iter().map(|why| format!("segment[{index}]: {why}")),
            ),
        }
    }
}

fn url(at: &At<'_>, errors: &mut Errors) {
    let url = match Url::parse(at.text()) {
        Ok(url) => url,
        Err(why) => {
            return errors
                .required(at, &format!("url must be a valid URL: parse {}: {why}; {DESIRED}", quote(at.text())));
        }
    };
    if !url.scheme.eq_ignore_ascii_case("https") {
        errors.invalid_value(
            at,
            url.scheme.to_lowercase(),
            format!("'https' is the only allowed URL scheme; {DESIRED}"),
        );
    }
    if url.host.is_empty() {
        errors.invalid_value(at, "", format!("host must be specified; {DESIRED}"));
    }
    if let Some(user) = url.user {
        errors.invalid_value(at, user, "user information is not permitted in the URL");
    }
    for (part, what) in [(url.fragment, "fragments"), (url.query, "query parameters")] {
        if !part.is_empty() {
            errors.invalid_value(at, part, format!("{what} are not permitted in the URL"));
        }
    }
}

/// The versions of the review that the webhook understands; `when_empty` is the detail if it names none.
pub(super) fn review_versions(list: &At<'_>, when_empty: &str, errors: &mut Errors) {
    if list.is_empty() {
        return errors.required(list, when_empty);
    }
    for (version, again) in marked(list, At::text) {
        if again {
            errors.invalid(&version, "duplicate version");
        } else {
            errors.invalid_each(&version, names::dns1035_label(version.text()));
        }
    }
    if !contains(list, "v1") && !contains(list, "v1beta1") {
        errors.invalid(list, "must include at least one of v1, v1beta1");
    }
}
