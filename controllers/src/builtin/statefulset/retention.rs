//! `persistentVolumeClaimRetentionPolicy`: claims get the set or their pod as owner, and the garbage collector deletes them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};

use super::{Observed, identity, wanted};
use crate::builtin::{controller_reference, reference};
use crate::informer::Cache;
use crate::kind::Kind;
use crate::objects::persistent::PersistentVolumeClaim;
use crate::objects::{Pod, Projected, StatefulSet};
use crate::plan::{Action, Event, Plan, Target};

/// Owners are written first, because a pod that is scaled down must own its claims before it is deleted.
pub(super) fn amend(mut plan: Plan, observed: &Observed, cache: &Cache) -> Plan {
    let set = observed.set.as_ref();
    if set.is_deleting() || set.spec.volume_claim_templates.is_empty() {
        return plan;
    }
    let claims_of = |pod: &str| -> Vec<_> {
        let templates = set.spec.volume_claim_templates.iter();
        templates.filter_map(|own| cache.claims.find(set.namespace(), &identity::claim_name(own, pod))).collect()
    };
    // A claim that still belongs to an earlier pod of this name is about to be collected: the new pod waits for that.
    let is_stale = |pod: &str| {
        deletes(set, "whenScaled")
            && claims_of(pod).iter().any(|claim| claim.owners().iter().any(|owner| names(owner, "Pod", pod)))
    };
    for mut action in std::mem::take(&mut plan.actions) {
        if let Action::CreatePods { pods, .. } = &mut action {
            pods.retain(|pod| !is_stale(pod.body["metadata"]["name"].as_str().unwrap_or_default()));
        }
        if matches!(&action, Action::Create(create) if Kind::PersistentVolumeClaim.is(&create.resource)) {
            let about = reference(Kind::StatefulSet, set);
            let warning = Event::warning(about, "FailedCreate", "a volume claim was not created");
            plan.actions.push(action.warn_on_refusal(warning));
        } else {
            plan.actions.push(action);
        }
    }
    let mut actions = Vec::new();
    for pod in &observed.pods {
        for claim in claims_of(pod.name()) {
            let Some(owners) = owners(set, pod, &claim) else { continue };
            let target = Target::namespaced(Kind::PersistentVolumeClaim.resource(), claim.namespace(), claim.name());
            let metadata = json!({"resourceVersion": claim.resource_version(), "ownerReferences": owners});
            actions.push(Action::merge(target, json!({"metadata": metadata})));
        }
    }
    if !actions.is_empty() {
        // The cache may not show yet that the set is being deleted with `--cascade=orphan`; owning its claims again
        // would delete them.
        let target = Target::namespaced(Kind::StatefulSet.resource(), set.namespace(), set.name());
        actions.insert(0, Action::ConfirmOwner { target, uid: set.uid().to_owned() });
    }
    actions.append(&mut plan.actions);
    Plan { actions, ..plan }
}

fn deletes(set: &StatefulSet, when: &str) -> bool {
    set.spec.persistent_volume_claim_retention_policy.get(when).is_some_and(|policy| policy == "Delete")
}

fn names(owner: &OwnerReference, kind: &str, name: &str) -> bool {
    owner.kind == kind && owner.name == name
}

/// The owners that the claim should have, if they differ from those that it has.
fn owners(set: &StatefulSet, pod: &Pod, claim: &PersistentVolumeClaim) -> Option<Vec<Value>> {
    let (ours, others): (Vec<&OwnerReference>, Vec<&OwnerReference>) = claim
        .owners()
        .iter()
        .partition(|owner| names(owner, "StatefulSet", set.name()) || names(owner, "Pod", pod.name()));
    if ours.iter().any(|owner| owner.uid != set.uid() && owner.uid != pod.uid()) {
        return None;
    }
    let is_scaled_down = identity::ordinal(set, pod).is_some_and(|ordinal| !wanted(set).contains(&ordinal));
    let owner = if others.iter().any(|owner| owner.controller == Some(true)) {
        None
    } else if is_scaled_down && deletes(set, "whenScaled") {
        Some(controller_reference(Kind::Pod, pod))
    } else {
        deletes(set, "whenDeleted").then(|| controller_reference(Kind::StatefulSet, set))
    };
    let is_current = match (ours.as_slice(), &owner) {
        ([], None) => true,
        ([own], Some(owner)) => owner["uid"] == own.uid && own.controller == Some(true),
        _ => false,
    };
    (!is_current).then(|| others.iter().map(|other| json!(other)).chain(owner).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    /// The uids of the new owners of the claim of pod `ordinal`, in a set of one replica.
    fn decided(policy: [&str; 2], ordinal: u8, present: &Value) -> Option<Vec<String>> {
        let policy = json!({"whenDeleted": policy[0], "whenScaled": policy[1]});
        let set =
            json!({"metadata": {"name": "db", "uid": "set"}, "spec": {"persistentVolumeClaimRetentionPolicy": policy}});
        let pod = json!({"metadata": {"name": format!("db-{ordinal}"), "uid": "pod"}});
        let claim = json!({"metadata": {"ownerReferences": present}});
        let owners = owners(&from_value(set).unwrap(), &from_value(pod).unwrap(), &from_value(claim).unwrap())?;
        Some(owners.iter().map(|owner| owner["uid"].as_str().unwrap().to_owned()).collect())
    }

    #[test]
    fn the_policy_chooses_the_owner() {
        let owned = |kind: &str, name: &str, uid: &str| json!([{"apiVersion": "v1", "kind": kind, "name": name, "uid": uid, "controller": true}]);
        let (none, by_set) = (json!([]), owned("StatefulSet", "db", "set"));
        assert_eq!(decided(["Retain", "Retain"], 1, &none), None);
        assert_eq!(decided(["Retain", "Retain"], 0, &by_set), Some(vec![]));
        assert_eq!(decided(["Delete", "Retain"], 1, &none), Some(vec!["set".to_owned()]));
        assert_eq!(decided(["Delete", "Delete"], 0, &by_set), None);
        assert_eq!(decided(["Delete", "Delete"], 1, &by_set), Some(vec!["pod".to_owned()]));
        assert_eq!(decided(["Retain", "Delete"], 0, &owned("Pod", "db-0", "pod")), Some(vec![]));
        assert_eq!(decided(["Delete", "Delete"], 1, &owned("ConfigMap", "other", "x")), None);
        assert_eq!(decided(["Delete", "Delete"], 0, &owned("Pod", "db-0", "earlier")), None);
    }
}
