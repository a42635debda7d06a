//! Field selectors: every label that some kind supports is tried on every kind, empty and with the seed's value.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Case, Target, escaped};

const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
/// `LABEL`, or `LABEL=FIELD` where the value is that of a field with another name.
const LABELS: &str = "metadata.namespace name=metadata.name type reason source=source.component reportingComponent \
    reportingController spec.nodeName spec.host=spec.nodeName spec.restartPolicy spec.schedulerName spec.hostNetwork \
    spec.serviceAccountName spec.unschedulable spec.clusterIP spec.type spec.signerName spec.podName spec.driver \
    spec.pool.name status.phase status.podIP status.podIPs status.nominatedNodeName status.replicas \
    status.successful=status.succeeded";
/// References, each of whose fields is a label.
const REFERENCES: [&str; 2] = ["involvedObject", "regarding"];

/// `tried` holds the terms that earlier seeds have led to.
pub(super) fn cases(target: &Target, tried: &mut BTreeSet<String>) -> Vec<Case> {
    let mut labels: Vec<String> = LABELS.split(' ').map(str::to_owned).collect();
    for reference in REFERENCES {
        let fields = target.object[reference].as_object().into_iter().flatten();
        labels.extend(fields.map(|(field, _)| format!("{reference}.{field}")));
    }
    let term = |entry: &String| {
        let (label, field) = entry.split_once('=').unwrap_or((entry, entry));
        match field.split('.').fold(target.object, |value, name| &value[name]) {
            Value::String(text) => format!("{label}={text}"),
            value @ (Value::Bool(_) | Value::Number(_)) => format!("{label}={value}"),
            _ => format!("{label}="),
        }
    };
    let list = |term: String| {
        Case::get(&format!("list by {term}"), &format!("{},{}", target.selection(), escaped(&term)))
            .accept(METADATA_LIST)
    };
    labels.iter().map(term).filter(|term| tried.insert(term.clone())).map(list).collect()
}
