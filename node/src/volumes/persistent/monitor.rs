//! The periodic work on a mounted volume: measure it, republish it, restore a lost mount, and expand it.
//!
//! Each volume of each pod has a task of its own, so a dead volume delays no other, no token and no pod's deletion.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Volume};
use quorate_node_network::events::Level;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Persistent, PersistentError, Use, claim};
use crate::pod_spec::PodKey;
use crate::volumes::isolated::{self, ANSWER_LIMIT};

const CHECK_PERIOD: Duration = Duration::from_secs(60);

/// Dropping it cancels the task.
#[derive(Debug)]
pub(super) struct Monitor {
    wake: Arc<Notify>,
    usage: Option<VolumeUsage>,
    _task: DropGuard,
}

/// The last measurement of the file system of a claim, an inline CSI volume or an NFS volume.
#[derive(Clone, Debug)]
pub(crate) struct VolumeUsage {
    /// In the pod's specification.
    pub(crate) name: String,
    /// In the pod's namespace.
    pub(crate) claim: Option<String>,
    pub(crate) time: Timestamp,
    pub(crate) capacity_bytes: u64,
    pub(crate) available_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) inodes: u64,
    pub(crate) inodes_free: u64,
}

impl VolumeUsage {
    fn measure(path: &Path, name: String, claim: Option<String>, time: Timestamp) -> std::io::Result<Self> {
        let found = nix::sys::statvfs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        Ok(Self {
            name,
            claim,
            time,
            capacity_bytes: bytes(found.blocks()),
            available_bytes: bytes(found.blocks_available()),
            used_bytes: bytes(found.blocks().saturating_sub(found.blocks_free())),
            inodes: found.files(),
            inodes_free: found.files_available(),
        })
    }

    pub(crate) fn inodes_used(&self) -> u64 {
        self.inodes.saturating_sub(self.inodes_free)
    }

    fn exhausted(&self) -> Option<&'static str> {
        let space = (self.capacity_bytes > 0 && self.available_bytes == 0).then_some("space");
        space.or((self.inodes > 0 && self.inodes_free == 0).then_some("inodes"))
    }
}

impl Persistent {
    /// Does nothing if the volume has its task already.
    pub(super) fn start_monitor(self: &Arc<Self>, pod: &Arc<Pod>, volume: &Volume, expand_now: bool) {
        let (uid, mut monitors) = (PodKey::of(pod).uid, self.monitors.lock());
        let key = (uid.clone(), volume.name.clone());
        if monitors.contains_key(&key) {
            return;
        }
        let (wake, task) = (Arc::new(Notify::new()), CancellationToken::new());
        if expand_now {
            wake.notify_one();
        }
        monitors.insert(key, Monitor { wake: Arc::clone(&wake), usage: None, _task: task.clone().drop_guard() });
        let (this, pod, volume) = (Arc::clone(self), Arc::clone(pod), volume.clone());
        self.scope.spawn_until_cancelled("volume-monitor", async move {
            let at = Use { pod: &pod, uid: &uid, volume: &volume };
            tokio::select! {
                biased;
                () = task.cancelled() => {}
                () = this.keep_measuring(at) => {}
                () = this.keep_refreshing(at, &wake) => {}
            }
        });
    }

    pub(super) fn refresh_now(&self, uid: &str, volume: &str) {
        if let Some(monitor) = self.monitors.lock().get(&(uid.to_owned(), volume.to_owned())) {
            monitor.wake.notify_one();
        }
    }

    /// Never blocks. A volume that did not answer at its last measurement is left out.
    pub(in crate::volumes) fn usage(&self, uid: &str) -> Vec<VolumeUsage> {
        self.monitors
            .lock()
            .iter()
            .filter(|((pod, _), _)| pod == uid)
            .filter_map(|(_, own)| own.usage.clone())
            .collect()
    }

    async fn keep_measuring(&self, at: Use<'_>) {
        loop {
            let usage = Box::pin(self.measure(at)).await;
            if let Some(monitor) = self.monitors.lock().get_mut(&at.key()) {
                monitor.usage = usage;
            }
            self.env.clock.sleep(CHECK_PERIOD).await;
        }
    }

    /// A container only sees ENOSPC or hangs, so the node names the volume in an event.
    async fn measure(&self, at: Use<'_>) -> Option<VolumeUsage> {
        let record = self.record(&at.key()).filter(|own| own.is_set_up && !own.is_block)?;
        let (name, path, clock) = (&at.volume.name, record.path.display(), &self.env.clock);
        let (target, own, claim, now) =
            (record.path.clone(), name.clone(), claim::name(at.pod, at.volume), clock.wall());
        let measure = move || VolumeUsage::measure(&target, own, claim, now);
        match isolated::within((clock, ANSWER_LIMIT), &format!("measure {path}"), measure).await.flatten() {
            Ok(usage) => {
                if let Some(what) = usage.exhausted().filter(|_| !record.read_only) {
                    let message = format!(
                        "volume {name:?} is full: the file system of {path} has no free {what}; delete files or expand it"
                    );
                    self.events.pod(at.pod, Level::Warning, "VolumeFull", message);
                }
                Some(usage)
            }
            // Some FUSE file systems admit only their owner, or have no figures.
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => None,
            Err(error) => {
                let message = format!("volume {name:?} at {path}: {error}");
                self.events.pod(at.pod, Level::Warning, "VolumeConditionAbnormal", message);
                None
            }
        }
    }

    async fn keep_refreshing(&self, at: Use<'_>, wake: &Notify) {
        loop {
            let _due = self.env.clock.timeout(CHECK_PERIOD, wake.notified()).await;
            if let Err(why) = Box::pin(self.refresh(at)).await {
                let message = format!("volume {:?} was not republished or remounted: {why}", at.volume.name);
                self.events.pod(at.pod, Level::Warning, "FailedMount", message);
            }
        }
    }

    async fn refresh(&self, at: Use<'_>) -> Result<(), PersistentError> {
        let Some(record) = self.record(&at.key()) else { return Ok(()) };
        let bound = if !self.is_intact(&at.key()).await? || record.csi.is_some_and(|csi| csi.is_refreshed) {
            self.mount(at).await?
        } else if record.is_expandable {
            let resolved = claim::resolve(&self.api, &self.node, (at.pod, at.volume), true).await;
            resolved.inspect_err(|why| tracing::debug!(%why, "a claim was not checked for an expansion")).ok().flatten()
        } else {
            None
        };
        if let Some(bound) = bound {
            Box::pin(self.expand(at, bound)).await;
        }
        Ok(())
    }
}
