//! Holds the claims of the built-in class to their sizes when their disk is short of space.
//!
//! A claim over its size gets a warning. On a short disk it is also held back: no container that can write to it runs. Eviction
//! and the trash count its excess as free, so no other tenant pays for it. A writer can fill the disk faster than the node stops
//! it, so the node keeps a ballast file, and deletes that afterwards.
//!
//! `ledger` decides, `watch` measures, and `usage::eviction::claims` stops the containers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use quorate_api::quantity::{Format, Quantity};
use quorate_node_network::events::Level;
use quorate_reflector::client::{Request, text};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use self::ledger::Claim;
pub(super) use self::ledger::Ledger;
pub(super) use self::watch::SizeWatch;
pub(crate) use self::watch::{Held, StopRequest};
use super::space::{Amounts, BYTES, INODES};
use super::{CLAIMS, Persistent, PersistentError, directories, expansion};
use crate::host::cgroup::Freezer;
use crate::pod_spec::PodKey;
use crate::volumes::usage::whole_usage;
use crate::volumes::{isolated, unlinked};

pub(crate) mod files;
mod ledger;
mod watch;

/// On a pod: it may write to a claim that is held back, as long as the claim does not grow.
const CLEAN_UP: &str = "volumes.quorate.io/clean-up";
/// A full disk is not left to a writer for longer while the API does not answer.
const LOOKUP_LIMIT: Duration = Duration::from_secs(1);
/// Events expire after an hour.
const WARNING_PERIOD: Duration = Duration::from_mins(30);

impl Persistent {
    /// What eviction counts as free on the node's disk beside `free`. `None` while the cause of a shortage is unknown.
    pub(crate) fn credit_on_node_disk(&self, free: Amounts) -> Option<Amounts> {
        let ledger = self.ledger.lock();
        if ledger.is_on_node_disk() { ledger.credit(free, self.env.clock.now()) } else { Some([0; 2]) }
    }

    pub(crate) fn stop_requests(&self) -> mpsc::Receiver<StopRequest> {
        let (sender, receiver) = mpsc::channel(1);
        *self.stopper.lock() = Some(sender);
        receiver
    }

    /// `None` until the runtime is up and the pods are known.
    async fn stop_writers(&self, held: Held) -> Option<bool> {
        let stopper = self.stopper.lock().clone()?;
        let (answer, has_stopped) = oneshot::channel();
        stopper.send((held, answer)).await.ok()?;
        has_stopped.await.ok()
    }

    /// Before a container starts that can write to the volume.
    pub(in crate::volumes) fn admit_writer(&self, pod: &Pod, volume: &str) -> Result<(), PersistentError> {
        let Some(id) = self.writable_built_in(pod, volume) else { return Ok(()) };
        self.add_mounted_claims();
        self.claim_mounted.notify_one();

        let ledger = self.ledger.lock();
        if ledger.is_short() && ledger.claims.get(&id).is_some_and(|claim| claim.used.is_none()) {
            return Err(PersistentError::Unmeasured);
        }
        drop(ledger);
        self.check_size(pod, volume)
    }

    /// Fails if the pod may not write to the volume, because its claim is held back.
    pub(crate) fn check_size(&self, pod: &Pod, volume: &str) -> Result<(), PersistentError> {
        let Some(id) = self.writable_built_in(pod, volume) else { return Ok(()) };
        let mut ledger = self.ledger.lock();
        let Some(claim) = ledger.claims.get(&id).filter(|claim| ledger.is_held(claim)).cloned() else { return Ok(()) };

        let cleans_up =
            pod.metadata.annotations.as_ref().and_then(|all| all.get(CLEAN_UP)).is_some_and(|own| own == "true");
        if cleans_up && ledger.may_clean(&id) {
            return Ok(());
        }
        Err(PersistentError::OverSize(if cleans_up {
            format!("{}, and grew while it was cleaned up; expand it, or mount it read-only", describe(&claim))
        } else {
            describe_held(&claim)
        }))
    }

    fn writable_built_in(&self, pod: &Pod, volume: &str) -> Option<String> {
        let record = self.record(&(PodKey::of(pod).uid, volume.to_owned()))?;
        (record.built_in.is_some() && !record.read_only).then_some(record.id)
    }

    fn add_mounted_claims(&self) {
        let records = self.records.lock();
        let mut ledger = self.ledger.lock();
        for record in records.values() {
            if let Some((name, size)) = &record.built_in {
                ledger.add_mounted(&record.id, name, *size);
            }
        }
    }

    fn held(&self) -> Held {
        let records = self.records.lock();
        let ledger = self.ledger.lock();
        let held = records.iter().filter_map(|(key, record)| {
            let claim = ledger.claims.get(&record.id).filter(|claim| ledger.is_held(claim))?;
            Some((key.clone(), claim.used?))
        });
        held.collect()
    }

    fn is_mounted(&self, volume: &str) -> bool {
        self.records.lock().values().any(|record| record.id == volume)
    }

    fn update_claim(&self, volume: &str, change: impl FnOnce(&mut Claim)) {
        if let Some(claim) = self.ledger.lock().claims.get_mut(volume) {
            change(claim);
        }
    }

    async fn measure_claim(self: Arc<Self>, volume: String) {
        let was_mounted = self.is_mounted(&volume);
        let began = self.env.clock.now();
        let path = directories::path(&self.root, &volume);
        let is_short = self.ledger.lock().is_short();
        let cgroups = if is_short && was_mounted { self.cgroups().await.ok() } else { None };
        let pods = self.writers(|id| id == volume);

        let name = volume.clone();
        let walk = move || {
            let freezers = cgroups.and_then(|cgroups| cgroups.freezers(&pods).ok()).unwrap_or_default();
            let unlinked = unlinked::bytes(&freezers.iter().flat_map(Freezer::processes).collect(), &name);

            // An administrator may have replaced the directory with a link.
            let [bytes, inodes] = whole_usage(&path.canonicalize().unwrap_or(path));
            [bytes.saturating_add(unlinked), inodes]
        };
        let Ok(used) = isolated::run(&format!("size {volume}"), walk).await else { return };

        if used[INODES] == 0 && !self.is_mounted(&volume) {
            self.ledger.lock().claims.remove(&volume);
            self.change_sizes(files::prune).await;
            return;
        }
        let walk_time = self.env.clock.now() - began;
        self.update_claim(&volume, |claim| (claim.walk_time, claim.may_have_changed) = (walk_time, was_mounted));
        self.record_use(&volume, used).await;

        let unsaved = self.ledger.lock().claims.get(&volume).filter(|claim| !claim.is_saved).cloned();
        if let Some(Claim { name, size, .. }) = unsaved {
            let own = volume.clone();
            let is_saved = self.change_sizes(move |root| files::write(root, &own, &name, size)).await;
            self.update_claim(&volume, |claim| claim.is_saved = is_saved && claim.size == size);
        }
    }

    /// A failure is repaired by the next survey.
    async fn change_sizes(&self, work: impl FnOnce(&Path) -> std::io::Result<()> + Send + 'static) -> bool {
        let changed = self.on_disk(files::SIZES, work).await;
        changed.inspect_err(|error| tracing::debug!(%error, "the sizes of claims were not recorded")).is_ok()
    }

    /// A claim counts as over its size only after the API has been asked for an expansion.
    async fn record_use(&self, volume: &str, used: Amounts) {
        let Some(known) = self.ledger.lock().claims.get(volume).cloned() else { return };
        let seems_over = self.ledger.lock().excess(known.size, used) != [0; 2];
        let object = if seems_over && self.is_mounted(volume) { self.fetch_claim(&known.name).await } else { None };
        let object = object.filter(|object| object["spec"]["volumeName"] == volume);

        let size = object.as_ref().map_or(0, |object| expansion::bytes(text(object, "/status/capacity/storage")));
        self.update_claim(volume, |claim| {
            claim.grow(size.unsigned_abs());
            claim.used = Some(used);
        });
        if let Some(object) = object {
            self.warn(volume, &object["metadata"]);
        }
    }

    async fn fetch_claim(&self, name: &str) -> Option<Value> {
        let (namespace, name) = name.split_once('/')?;
        let path = CLAIMS.path(namespace, name);
        self.env.clock.timeout(LOOKUP_LIMIT, Box::pin(self.api.request(&Request::get(&path)))).await.ok()?.ok()
    }

    fn warn(&self, volume: &str, metadata: &Value) {
        let now = self.env.clock.now();
        let mut ledger = self.ledger.lock();
        let Some(claim) = ledger.claims.get(volume) else { return };

        let is_held = ledger.is_held(claim);
        let is_known = claim.warned.is_some_and(|(at, was_held)| was_held == is_held && now - at < WARNING_PERIOD);
        let message = match claim.used {
            _ if is_known => return,
            _ if is_held => describe_held(claim),
            Some(used) if used[BYTES] > claim.size => {
                format!("{}; expand it or delete files, or its pods stop when the disk runs short", describe(claim))
            }
            _ => return,
        };
        ledger.claims.entry(volume.to_owned()).and_modify(|claim| claim.warned = Some((now, is_held)));

        let field = |name: &str| metadata[name].as_str().map(str::to_owned);
        let reference = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("PersistentVolumeClaim".to_owned()),
            namespace: field("namespace"),
            name: field("name"),
            uid: field("uid"),
            ..ObjectReference::default()
        };
        self.events.record(reference, Level::Warning, "ClaimOverSize", message);
    }
}

fn describe(claim: &Claim) -> String {
    let shown = |bytes: u64| Quantity::new(i64::try_from(bytes).unwrap_or(i64::MAX), Format::BinarySi);
    let [bytes, files] = claim.used.unwrap_or_default();

    let used = shown(bytes.div_ceil(1 << 20).saturating_mul(1 << 20));
    format!("claim {} exceeds its size of {} with {used} in {files} files", claim.name, shown(claim.size))
}

fn describe_held(claim: &Claim) -> String {
    format!(
        "{}, and the node's disk is short of space, so no container may write to it; expand it, or delete files from a pod \
         with the annotation {CLEAN_UP}=true",
        describe(claim)
    )
}
