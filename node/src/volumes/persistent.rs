//! Volumes that outlive their pod or come from a driver: claims (`local`, `hostPath` and CSI volumes) and inline CSI volumes.
//!
//! Before anything is mounted, a record is written into the pod's directory, and it is removed last. An agent that was
//! killed at any point therefore knows what to undo, also for a pod that the API no longer has.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, Volume};
use parking_lot::Mutex;
use quorate_env::{Env, Scope, blocking};
use quorate_reflector::client::{Client, Resource, text};
use tokio::sync::OwnedMutexGuard;

pub(crate) use self::error::PersistentError;
use self::record::Record;
use super::{Failure, SetUpFailure};
use crate::config::{Config, RuntimeChoice};
use crate::csi::Drivers;
use crate::events::{Level, Recorder};
use crate::objects::Objects;
use crate::pod_spec::PodKey;

mod claim;
mod csi;
mod directories;
mod error;
mod expansion;
mod local;
pub(crate) mod node_object;
mod ownership;
mod record;

/// How often a mounted volume is checked for free space, expanded and republished.
const CHECK_PERIOD: SignedDuration = SignedDuration::from_secs(60);
const NODES: Resource = Resource::new("v1", "nodes", "Node");
const CLAIMS: Resource = Resource::new("v1", "persistentvolumeclaims", "PersistentVolumeClaim");

/// A mounted volume of the built-in class.
#[derive(Clone, Debug, Default)]
pub(crate) struct BuiltIn {
    pub(crate) claim: String,
    pub(crate) path: PathBuf,
    /// As the claim asked when it was mounted.
    pub(crate) bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Persistent {
    node: String,
    root: PathBuf,
    is_simulated: bool,
    objects: Objects,
    api: Client,
    events: Recorder,
    env: Env,
    drivers: Drivers,
    /// By pod uid and volume name.
    records: Mutex<BTreeMap<(String, String), Record>>,
    /// One operation at a time on each volume.
    locks: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

/// One volume of one pod.
#[derive(Clone, Copy)]
struct Use<'a> {
    pod: &'a Pod,
    uid: &'a str,
    volume: &'a Volume,
}

pub(crate) fn is_persistent(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some() || volume.csi.is_some()
}

/// The error of a persistent volume, named by its source.
pub(super) fn failure(pod: &Pod, volume: &Volume, cause: PersistentError) -> Failure {
    match claim::name(pod, volume) {
        Some(name) => Failure::Claim { name, cause },
        None => Failure::Inline(cause),
    }
}

/// A name from a user's object, checked before it becomes part of a URL or a file path.
fn checked(name: &str) -> Result<&str, PersistentError> {
    let is_valid = quorate_api::validate::dns1123_subdomain(&name.to_lowercase()).is_empty();
    if is_valid { Ok(name) } else { Err(PersistentError::InvalidName(name.to_owned())) }
}

/// For a simulated node: refuses the claims that a real node would refuse without looking at the machine.
pub(crate) async fn check(objects: &Objects, env: &Env, node: &str, pod: &Pod) -> Result<(), SetUpFailure> {
    let api = Client::new(objects.client(), env.clone());
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let is_foreign = |bound: &claim::Bound| {
            ["local", "hostPath", "csi"].iter().all(|own| bound.volume["spec"].get(own).is_none())
        };
        let resolved = Box::pin(claim::resolve(&api, node, (pod, volume), false)).await;
        if let Some(cause) =
            resolved.map_or_else(Some, |bound| bound.filter(is_foreign).map(|_| PersistentError::NoPlugin))
        {
            return Err(SetUpFailure { volume: volume.name.clone(), source: failure(pod, volume, cause) });
        }
    }
    Ok(())
}

impl Persistent {
    /// Reads the records of an earlier agent, and starts following the Node object and the plugin registry.
    pub(crate) async fn start(
        config: &Config,
        objects: &Objects,
        events: &Recorder,
        env: &Env,
        scope: &Scope,
    ) -> Arc<Self> {
        let root = std::path::absolute(&config.root_dir).unwrap_or_else(|_| config.root_dir.clone());
        let (is_simulated, pods) = (config.runtime == RuntimeChoice::Simulated, config.pods_dir());
        let records = if is_simulated { BTreeMap::new() } else { blocking(move || record::load(&pods)).await };
        if !is_simulated {
            let (root, now) = (root.clone(), env.clock.wall());
            if let Err(error) = blocking(move || directories::begin(&root, now)).await {
                tracing::warn!(%error, "cannot record the node's first start; a volume that a reinstallation lost is not noticed");
            }
        }
        let api = Client::new(objects.client(), env.clone());
        let this = Arc::new(Self {
            drivers: Drivers::new(config.name.clone(), &root, api.clone(), env.clock.clone()),
            node: config.name.clone(),
            root,
            is_simulated,
            objects: objects.clone(),
            api,
            events: events.clone(),
            env: env.clone(),
            records: Mutex::new(records),
            locks: Mutex::default(),
        });
        let (follower, registry) = (Arc::clone(&this), Arc::clone(&this));
        scope.spawn_lasting_until_cancelled("volumes", async move { follower.follow_node().await });
        if !is_simulated {
            scope.spawn_lasting_until_cancelled("csi-registry", async move { registry.drivers.run().await });
        }
        this
    }

    fn pod_dir(&self, uid: &str) -> PathBuf {
        self.root.join("pods").join(uid)
    }

    /// Where the built-in storage class keeps its directories.
    fn volumes_dir(&self) -> PathBuf {
        self.root.join("volumes")
    }

    async fn lock(&self, name: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(name.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    fn record(&self, uid: &str, volume: &str) -> Option<Record> {
        self.records.lock().get(&(uid.to_owned(), volume.to_owned())).cloned()
    }

    /// The path on the node, and whether it is read-only.
    pub(super) fn place(&self, uid: &str, volume: &str) -> Option<(PathBuf, bool)> {
        self.record(uid, volume).filter(|own| own.is_ready).map(|own| (own.path, own.read_only))
    }

    async fn keep(&self, at: Use<'_>, record: &Record) -> Result<(), PersistentError> {
        let key = (at.uid.to_owned(), at.volume.name.clone());
        let (directory, name, stored) = (self.pod_dir(at.uid), at.volume.name.clone(), record.clone());
        blocking(move || record::store(&directory, &name, &stored)).await?;
        self.records.lock().insert(key, record.clone());
        Ok(())
    }

    pub(super) fn built_in(&self, uid: &str) -> Vec<BuiltIn> {
        let records = self.records.lock();
        let own = records.iter().filter(|((pod, _), _)| pod == uid).filter_map(|(_, record)| {
            let (claim, bytes) = record.built_in.clone()?;
            Some(BuiltIn { claim, path: self.volumes_dir().join(&record.id), bytes })
        });
        own.collect()
    }

    /// Whether another pod of this node has the volume.
    fn is_shared(&self, uid: &str, id: &str) -> bool {
        self.records.lock().iter().any(|((pod, _), record)| pod != uid && record.id == id)
    }

    /// Makes the volume ready for the pod's containers. Doing it again restores mounts that a reboot has removed.
    pub(super) async fn set_up(&self, pod: &Pod, volume: &Volume) -> Result<(), PersistentError> {
        let uid = PodKey::of(pod).uid;
        let at = Use { pod, uid: &uid, volume };
        let known = self.record(&uid, &volume.name);
        let bound = claim::resolve(&self.api, &self.node, (pod, volume), known.is_some()).await?;
        let id = csi::id(at, bound.as_ref()).unwrap_or_else(|| {
            bound.as_ref().map(|own| text(&own.volume, "/metadata/name")).unwrap_or_default().to_owned()
        });
        let _alone = self.lock(&id).await;
        if known.is_none() && bound.as_ref().is_some_and(claim::Bound::is_for_one_pod) && self.is_shared(&uid, &id) {
            return Err(PersistentError::SinglePod);
        }
        let mut record = known.unwrap_or_else(|| Record::new(id, at, bound.as_ref()));
        let takes_group = match bound.as_ref().filter(|bound| bound.volume["spec"].get("csi").is_none()) {
            Some(bound) => self.mount_local(at, bound, &mut record).await?,
            None => Box::pin(self.publish(at, bound.as_ref(), &mut record)).await?,
        };
        if !record.is_ready {
            if takes_group && !record.read_only && !record.is_block {
                ownership::apply(pod, record.path.clone()).await?;
            }
            record.is_ready = true;
            self.keep(at, &record).await?;
        }
        self.check_space(at, &record).await;
        if record.is_expandable && bound.is_some_and(|bound| bound.awaits_expansion()) {
            // The pod need not wait for the expansion, nor fail with it.
            self.check_next_at(at, Some(self.env.clock.wall()));
        }
        Ok(())
    }

    /// Does the periodic work on a mounted volume if it is due.
    pub(super) async fn refresh(&self, pod: &Pod, volume: &Volume) -> Result<(), PersistentError> {
        let uid = PodKey::of(pod).uid;
        let at = Use { pod, uid: &uid, volume };
        let now = self.env.clock.wall();
        // It is further off than a period only if the clock was set back.
        let is_due = |due: Timestamp| due <= now || due.checked_sub(CHECK_PERIOD).is_ok_and(|planned| planned > now);
        let Some(record) = self.record(&uid, &volume.name).filter(|own| own.check_at.is_none_or(is_due)) else {
            return Ok(());
        };
        self.check_space(at, &record).await;
        let outcome = if record.csi.as_ref().is_some_and(|csi| csi.is_refreshed) {
            self.set_up(pod, volume).await
        } else if record.is_expandable && record.csi.is_some() {
            match claim::resolve(&self.api, &self.node, (pod, volume), true).await {
                Ok(Some(bound)) if bound.awaits_expansion() => self.set_up(pod, volume).await,
                resolved => resolved.map(drop),
            }
        } else if record.is_expandable {
            self.expand_local(at, &record).await
        } else {
            Ok(())
        };
        if let Err(why) = &outcome {
            let message = format!("volume {:?} was not expanded or republished: {why}", volume.name);
            self.events.pod(pod, Level::Warning, "FailedMount", message);
        }
        outcome
    }

    pub(super) fn refresh_at(&self, uid: &str) -> Option<Timestamp> {
        self.records.lock().iter().filter(|((pod, _), _)| pod == uid).filter_map(|(_, record)| record.check_at).min()
    }

    fn check_next_at(&self, at: Use<'_>, time: Option<Timestamp>) {
        if let Some(kept) = self.records.lock().get_mut(&(at.uid.to_owned(), at.volume.name.clone())) {
            kept.check_at = time;
        }
    }

    /// A container only sees ENOSPC, so the node names the volume in an event.
    async fn check_space(&self, at: Use<'_>, record: &Record) {
        self.check_next_at(at, self.env.clock.wall().checked_add(CHECK_PERIOD).ok());
        let path = record.path.clone();
        if !record.read_only
            && !record.is_block
            && let Some(what) = blocking(move || exhausted(&path)).await
        {
            let (name, path) = (&at.volume.name, record.path.display());
            let message = format!(
                "volume {name:?} is full: the file system of {path} has no free {what}; delete files or expand it"
            );
            self.events.pod(at.pod, Level::Warning, "VolumeFull", message);
        }
    }

    /// Gives back every volume of the pod, and deletes no data. One that fails does not keep the others.
    pub(super) async fn tear_down(&self, uid: &str) -> Result<(), Failure> {
        let own: Vec<_> = self
            .records
            .lock()
            .iter()
            .filter(|((pod, _), _)| pod == uid)
            .map(|(key, own)| (key.clone(), own.clone()))
            .collect();
        let mut outcome = Ok(());
        for (key, record) in own {
            let undone =
                self.undo(&key, &record).await.map_err(|cause| Failure::Unmount { volume: key.1.clone(), cause });
            outcome = outcome.and(undone);
        }
        outcome
    }

    async fn undo(&self, key: &(String, String), record: &Record) -> Result<(), PersistentError> {
        let _alone = self.lock(&record.id).await;
        let is_last = !self.records.lock().iter().any(|(other, own)| other != key && own.id == record.id);
        if let Some(publication) = &record.csi {
            Box::pin(self.unpublish(publication, &record.path, is_last)).await?;
        }
        let (directory, name) = (self.pod_dir(&key.0), key.1.clone());
        blocking(move || record::remove(&directory, &name)).await?;
        self.records.lock().remove(key);
        if record.csi.is_some()
            && let Err(why) = self.report_in_use().await
        {
            tracing::debug!(%why, "volumesInUse was not written; the next look at the Node object repairs it");
        }
        Ok(())
    }
}

fn exhausted(path: &Path) -> Option<&'static str> {
    let found = nix::sys::statvfs::statvfs(path).ok()?;
    let space = (found.blocks() > 0 && found.blocks_available() == 0).then_some("space");
    space.or((found.files() > 0 && found.files_available() == 0).then_some("inodes"))
}
