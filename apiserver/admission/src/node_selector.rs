//! PodNodeSelector: the pods of a namespace select the nodes that it names, and no others than it may.

use std::collections::BTreeMap;

use quorate_api::object::{Object, StringMap};
use quorate_api::status::{Status, without_reason};
use quorate_api::validate::{label_key, label_value};
use serde::Deserialize;
use serde_json::json;

use super::matching::namespace_object;
use super::{AdmissionRequest, put};

const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
const DEFAULT: &str = "clusterDefaultNodeSelector";
const SELECTOR: &str = "/spec/nodeSelector";

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Settings {
    /// What each namespace may select; and under [`DEFAULT`], what one without the annotation does.
    #[serde(rename = "podNodeSelectorPluginConfig")]
    selectors: BTreeMap<String, Labels>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
struct Labels(BTreeMap<String, String>);

impl TryFrom<String> for Labels {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let pair = |term: &str| {
            let pair = term.split_once('=').map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()));
            pair.filter(|(key, value)| label_key(key).is_empty() && label_value(value).is_empty())
                .ok_or_else(|| format!("invalid selector: [{}]", term.replace('=', " ")))
        };
        text.split(',').filter(|_| !text.is_empty()).map(pair).collect::<Result<_, _>>().map(Self)
    }
}

pub(super) async fn mutate(request: &AdmissionRequest<'_>, pod: &mut Object) -> Result<(), Status> {
    let Labels(mut merged) = imposed(request).await?;
    if !merged.is_empty() {
        merged.extend(StringMap::new(pod.get(SELECTOR)).iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
        put(pod, SELECTOR, json!(merged))?;
    }
    validate(request, pod).await
}

pub(super) async fn validate(request: &AdmissionRequest<'_>, pod: &Object) -> Result<(), Status> {
    let (Labels(imposed), own) = (imposed(request).await?, StringMap::new(pod.get(SELECTOR)));
    let allowed = request.plugins().node_selector.selectors.get(request.namespace).filter(|all| !all.0.is_empty());
    let why = if own.iter().any(|(key, value)| imposed.get(key).is_some_and(|other| other != value)) {
        "pod node label selector conflicts with its namespace node label selector"
    } else if allowed
        .is_some_and(|all| own.iter().any(|(key, value)| all.0.get(key).is_none_or(|other| other != value)))
    {
        "pod node label selector labels conflict with its namespace whitelist"
    } else {
        return Ok(());
    };
    Err(Status::forbidden(&request.row.group_resource, pod.name(), why))
}

async fn imposed(request: &AdmissionRequest<'_>) -> Result<Labels, Status> {
    match namespace_object(request).await?.as_ref().and_then(|namespace| namespace.annotation(ANNOTATION)) {
        Some(text) => Labels::try_from(text.to_owned()).map_err(without_reason),
        None => Ok(request.plugins().node_selector.selectors.get(DEFAULT).cloned().unwrap_or_default()),
    }
}
