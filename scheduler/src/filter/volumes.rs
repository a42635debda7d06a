//! The claims of a pod must be usable on the node: bound to volumes that the node can reach, or bindable there.

use std::collections::{BTreeMap, BTreeSet};

use super::{Candidate, CycleState, Filter, Status};
use crate::node::NodeInfo;
use crate::pod::{PodInfo, PodKey};
use crate::storage::{Request, Volume};
use crate::view::{Claim, View};

const BIND_CONFLICT: &str = "node(s) didn't find available persistent volumes to bind";
const NODE_CONFLICT: &str = "node(s) didn't match PersistentVolume's node affinity";
const ZONE_CONFLICT: &str = "node(s) had no available volume zone";
const NO_SPACE: &str = "node(s) did not have enough free storage";
const NO_VOLUME: &str = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)";
const TOO_MANY: &str = "node(s) exceed max volume count";
const IN_USE: &str =
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod";

/// What the pod's claims ask of any node; computed once for a decision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Needs<'a> {
    bound: Vec<&'a Volume>,
    /// The smallest request first, each with the volumes that would do, the smallest first.
    unbound: Vec<(PodKey, &'a Request, Vec<&'a Volume>)>,
    /// Why no node will do.
    refusal: Option<&'static str>,
    /// Other pods that use one of the pod's ReadWriteOncePod claims.
    rivals: BTreeSet<&'a PodKey>,
    /// By CSI driver.
    attachments: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

/// How an unbound claim gets its volume on the chosen node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    Existing(String),
    Provision,
}

impl<'a> Needs<'a> {
    pub(crate) fn of(view: &'a View, pod: &PodInfo) -> Self {
        let (storage, mut needs) = (&view.storage, Self::default());
        for (name, claim) in claims(view, pod) {
            let key = (pod.namespace().to_owned(), name.clone());
            let is_bound = claim.is_some_and(|claim| claim.bound);
            let Some(request) = storage.request(&key) else {
                needs.refusal = needs.refusal.or((!is_bound).then_some(BIND_CONFLICT));
                continue;
            };
            if request.access_modes.contains("ReadWriteOncePod") {
                let others = view.nodes().flat_map(|state| state.pods.values()).filter(|other| other.key != pod.key);
                let users =
                    others.filter(|other| other.namespace() == pod.namespace() && other.claims.contains_key(name));
                needs.rivals.extend(users.map(|other| &other.key));
            }
            if let Some((driver, volume)) = storage.attachment(request) {
                needs.attachments.entry(driver).or_default().insert(volume);
            }
            match storage.volume(&request.volume) {
                _ if !is_bound => {
                    let candidates = storage.candidates(&key, request);
                    needs.unbound.push((key, request, candidates));
                }
                Some(volume) => needs.bound.push(volume),
                None => needs.refusal = Some(NO_VOLUME),
            }
        }
        needs.unbound.sort_by_key(|(_, request, _)| request.bytes);
        needs
    }

    pub(super) fn remove(&mut self, gone: &PodInfo) {
        self.rivals.remove(&gone.key);
    }

    /// Undoes [`Self::remove`].
    pub(super) fn restore(&mut self, original: &Self, pod: &PodInfo) {
        self.rivals.extend(original.rivals.get(&pod.key));
    }

    /// A choice for each unbound claim, or why the node will not do.
    pub(crate) fn choose(&self, view: &View, node: &NodeInfo) -> Result<Vec<(PodKey, Choice)>, &'static str> {
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        if !self.bound.iter().all(|volume| volume.is_reachable_from(node)) {
            return Err(NODE_CONFLICT);
        }
        if !self.bound.iter().all(|volume| volume.is_in_zone_of(node)) {
            return Err(ZONE_CONFLICT);
        }
        let (storage, mut taken, mut choices) = (&view.storage, BTreeSet::new(), Vec::new());
        for (key, request, candidates) in &self.unbound {
            let fits = |volume: &&&Volume| !taken.contains(&volume.name) && volume.is_reachable_from(node);
            let is_reserved = candidates.iter().any(|volume| volume.claim.is_some());
            let choice = match (storage.selected_node(key), candidates.iter().find(fits)) {
                (Some(selected), _) if selected != node.name => return Err(BIND_CONFLICT),
                (None, Some(volume)) => {
                    taken.insert(&volume.name);
                    Choice::Existing(volume.name.clone())
                }
                (None, None) if is_reserved => return Err(BIND_CONFLICT),
                _ if !storage.can_provision(request, node) => return Err(BIND_CONFLICT),
                _ if !storage.has_capacity(request, node) => return Err(NO_SPACE),
                _ => Choice::Provision,
            };
            choices.push((key.clone(), choice));
        }
        Ok(choices)
    }

    fn exceeds_limit(&self, view: &View, candidate: &Candidate<'_>) -> bool {
        let storage = &view.storage;
        self.attachments.iter().any(|(driver, wanted)| {
            let Some(limit) = storage.attach_limit(&candidate.node().name, driver) else { return false };
            let keys = candidate.pods().flat_map(|pod| pod.claims.keys().map(|name| (pod.key.0.clone(), name.clone())));
            let present: BTreeSet<&str> = keys
                .filter_map(|key| storage.attachment(storage.request(&key)?))
                .filter_map(|(own, volume)| (own == *driver).then_some(volume))
                .collect();
            let added = wanted.difference(&present).count();
            added > 0 && present.len() + added > limit
        })
    }
}

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    if cycle.pod.claims.is_empty() {
        return None;
    }
    let (view, needs) = (cycle.view, &cycle.volumes);
    if !needs.rivals.is_empty() {
        return Some(Status::unschedulable(Filter::Volumes, IN_USE));
    }
    if let Some(driver) = needs.attachments.keys().find(|own| view.storage.lacks_driver(&candidate.node().name, own)) {
        return Some(Status::unschedulable(
            Filter::Volumes,
            &format!("{driver} CSI driver is not installed on the node"),
        ));
    }
    if needs.exceeds_limit(view, candidate) {
        return Some(Status::unschedulable(Filter::Volumes, TOO_MANY));
    }
    needs.choose(view, candidate.node()).err().map(|reason| Status::unresolvable(Filter::Volumes, reason))
}

/// What is wrong with the pod's claims whatever the node.
pub(super) fn missing(view: &View, pod: &PodInfo) -> Option<String> {
    let mut troubles = claims(view, pod).filter_map(|(name, claim)| match claim {
        None if pod.claims.get(name) == Some(&true) => {
            Some(format!("waiting for ephemeral volume controller to create the persistentvolumeclaim \"{name}\""))
        }
        None => Some(format!("persistentvolumeclaim \"{name}\" not found")),
        Some(Claim { lost: Some(volume), .. }) => {
            Some(format!("persistentvolumeclaim \"{name}\" bound to non-existent persistentvolume \"{volume}\""))
        }
        Some(claim) if claim.deleting => Some(format!("persistentvolumeclaim \"{name}\" is being deleted")),
        Some(_) => {
            let request = view.storage.request(&(pod.namespace().to_owned(), name.clone()))?;
            let (namespace, pod_name) = &pod.key;
            (pod.claims.get(name) == Some(&true) && request.controller != pod.uid).then(|| {
                format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod_name} (pod is not owner)")
            })
        }
    });
    let unbound = || {
        // A claim that names its volume is bound by the binder alone, whatever its class.
        let names_volume = |name: &String| {
            view.storage.request(&(pod.namespace().to_owned(), name.clone())).is_some_and(|own| !own.volume.is_empty())
        };
        let found = claims(view, pod).any(|(name, claim)| {
            claim.is_some_and(|own| !own.bound && (!view.waits_for_pod(own) || names_volume(name)))
        });
        found.then(|| "pod has unbound immediate PersistentVolumeClaims".to_owned())
    };
    troubles.next().or_else(unbound)
}

fn claims<'a>(view: &'a View, pod: &'a PodInfo) -> impl Iterator<Item = (&'a String, Option<&'a Claim>)> {
    pod.claims.keys().map(move |name| (name, view.claim(pod.namespace(), name)))
}

#[cfg(test)]
mod tests;
