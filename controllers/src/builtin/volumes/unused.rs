//! The `Unused` condition of claims, by which operators find storage that no pod needs.

use quorate_api::name::ObjectKey;
use serde_json::json;

use super::{at_uid, target};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Condition, Pod, Projected, condition};
use crate::plan::{Action, Patch, PatchKind, Plan};

pub(crate) fn controller() -> Pure {
    Pure {
        name: "pvc_unused",
        kind: Kind::PersistentVolumeClaim,
        account: "pvc-protection-controller",
        component: "pvc-protection-controller",
        wakes,
        plan,
    }
}

/// As upstream, a terminating pod counts only while one of its containers runs.
fn has_ended(pod: &Pod) -> bool {
    let mut containers = pod.status.init_container_statuses.iter().chain(&pod.status.container_statuses);
    pod.is_finished() || (pod.is_deleting() && containers.all(|container| container.state.running.is_none()))
}

fn wakes(_cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::PersistentVolumeClaim(delta) => vec![delta.key.clone()],
        Change::Pod(delta) => match (&delta.old, &delta.new) {
            (Some(old), Some(new)) if old.uid() == new.uid() && has_ended(old) == has_ended(new) => Vec::new(),
            _ => delta.states().flat_map(|pod| pod.claim_keys()).collect(),
        },
        _ => Vec::new(),
    }
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let bound = pass.cache.claims.get(key).filter(|claim| claim.status.phase == "Bound" && !claim.is_deleting());
    let Some(claim) = bound else { return Plan::nothing() };
    let users = pass.cache.pods_of_claim(key, |pod| !has_ended(pod) && pod.uses(&*claim));
    let (status, reason, message) = if users.is_empty() {
        ("True", "NoPodsUsingPVC", "No pods are currently referencing this PVC")
    } else {
        ("False", "PodUsingPVC", "A pod is currently referencing this PVC")
    };
    if condition(&claim.status.conditions, "Unused").is_some_and(|known| known.status == status) {
        return Plan::nothing();
    }
    let unused = Condition::new("Unused", (status, reason, message), pass.now).to_json();
    let body = at_uid(claim.as_ref(), json!({"status": {"conditions": [unused]}}));
    let patch = Patch {
        target: target(claim.as_ref()),
        subresource: Some("status"),
        kind: PatchKind::Strategic,
        body: body.into(),
    };
    Plan::of(vec![Action::Patch(patch)])
}
