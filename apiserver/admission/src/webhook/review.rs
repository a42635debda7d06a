//! AdmissionReview on the wire: the question, and what is believed of the answer.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_api::object::Object;
use quorate_api::status::{Details, Reason, Status};
use quorate_apiserver_outbound::{CallError, ConfigError};
use quorate_apiserver_registry::json::push_json;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::hook::Phase;
use crate::versioned_attributes::Shown;

const KIND: &str = "AdmissionReview";
const JSON_PATCH: &str = "JSONPatch";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V1beta1,
}

impl Version {
    pub(super) fn named(name: &Value) -> Option<Self> {
        match name.as_str()? {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1beta1),
            _ => None,
        }
    }

    fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1beta1 => "admission.k8s.io/v1beta1",
        }
    }
}

#[derive(Debug)]
pub(super) enum Verdict {
    Allowed { patch: Option<Value> },
    Denied(Status),
}

/// Why there is no verdict: what `failurePolicy` is about.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)")]
    NoVersion,
    #[error("could not get REST client: {0}")]
    NoClient(ConfigError),
    #[error("failed to call webhook: {0}")]
    Unreached(#[from] CallError),
    /// The call timed out early, so `failurePolicy: Ignore` does not apply.
    #[error(
        "earlier webhooks have used up the request's time (--admission-webhook-budget); fix or remove those that hang"
    )]
    BudgetSpent,
    #[error("failed to call webhook: {}", .0.message)]
    Refused(Status),
    #[error("failed to call webhook: {0}")]
    Unreadable(String),
    #[error("received invalid webhook response: {0}")]
    Invalid(String),
    #[error("received undecodable patch in webhook response: {0}")]
    Patch(serde_json::Error),
    #[error("unsupported patch type {0:?}")]
    PatchType(String),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    uid: &'a str,
    #[serde(flatten)]
    attributes: &'a Value,
    object: Option<&'a Map<String, Value>>,
    old_object: Option<&'a Map<String, Value>>,
}

pub(super) fn question(shown: &Shown<'_>, version: Version, uid: &str) -> Bytes {
    let [object, old_object] = [&shown.object, &shown.old].map(|one| one.as_deref().map(Object::as_map));
    let mut out = format!(r#"{{"kind":"{KIND}","apiVersion":"{}","request":"#, version.api_version()).into_bytes();
    push_json(&mut out, &Request { uid, attributes: shown.attributes(), object, old_object });
    out.extend_from_slice(b"}\n");
    out.into()
}

// Every field is optional, because webhooks that are not written in Go send `null` for what they leave out.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review {
    api_version: Option<String>,
    kind: Option<String>,
    response: Option<Answer>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Answer {
    uid: Option<String>,
    allowed: Option<bool>,
    status: Option<Refusal>,
    patch: Option<Octets>,
    patch_type: Option<String>,
    pub(super) audit_annotations: Option<BTreeMap<String, String>>,
    pub(super) warnings: Option<Vec<String>>,
}

/// Go reads bytes in both forms, and kube-rs sends the second.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Octets {
    Base64(String),
    Numbers(Vec<u8>),
}

#[derive(Debug, Default, Deserialize)]
struct Refusal {
    message: Option<String>,
    reason: Option<String>,
    code: Option<i32>,
    details: Option<Value>,
}

pub(super) fn answer(reply: &[u8], version: Version, phase: Phase, uid: &str) -> Result<Answer, Failure> {
    let review: Review = serde_json::from_slice(reply).map_err(|error| Failure::Unreadable(error.to_string()))?;
    let invalid = |why: &str| Err(Failure::Invalid(why.to_owned()));
    let Some(mut answer) = review.response else { return invalid("webhook response was absent") };
    answer.patch.take_if(|patch| patch.is_empty());
    // The older version promises none of what is checked below.
    if version == Version::V1beta1 {
        return Ok(Answer { patch: answer.patch.filter(|_| phase == Phase::Mutating), patch_type: None, ..answer });
    }
    let [answered, api_version, kind] =
        [&answer.uid, &review.api_version, &review.kind].map(|text| text.as_deref().unwrap_or_default());
    if answered != uid {
        return invalid(&format!("expected response.uid={uid:?}, got {answered:?}"));
    }
    let wanted = version.api_version();
    if (api_version, kind) != (wanted, KIND) {
        let slash = if api_version.contains('/') { "" } else { "/" };
        return invalid(&format!(
            "expected webhook response of {wanted}, Kind={KIND}, got {slash}{api_version}, Kind={kind}"
        ));
    }
    match (phase, &answer.patch, answer.patch_type.as_deref()) {
        (Phase::Validating, Some(_), _) => invalid("validating webhook may not return response.patch"),
        (Phase::Validating, _, Some(_)) => invalid("validating webhook may not return response.patchType"),
        (_, Some(_), None) => invalid("webhook returned response.patch but not response.patchType"),
        (_, None, Some(_)) => invalid("webhook returned response.patchType but not response.patch"),
        (_, _, Some("")) => invalid("webhook returned invalid response.patchType of \"\""),
        _ => Ok(answer),
    }
}

impl Octets {
    fn is_empty(&self) -> bool {
        match self {
            Self::Base64(text) => text.is_empty(),
            Self::Numbers(bytes) => bytes.is_empty(),
        }
    }
}

impl Answer {
    pub(super) fn verdict(self, webhook: &str) -> Result<Verdict, Failure> {
        if self.allowed != Some(true) {
            return Ok(Verdict::Denied(self.status.unwrap_or_default().status(webhook)));
        }
        let text = match self.patch {
            None => return Ok(Verdict::Allowed { patch: None }),
            Some(Octets::Numbers(bytes)) => bytes,
            Some(Octets::Base64(lines)) => STANDARD
                .decode(lines.replace(['\r', '\n'], ""))
                .map_err(|error| Failure::Unreadable(error.to_string()))?,
        };
        let steps: Option<Vec<Map<String, Value>>> = serde_json::from_slice(&text).map_err(Failure::Patch)?;
        let patch = steps.filter(|steps| !steps.is_empty()).map(Value::from);
        match self.patch_type {
            Some(other) if patch.is_some() && other != JSON_PATCH => Err(Failure::PatchType(other)),
            _ => Ok(Verdict::Allowed { patch }),
        }
    }
}

impl Refusal {
    fn status(self, webhook: &str) -> Status {
        let why = [&self.message, &self.reason].into_iter().flatten().find(|text| !text.is_empty());
        let why = why.map_or_else(|| " without explanation".to_owned(), |why| format!(": {why}"));
        let reason = Reason::from(self.reason.unwrap_or_default());
        // No code of a webhook's may make a refusal look like a success.
        let code = self.code.and_then(|code| u16::try_from(code).ok()).filter(|code| (400..1000).contains(code));
        let status = Status::failure(reason, format!("admission webhook {webhook:?} denied the request{why}"));
        // Nor may odd details turn it into a failure, which a policy might ignore.
        let details = self.details.and_then(|details| serde_json::from_value::<Details>(details).ok());
        Status { details: details.map(Box::new), ..status.with_code(code.unwrap_or(400)) }
    }
}
