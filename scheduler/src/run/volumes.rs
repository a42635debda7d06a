//! Binding a pod's claims before the pod: reserve a volume or select the node for a provisioner, then wait for the binder.
//!
//! A pod that waits keeps its place on the node but no binding slot, so a slow provisioner delays no other pod.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::clock::Instant;
use quorate_reflector::client::{Client, Error, Resource, text};
use serde_json::{Value, json};

use super::bind::Outcome;
use super::observe::Input;
use super::{Bound, Done, Scheduler, devices};
use crate::api::VOLUMES;
use crate::filter::volumes::{Choice, Needs};
use crate::filter::{Filter, FilterSet};
use crate::pod::{PodInfo, PodKey};
use crate::storage::{SELECTED_NODE, Update};

/// Upstream's `bindTimeoutSeconds`.
const BIND_LIMIT: Duration = Duration::from_secs(600);
const CLAIMS: Resource = Resource::new("v1", "persistentvolumeclaims", "PersistentVolumeClaim");

/// An assumed pod whose claims are being bound, or whose devices are not ready.
pub(super) struct Waiting {
    pub(super) pod: PodInfo,
    attempts: u32,
    pub(super) node: String,
    pub(super) devices: Option<devices::Wait>,
    deadline: Instant,
    /// The unbound claims, each with the volume that was reserved for it.
    claims: Vec<(PodKey, Choice)>,
}

struct Write {
    claim: PodKey,
    /// The volume that is reserved and the version that this is conditional on; otherwise the claim is written.
    volume: Option<(String, u64)>,
    patch: Value,
}

/// Each write with the resulting version, or why it failed.
pub(super) struct Written {
    pod: PodKey,
    outcomes: Vec<(Write, Result<u64, Error>)>,
}

impl Scheduler {
    pub(super) fn absorb(&mut self, Input { change, storage, preemption, devices, .. }: Input) {
        if let Some(update) = devices {
            self.observe_devices(update);
        }
        if let Some(change) = change {
            self.learn(change);
        }
        if let Some(observed) = preemption {
            self.observe_for_preemption(observed);
        }
        let Some(update) = storage else { return };
        if let Update::Listed(kind, _) = &update {
            self.unlisted.remove(kind);
        }
        if self.view.storage.apply(update) {
            self.wake(FilterSet::new(&[Filter::Volumes]));
        }
    }

    /// A pod that leaves its node frees its ReadWriteOncePod claims, its attachments, and its place in a shared
    /// device claim.
    pub(super) fn wake_for_claims_of(&mut self, pod: &PodInfo) {
        if !pod.claims.is_empty() {
            self.wake(FilterSet::new(&[Filter::Volumes]));
        }
        if pod.device_claims().any(|claim| !claim.is_generated) {
            self.wake(FilterSet::new(&[Filter::DeviceClaims]));
        }
    }

    /// Whether an assumed pod goes through [`Self::bind_claims`] before its binding.
    pub(super) fn must_wait(&self, pod: &PodInfo) -> bool {
        pod.claims.keys().any(|name| self.view.claim(pod.namespace(), name).is_some_and(|claim| !claim.bound))
            || self.device_wait(&pod.key).is_some()
    }

    /// Assumes a volume for each unbound claim of an assumed pod; the result writes what is not yet written.
    pub(super) fn bind_claims(
        &mut self,
        pod: PodInfo,
        attempts: u32,
        node: String,
    ) -> Option<BoxFuture<'static, Done>> {
        let chosen =
            self.view.node(&node).and_then(|state| Needs::of(&self.view, &pod).choose(&self.view, &state.node).ok());
        let Some(claims) = chosen else {
            self.settle(Bound { pod, attempts, node, outcome: Outcome::Refused("its claims have changed".to_owned()) });
            return None;
        };
        let writes: Vec<Write> =
            claims.iter().filter_map(|(key, choice)| self.assume_choice(key, choice, &node)).collect();
        let (key, deadline) = (pod.key.clone(), self.env.clock.now() + BIND_LIMIT);
        let devices = self.device_wait(&key);
        self.waiting.insert(key.clone(), Waiting { pod, attempts, node, devices, deadline, claims });
        let client = self.client.clone();
        Some(Box::pin(async move {
            let mut outcomes = Vec::new();
            for write in writes {
                let outcome = send(&client, &write).await;
                outcomes.push((write, outcome));
            }
            Done::Written(Box::new(Written { pod: key, outcomes }))
        }))
    }

    fn assume_choice(&mut self, key: &PodKey, choice: &Choice, node: &str) -> Option<Write> {
        let storage = &mut self.view.storage;
        let uid = storage.request(key)?.uid.clone();
        let Choice::Existing(name) = choice else {
            if storage.selected_node(key).is_some() {
                return None;
            }
            storage.assume_selection(key.clone(), node.to_owned());
            let patch = json!({"metadata": {"uid": uid, "annotations": {SELECTED_NODE: node}}});
            return Some(Write { claim: key.clone(), volume: None, patch });
        };
        let version = storage.volume(name).filter(|volume| volume.claim.is_none())?.version;
        let patch = json!({
            "metadata": {"resourceVersion": version.to_string(), "annotations": {"pv.kubernetes.io/bound-by-controller": "yes"}},
            "spec": {"claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": key.0, "name": key.1, "uid": uid}},
        });
        storage.assume_reservation(name, version, Some((key.clone(), uid)));
        Some(Write { claim: key.clone(), volume: Some((name.clone(), version)), patch })
    }

    /// A failed write takes its assumption back; [`Self::review_waiting`] then finds the pod's claim unattended.
    pub(super) fn settle_writes(&mut self, Written { pod, outcomes }: Written) {
        for (write, outcome) in outcomes {
            if let Err(why) = &outcome {
                tracing::info!(pod = %pod.1, namespace = %pod.0, claim = write.claim.1, %why, "a claim could not be bound");
                self.wake(FilterSet::new(&[Filter::Volumes]));
            }
            match write.volume {
                None => self.view.storage.settle_selection(&write.claim, outcome.ok()),
                Some((name, version)) if outcome.is_err() => self.view.storage.assume_reservation(&name, version, None),
                Some(_) => {}
            }
        }
    }

    /// Begins up to `slots` bindings of pods whose claims are bound, and requeues the pods whose claims will not be.
    pub(super) fn review_waiting(&mut self, slots: usize) -> Vec<BoxFuture<'static, Done>> {
        let mut bindings = Vec::new();
        let verdicts: Vec<(PodKey, Result<bool, String>)> = self
            .waiting
            .iter()
            .map(|(key, waiting)| (key, self.is_ready(waiting)))
            .filter(|(_, verdict)| *verdict != Ok(false))
            .map(|(key, verdict)| (key.clone(), verdict))
            .collect();
        for (key, verdict) in verdicts {
            if verdict.is_ok() && bindings.len() == slots {
                continue;
            }
            let Some(Waiting { pod, attempts, node, devices, .. }) = self.waiting.remove(&key) else { continue };
            if verdict.is_ok() {
                self.timing.claims_bound(&key);
            } else if let Some(wait) = &devices {
                self.give_up_draining(wait);
            }
            match verdict {
                _ if self.assumed.get(&key) != Some(&pod.uid) => {}
                Ok(_) if self.gangs.binds(&key) => {}
                Ok(_) => bindings.push(self.bind(pod, attempts, node)),
                Err(why) => {
                    self.reporter.unschedulable(&pod, &why);
                    self.settle(Bound { pod, attempts, node, outcome: Outcome::Refused(why) });
                }
            }
        }
        bindings
    }

    fn is_ready(&self, waiting: &Waiting) -> Result<bool, String> {
        let has_volumes = self.are_volumes_ready(waiting);
        let has_volumes =
            has_volumes.map_err(|why| format!("running PreBind plugin \"VolumeBinding\": binding volumes: {why}"))?;
        let has_devices =
            waiting.devices.as_ref().map_or(Ok(true), |wait| self.are_devices_ready(&waiting.pod.key, wait));
        Ok(has_devices.map_err(|why| format!("running PreBind plugin \"DynamicResources\": {why}"))? && has_volumes)
    }

    fn are_volumes_ready(&self, waiting: &Waiting) -> Result<bool, String> {
        let (storage, name) = (&self.view.storage, &waiting.node);
        if self.assumed.get(&waiting.pod.key) != Some(&waiting.pod.uid) {
            return Err("the pod is gone".to_owned());
        }
        let node = &self.view.node(name).ok_or_else(|| format!("node {name:?} is gone"))?.node;
        let mut is_ready = true;
        for (key, choice) in &waiting.claims {
            let claim = self.view.claim(&key.0, &key.1).filter(|claim| !claim.deleting);
            let (claim, request) =
                claim.zip(storage.request(key)).ok_or_else(|| format!("PVC {:?} was deleted", key.1))?;
            if claim.bound {
                match storage.volume(&request.volume) {
                    Some(volume) if volume.is_reachable_from(node) => {}
                    Some(volume) => {
                        return Err(format!("pv {:?} node affinity doesn't match node {name:?}", volume.name));
                    }
                    None => is_ready = false,
                }
                continue;
            }
            is_ready = false;
            let is_attended = match choice {
                Choice::Provision => storage.selected_node(key) == Some(name.as_str()),
                Choice::Existing(volume) => storage.volume(volume).is_some_and(|own| own.is_reserved_for(key, request)),
            };
            if !is_attended {
                return Err(format!("binding or provisioning failed for PVC {:?}; see its events", key.1));
            }
        }
        if !is_ready && waiting.deadline <= self.env.clock.now() {
            return Err(format!("the claims were not bound within {} s; see their events", BIND_LIMIT.as_secs()));
        }
        Ok(is_ready)
    }
}

async fn send(client: &Client, write: &Write) -> Result<u64, Error> {
    let path = match &write.volume {
        Some((name, _)) => VOLUMES.path("", name),
        None => CLAIMS.path(&write.claim.0, &write.claim.1),
    };
    Ok(text(&client.patch(&path, &write.patch).await?, "/metadata/resourceVersion").parse().unwrap_or(0))
}
