//! The eviction loop: measures the node, publishes its pressure conditions, collects garbage, and evicts one pod at a
//! time until no threshold is crossed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::Scope;
use quorate_env::clock::Instant;
use quorate_node_network::events::{Level, node_reference};

use super::garbage::Garbage;
use super::monitor::{Breach, Monitor};
use super::{claims, victim};
use crate::host::machine::{FileSystem, Levels};
use crate::host::thresholds::{EvictionOptions, Signal};
use crate::instruments::KUBELET;
use crate::pod::manager::is_over;
use crate::pod::memory::Verdict;
use crate::pod::run::PodRunner;
use crate::pod::shared::Shared;
use crate::pod::storage::LIMIT_SIGNALS;
use crate::pod_spec::PodKey;
use crate::runtime::RuntimeError;
use crate::usage::stats::Collector;

/// A measurement reads a few small files, so it can be frequent enough to act before the kernel's OOM killer does.
const MEASURE_PERIOD: Duration = Duration::from_secs(1);
/// The period when nothing can be reclaimed, and on simulated nodes, of which one process may run many.
const SLOW_PERIOD: Duration = Duration::from_secs(10);
const IMAGE_GC_PERIOD: Duration = Duration::from_mins(5);
/// containerd frees the disk space of removed containers in the background.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// How long an evicted pod's cleanup is awaited beyond its grace period before the next pod is chosen.
const CLEANUP_LIMIT: Duration = Duration::from_secs(30);
const CLEANUP_POLL: Duration = Duration::from_millis(200);

struct Evictor {
    runner: PodRunner,
    shared: Arc<Shared>,
    collector: Collector,
    monitor: Monitor,
    garbage: Garbage,
    /// Uids of evicted pods. The API may be unreachable, so their status cannot be relied on to say so.
    evicted: BTreeSet<String>,
    image_gc_due: Instant,
    /// Whether the last measurement failed, so that a lasting failure is logged once.
    is_blind: bool,
}

/// Measures once, so that the first pods are admitted by real conditions, and goes on until the scope ends.
pub(crate) async fn start(runner: PodRunner, shared: Arc<Shared>, scope: &Scope) -> Result<(), RuntimeError> {
    if let Some(volumes) = runner.host.as_ref().and_then(|host| host.volumes.persistent()) {
        volumes.set_soft_thresholds(runner.config.eviction.soft.clone());
    }
    let mut evictor = Evictor {
        collector: Collector::of(&runner),
        monitor: Monitor::new(runner.config.eviction.clone()),
        garbage: Garbage::new(runner.config.clone(), runner.runtime.clone(), runner.env.clock.clone()).await?,
        evicted: BTreeSet::new(),
        image_gc_due: runner.env.clock.now(),
        is_blind: false,
        runner,
        shared,
    };
    claims::start(evictor.runner.clone(), evictor.shared.clone(), scope);
    // A series that starts at 0 shows its first eviction in a rate.
    for signal in Signal::ALL.map(Signal::name).into_iter().chain(LIMIT_SIGNALS) {
        KUBELET.evictions.with_label_values(&[signal]);
    }
    Box::pin(evictor.measure()).await;
    scope.spawn_lasting_until_cancelled("eviction", async move {
        loop {
            let pause = Box::pin(evictor.pass()).await;
            evictor.runner.env.clock.sleep(pause).await;
        }
    });
    Ok(())
}

impl Evictor {
    /// Returns the time until the next pass.
    async fn pass(&mut self) -> Duration {
        let period = if self.runner.runtime.is_simulated() { SLOW_PERIOD } else { MEASURE_PERIOD };
        // Until all pods are known, neither the right victim nor the images in use are.
        let Some((levels, breach)) = self.measure().await.filter(|_| self.shared.knows_pods()) else { return period };
        if self.shared.is_listed() && self.runner.env.clock.now() >= self.image_gc_due {
            self.collect_images(&levels).await;
        }
        let Some(mut breach) = breach else { return period };
        let resource = victim::resource(breach.signal);
        self.node_event("EvictionThresholdMet", format!("Attempting to reclaim {resource}"));
        let is_disk = !matches!(breach.signal, Signal::MemoryAvailable | Signal::PidAvailable);
        if is_disk && self.collect_garbage(breach.signal).await {
            self.runner.env.clock.sleep(SETTLE_TIME).await;
        }
        match self.measure().await {
            Some((_, Some(remaining))) if remaining.signal == breach.signal => breach = remaining,
            _ => return period,
        }
        match self.evict(breach, is_disk).await {
            Ok(true) => MEASURE_PERIOD,
            Ok(false) => SLOW_PERIOD,
            Err(error) => {
                tracing::warn!(%error, resource, "cannot choose a pod to evict");
                SLOW_PERIOD
            }
        }
    }

    async fn measure(&mut self) -> Option<(Levels, Option<Breach>)> {
        // Asked on both sides of the measurement, during which a purge may end or become necessary.
        let was_purging = self.is_purging_trash().await;
        let measured = self.collector.levels().await;
        let was_blind = std::mem::replace(&mut self.is_blind, measured.is_err());
        let mut levels = match measured {
            Ok(levels) => levels,
            Err(error) => {
                if !was_blind {
                    let cause = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::warn!(%error, cause, "cannot measure the node's free resources; no pod is evicted meanwhile");
                }
                return None;
            }
        };
        if let Some(host) = &self.runner.host
            && let Some(left) = host.cgroups.memory_left_for_pods().await
        {
            levels.memory.left = levels.memory.left.min(left);
        }
        // The monitor skips a disk of size 0, so the trash causes neither an eviction nor disk pressure.
        let without_disks = Levels { node_disk: FileSystem::default(), image_disk: FileSystem::default(), ..levels };
        let is_purging = was_purging || self.is_purging_trash().await;
        let observed = self.without_excess(levels).await.filter(|_| !is_purging).unwrap_or(without_disks);
        let now = self.runner.env.clock.now();
        let breach = self.monitor.observe(&observed, now);
        let pressure = self.monitor.pressure(now);
        self.shared.pressure.send_if_modified(|known| std::mem::replace(known, pressure) != pressure);
        Some((levels, breach))
    }

    /// Counts as free what claims use beyond their size. `None` while they are being measured.
    async fn without_excess(&self, mut levels: Levels) -> Option<Levels> {
        let Some(volumes) = self.runner.host.as_ref().and_then(|host| host.volumes.persistent()) else {
            return Some(levels);
        };
        let free = [levels.node_disk.bytes, levels.node_disk.inodes].map(|level| level.left.unsigned_abs());
        let [bytes, inodes] = volumes.credit_on_node_disk(free)?;

        let add = |disk: &mut FileSystem| {
            disk.bytes.left = disk.bytes.left.saturating_add_unsigned(bytes);
            disk.inodes.left = disk.inodes.left.saturating_add_unsigned(inodes);
        };
        add(&mut levels.node_disk);
        if [bytes, inodes] != [0; 2] && !self.collector.has_image_fs().await {
            add(&mut levels.image_disk);
        }
        Some(levels)
    }

    async fn is_purging_trash(&self) -> bool {
        let Some(volumes) = self.runner.host.as_ref().and_then(|host| host.volumes.persistent()) else { return false };
        volumes.is_freeing_space().await
    }

    fn is_finished(&self, pod: &Pod) -> bool {
        is_over(pod) || pod.metadata.uid.as_ref().is_some_and(|uid| self.evicted.contains(uid))
    }

    fn active_pods(&self) -> Vec<Arc<Pod>> {
        self.shared.pods.all().into_iter().filter(|pod| !self.is_finished(pod)).collect()
    }

    fn node_event(&self, reason: &'static str, message: String) {
        self.runner.events.record(node_reference(&self.runner.config.name), Level::Warning, reason, message);
    }

    /// The periodic collection, which keeps the image file system between its low and high thresholds.
    async fn collect_images(&mut self, levels: &Levels) {
        self.image_gc_due = self.runner.env.clock.now() + IMAGE_GC_PERIOD;
        let EvictionOptions { image_gc_high: high, image_gc_low: low, image_minimum_age, .. } =
            self.runner.config.eviction;
        let disk = levels.image_disk.bytes;
        let (used, percent) = (disk.whole.abs_diff(disk.left), disk.whole.unsigned_abs() / 100);
        let is_full = high < 100 && used >= percent * u64::from(high);
        // A pass that removes nothing still records which images are in use.
        let wanted = if is_full { used.saturating_sub(percent * u64::from(low)) } else { 0 };
        let active = self.active_pods();
        match self.garbage.remove_unused_images(&active, wanted, image_minimum_age).await {
            Ok(removed) if removed.iter().sum::<u64>() < wanted => {
                let message = format!(
                    "The image file system is over {high}% full, and no further image can be removed. Free space on it, \
                     or raise --image-gc-high-threshold."
                );
                self.node_event("FreeDiskSpaceFailed", message);
            }
            Ok(_) => {}
            Err(error) => self.node_event("ImageGCFailed", error.to_string()),
        }
    }

    /// Removes everything that no pod needs. Returns whether there was anything.
    async fn collect_garbage(&mut self, signal: Signal) -> bool {
        let (all, active) = (self.shared.pods.all(), self.active_pods());
        let containers = self.garbage.remove_dead_containers(&all, &|pod| self.is_finished(pod)).await;
        let is_elsewhere =
            matches!(signal, Signal::NodefsAvailable | Signal::NodefsInodesFree) && self.collector.has_image_fs().await;
        let images =
            self.garbage.remove_unused_images(&active, if is_elsewhere { 0 } else { u64::MAX }, Duration::ZERO).await;
        let mut has_removed = false;
        for (reason, removed) in [("ContainerGCFailed", containers), ("ImageGCFailed", images.map(|sizes| sizes.len()))]
        {
            match removed {
                Ok(count) => has_removed |= count > 0,
                Err(error) => self.node_event(reason, error.to_string()),
            }
        }
        has_removed
    }

    /// Evicts one pod and waits until its resources are free. Returns false if no pod may be evicted.
    async fn evict(&mut self, breach: Breach, is_disk: bool) -> Result<bool, RuntimeError> {
        let pods = self.active_pods();
        let stats = self.collector.pods(&pods, is_disk).await?;
        let has_image_fs = is_disk && self.collector.has_image_fs().await;
        let Some(pod) = victim::choose(&pods, &stats, breach.signal, has_image_fs) else { return Ok(false) };
        let key = PodKey::of(pod);
        let message = victim::message(pod, stats.get(&key.uid), breach);
        tracing::warn!(pod = %key.described(), reason = message, "evicting a pod");
        self.runner.events.pod(pod, Level::Warning, "Evicted", message.clone());
        KUBELET.evictions.with_label_values(&[breach.signal.name()]).inc();
        let grace = if breach.is_hard { Duration::ZERO } else { self.runner.config.eviction.max_pod_grace };
        self.shared.evict(&key.uid, Verdict::evicted_for_pressure(message, grace));
        let known: BTreeSet<String> = self.shared.pods.all().iter().map(|pod| PodKey::of(pod).uid).collect();
        self.evicted.retain(|uid| known.contains(uid));
        self.evicted.insert(key.uid.clone());
        let clock = &self.runner.env.clock;
        let deadline = clock.now() + grace + CLEANUP_LIMIT;
        while self.shared.eviction(&key.uid).is_some() && clock.now() < deadline {
            clock.sleep(CLEANUP_POLL).await;
        }
        Ok(true)
    }
}
