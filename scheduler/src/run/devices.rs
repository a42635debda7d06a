//! Devices in the loop: their watches, the wait before a binding, and giving back an allocation that led to none.
//!
//! Devices are allocated by the binding itself. Only devices with binding conditions are allocated ahead of it, since
//! their driver acts on the allocation.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::clock::Instant;
use quorate_reflector::client::{Client, Error, text};
use serde_json::{Value, json};

use super::{Done, Scheduler, bind};
use crate::api::{DEVICE_CLAIMS, PODS};
use crate::devices::{ClaimKey, Gain, Kind, Readiness};
use crate::filter::{Filter, FilterSet};
use crate::pod::{PodInfo, PodKey};

/// For the claim controller to deallocate the claim of a pod that has left.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// Upstream's `bindingTimeout`.
const CONDITIONS_LIMIT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) enum Update {
    Put(Kind, PodKey, Value),
    Gone(Kind, PodKey),
    Listed(Kind, BTreeSet<PodKey>),
    /// Not served, or not to this client. Pods that need no devices do not wait for it.
    Refused(Kind),
}

#[derive(Debug, Default)]
pub(super) struct DeviceState {
    pub(super) unlisted: BTreeSet<Kind>,
    /// Claims whose allocation may serve no pod.
    suspects: BTreeSet<ClaimKey>,
}

/// What an assumed pod's binding waits for.
#[derive(Debug)]
pub(super) struct Wait {
    since: Instant,
    blockers: Vec<ClaimKey>,
    /// Of the allocation ahead of the binding.
    is_sent: bool,
    refusal: Option<String>,
}

/// The pod, by key and UID, whose allocation ahead of the binding was refused, and why.
pub(super) type Refusal = (PodKey, String, String);

impl Scheduler {
    pub(super) fn observe_devices(&mut self, update: Update) {
        match update {
            Update::Put(kind, key, object) => self.put_device_object(kind, &key, Some(&object)),
            Update::Gone(kind, key) => self.put_device_object(kind, &key, None),
            Update::Listed(kind, listed) => {
                for key in self.view.devices.keys(kind).iter().filter(|key| !listed.contains(*key)) {
                    self.put_device_object(kind, key, None);
                }
                self.devices.unlisted.remove(&kind);
            }
            Update::Refused(kind) => drop(self.devices.unlisted.remove(&kind)),
        }
    }

    fn put_device_object(&mut self, kind: Kind, key: &PodKey, object: Option<&Value>) {
        let Gain { devices, claim: is_usable } = self.view.devices.put(kind, key, object);
        let claim = self.view.devices.claim(key).filter(|_| kind == Kind::Claims);
        if claim.is_some_and(|claim| claim.has_binding_conditions() && !claim.reserved.is_empty()) {
            self.devices.suspects.insert(key.clone());
        }
        let owner = claim.and_then(|claim| claim.owner.as_ref()).map(|(_, name)| (key.0.clone(), name.clone()));
        let is_shared = owner.is_none();
        // Its pod is often seen a moment earlier, and should not pay a back-off for that.
        let owner = owner.filter(|owner| is_usable && !self.assumed.contains_key(owner));
        if let Some(pod) = owner.and_then(|owner| self.pending.get(&owner)) {
            self.queue.put(pod.key.clone(), pod.priority);
        }
        if is_usable && is_shared {
            self.wake(FilterSet::new(&[Filter::DeviceClaims]));
        }
        if devices {
            self.wake(FilterSet::new(&[Filter::Resources]));
        }
    }

    /// Parks a pod whose status names a generated claim that the watch has yet to show.
    pub(super) fn waits_for_claims(&mut self, pod: &PodInfo) -> bool {
        let mut generated = pod.device_claims().filter(|own| own.is_generated).filter_map(|own| own.key(pod));
        let waits = generated.any(|key| self.view.devices.claim(&key).is_none());
        if waits {
            self.queue.put_unschedulable(
                pod.key.clone(),
                pod.priority,
                0,
                (FilterSet::default(), None),
                self.env.clock.now(),
            );
        }
        waits
    }

    /// None if the assumed pod's devices allow its binding now.
    pub(super) fn device_wait(&self, pod: &PodKey) -> Option<Wait> {
        let blockers = self.view.devices.blockers(pod);
        let must_wait = !blockers.is_empty() || self.view.devices.readiness(pod) != Readiness::Ready;
        must_wait.then(|| Wait { since: self.env.clock.now(), blockers, is_sent: false, refusal: None })
    }

    pub(super) fn are_devices_ready(&self, pod: &PodKey, wait: &Wait) -> Result<bool, String> {
        let waited = self.env.clock.now() - wait.since;
        match (&wait.refusal, self.blocker(wait), self.view.devices.readiness(pod)) {
            (Some(why), ..) => Err(why.clone()),
            (_, _, Readiness::Failed(why)) => Err(why),
            (_, Some(_), _) if waited >= DRAIN_LIMIT => {
                Err("the claim of a pod that has left still has its devices; is the claim controller running?"
                    .to_owned())
            }
            (_, None, Readiness::Pending) if waited >= CONDITIONS_LIMIT => Err(format!(
                "device binding timeout: the driver has not set the binding conditions within {} s",
                CONDITIONS_LIMIT.as_secs()
            )),
            (_, blocker, readiness) => Ok(blocker.is_none() && readiness == Readiness::Ready),
        }
    }

    fn blocker<'a>(&self, wait: &'a Wait) -> Option<&'a ClaimKey> {
        wait.blockers.iter().find(|key| self.view.devices.is_draining(key))
    }

    /// After a failed wait, so that the next attempt does not choose the same devices.
    pub(super) fn give_up_draining(&mut self, wait: &Wait) {
        if self.env.clock.now() - wait.since >= DRAIN_LIMIT {
            wait.blockers.iter().for_each(|key| self.view.devices.stop_draining(key));
        }
    }

    /// Notes that a pod has found no node, or has lost the one that it was assumed on.
    pub(super) fn suspect_claims_of(&mut self, pod: &PodInfo, fits_nowhere: bool) {
        let named = pod.device_claims().filter_map(|own| own.key(pod));
        let keys: Vec<ClaimKey> = named.chain(self.view.devices.claims_of(&pod.key).iter().cloned()).collect();
        self.devices.suspects.extend(keys.into_iter().filter(|key| {
            let claim = self.view.devices.claim(key);
            claim.is_some_and(|claim| claim.has_binding_conditions() || (fits_nowhere && claim.restricts_nodes()))
        }));
    }

    /// Up to `slots` requests that are due.
    pub(super) fn review_devices(&mut self, slots: usize) -> Vec<BoxFuture<'static, Done>> {
        let is_due = |pod: &PodKey, wait: &Wait| {
            !wait.is_sent && self.blocker(wait).is_none() && self.view.devices.readiness(pod) == Readiness::Pending
        };
        let due = self.waiting.iter().filter(|(pod, own)| own.devices.as_ref().is_some_and(|wait| is_due(pod, wait)));
        let due: Vec<PodKey> = due.take(slots).map(|(pod, _)| pod.clone()).collect();
        let mut work: Vec<_> = due.iter().filter_map(|pod| self.allocate_ahead(pod)).collect();
        // After a restart, a pod first gets the chance to go on waiting for the devices that it has.
        while work.len() < slots
            && self.is_listed()
            && let Some(key) = self.devices.suspects.iter().find(|key| !self.may_be_taken_up(key)).cloned()
        {
            self.devices.suspects.remove(&key);
            work.extend(self.deallocate(&key));
        }
        work
    }

    fn may_be_taken_up(&self, key: &ClaimKey) -> bool {
        self.queue.has_active() && !self.view.devices.is_in_use(key)
    }

    fn allocate_ahead(&mut self, key: &PodKey) -> Option<BoxFuture<'static, Done>> {
        let waiting = self.waiting.get_mut(key)?;
        waiting.devices.as_mut()?.is_sent = true;
        let (client, writes) = (self.client.clone(), self.view.devices.writes([&waiting.pod]));
        self.reporter.awaits_devices(&waiting.pod, &waiting.node);
        let (key, uid) = (key.clone(), waiting.pod.uid.clone());
        Some(Box::pin(async move {
            let sent = async { client.request(&bind::together(&client, &key.0, &[], writes).await?).await };
            let refusal = sent.await.err().map(|error| Box::new((key, uid, error.to_string())));
            Done::Allocated(refusal)
        }))
    }

    pub(super) fn settle_allocation(&mut self, (pod, uid, why): Refusal) {
        let waiting = self.waiting.get_mut(&pod).filter(|waiting| waiting.pod.uid == uid);
        if let Some(wait) = waiting.and_then(|waiting| waiting.devices.as_mut()) {
            wait.refusal = Some(why);
        }
    }

    /// None unless a scheduler has allocated the claim, and it is reserved only for pods of ours that have no node.
    fn deallocate(&self, key: &ClaimKey) -> Option<BoxFuture<'static, Done>> {
        let claim = self.view.devices.claim(key).filter(|own| own.is_protected && !self.view.devices.is_in_use(key))?;
        let is_pending = |(uid, name): &(String, String)| {
            self.pending.get(&(key.0.clone(), name.clone())).is_some_and(|pod| pod.uid == *uid)
        };
        if !claim.reserved.iter().all(is_pending) {
            return None;
        }
        let (client, key) = (self.client.clone(), key.clone());
        let (version, pods) = (claim.resource_version.clone(), claim.reserved.clone());
        Some(Box::pin(async move {
            // The pod's next attempt comes back to it.
            if let Err(error) = send_deallocation(&client, &key, &version, &pods).await {
                tracing::debug!(claim = key.1, namespace = key.0, %error, "a claim was not deallocated");
            }
            Done::Allocated(None)
        }))
    }
}

/// The watch of pods may be behind, so they are read. A binding after that changes the claim's version.
async fn send_deallocation(
    client: &Client,
    key: &ClaimKey,
    version: &str,
    pods: &[(String, String)],
) -> Result<(), Error> {
    for (_, name) in pods {
        if client.get(&PODS.path(&key.0, name)).await?.is_some_and(|pod| !text(&pod, "/spec/nodeName").is_empty()) {
            return Ok(());
        }
    }
    let patch = json!({
        "metadata": {"resourceVersion": version},
        "status": {"allocation": null, "reservedFor": null, "devices": null},
    });
    client.patch(&format!("{}/status", DEVICE_CLAIMS.path(&key.0, &key.1)), &patch).await.map(drop)
}
