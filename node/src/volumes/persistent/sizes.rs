//! Holds the claims of the built-in class to their sizes when their disk is short of space.
//!
//! A claim over its size gets a warning. On a short disk it is also held back: no container that can write to it runs. Eviction
//! and the trash count its excess as free, so no other tenant pays for it. A writer can fill the disk faster than the node stops
//! it, so the node keeps a ballast file, and shortens that afterwards.
//!
//! `ledger` decides, `watch` measures, and `usage::eviction::claims` stops the containers.

use std::collections::BTreeSet;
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
/// How often the node asks whether a claim that it holds back has been expanded.
const EXPANSION_PERIOD: Duration = Duration::from_secs(5);
/// It asks about the other mounted claims once in so many periods, to know their sizes when the API is down.
const REFRESH_PERIODS: u32 = 3;
/// Events expire after an hour.
const WARNING_PERIOD: Duration = Duration::from_mins(30);

impl Persistent {
    /// What eviction counts as free on the node's disk beside `free`. `None` while the cause of a shortage is unknown.
    pub(crate) fn credit_on_node_disk(&self, free: Amounts) -> Option<Amounts> {
        let mut ledger = self.ledger.lock();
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
            format!("{}, and grew while it was cleaned up; move it, or mount it read-only", describe(&ledger, &claim))
        } else {
            describe_held(&ledger, &claim)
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
        self.save_size(&volume).await;
    }

    async fn follow_sizes(&self) {
        loop {
            for period in 1..=REFRESH_PERIODS {
                self.env.clock.sleep(EXPANSION_PERIOD).await;
                for volume in self.mounted_claims(period == REFRESH_PERIODS) {
                    if let Some(object) = self.refresh_size(&volume).await {
                        self.warn(&volume, &object["metadata"]);
                    }
                    self.save_size(&volume).await;
                }
            }
        }
    }

    /// All of them, or those that are held back.
    fn mounted_claims(&self, wants_all: bool) -> BTreeSet<String> {
        let records = self.records.lock();
        let ledger = self.ledger.lock();
        let is_wanted = |id: &String| ledger.claims.get(id).is_some_and(|claim| wants_all || ledger.is_held(claim));
        records.values().map(|record| &record.id).filter(|id| is_wanted(id)).cloned().collect()
    }

    /// A stored size counts as confirmed after a restart.
    async fn save_size(&self, volume: &str) {
        let unsaved =
            self.ledger.lock().claims.get(volume).filter(|claim| claim.is_confirmed && !claim.is_saved).cloned();
        if let Some(Claim { name, size, .. }) = unsaved {
            let own = volume.to_owned();
            let is_saved = self.change_sizes(move |root| files::write(root, &own, &name, size)).await;
            self.update_claim(volume, |claim| claim.is_saved = is_saved && claim.size == size);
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
        let must_ask = (seems_over || !known.is_confirmed) && self.is_mounted(volume);
        let object = if must_ask { self.refresh_size(volume).await } else { None };

        self.ledger.lock().record_use(volume, used);
        if let Some(object) = object {
            self.warn(volume, &object["metadata"]);
        }
    }

    /// Returns the volume's claim, if the API answers.
    async fn refresh_size(&self, volume: &str) -> Option<Value> {
        let name = self.ledger.lock().claims.get(volume)?.name.clone();
        let object = self.fetch_claim(&name).await.filter(|object| object["spec"]["volumeName"] == volume)?;

        let size = expansion::bytes(text(&object, "/status/capacity/storage"));
        self.ledger.lock().confirm(volume, size.unsigned_abs());
        Some(object)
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
            _ if is_held => describe_held(&ledger, claim),
            Some(used) if used[BYTES] > claim.size => {
                format!(
                    "{}; expand it or delete files, or its pods stop when the disk runs short",
                    describe(&ledger, claim)
                )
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

fn describe(ledger: &Ledger, claim: &Claim) -> String {
    let shown = |bytes: u64| Quantity::new(i64::try_from(bytes).unwrap_or(i64::MAX), Format::BinarySi);
    let [bytes, files] = claim.used.unwrap_or_default();
    let (name, size) = (&claim.name, shown(claim.size));

    let used = shown(bytes.div_ceil(1 << 20).saturating_mul(1 << 20));
    let allowed = ledger.allowed_files(claim.size);
    let limit = if files > allowed { format!(", of which that size allows {allowed}") } else { String::new() };
    format!("claim {name} exceeds its size of {size} with {used} in {files} files{limit}")
}

fn describe_held(ledger: &Ledger, claim: &Claim) -> String {
    let expansion = if claim.granted > claim.size { "its expansion takes effect" } else { "expanding it helps only" };
    format!(
        "{}, and the node's disk is short of space, so no container may write to it; delete files from a pod with the \
         annotation {CLEAN_UP}=true, or use `quorate volume move`; {expansion} once the disk has room",
        describe(ledger, claim)
    )
}
