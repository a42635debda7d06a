//! Whether a pod's controller could replace it: a dry run of the create, which meets admission as it is today.

use std::collections::BTreeMap;

use quorate_reflector::client::{Client, items, text};
use serde_json::{Value, json};

use super::Plan;
use super::cluster::{OWNERS, OwnerKey, owner_of};
use crate::api::{ApiError, PODS};
use crate::pod::PodInfo;

/// Refusals that say nothing of the replacement: the evicted pod frees its quota, and the controller has other rights.
const IRRELEVANT: [&str; 2] = ["exceeded quota", "cannot create resource"];

/// The controllers of the plan's pods whose next pod would be refused, or placed by other rules; each with the reason.
pub(super) async fn doubts(client: &Client, plan: &Plan) -> Result<BTreeMap<OwnerKey, String>, ApiError> {
    let pods: BTreeMap<OwnerKey, &PodInfo> =
        plan.waves.iter().flatten().filter_map(|own| Some((owner_of(&own.pod)?, &own.pod))).collect();
    let mut found = BTreeMap::new();
    for (key, pod) in pods {
        let Some(resource) = OWNERS.iter().find(|resource| resource.kind == key.1) else { continue };
        let Some(owner) = client.get(&resource.path(&key.0, &key.2)).await? else { continue };
        let doubt = match client.create(&format!("{}?dryRun=All", PODS.collection(&key.0)), &next_pod(&owner)).await {
            Ok(next) => differs(pod, &next).then(|| "its controller's template has changed".to_owned()),
            Err(error) if IRRELEVANT.iter().any(|words| error.message().contains(words)) => None,
            Err(error) => Some(format!("its replacement would be refused: {error}")),
        };
        found.extend(doubt.map(|doubt| (key, doubt)));
    }
    Ok(found)
}

fn next_pod(owner: &Value) -> Value {
    let mut pod = owner["spec"]["template"].clone();
    (pod["apiVersion"], pod["kind"]) = ("v1".into(), "Pod".into());
    let metadata = &pod["metadata"];
    pod["metadata"] =
        json!({"generateName": "replacement-", "labels": metadata["labels"], "annotations": metadata["annotations"]});
    let claims: Vec<&str> =
        items(owner, "/spec/volumeClaimTemplates").iter().map(|own| text(own, "/metadata/name")).collect();
    let others = items(&pod, "/spec/volumes").iter().filter(|own| !claims.contains(&text(own, "/name"))).cloned();
    let claimed = claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    pod["spec"]["volumes"] = others.chain(claimed).collect();
    pod
}

/// In what a template cannot show, because defaults and admission add to it.
fn differs(pod: &PodInfo, next: &Value) -> bool {
    let kept = items(next, "/spec/tolerations");
    next["spec"]["schedulerName"] != pod.scheduler_name
        || pod.list(&["tolerations"]).iter().any(|own| !kept.contains(own))
}
