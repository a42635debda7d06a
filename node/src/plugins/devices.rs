//! Devices for pods, from device plugins and from the drivers of dynamic resource allocation (DRA).
//!
//! A pod gets its devices in its own worker, before its sandbox is created, and not at admission as on the kubelet. A plugin
//! that is absent, slow or failing therefore makes the pods that need it wait, with an event; it fails no pod and delays no
//! other. What a pod holds is on disk before a container can use it, and is released once its containers have exited.
//!
//! Locks are taken in this order: a pod's, then that of one resource or one claim.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::Mutex;
use quorate_env::{Env, KeyedSemaphore, blocking};
use quorate_node_network::events::{Level, Recorder, node_reference};
use quorate_reflector::client::{self, Client};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::claims::Freshness;
use self::drivers::Drivers;
use self::plugin::Endpoint;
use self::plugin::inventory::Inventory;
use self::record::Record;
use crate::plugins::CallError;
use crate::pod_spec::{PodKey, containers};

mod claims;
mod drivers;
mod health;
mod plugin;
mod record;
mod view;

pub(crate) use plugin::inventory::Amounts;
pub(crate) use record::{Edits, RESOURCES_FILE};
pub(crate) use view::ContainerDevices;

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Between attempts to unprepare the claims of a pod that was deleted by force, unless a driver registers.
const DELETED_RETRY: Duration = Duration::from_secs(60);
/// After this time, such a pod's claims are forgotten if their driver is not running.
const ABANDON_AFTER: Duration = Duration::from_secs(3600);

/// The messages appear in a pod's events.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeviceError {
    #[error("no device plugin for {0} is running on this node; waiting for it to register")]
    NoPlugin(String),
    #[error(
        "the pod needs more devices of {resource} than the {free} that are healthy and not in use; waiting for them"
    )]
    Shortage { resource: String, free: usize },
    #[error("the record of the pod with uid {0} is damaged, so it may hold any device; delete that pod")]
    UnknownHolder(String),
    #[error("device plugin for {resource}: {cause}")]
    Plugin { resource: String, cause: CallError },
    #[error("device plugin for {0}: Allocate returned no result for the container")]
    EmptyAllocation(String),
    #[error("DRA driver {0} is not registered on this node, or is not running")]
    NoDriver(String),
    #[error("DRA driver {driver}: {cause}")]
    Driver { driver: String, cause: CallError },
    #[error("DRA driver {driver}: {method} failed for ResourceClaim {claim}: {message}")]
    Refused { driver: String, method: &'static str, claim: String, message: String },
    #[error("ResourceClaim {claim} {state}")]
    NotReady { claim: String, state: &'static str },
    #[error(
        "old ResourceClaim with same name {name} and different UID {uid} still exists; waiting for its pod to terminate"
    )]
    Replaced { name: String, uid: String },
    #[error("cannot get ResourceClaim {claim}: {cause}")]
    Api { claim: String, cause: client::Error },
    #[error("cannot record the pod's devices: {0}")]
    Record(std::io::Error),
    #[error("the pod is terminating")]
    Cancelled,
}

impl DeviceError {
    /// Whether the cause often passes within moments: a plugin is about to register, or another pod to release a device.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::NoPlugin(_) | Self::Shortage { .. } | Self::NoDriver(_) | Self::Replaced { .. })
    }

    pub(crate) fn is_about_plugin(&self) -> bool {
        matches!(
            self,
            Self::NoPlugin(_)
                | Self::Shortage { .. }
                | Self::Plugin { .. }
                | Self::EmptyAllocation(_)
                | Self::UnknownHolder(_)
        )
    }
}

#[derive(Debug)]
pub(crate) struct Devices {
    node: String,
    /// The node's directory. A simulated node has none, and neither plugins nor drivers.
    root: Option<PathBuf>,
    boot_id: String,
    api: Client,
    events: Recorder,
    env: Env,
    inventory: Mutex<Inventory<Endpoint>>,
    drivers: Mutex<Drivers>,
    /// By pod uid.
    records: Mutex<BTreeMap<String, Record>>,
    /// The uids of pods whose record could not be read.
    unknown: Mutex<BTreeSet<String>>,
    /// By uid, since when the object of a pod with prepared claims is gone.
    deleted: Mutex<BTreeMap<String, Instant>>,
    locks: KeyedSemaphore<1>,
    /// A plugin's devices have changed, which the Node's status shows.
    listed: watch::Sender<()>,
    /// Something has changed that a pod waits for or shows in its status.
    changed: watch::Sender<()>,
}

impl Devices {
    /// For a node that checks its pods' claims, but has nothing to hand out.
    pub(crate) fn simulated(node: &str, client: kube::Client, events: Recorder, env: &Env) -> Self {
        Self {
            node: node.to_owned(),
            root: None,
            boot_id: String::new(),
            api: Client::new(client, env.clone()),
            events,
            env: env.clone(),
            inventory: Mutex::new(Inventory::new()),
            drivers: Mutex::default(),
            records: Mutex::default(),
            unknown: Mutex::default(),
            deleted: Mutex::default(),
            locks: KeyedSemaphore::new(),
            listed: watch::Sender::new(()),
            changed: watch::Sender::new(()),
        }
    }

    /// For a real node, with what earlier agents have recorded in its directory.
    pub(crate) async fn restored(self, root: PathBuf) -> Arc<Self> {
        let directory = root.clone();
        let (stored, boot_id) = blocking(move || (record::load(&directory), std::fs::read_to_string(BOOT_ID))).await;
        for why in stored.unreadable.values() {
            self.warn(
                "UnreadableDeviceRecord",
                format!("{why}; no device of a plugin is assigned anew until you delete that pod"),
            );
        }
        let assigned = stored.pods.values().flat_map(|record| &record.assignments).map(|own| own.resource.clone());
        self.inventory.lock().expect(stored.resources.into_iter().chain(assigned), self.env.clock.now());
        Arc::new(Self {
            root: Some(root),
            boot_id: boot_id.unwrap_or_default(),
            records: Mutex::new(stored.pods),
            unknown: Mutex::new(stored.unreadable.into_keys().collect()),
            ..self
        })
    }

    /// Whether the pod has a claim or an extended resource.
    pub(crate) fn may_concern(pod: &Pod) -> bool {
        let is_extended = |container: &Container| {
            container.resources.iter().flat_map(|own| own.limits.iter().flatten()).any(|(name, _)| name.contains('/'))
        };
        pod.spec.as_ref().is_some_and(|spec| spec.resource_claims.is_some())
            || containers(pod).iter().any(|(_, container)| is_extended(container))
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Before a new sandbox. After a restart of the agent or a reboot, drivers are asked to prepare the claims again.
    pub(crate) async fn prepare(&self, pod: &Pod, ending: &CancellationToken) -> Result<(), DeviceError> {
        self.acquire(pod, Freshness::ThisAgent, ending).await
    }

    /// Before each start of a container. A container can restart while its plugin or driver is away.
    pub(crate) async fn start_container(
        &self,
        pod: &Pod,
        container: &Container,
        ending: &CancellationToken,
    ) -> Result<Edits, DeviceError> {
        if self.root.is_none() || !Self::may_concern(pod) {
            return Ok(Edits::default());
        }
        self.acquire(pod, Freshness::Recorded, ending).await?;
        let devices = self.of_container(pod, container);
        ending.run_until_cancelled(self.pre_start(&devices.assignments)).await.ok_or(DeviceError::Cancelled)??;
        Ok(devices.edits())
    }

    async fn acquire(&self, pod: &Pod, freshness: Freshness, ending: &CancellationToken) -> Result<(), DeviceError> {
        let _alone = self.locks.acquire(&PodKey::of(pod).uid).await;
        Box::pin(self.assign(pod, ending)).await?;
        Box::pin(self.prepare_claims(pod, freshness, ending)).await
    }

    /// Once no container of the pod runs or will run. A plugin's devices become free even if a driver fails.
    pub(crate) async fn release(&self, uid: &str) -> Result<(), DeviceError> {
        if self.unknown.lock().remove(uid) {
            self.changed.send_replace(());
        }
        if !self.records.lock().contains_key(uid) {
            return Ok(());
        }
        let _alone = self.locks.acquire(uid).await;
        self.update(uid, |record| record.assignments.clear()).await?;
        let is_overdue =
            self.deleted.lock().get(uid).is_some_and(|since| self.env.clock.now() >= *since + ABANDON_AFTER);
        match Box::pin(self.unprepare_claims(uid)).await {
            Err(error @ DeviceError::NoDriver(_)) if is_overdue => {
                self.update(uid, |record| record.claims.clear()).await?;
                self.warn("AbandonedClaims", format!("the claims of the deleted pod {uid} stay prepared: {error}"));
            }
            outcome => outcome?,
        }
        self.deleted.lock().remove(uid);
        Ok(())
    }

    pub(crate) fn note_deleted(&self, uid: &str) {
        if self.holds_claims(uid) {
            self.deleted.lock().entry(uid.to_owned()).or_insert_with(|| self.env.clock.now());
        }
    }

    /// After a failed release. No user waits for a pod that was deleted by force, so its next attempt can wait.
    pub(crate) async fn await_retry(&self, uid: &str, mut changes: watch::Receiver<()>) {
        if self.deleted.lock().contains_key(uid) {
            let _either_is_a_reason = self.env.clock.timeout(DELETED_RETRY, changes.changed()).await;
        }
    }

    /// Whether a driver may still have something prepared for the pod.
    pub(crate) fn holds_claims(&self, uid: &str) -> bool {
        self.records.lock().get(uid).is_some_and(|record| !record.claims.is_empty())
    }

    fn record(&self, uid: &str) -> Record {
        self.records.lock().get(uid).cloned().unwrap_or_default()
    }

    /// Changes a pod's record, on disk first. The caller holds the pod's lock.
    async fn update(&self, uid: &str, change: impl FnOnce(&mut Record)) -> Result<(), DeviceError> {
        let before = self.record(uid);
        let mut record = before.clone();
        change(&mut record);
        let Some(root) = self.root.clone().filter(|_| record != before) else { return Ok(()) };
        let (pod, stored) = (uid.to_owned(), record.clone());
        blocking(move || record::save(&root, &pod, &stored)).await.map_err(DeviceError::Record)?;
        let has_released =
            record.assignments.len() < before.assignments.len() || record.claims.len() < before.claims.len();
        if record == Record::default() {
            self.records.lock().remove(uid);
        } else {
            self.records.lock().insert(uid.to_owned(), record);
        }
        if has_released {
            self.changed.send_replace(());
        }
        Ok(())
    }

    /// Logs a message, and records it as an event of the Node.
    pub(crate) fn warn(&self, reason: &'static str, message: String) {
        tracing::warn!("{message}");
        self.events.record(node_reference(&self.node), Level::Warning, reason, message);
    }
}

#[cfg(test)]
mod tests;
