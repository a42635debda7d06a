//! Dynamic resource allocation: which devices exist, which are taken, and which a pod would get on a node. Pure.
//!
//! Devices are part of the view. A pod that is assumed on a node takes devices for its unallocated claims, until the
//! watch shows their allocation. A pod that leaves frees the claims that only it reserved, so gangs and preemption count
//! devices without knowing of them. Such a claim is *draining* until the claim controller has deallocated it, and a
//! pod that was given its devices waits for that.

mod allocator;
mod capacity;
mod claim;
mod demand;
mod extended;
mod pool;
mod result;
mod selector;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

pub(crate) use self::allocator::{Budget, Failure};
use self::claim::{Allocation, Class};
pub(crate) use self::claim::{Claim, Readiness};
pub(crate) use self::demand::{Demand, WhatIf};
pub(crate) use self::extended::CLASS_PREFIX;
use self::extended::ExtendedClaim;
use self::pool::{Pools, TaintRule};
use self::selector::Selectors;
use crate::node::NodeInfo;
use crate::pod::{PodInfo, PodKey};

/// Namespace and name.
pub(crate) type ClaimKey = PodKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Classes,
    Slices,
    TaintRules,
    Claims,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Devices {
    selectors: Selectors,
    classes: BTreeMap<String, Class>,
    rules: BTreeMap<String, TaintRule>,
    pools: Pools,
    claims: BTreeMap<ClaimKey, Tracked>,
    draining: BTreeSet<ClaimKey>,
    /// The pods on nodes, bound or assumed, that have claims.
    placed: BTreeMap<PodKey, Placed>,
}

#[derive(Clone, Debug, Default)]
struct Tracked {
    stored: Option<Arc<Claim>>,
    /// Ahead of the API, with the JSON to write.
    assumed: Option<(Arc<Allocation>, Arc<Value>)>,
    /// The allocation that the pools count.
    counted: Option<Arc<Allocation>>,
    /// The UIDs of the placed pods that have the claim.
    users: BTreeSet<String>,
    /// Those in `reservedFor` that have left their nodes.
    departed: BTreeSet<String>,
}

#[derive(Clone, Debug)]
struct Placed {
    uid: String,
    is_bound: bool,
    claims: Vec<ClaimKey>,
    extended: Option<Arc<ExtendedClaim>>,
    /// Why it was assumed without its devices.
    shortage: Option<String>,
}

/// What a binding sends beside its pods.
#[derive(Debug, Default)]
pub(crate) struct ClaimWrites {
    /// The `claims` of a GangBinding, by name.
    pub(crate) claims: BTreeMap<String, Value>,
    /// Claims to create first; their UIDs are missing above.
    pub(crate) to_create: Vec<Value>,
}

/// What a change may have made possible.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Gain {
    pub(crate) devices: bool,
    /// For pods whose claim was missing or unusable, or whose selector failed on a device.
    pub(crate) claim: bool,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Classes, Self::Slices, Self::TaintRules, Self::Claims];
}

impl Tracked {
    /// Whether the claim controller would deallocate the claim once `leaving` have left too.
    fn is_released_by(&self, leaving: impl Fn(&String) -> bool) -> bool {
        self.stored.as_ref().is_some_and(|claim| {
            let mut reserved = claim.reserved.iter().map(|(uid, _)| uid);
            claim.is_protected
                && !claim.reserved.is_empty()
                && reserved.all(|uid| self.departed.contains(uid) || leaving(uid))
        })
    }

    fn is_draining(&self) -> bool {
        (self.users.is_empty() || self.assumed.is_some()) && self.is_released_by(|_| false)
    }

    fn stored_allocation(&self) -> Option<&Arc<Allocation>> {
        self.stored.as_ref()?.allocation.as_ref()
    }
}

impl Devices {
    /// `object` is absent once it is deleted.
    pub(crate) fn put(&mut self, kind: Kind, key: &PodKey, object: Option<&Value>) -> Gain {
        match kind {
            Kind::Claims => return self.put_claim(key, object),
            Kind::Classes => replace(&mut self.classes, &key.1, object.map(|it| Class::read(it, &mut self.selectors))),
            Kind::TaintRules => replace(&mut self.rules, &key.1, object.and_then(TaintRule::read)),
            Kind::Slices => self.pools.put_slice(&key.1, object),
        }
        Gain { devices: true, claim: kind != Kind::TaintRules }
    }

    pub(crate) fn keys(&self, kind: Kind) -> Vec<PodKey> {
        let cluster = |name: &String| (String::new(), name.clone());
        match kind {
            Kind::Classes => self.classes.keys().map(cluster).collect(),
            Kind::TaintRules => self.rules.keys().map(cluster).collect(),
            Kind::Slices => self.pools.slice_names().map(cluster).collect(),
            Kind::Claims => self.claims.keys().cloned().collect(),
        }
    }

    pub(crate) fn claim(&self, key: &ClaimKey) -> Option<&Claim> {
        self.claims.get(key)?.stored.as_deref()
    }

    fn put_claim(&mut self, key: &ClaimKey, object: Option<&Value>) -> Gain {
        let new = object.map(|object| Arc::new(Claim::read(object, &mut self.selectors)));
        let tracked = self.claims.entry(key.clone()).or_default();
        let is_gain = new.as_ref().is_some_and(|new| tracked.stored.as_ref().is_none_or(|old| new.improves_on(old)));
        tracked.departed.retain(|uid| new.as_ref().is_some_and(|claim| claim.is_reserved_for(uid)));
        tracked.stored = new;
        Gain { devices: self.recount(key), claim: is_gain }
    }

    /// Makes the pools count the allocation that is in force. Returns whether devices became free.
    fn recount(&mut self, key: &ClaimKey) -> bool {
        let Some(tracked) = self.claims.get_mut(key) else { return false };
        if tracked.users.is_empty() {
            tracked.assumed = None;
        }
        let is_draining = tracked.is_draining();
        let stored = tracked.stored_allocation().filter(|_| !is_draining).cloned();
        tracked.assumed.take_if(|_| stored.is_some());
        let wanted = stored.or_else(|| Some(Arc::clone(&tracked.assumed.as_ref()?.0)));
        let old = std::mem::replace(&mut tracked.counted, wanted.clone());
        if tracked.stored.is_none() && tracked.users.is_empty() {
            self.claims.remove(key);
        }
        if is_draining {
            self.draining.insert(key.clone());
        } else {
            self.draining.remove(key);
        }
        if old.as_ref().map(|own| &own.takes) == wanted.as_ref().map(|own| &own.takes) {
            return false;
        }
        for (allocation, delta) in [(&old, -1), (&wanted, 1)] {
            self.pools.count(allocation.as_ref().map_or(&[], |own| &own.takes), delta);
        }
        old.is_some()
    }

    /// A pod has come to its node. One that is only assumed there is allocated devices, beside those of `nominees`.
    pub(crate) fn put_pod(&mut self, pod: &PodInfo, node: Option<&NodeInfo>, nominees: &[&PodInfo]) {
        let is_bound = !pod.awaits_devices();
        // The watch of claims may be behind that of pods, so a binding keeps what was assumed for it.
        if let Some(placed) = self.placed.get_mut(&pod.key).filter(|placed| is_bound && placed.uid == pod.uid)
            && pod.device_claims().all(|claim| claim.key(pod).is_none_or(|key| placed.claims.contains(&key)))
        {
            placed.is_bound = true;
            return;
        }
        self.remove_pod(&pod.key);
        let claims = pod.device_claims().filter_map(|claim| claim.key(pod)).collect();
        let mut placed = Placed { uid: pod.uid.clone(), is_bound, claims, extended: None, shortage: None };
        let mut allocated = Vec::new();
        if let Some(node) = node.filter(|_| !is_bound)
            && let Some(demand) = Demand::of(self, pod)
        {
            let beside_nominees = demand.allocate(node, WhatIf { removed: &[], added: nominees });
            match beside_nominees.or_else(|_| demand.allocate(node, WhatIf::default())) {
                Ok(found) => (allocated, placed.extended) = found,
                Err(failure) => placed.shortage = Some(failure.to_string()),
            }
        }
        placed.claims.extend(placed.extended.as_ref().map(|claim| claim.key.clone()));
        if placed.claims.is_empty() && placed.shortage.is_none() {
            return;
        }
        for (key, json) in allocated {
            self.claims.entry(key).or_default().assumed = Some((Arc::new(Allocation::read(&json)), Arc::new(json)));
        }
        for key in &placed.claims {
            let tracked = self.claims.entry(key.clone()).or_default();
            tracked.users.insert(pod.uid.clone());
            tracked.departed.remove(&pod.uid);
            self.recount(key);
        }
        self.placed.insert(pod.key.clone(), placed);
    }

    pub(crate) fn remove_pod(&mut self, pod: &PodKey) {
        let Some(Placed { uid, is_bound, claims, .. }) = self.placed.remove(pod) else { return };
        for key in &claims {
            let Some(tracked) = self.claims.get_mut(key) else { continue };
            tracked.users.remove(&uid);
            if is_bound && tracked.stored.as_ref().is_some_and(|claim| claim.is_reserved_for(&uid)) {
                tracked.departed.insert(uid.clone());
            }
            self.recount(key);
        }
    }

    /// Whether a pod on one node can take a device that a pod on another could have.
    pub(crate) fn span_nodes(&self) -> bool {
        self.pools.span_nodes()
    }

    /// The placed pods with a device that other nodes may reach too.
    pub(crate) fn distant_holders(&self) -> impl Iterator<Item = &PodKey> {
        let spans = |key: &ClaimKey| {
            let allocation = self.claims.get(key).and_then(|tracked| tracked.counted.as_ref());
            allocation.is_some_and(|own| own.takes.iter().any(|take| self.pools.spans(&take.pool)))
        };
        self.placed.iter().filter(move |(_, placed)| placed.claims.iter().any(spans)).map(|(key, _)| key)
    }

    /// The claims of a placed pod.
    pub(crate) fn claims_of(&self, pod: &PodKey) -> &[ClaimKey] {
        self.placed.get(pod).map_or(&[], |placed| &placed.claims)
    }

    /// Whether a placed pod has the claim.
    pub(crate) fn is_in_use(&self, key: &ClaimKey) -> bool {
        self.claims.get(key).is_some_and(|tracked| !tracked.users.is_empty())
    }

    /// The draining claims that must be deallocated before the assumed pod can be bound.
    pub(crate) fn blockers(&self, pod: &PodKey) -> Vec<ClaimKey> {
        let own = self.claims_of(pod);
        let assumed = || own.iter().filter_map(|key| self.claims.get(key)?.assumed.as_ref());
        let is_in_the_way = |key: &&ClaimKey| {
            let held = self.claims.get(*key).and_then(Tracked::stored_allocation);
            own.contains(key) || held.is_some_and(|held| assumed().any(|own| self.pools.contend(held, &own.0)))
        };
        self.draining.iter().filter(is_in_the_way).cloned().collect()
    }

    pub(crate) fn is_draining(&self, key: &ClaimKey) -> bool {
        self.draining.contains(key)
    }

    /// The claim has not been deallocated after all, so its devices count as taken again.
    pub(crate) fn stop_draining(&mut self, key: &ClaimKey) {
        if let Some(tracked) = self.claims.get_mut(key) {
            tracked.departed.clear();
            self.recount(key);
        }
    }

    /// Whether an assumed pod can be bound, as far as its own claims go.
    pub(crate) fn readiness(&self, pod: &PodKey) -> Readiness {
        if let Some(shortage) = self.placed.get(pod).and_then(|placed| placed.shortage.clone()) {
            return Readiness::Failed(shortage);
        }
        let of_claim = |key: &ClaimKey| match self.claims.get(key) {
            Some(Tracked { assumed: Some((own, _)), .. }) if own.has_conditions => Readiness::Pending,
            Some(Tracked { assumed: Some(_), .. }) => Readiness::Ready,
            Some(Tracked { counted: Some(_), stored: Some(claim), .. }) => claim.readiness.clone(),
            _ => Readiness::Failed(format!("resourceclaim {:?} was deallocated or deleted", key.1)),
        };
        self.claims_of(pod).iter().map(of_claim).max().unwrap_or(Readiness::Ready)
    }

    /// For assumed pods of one namespace.
    pub(crate) fn writes<'a>(&self, pods: impl IntoIterator<Item = &'a PodInfo>) -> ClaimWrites {
        let mut writes = ClaimWrites::default();
        for (pod, placed) in pods.into_iter().filter_map(|pod| Some((pod, self.placed.get(&pod.key)?))) {
            for key in &placed.claims {
                let entry = writes.claims.entry(key.1.clone()).or_insert_with(|| {
                    let assumed = self.claims.get(key).and_then(|tracked| tracked.assumed.as_ref());
                    let (uid, allocation) = (self.claim(key).map_or("", |own| &own.uid), assumed.map(|own| &*own.1));
                    json!({"name": key.1, "uid": uid, "allocation": allocation, "pods": []})
                });
                if let Some(pods) = entry["pods"].as_array_mut() {
                    pods.push(json!({"name": pod.key.1, "uid": pod.uid}));
                }
                if let Some(extended) = placed.extended.as_ref().filter(|extended| extended.key == *key) {
                    entry["requestMappings"] = json!(extended.mappings);
                    writes.to_create.extend(self.claim(key).is_none().then(|| extended.object(pod)));
                }
            }
        }
        writes
    }
}

fn replace<T>(map: &mut BTreeMap<String, T>, name: &str, new: Option<T>) {
    match new {
        Some(new) => map.insert(name.to_owned(), new),
        None => map.remove(name),
    };
}
