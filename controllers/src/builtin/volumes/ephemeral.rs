//! Generic ephemeral volumes: a claim for each, owned by the pod and collected with it.

use quorate_api::name::ObjectKey;
use serde_json::json;

use super::{create_for, warning};
use crate::builtin::controller_reference;
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Pod, Projected};
use crate::plan::{Create, Plan};

pub(crate) fn controller() -> Pure {
    Pure {
        name: "ephemeral_volume",
        kind: Kind::Pod,
        account: "ephemeral-volume-controller",
        component: "ephemeral_volume",
        wakes,
        plan,
    }
}

fn has_ephemeral(pod: &Pod) -> bool {
    pod.spec.volumes.iter().any(|volume| volume.ephemeral.is_some())
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::Pod(delta) if delta.new.as_deref().is_some_and(has_ephemeral) => vec![delta.key.clone()],
        Change::PersistentVolumeClaim(delta) if delta.new.is_none() => {
            cache.pods_of_claim(&delta.key, has_ephemeral).iter().map(|pod| pod.key()).collect()
        }
        _ => Vec::new(),
    }
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let Some(pod) = pass.cache.pods.get(key).filter(|pod| !pod.is_deleting()) else { return Plan::nothing() };
    let (pod, mut actions) = (pod.as_ref(), Vec::new());
    for volume in &pod.spec.volumes {
        let Some(source) = &volume.ephemeral else { continue };
        let (namespace, name) = (pod.namespace(), format!("{}-{}", pod.name(), volume.name));
        match pass.cache.claims.find(namespace, &name) {
            Some(claim) if claim.is_controlled_by(pod.uid()) => {}
            Some(_) => {
                let text = format!(
                    "ephemeral volume {}: PVC {namespace}/{name} was not created for pod {key} (pod is not owner)",
                    volume.name
                );
                actions.push(warning(pod, "FailedBinding", text));
            }
            None => {
                let template = &source["volumeClaimTemplate"];
                let metadata = json!({
                    "name": name, "namespace": namespace,
                    "labels": template["metadata"]["labels"], "annotations": template["metadata"]["annotations"],
                    "ownerReferences": [controller_reference(Kind::Pod, pod)],
                });
                let body = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": template["spec"]});
                let resource = Kind::PersistentVolumeClaim.resource();
                actions.push(create_for(
                    pod,
                    "FailedBinding",
                    Create { resource, namespace: Some(namespace.to_owned()), body },
                ));
            }
        }
    }
    Plan::of(actions)
}
