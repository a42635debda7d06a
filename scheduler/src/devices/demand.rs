//! What one pod needs of devices, looked up once for a decision, and whether a node has it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::allocator::{Budget, Failure, Offer, Pick, Problem};
use super::claim::{Allocation, Claim, Readiness, Spec};
use super::extended::{ExtendedClaim, class_of};
use super::{ClaimKey, Devices, Tracked, result};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

/// The entries that `status.reservedFor` can hold.
const MAX_CONSUMERS: usize = 256;
/// The alternatives that a request can have.
const MAX_CHOICES: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Demand<'a> {
    devices: &'a Devices,
    pod: &'a PodInfo,
    /// What keeps the pod off every node.
    pub(crate) obstacle: Option<String>,
    allocated: Vec<(ClaimKey, &'a Allocation)>,
    unallocated: Vec<(ClaimKey, &'a Claim)>,
    /// The extended resources that a class provides, each with that class.
    resources: Vec<(&'a str, &'a str)>,
    /// For a node that has none of them by itself.
    extended: Option<Arc<ExtendedClaim>>,
    /// Nominated pods that it does not outrank, with their nodes, if pools span nodes.
    pub(crate) nominees: Vec<(&'a PodInfo, &'a NodeInfo)>,
}

/// The pods that are imagined to have left the node, and to have come to it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WhatIf<'a> {
    pub(crate) removed: &'a [&'a PodInfo],
    pub(crate) added: &'a [&'a PodInfo],
}

/// The allocation of each claim that had none, and the claim for extended resources.
type Allocated = (Vec<(ClaimKey, Value)>, Option<Arc<ExtendedClaim>>);

/// A claim to allocate, with its UID.
type Open<'a> = (&'a ClaimKey, &'a str, &'a Spec);

impl<'a> Demand<'a> {
    /// None for a pod that needs no devices.
    pub(crate) fn of(devices: &'a Devices, pod: &'a PodInfo) -> Option<Self> {
        pod.devices.as_ref()?;
        let requested = pod.requests.iter().filter(|(_, count)| *count > 0);
        let resources: Vec<_> =
            requested.filter_map(|(name, _)| Some((name, class_of(&devices.classes, name)?))).collect();
        let extended = (!resources.is_empty()).then(|| Arc::new(ExtendedClaim::new(pod, &resources)));
        let (allocated, unallocated) = (Vec::new(), Vec::new());
        let mut demand =
            Self { devices, pod, obstacle: None, allocated, unallocated, resources, extended, nominees: Vec::new() };
        demand.obstacle = demand.look_up_claims().err();
        (demand.extended.is_some() || pod.device_claims().next().is_some()).then_some(demand)
    }

    fn look_up_claims(&mut self) -> Result<(), String> {
        let (devices, pod) = (self.devices, self.pod);
        for reference in pod.device_claims().filter(|reference| !reference.is_extended) {
            let key = reference.key(pod).ok_or_else(|| {
                format!(
                    "the ResourceClaim for {:?} has not been created from its template; see the pod's events",
                    reference.name
                )
            })?;
            let name = &key.1;
            let found = devices.claims.get(&key).and_then(|tracked| Some((tracked, tracked.stored.as_deref()?)));
            let (tracked, claim) = found.ok_or_else(|| format!("resourceclaim {name:?} not found"))?;
            if claim.is_deleting {
                return Err(format!("resourceclaim {name:?} is being deleted"));
            }
            if reference.is_generated && claim.owner.as_ref().is_none_or(|(uid, _)| *uid != pod.uid) {
                return Err(format!("resourceclaim {name:?} was not created for this pod (pod is not owner)"));
            }
            if self.has(&key) {
                continue;
            }
            if let Some(allocation) = &tracked.counted {
                check_joinable(tracked, claim, pod).map_err(|why| format!("resourceclaim {name:?}: {why}"))?;
                self.allocated.push((key, allocation));
            } else if let Some(own) =
                claim.spec.requests.iter().flatten().find(|own| !devices.classes.contains_key(&own.class))
            {
                return Err(format!("request {}: device class {} does not exist", own.name, own.class));
            } else {
                self.unallocated.push((key, claim));
            }
        }
        Ok(())
    }

    fn has(&self, key: &ClaimKey) -> bool {
        self.allocated.iter().any(|(own, _)| own == key) || self.unallocated.iter().any(|(own, _)| own == key)
    }

    /// Whether the pod gets the extended resource through a claim on this node, and not from the node's allocatable.
    pub(crate) fn provides(&self, resource: &str, node: &NodeInfo) -> bool {
        self.resources.iter().any(|(own, _)| *own == resource) && node.allocatable.get(resource) == 0
    }

    fn extended_on(&self, node: &NodeInfo) -> Option<Arc<ExtendedClaim>> {
        let all = self.extended.as_ref()?;
        let provided: Vec<_> = self.resources.iter().copied().filter(|(name, _)| self.provides(name, node)).collect();
        match provided.len() {
            0 => None,
            count if count == self.resources.len() => Some(Arc::clone(all)),
            _ => Some(Arc::new(ExtendedClaim::new(self.pod, &provided))),
        }
    }

    pub(crate) fn check(&self, node: &NodeInfo, what_if: WhatIf<'_>, budget: &Budget) -> Result<(), Failure> {
        self.solve(node, what_if, budget, |_, _, _| ())
    }

    pub(super) fn allocate(&self, node: &NodeInfo, what_if: WhatIf<'_>) -> Result<Allocated, Failure> {
        let write = |problem: &Problem<'_>, open: &[Open<'_>], picks: &[Pick]| {
            let claims = open.iter().enumerate();
            claims.map(|(at, (key, uid, _))| ((*key).clone(), result::allocation(problem, at, uid, picks))).collect()
        };
        Ok((self.solve(node, what_if, &Budget::default(), write)?, self.extended_on(node)))
    }

    pub(crate) fn has_alternatives(&self) -> bool {
        self.unallocated.iter().flat_map(|(_, claim)| &claim.spec.requests).any(|choices| choices.len() > 1)
    }

    /// The higher, the earlier the alternatives that the pod would get on the node.
    pub(crate) fn preference(&self, node: &NodeInfo, budget: &Budget) -> usize {
        let rate = |_: &Problem<'_>, open: &[Open<'_>], picks: &[Pick]| {
            let requests = picks.chunk_by(|a, b| (a.claim, a.request) == (b.claim, b.request)).map(|picks| &picks[0]);
            let listed = requests.filter(|pick| open[pick.claim].2.requests[pick.request].len() > 1);
            listed.map(|pick| MAX_CHOICES.saturating_sub(pick.choice)).sum()
        };
        self.solve(node, WhatIf::default(), budget, rate).unwrap_or(0)
    }

    fn solve<T>(
        &self,
        node: &NodeInfo,
        what_if: WhatIf<'_>,
        budget: &Budget,
        read: impl FnOnce(&Problem<'_>, &[Open<'_>], &[Pick]) -> T,
    ) -> Result<T, Failure> {
        let extended = self.extended_on(node);
        let open = self.open_on(node, extended.as_deref())?;
        // A pod that joins an allocated claim would keep it from the nominee for which its other pods are evicted.
        let is_contested = !self.allocated.is_empty() && what_if.added.len() + self.nominees.len() > 0;
        let mut offers = if open.is_empty() && !is_contested { Vec::new() } else { self.offers(node) };
        if !offers.is_empty() {
            self.release(&mut offers, what_if.removed);
            let mut seen: BTreeSet<ClaimKey> = BTreeSet::new();
            for nominee in what_if.added.iter().filter_map(|pod| Demand::of(self.devices, pod)) {
                nominee.reserve(node, &mut offers, budget, |key| !self.has(key) && seen.insert(key.clone()))?;
            }
            for (pod, other) in self.nominees.iter().filter(|(_, other)| other.name != node.name) {
                let Some(nominee) = Demand::of(self.devices, pod) else { continue };
                let reserved = nominee.reserve_from_afar(other, &mut offers, budget, |key| !self.has(key));
                if self.allocated.iter().any(|(_, own)| own.is_available_on(other)) {
                    reserved?;
                }
            }
        }
        let claims: Vec<(&str, &Spec)> = open.iter().map(|(key, _, spec)| (key.1.as_str(), *spec)).collect();
        let problem = Problem { node, classes: &self.devices.classes, offers: &offers, claims: &claims };
        Ok(read(&problem, &open, &problem.solve(budget)?))
    }

    /// The claims to allocate, if those that are allocated can be used on the node.
    fn open_on<'b>(&'b self, node: &NodeInfo, extended: Option<&'b ExtendedClaim>) -> Result<Vec<Open<'b>>, Failure> {
        if let Some(obstacle) = &self.obstacle {
            return Err(Failure::Invalid(obstacle.clone()));
        }
        // An earlier attempt may have allocated it, and waited for binding conditions.
        let earlier = extended.and_then(|claim| self.devices.claims.get(&claim.key)?.counted.as_deref());
        if !self.allocated.iter().map(|(_, own)| *own).chain(earlier).all(|own| own.is_available_on(node)) {
            return Err(Failure::Elsewhere);
        }
        let own = self.unallocated.iter().map(|(key, claim)| (key, claim.uid.as_str(), &claim.spec));
        let extended = extended.filter(|_| earlier.is_none()).map(|own| (&own.key, self.pod.uid.as_str(), &own.spec));
        Ok(own.chain(extended).collect())
    }

    fn offers(&self, node: &NodeInfo) -> Vec<Offer<'a>> {
        let devices = self.devices;
        let pools = devices.pools.reached_by(node).into_iter().map(|pool| {
            let layout = pool.layout.as_ref();
            let rules = devices.rules.values();
            let rules =
                rules.filter(|rule| rule.selects("driver", &layout.driver) && rule.selects("pool", &layout.name));
            Offer { layout, usage: Cow::Borrowed(&pool.usage), rules: rules.collect() }
        });
        pools.collect()
    }

    /// Gives back the devices of the claims that only `removed` pods have.
    fn release(&self, offers: &mut [Offer<'_>], removed: &[&PodInfo]) {
        let is_removed = |uid: &String| removed.iter().any(|pod| pod.uid == *uid);
        let keys: BTreeSet<&ClaimKey> = removed.iter().flat_map(|pod| self.devices.claims_of(&pod.key)).collect();
        let claims = keys.into_iter().filter(|key| !self.has(key)).filter_map(|key| self.devices.claims.get(key));
        let released = claims.filter(|own| {
            own.users.iter().all(is_removed) && (own.assumed.is_some() || own.is_released_by(is_removed))
        });
        for take in released.filter_map(|own| own.counted.as_ref()).flat_map(|allocation| &allocation.takes) {
            if let Some(offer) = offers.iter_mut().find(|offer| offer.layout.id == take.pool) {
                offer.usage.to_mut().count(&take.device, take.share.as_ref(), -1);
            }
        }
    }

    /// Takes a nominated pod's devices out of the offers. While its victims still have some, no other pod gets any.
    fn reserve(
        &self,
        node: &NodeInfo,
        offers: &mut [Offer<'_>],
        budget: &Budget,
        mut is_own: impl FnMut(&ClaimKey) -> bool,
    ) -> Result<(), Failure> {
        let extended = self.extended_on(node);
        let open = self.open_on(node, extended.as_deref()).unwrap_or_default();
        let claims: Vec<_> =
            open.iter().filter(|own| is_own(own.0)).map(|(key, _, spec)| (key.1.as_str(), *spec)).collect();
        let picks = match (Problem { node, classes: &self.devices.classes, offers, claims: &claims }).solve(budget) {
            Ok(picks) => picks,
            Err(Failure::Taken(_)) => {
                return Err(Failure::Taken("its devices are held for a nominated pod".to_owned()));
            }
            Err(_) => return Ok(()),
        };
        for pick in picks.iter().filter(|pick| !claims[pick.claim].1.requests[pick.request][pick.choice].is_admin) {
            let offer = &mut offers[pick.offer];
            offer.usage.to_mut().count(&offer.layout.devices[pick.device].name, pick.share.as_ref(), 1);
        }
        Ok(())
    }

    /// The same for a pod that is nominated to another `node`. While its victims still have some devices, the free ones
    /// that it could use are held.
    fn reserve_from_afar(
        &self,
        node: &NodeInfo,
        offers: &mut [Offer<'_>],
        budget: &Budget,
        is_own: impl Fn(&ClaimKey) -> bool,
    ) -> Result<(), Failure> {
        let Err(failure) = self.reserve(node, offers, budget, &is_own) else { return Ok(()) };
        let extended = self.extended_on(node);
        let open = self.open_on(node, extended.as_deref()).unwrap_or_default();
        let claims: Vec<_> = open.iter().map(|(key, _, spec)| (key.1.as_str(), *spec)).collect();
        let wanted = Problem { node, classes: &self.devices.classes, offers, claims: &claims }.wanted(budget);
        for (offer, device) in wanted {
            let offer = &mut offers[offer];
            offer.usage.to_mut().count(&offer.layout.devices[device].name, None, 1);
        }
        Err(failure)
    }
}

/// Whether the pod can become a consumer of an allocated claim.
fn check_joinable(tracked: &Tracked, claim: &Claim, pod: &PodInfo) -> Result<(), String> {
    if let (None, Readiness::Failed(why)) = (&tracked.assumed, &claim.readiness) {
        return Err(why.clone());
    }
    let unplaced = claim.reserved.iter().filter(|(uid, _)| !tracked.users.contains(uid)).count();
    if tracked.users.len() + unplaced >= MAX_CONSUMERS && !claim.is_reserved_for(&pod.uid) {
        return Err(format!("it is in use by {MAX_CONSUMERS} pods, which is the limit"));
    }
    Ok(())
}
