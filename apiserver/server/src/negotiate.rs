//! In which form an answer is wanted, and in which one a body came.

pub(crate) mod accept;
pub(crate) mod yaml;

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use quorate_api::codec::{cbor, json, protobuf};
use quorate_api::name::Gvk;
use quorate_api::resource::Resource;
use quorate_api::schema;
use quorate_api::status::{Details, Reason, Status};
use quorate_apiserver_registry::table::MetaVersion;
use serde_json::Value;

use accept::{Alternative, alternatives};

pub const JSON: &str = "application/json";
pub const YAML: &str = "application/yaml";
pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub const CBOR: &str = "application/cbor";
const PROTOBUF_STREAM: &str = "application/vnd.kubernetes.protobuf;stream=watch";
const CBOR_STREAM: &str = "application/cbor-seq";
pub(crate) const JSON_PATCH: &str = "application/json-patch+json";
pub(crate) const MERGE_PATCH: &str = "application/merge-patch+json";
pub(crate) const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";
pub(crate) const APPLY_YAML: &str = "application/apply-patch+yaml";
pub(crate) const APPLY_CBOR: &str = "application/apply-patch+cbor";

// Each in the order in which upstream names them.
pub(crate) const MEDIA_TYPES: [&str; 4] = [JSON, YAML, PROTOBUF, CBOR];
pub(crate) const STREAM_TYPES: [&str; 3] = ["application/json;stream=watch", PROTOBUF_STREAM, CBOR_STREAM];
pub(crate) const PATCH_TYPES: [&str; 5] = [JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH, APPLY_YAML, APPLY_CBOR];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Encoding {
    Json,
    Yaml,
    Protobuf,
    Cbor,
}

impl Encoding {
    pub const ALL: [Self; 4] = [Self::Json, Self::Yaml, Self::Protobuf, Self::Cbor];

    pub fn media_type(self) -> &'static str {
        match self {
            Self::Json => JSON,
            Self::Yaml => YAML,
            Self::Protobuf => PROTOBUF,
            Self::Cbor => CBOR,
        }
    }

    /// The content type of a watch; 406 for YAML, which has no form as a stream.
    pub(crate) fn stream_type(self) -> Result<&'static str, Status> {
        match self {
            Self::Json => Ok(JSON),
            Self::Yaml => Err(Status::not_acceptable(&STREAM_TYPES)),
            Self::Protobuf => Ok(PROTOBUF_STREAM),
            Self::Cbor => Ok(CBOR_STREAM),
        }
    }

    /// The encoding of a body with this content type; no header means JSON.
    pub(crate) fn of_body(headers: &HeaderMap) -> Result<Self, Status> {
        let Some(header) = headers.get(CONTENT_TYPE).filter(|value| !value.is_empty()) else { return Ok(Self::Json) };
        let named = media_type(header.to_str().unwrap_or_default());
        let found = Self::ALL.into_iter().find(|encoding| encoding.media_type().eq_ignore_ascii_case(named));
        found.ok_or_else(|| Status::unsupported_media_type(&MEDIA_TYPES))
    }

    /// The best one for an answer that has no other form.
    pub(crate) fn accepted(accept: Option<&HeaderValue>) -> Option<Self> {
        Self::accepted_as(accept, [""; 3])
    }

    /// That of [`Output::negotiate`].
    pub(crate) fn of_any_form(accept: Option<&HeaderValue>) -> Option<Self> {
        alternatives(accept).iter().find_map(Output::of).map(|output| output.encoding)
    }

    /// The best one in which the answer is wanted as this group, version and kind.
    pub(crate) fn accepted_as(accept: Option<&HeaderValue>, target: [&str; 3]) -> Option<Self> {
        alternatives(accept).iter().filter(|wanted| wanted.target() == target).find_map(Self::of)
    }

    fn of(wanted: &Alternative<'_>) -> Option<Self> {
        let encoding = Self::ALL.into_iter().find(|encoding| wanted.covers(encoding.media_type()))?;
        let streams = wanted.parameter("stream").is_none_or(|stream| stream == "watch" && encoding != Self::Yaml);
        (streams && wanted.parameter("sv").is_none_or(|version| version == "v1")).then_some(encoding)
    }

    /// Writes an object that names its kind; 406 if that has no form in protobuf.
    pub fn encode(self, object: &Value) -> Result<Vec<u8>, Status> {
        match self {
            Self::Json => Ok(json::encode_canonical(object)),
            Self::Yaml => Ok(yaml::document(object)),
            Self::Cbor => Ok(cbor::encode(object)),
            Self::Protobuf => {
                let (version, kind) = (object["apiVersion"].as_str(), object["kind"].as_str().unwrap_or_default());
                // The discovery of the core group names no version.
                let schema = schema::for_version_kind(version.unwrap_or("v1"), kind);
                let schema = schema.ok_or_else(|| Status::not_acceptable(&[JSON, YAML, CBOR]))?;
                let gvk = Gvk::from_type_fields(version.unwrap_or_default(), kind).map_err(Status::internal)?;
                protobuf::encode(&gvk, schema, object).map_err(Status::internal)
            }
        }
    }
}

pub(crate) fn not_acceptable() -> Status {
    Status::not_acceptable(&MEDIA_TYPES)
}

/// The shape of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    Object,
    /// A table for printing, in `meta.k8s.io/v1` or `v1beta1`.
    Table(MetaVersion),
    /// Only type and metadata.
    Partial(MetaVersion),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Output {
    pub form: Form,
    pub encoding: Encoding,
    /// `drop=metadata.managedFields` (KEP-5958); other fields that it names are sent.
    pub drops_managed_fields: bool,
}

impl Output {
    pub(crate) const PLAIN_JSON: Self =
        Self { form: Form::Object, encoding: Encoding::Json, drops_managed_fields: false };

    /// The best form that the caller accepts. `convertible` is false for answers that are no API objects with metadata.
    pub fn negotiate(headers: &HeaderMap, convertible: bool) -> Result<Self, Status> {
        let mut offers = alternatives(headers.get(ACCEPT)).into_iter().filter_map(|wanted| Self::of(&wanted));
        offers.find(|output| convertible || output.form == Form::Object).ok_or_else(not_acceptable)
    }

    /// Of custom objects only the metadata have a form in protobuf.
    pub(crate) fn of_custom(headers: &HeaderMap) -> Result<Self, Status> {
        let mut offers = alternatives(headers.get(ACCEPT)).into_iter().filter_map(|wanted| Self::of(&wanted));
        offers
            .find(|output| (output.form, output.encoding) != (Form::Object, Encoding::Protobuf))
            .ok_or_else(not_acceptable)
    }

    fn of(wanted: &Alternative<'_>) -> Option<Self> {
        let encoding = Encoding::of(wanted)?;
        let drops_managed_fields = wanted
            .parameter("drop")
            .is_some_and(|fields| fields.split('+').any(|field| field == "metadata.managedFields"));
        let (version, kind) = match wanted.target() {
            ["", "", ""] => return Some(Self { form: Form::Object, encoding, drops_managed_fields }),
            ["meta.k8s.io", "v1", kind] => (MetaVersion::V1, kind),
            ["meta.k8s.io", "v1beta1", kind] => (MetaVersion::V1Beta1, kind),
            _ => return None,
        };
        let form = match (kind, encoding) {
            ("Table", Encoding::Json | Encoding::Yaml) => Form::Table(version),
            ("PartialObjectMetadata" | "PartialObjectMetadataList", _) => Form::Partial(version),
            _ => return None,
        };
        Some(Self { form, encoding, drops_managed_fields })
    }
}

/// 406 in the words of upstream's router, which looks at nothing but the types, ahead of any verb.
pub(crate) fn check_route(headers: &HeaderMap, may_stream: bool) -> Result<(), Status> {
    let produced = || MEDIA_TYPES.into_iter().chain(STREAM_TYPES.into_iter().filter(|_| may_stream));
    if alternatives(headers.get(ACCEPT)).iter().any(|wanted| produced().any(|name| wanted.routes_to(name))) {
        return Ok(());
    }
    let message =
        format!("406: Not Acceptable\n\nAvailable representations: {}", produced().collect::<Vec<_>>().join(", "));
    Err(Status::failure(Reason::NotAcceptable, message).with_details(Details::default()))
}

/// 415 in the words of upstream's router.
pub(crate) fn check_patch_type(media_type: &str) -> Result<(), Status> {
    if PATCH_TYPES.contains(&media_type) {
        return Ok(());
    }
    Err(Status::failure(Reason::UnsupportedMediaType, "415: Unsupported Media Type").with_details(Details::default()))
}

/// 406 if the metadata of one object are wanted of a list, or the other way round.
pub(crate) fn check_number(headers: &HeaderMap, resource: &Resource, is_list: bool) -> Result<(), Status> {
    let chosen = alternatives(headers.get(ACCEPT)).into_iter().find(|wanted| Output::of(wanted).is_some());
    let (wanted, what, kind) = match (chosen.map(|wanted| wanted.target()), is_list) {
        (Some([.., wanted @ "PartialObjectMetadata"]), true) => (wanted, "a list", &resource.list_kind),
        (Some([.., wanted @ "PartialObjectMetadataList"]), false) => (wanted, "not a list", &resource.kind),
        _ => return Ok(()),
    };
    let package = go_package(&resource.storage.group);
    let message = format!("you requested {wanted}, but the requested object is {what} (*{package}.{kind})");
    Err(Status::failure(Reason::NotAcceptable, message))
}

/// The type without its parameters.
pub fn media_type(text: &str) -> &str {
    text.split(';').next().unwrap_or_default().trim()
}

/// A group's short name, as in upstream's code.
pub(crate) fn go_package(group: &str) -> &str {
    group.split('.').next().filter(|name| !name.is_empty()).unwrap_or("core")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(accept: &str, expected: Option<(Form, Encoding)>) {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_str(accept).unwrap());
        let got = Output::negotiate(&headers, true).ok().map(|output| (output.form, output.encoding));
        assert_eq!(got, expected, "{accept}");
    }

    #[test]
    fn what_clients_send() {
        let table = Form::Table(MetaVersion::V1);
        let partial = Form::Partial(MetaVersion::V1);
        check("", Some((Form::Object, Encoding::Json)));
        check(
            "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
            Some((table, Encoding::Json)),
        );
        check("application/vnd.kubernetes.protobuf,application/json", Some((Form::Object, Encoding::Protobuf)));
        check("application/json;q=0.9,application/cbor;q=1", Some((Form::Object, Encoding::Cbor)));
        check("*/*, application/yaml", Some((Form::Object, Encoding::Yaml)));
        check("application/cbor;as=Table;v=v1;g=meta.k8s.io", None);
        check("application/vnd.kubernetes.protobuf", Some((Form::Object, Encoding::Protobuf)));
        check(
            "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json",
            Some((partial, Encoding::Protobuf)),
        );
        check("*/*", Some((Form::Object, Encoding::Json)));
        check("application/yaml", Some((Form::Object, Encoding::Yaml)));
        check("application/json;q=0.5, application/yaml", Some((Form::Object, Encoding::Yaml)));
        check("text/html", None);
        check("application/json;as=Table;v=v9;g=meta.k8s.io", None);
    }

    #[test]
    fn a_table_of_what_has_no_metadata_is_refused() {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json;as=Table;v=v1;g=meta.k8s.io"));
        assert_eq!(Output::negotiate(&headers, false).unwrap_err().code, 406);
    }
}
