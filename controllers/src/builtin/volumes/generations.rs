//! Keeps pods off a built-in volume while a node knows of a later generation than its PersistentVolume, which a restore of the
//! store has set back. After a restore, it lets a node use its directories once all ready nodes have reported theirs.
//!
//! It never changes the owner: any node could claim to have a later generation, and would get the volume's backups.

use std::collections::BTreeSet;

use quorate_api::name::ObjectKey;
use quorate_api::quorate::volumes::holdings::{Holding, ROLL_CALL, RollCall};
use quorate_api::quorate::volumes::node::CHECKS_FEATURE;
use quorate_api::quorate::volumes::volume::{self, NEWER_GENERATION};
use serde_json::json;

use super::{LOCAL_ACCOUNT, answers_requests, at_version, target, warning};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::persistent::PersistentVolume;
use crate::objects::{Node, Projected};
use crate::plan::{Action, Plan};

const ROLL_CALL_POLL: std::time::Duration = std::time::Duration::from_secs(1);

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

fn awaited_cluster(node: &Node) -> Option<&str> {
    RollCall::of(node.annotations()).filter(|call| call.is_waiting).map(|call| call.cluster)
}

fn plan_roll_call(pass: &Pass, key: &ObjectKey) -> Plan {
    let cache = &pass.cache;
    let Some(node) = cache.nodes.get(key) else { return Plan::nothing() };
    let Some(cluster) = awaited_cluster(&node) else { return Plan::nothing() };

    // A node that stays silent stops being ready, so none is waited for for good.
    let is_awaited = |other: &Node| {
        let can_report =
            answers_requests(other) && other.status.declared_features.iter().any(|own| own == CHECKS_FEATURE);
        can_report && other.is_ready() && RollCall::of(other.annotations()).is_none_or(|call| call.cluster != cluster)
    };
    let is_unmarked = |own: &PersistentVolume| {
        volume::owner(own.annotations()) == Some(&key.name)
            && newer_generation(cache, own) != volume::newer_generation(own.annotations())
    };
    if cache.nodes.all().iter().any(|other| is_awaited(other)) || cache.volumes.all().iter().any(|own| is_unmarked(own))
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

    for node in &cache.nodes.all() {
        known.extend(Holding::newest(node.annotations(), volume.name()).map(|holding| holding.generation));
        if volume::owner(annotations).is_some_and(|owner| owner == node.name())
            && let Some(Holding { generation, has_data: true }) = Holding::of(node.annotations(), volume.name())
        {
            owned = owned.max(generation);
        }
    }
    known.pop_last().filter(|newest| *newest > owned)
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
