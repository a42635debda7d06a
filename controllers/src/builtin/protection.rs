//! Claims, volumes and attributes classes carry a finalizer, so that deleting one waits until nothing uses it.

mod confirmed;

use quorate_api::name::ObjectKey;
use serde_json::json;

pub(crate) use self::confirmed::ConfirmedClaims;
use crate::control_loop::Pure;
use crate::informer::{Cache, Cached, Change};
use crate::kind::Kind;
use crate::objects::persistent::{PersistentVolume, PersistentVolumeClaim, VolumeAttributesClass};
use crate::objects::{Pod, Projected};
use crate::plan::{Action, Plan, Target};

fn claims() -> Pure {
    Pure {
        name: "pvc_protection",
        kind: Kind::PersistentVolumeClaim,
        account: "pvc-protection-controller",
        component: "pvc-protection-controller",
        wakes: |_, change| match change {
            Change::PersistentVolumeClaim(delta) => vec![delta.key.clone()],
            Change::Pod(delta) => delta.old.iter().flat_map(|pod| pod.claim_keys()).collect(),
            _ => Vec::new(),
        },
        plan: |pass, key| plan(&pass.cache, key, "kubernetes.io/pvc-protection", claim_is_used),
    }
}

pub(crate) fn volumes() -> Pure {
    Pure {
        name: "pv_protection",
        kind: Kind::PersistentVolume,
        account: "pv-protection-controller",
        component: "pv-protection-controller",
        wakes: |_, change| match change {
            Change::PersistentVolume(delta) => vec![delta.key.clone()],
            _ => Vec::new(),
        },
        plan: |pass, key| {
            plan(&pass.cache, key, "kubernetes.io/pv-protection", |_, volume: &PersistentVolume| {
                volume.status.phase == "Bound"
            })
        },
    }
}

pub(crate) fn attributes_classes() -> Pure {
    Pure {
        name: "vac_protection",
        kind: Kind::VolumeAttributesClass,
        account: "volumeattributesclass-protection-controller",
        component: "volumeattributesclass-protection-controller",
        wakes: |_, change| {
            let names: Vec<&str> = match change {
                Change::VolumeAttributesClass(delta) => vec![&delta.key.name],
                Change::PersistentVolume(delta) => {
                    delta.old.iter().map(|old| old.spec.volume_attributes_class_name.as_str()).collect()
                }
                Change::PersistentVolumeClaim(delta) => delta.old.iter().flat_map(|old| classes_of(old)).collect(),
                _ => Vec::new(),
            };
            names.into_iter().filter(|name| !name.is_empty()).map(ObjectKey::cluster).collect()
        },
        plan: |pass, key| plan(&pass.cache, key, "kubernetes.io/vac-protection", class_is_used),
    }
}

/// Admission gives new objects the finalizer; older ones get it here.
fn plan<K: Cached>(cache: &Cache, key: &ObjectKey, finalizer: &str, is_used: fn(&Cache, &K) -> bool) -> Plan {
    let Some(object) = K::store(cache).get(key) else { return Plan::nothing() };
    let mut finalizers = object.metadata().finalizers.clone().unwrap_or_default();
    match (object.is_deleting(), finalizers.iter().any(|held| held == finalizer)) {
        (false, false) => finalizers.push(finalizer.to_owned()),
        (true, true) if !is_used(cache, &object) => finalizers.retain(|held| held != finalizer),
        _ => return Plan::nothing(),
    }
    let target = Target { resource: K::KIND.resource(), namespace: key.namespace.clone(), name: key.name.clone() };
    let metadata = json!({"resourceVersion": object.resource_version(), "finalizers": finalizers});
    Plan::of(vec![Action::merge(target, json!({"metadata": metadata}))])
}

fn claim_is_used(cache: &Cache, claim: &PersistentVolumeClaim) -> bool {
    !cache.pods_of_claim(&claim.key(), |pod| uses(pod, claim)).is_empty()
}

/// Only a pod on a node counts. One that has shut down lets go of its ephemeral claims, for it may be waiting for them.
fn uses(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    let holds_own = claim.is_controlled_by(pod.uid()) && pod.metadata.deletion_grace_period_seconds != Some(0);
    let mut held = pod.spec.volumes.iter().filter(|volume| volume.ephemeral.is_none() || holds_own);
    !pod.spec.node_name.is_empty() && held.any(|volume| volume.claim_name(pod) == claim.name())
}

fn classes_of(claim: &PersistentVolumeClaim) -> [&str; 3] {
    [
        &claim.spec.volume_attributes_class_name,
        &claim.status.current_volume_attributes_class_name,
        &claim.status.modify_volume_status.target_volume_attributes_class_name,
    ]
}

fn class_is_used(cache: &Cache, class: &VolumeAttributesClass) -> bool {
    cache.volumes.all().iter().any(|volume| volume.spec.volume_attributes_class_name == class.name())
        || cache.claims.all().iter().any(|claim| classes_of(claim).contains(&class.name()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, from_value};

    use super::*;
    use crate::control_loop::Pass;

    /// The finalizers that the controller writes when `change` wakes it.
    fn written(controller: &Pure, cache: &Arc<Cache>, change: &Change) -> Value {
        let pass = Pass {
            cache: Arc::clone(cache),
            now: jiff::Timestamp::UNIX_EPOCH,
            last_failure: None,
            is_retry: false,
            is_unfinished: false,
            grace: crate::grace::Grace::default(),
        };
        let actions =
            (controller.wakes)(cache, change).into_iter().flat_map(|key| (controller.plan)(&pass, &key).actions);
        actions
            .map(|action| {
                let Action::Patch(patch) = action else { panic!("{action:?}") };
                patch.body["metadata"]["finalizers"].clone()
            })
            .collect()
    }

    fn deleted(namespace: Option<&str>, kind: &str) -> Value {
        let finalizers = [format!("kubernetes.io/{kind}-protection"), "x/y".to_owned()];
        json!({"name": "x", "namespace": namespace, "finalizers": finalizers, "deletionTimestamp": "2026-01-01T00:00:00Z"})
    }

    #[test]
    fn a_claim_is_held_by_pods_on_nodes() {
        let cache = Arc::new(Cache::default());
        for (name, node) in [("placed", "n"), ("waiting", "")] {
            let spec =
                json!({"nodeName": node, "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "x"}}]});
            cache.pods.put(from_value(json!({"metadata": {"name": name, "namespace": "a"}, "spec": spec})).unwrap());
        }
        let put = |metadata: Value| {
            Change::PersistentVolumeClaim(cache.claims.put(from_value(json!({"metadata": metadata})).unwrap()))
        };
        assert_eq!(
            written(&claims(), &cache, &put(json!({"name": "x", "namespace": "a"}))),
            json!([["kubernetes.io/pvc-protection"]])
        );
        assert_eq!(written(&claims(), &cache, &put(deleted(Some("a"), "pvc"))), json!([]));
        let gone = Change::Pod(cache.pods.remove(&ObjectKey::namespaced("a", "placed"), 1));
        assert_eq!(written(&claims(), &cache, &gone), json!([["x/y"]]));
    }

    #[test]
    fn a_volume_is_held_while_bound_and_holds_its_class() {
        let cache = Arc::new(Cache::default());
        cache.attributes_classes.put(from_value(json!({"metadata": deleted(None, "vac")})).unwrap());
        for (phase, expected) in [("Bound", json!([])), ("Released", json!([["x/y"]]))] {
            let spec = json!({"volumeAttributesClassName": "x"});
            let volume = json!({"metadata": deleted(None, "pv"), "spec": spec, "status": {"phase": phase}});
            let change = Change::PersistentVolume(cache.volumes.put(from_value(volume).unwrap()));
            assert_eq!(written(&volumes(), &cache, &change), expected);
            assert_eq!(written(&attributes_classes(), &cache, &change), json!([]));
        }
        let gone = Change::PersistentVolume(cache.volumes.remove(&ObjectKey::cluster("x"), 1));
        assert_eq!(written(&attributes_classes(), &cache, &gone), json!([["x/y"]]));
    }
}
