//! The hub's Placements and ClusterPlacements, parsed once for each generation.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_env::Scope;
use quorate_env::contain::contain;
use serde_json::{Value, json};

use super::mistakes::Wide;
use crate::client::Resource;
use crate::placement::policy::{Policy, PolicyName};
use crate::placement::{CLUSTER_PLACEMENTS, PLACEMENTS};
use crate::propagate::Hub;
use crate::propagate::inputs::deletion::Safeguards;
use crate::watcher::{self, Cache, Source};

pub(super) struct Policies {
    placements: Cache,
    cluster_placements: Cache,
    pub parsed: BTreeMap<PolicyName, Arc<Policy>>,
    pub safeguards: BTreeMap<PolicyName, Safeguards>,
    pub wide_mistakes: BTreeMap<PolicyName, Wide>,
}

/// How a policy differs from its previous version.
pub(super) struct Change {
    pub is_rebalanced: bool,
    /// One of the two versions places the cluster-scoped objects of Helm releases.
    pub concerns_releases: bool,
}

fn watch_kind(hub: &Arc<Hub>, resource: Resource, scope: &Scope) -> Cache {
    let source = Source::new(&hub.rest, resource);
    let hub = Arc::clone(hub);

    source.cache(scope, move |key| {
        hub.mark(|dirty| match key.cloned() {
            Some((namespace, name)) => drop(dirty.policies.insert(PolicyName { namespace, name })),
            None => dirty.all_policies = true,
        });
    })
}

/// A policy whose spec causes a panic is invalid: its status says so, and its objects stay as they are.
fn parse(name: &PolicyName, object: &Value) -> Policy {
    contain("placement", name, || Policy::parse(object)).unwrap_or_else(|panic| Policy {
        invalid: Some(panic.to_string()),
        ..Policy::parse(&json!({"metadata": object["metadata"], "spec": {}}))
    })
}

impl Policies {
    pub(super) fn watch(hub: &Arc<Hub>, scope: &Scope) -> Self {
        Self {
            placements: watch_kind(hub, PLACEMENTS, scope),
            cluster_placements: watch_kind(hub, CLUSTER_PLACEMENTS, scope),
            parsed: BTreeMap::new(),
            safeguards: BTreeMap::new(),
            wide_mistakes: BTreeMap::new(),
        }
    }

    pub(super) fn caches(&self) -> [Cache; 2] {
        [self.placements.clone(), self.cluster_placements.clone()]
    }

    pub(super) fn object(&self, name: &PolicyName) -> Option<Arc<Value>> {
        let cache = if name.namespace.is_empty() { &self.cluster_placements } else { &self.placements };
        cache.get(&name.namespace, &name.name)
    }

    /// Includes the policies that were deleted since their last refresh.
    pub(super) fn names(&self) -> Vec<PolicyName> {
        let objects = self.placements.all().into_iter().chain(self.cluster_placements.all());
        let names = objects.map(|object| watcher::key(&object)).map(|(namespace, name)| PolicyName { namespace, name });
        names.chain(self.parsed.keys().cloned()).collect()
    }

    /// Reads the policy from its watch. `None` if nothing has changed that a decision depends on.
    pub(super) fn refresh(&mut self, name: &PolicyName) -> Option<Change> {
        let object = self.object(name);
        let policy = object.as_deref().map(|object| parse(name, object));
        let old_safeguards = match &object {
            Some(object) => self.safeguards.insert(name.clone(), Safeguards::of(object)),
            None => self.safeguards.remove(name),
        };

        let deletion = |it: Safeguards| it.disposal;
        let version = |policy: &Policy| (policy.uid.clone(), policy.generation, policy.rebalance.clone());
        if old_safeguards.map(deletion) == self.safeguards.get(name).copied().map(deletion)
            && policy.as_ref().map(version) == self.parsed.get(name).map(|old| version(old))
        {
            return None;
        }

        let old_policy = self.parsed.remove(name);
        let old = old_policy.as_deref();
        let change = Change {
            is_rebalanced: old.zip(policy.as_ref()).is_some_and(|(old, new)| old.rebalance != new.rebalance),
            concerns_releases: old.into_iter().chain(&policy).any(|policy| policy.behaviour.allow_cluster_objects),
        };

        self.parsed.extend(policy.map(|policy| (name.clone(), Arc::new(policy))));
        Some(change)
    }
}
