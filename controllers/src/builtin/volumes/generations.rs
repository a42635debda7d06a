//! Keeps pods off a built-in volume while a node knows of a later generation than its PersistentVolume, which a restore of the
//! store has set back. After a restore, it lets a node use its directories once all ready nodes have reported theirs.
//!
//! It never changes the owner: any node could claim to have a later generation, and would get the volume's backups. For the same
//! reason it ignores other nodes' reports while the owner shows that no restore has happened since the volume was created.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::name::ObjectKey;
use quorate_api::quorate::volumes::holdings::{Holding, ROLL_CALL, RollCall};
use quorate_api::quorate::volumes::node::CHECKS_FEATURE;
use quorate_api::quorate::volumes::volume::{self, NEWER_GENERATION};
use serde_json::json;

use super::{LOCAL_ACCOUNT, answers_requests, at_version, target, warning};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::persistent::PersistentVolume;
use crate::objects::{Node, Pod, Projected};
use crate::plan::{Action, Delete, Plan};

/// On a volume: the id that the cluster had at its creation. A restore changes the id.
pub(super) const CREATED_IN: &str = "quorate.io/created-in-cluster";
const ROLL_CALL_POLL: Duration = Duration::from_secs(1);
/// For pods that mounted a volume just before it was marked.
const RUNNING_PODS_POLL: Duration = Duration::from_secs(2);

/// Keys are nodes.
pub(crate) fn roll_call_controller() -> Pure {
    Pure {
        name: "local_roll_call",
        kind: Kind::Node,
        account: LOCAL_ACCOUNT,
        component: LOCAL_ACCOUNT,
        wakes: |_, change| match change {
            Change::Node(delta) if delta.new.as_deref().and_then(awaited_cluster).is_some() => vec![delta.key.clone()],
            _ => Vec::new(),
        },
        plan: plan_roll_call,
    }
}

/// An agent of release 0.3.0 neither reports its directories nor refuses a superseded one.
fn checks_generations(node: &Node) -> bool {
    answers_requests(node) && node.status.declared_features.iter().any(|own| own == CHECKS_FEATURE)
}

/// The id of the cluster, as a ready node last saw it.
pub(super) fn cluster_of(node: &Node) -> Option<&str> {
    RollCall::of(node.annotations()).filter(|_| node.is_ready()).map(|call| call.cluster)
}

fn owner(cache: &Cache, volume: &PersistentVolume) -> Option<Arc<Node>> {
    cache.nodes.get(&ObjectKey::cluster(volume::owner(volume.annotations())?))
}

fn may_be_restored(cache: &Cache, volume: &PersistentVolume) -> bool {
    let Some(created_in) = volume.annotations().get(CREATED_IN) else { return true };
    owner(cache, volume).is_none_or(|owner| cluster_of(&owner) != Some(created_in))
}

fn awaited_cluster(node: &Node) -> Option<&str> {
    RollCall::of(node.annotations()).filter(|call| call.is_waiting).map(|call| call.cluster)
}

fn plan_roll_call(pass: &Pass, key: &ObjectKey) -> Plan {
    let cache = &pass.cache;
    let Some(node) = cache.nodes.get(key) else { return Plan::nothing() };
    let Some(cluster) = awaited_cluster(&node) else { return Plan::nothing() };

    // A node that stays silent stops being ready, so none is waited for for good.
    let is_awaited = |other: &Node| {
        checks_generations(other)
            && other.is_ready()
            && RollCall::of(other.annotations()).is_none_or(|call| call.cluster != cluster)
    };
    let is_unmarked =
        |own: &PersistentVolume| newer_generation(cache, own) != volume::newer_generation(own.annotations());
    if cache.nodes.all().iter().any(|other| is_awaited(other))
        || cache.volumes.on_node(&key.name).iter().any(|own| is_unmarked(own))
    {
        let mut plan = Plan::nothing();
        plan.look_again_in(ROLL_CALL_POLL);
        return plan;
    }

    let done = RollCall { cluster, is_waiting: false }.to_string();
    let patch = at_version(node.as_ref(), json!({"metadata": {"annotations": {ROLL_CALL: done}}}));
    Plan::of(vec![Action::merge(target(node.as_ref()), patch)])
}

/// The highest known generation, unless the owner has it. It stays known when the node that reported it is deleted.
pub(super) fn newer_generation(cache: &Cache, volume: &PersistentVolume) -> Option<u64> {
    let annotations = volume.annotations();
    let mut known = BTreeSet::from_iter(volume::newer_generation(annotations));
    let mut owned = volume::generation(annotations);

    let reporters = if may_be_restored(cache, volume) {
        cache.nodes.linked(&Link::Volume(volume.name().to_owned()))
    } else {
        Vec::from_iter(owner(cache, volume))
    };
    for node in &reporters {
        known.extend(Holding::newest(node.annotations(), volume.name()).map(|holding| holding.generation));
        if volume::owner(annotations).is_some_and(|owner| owner == node.name())
            && let Some(Holding { generation, has_data: true }) = Holding::of(node.annotations(), volume.name())
        {
            owned = owned.max(generation);
        }
    }
    known.pop_last().filter(|newest| *newest > owned)
}

/// Deletes the pods that already run on a superseded volume. Their replacements wait until the user has chosen the data.
pub(super) fn stop_pods(cache: &Cache, volume: &PersistentVolume, plan: &mut Plan) {
    plan.look_again_in(RUNNING_PODS_POLL);

    // The mark comes first, or a replacement would mount the volume again.
    let is_refused = volume::newer_generation(volume.annotations()).is_some()
        && owner(cache, volume).is_some_and(|owner| checks_generations(&owner));
    let claim = volume.spec.claim_ref.as_ref().and_then(|own| cache.claims.get(&own.key()));
    let Some(claim) = claim.as_deref().filter(|claim| is_refused && volume.is_for(claim)) else { return };

    let is_running = |pod: &Pod| pod.is_active() && pod.status.phase == "Running" && pod.uses(claim);
    for pod in cache.pods_of_claim(&claim.key(), is_running) {
        plan.actions.push(Action::Delete(Delete::of(target(pod.as_ref()), Some(pod.uid().to_owned()))));
    }
}

/// Records `newer` on the volume, and warns its claim.
pub(super) fn mark(cache: &Cache, volume: &PersistentVolume, newer: Option<u64>) -> Vec<Action> {
    let value = newer.map(|generation| generation.to_string());
    if volume.annotations().get(NEWER_GENERATION) == value.as_ref() {
        return Vec::new();
    }

    let patch = at_version(volume, json!({"metadata": {"annotations": {NEWER_GENERATION: value}}}));
    let claim = volume.spec.claim_ref.as_ref().and_then(|own| cache.claims.get(&own.key()));
    let event = claim
        .as_deref()
        .filter(|claim| newer.is_some() && volume.is_for(claim))
        .map(|claim| warning(claim, "VolumeSuperseded", volume::superseded_message(&super::claim_name(volume))));
    [Action::merge(target(volume), patch)].into_iter().chain(event).collect()
}
