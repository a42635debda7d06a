//! PodTolerationRestriction: a namespace, or else the cluster, says what its pods tolerate at least and at most.

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_api::status::{Status, without_reason};
use quorate_apiserver_registry::core::pod_spec::{qos, scheduling};
use quorate_apiserver_registry::rules::{At, Errors};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::matching::namespace_object;
use super::{AdmissionRequest, Operation, forbidden, put};

const DEFAULTS: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const ALLOWED: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";
const TOLERATIONS: &str = "/spec/tolerations";
/// Of a pod, since each is compared with each.
const MAX_TOLERATIONS: usize = 1024;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    default: Vec<Toleration>,
    whitelist: Vec<Toleration>,
}

impl Settings {
    /// A faulty default would get every pod refused.
    pub(super) fn first_fault(&self) -> Option<FieldError> {
        let mut errors = Errors::default();
        for (name, list) in [("default", json!(self.default)), ("whitelist", json!(self.whitelist))] {
            scheduling::tolerations(&At::with_path(Some(&list), FieldPath::new(name)), &mut errors);
        }
        errors.into_vec().into_iter().next()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
struct Toleration {
    #[serde(skip_serializing_if = "String::is_empty")]
    key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    operator: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    value: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    effect: String,
    #[serde(rename = "tolerationSeconds", alias = "tolerationseconds", skip_serializing_if = "Option::is_none")]
    seconds: Option<i64>,
}

impl Toleration {
    /// Whether it tolerates all that `other` does, and as long.
    fn covers(&self, other: &Self) -> bool {
        let taints = match self.operator.as_str() {
            "Exists" => self.key.is_empty() || self.key == other.key,
            "Equal" | "" => other.operator == "Equal" && self.key == other.key && self.value == other.value,
            _ => false,
        };
        let limit = self.seconds.filter(|_| self.effect == "NoExecute");
        let lasts = limit.is_none_or(|limit| other.seconds.is_some_and(|seconds| seconds <= limit));
        self == other || (taints && lasts && (self.effect.is_empty() || self.effect == other.effect))
    }
}

pub(super) async fn mutate(request: &AdmissionRequest<'_>, pod: &mut Object) -> Result<(), Status> {
    let mut added = Vec::new();
    if request.operation == Operation::Create {
        added = of_namespace(request, DEFAULTS).await?.unwrap_or_else(|| request.plugins().tolerations.default.clone());
    }
    if qos::class(pod.get("/spec").unwrap_or(&Value::Null)) != "BestEffort" {
        let [key, operator, effect] = ["node.kubernetes.io/memory-pressure", "Exists", "NoSchedule"].map(str::to_owned);
        added.push(Toleration { key, operator, effect, ..Toleration::default() });
    }
    if !added.is_empty() {
        let mut widest: Vec<Toleration> = Vec::new();
        for next in of_pod(request, pod, added)? {
            if !widest.iter().any(|kept| kept.covers(&next)) {
                widest.retain(|kept| !next.covers(kept));
                widest.push(next);
            }
        }
        put(pod, TOLERATIONS, json!(widest))?;
    }
    validate(request, pod).await
}

pub(super) async fn validate(request: &AdmissionRequest<'_>, pod: &Object) -> Result<(), Status> {
    let annotated = of_namespace(request, ALLOWED).await?;
    let (whose, allowed) =
        annotated.as_ref().map_or(("cluster", &request.plugins().tolerations.whitelist), |own| ("namespace", own));
    if allowed.is_empty()
        || of_pod(request, pod, Vec::new())?.iter().all(|own| allowed.iter().any(|one| one.covers(own)))
    {
        return Ok(());
    }
    Err(without_reason(format!(
        "pod tolerations (possibly merged with namespace default tolerations) conflict with its {whose} whitelist"
    )))
}

fn of_pod(request: &AdmissionRequest<'_>, pod: &Object, added: Vec<Toleration>) -> Result<Vec<Toleration>, Status> {
    let mut all: Vec<Toleration> = pod.get_as(TOLERATIONS).map_err(Status::internal)?.unwrap_or_default();
    all.extend(added);
    if all.len() > MAX_TOLERATIONS {
        return Err(forbidden(request, Some(pod), &format!("a pod may have {MAX_TOLERATIONS} tolerations at most")));
    }
    Ok(all)
}

async fn of_namespace(request: &AdmissionRequest<'_>, annotation: &str) -> Result<Option<Vec<Toleration>>, Status> {
    match namespace_object(request).await?.as_ref().and_then(|namespace| namespace.annotation(annotation)) {
        None => Ok(None),
        Some("") => Ok(Some(Vec::new())),
        Some(text) => parse(text).map(Some).map_err(|why| without_reason(format!("{annotation}: {why}"))),
    }
}

/// As Go reads it, with names in any case: to overlook a `Key` would allow every key.
fn parse(text: &str) -> serde_json::Result<Vec<Toleration>> {
    let written: Option<Vec<Map<String, Value>>> = serde_json::from_str(text)?;
    let one = |fields: Map<String, Value>| {
        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        serde_json::from_value::<Toleration>(given.map(|(name, value)| (name.to_lowercase(), value)).collect())
    };
    written.into_iter().flatten().map(one).collect()
}
