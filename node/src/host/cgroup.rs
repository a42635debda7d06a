//! The cgroups pods are made in: one per quality of service, one per pod, below the node's own root.
//!
//! Version 1, version 2 and the mixture of both are found by looking at what is mounted where, controller by controller.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use quorate_env::{Clock, blocking};

use crate::host::kubelet_paths::mountinfo::{self, Mount};
use crate::instruments::{KUBELET, Timer};
use crate::pod_spec::resources::{Amounts, CPU_PERIOD_US, cpu_quota, cpu_shares};
use crate::pod_spec::{ContainerKind, PodKey, Qos, containers, qos};

mod allocatable;
mod fencing;
mod freezer;
mod huge_pages;
mod processes;
mod sample;
mod systemd;
mod usage;

pub(crate) use allocatable::PodsLimits;
pub(crate) use freezer::{Freezer, was_paused_since};
pub(crate) use sample::{DiskIo, Sample, Sampler};
pub(crate) use usage::Gauge;

/// Name of the cgroup above all pods of the node.
const PODS: &str = "kubepods";
const STANDARD_MOUNT: &str = "/sys/fs/cgroup";
/// Tries to remove a cgroup whose last process is just ending.
const REMOVE_TRIES: u32 = 20;
const REMOVE_PAUSE: std::time::Duration = std::time::Duration::from_millis(50);
const CONTROLLERS_V2: [&str; 5] = ["cpu", "memory", "pids", "cpuset", "io"];

#[derive(Debug, thiserror::Error)]
#[error("cgroup {path}")]
pub struct CgroupError {
    path: String,
    #[source]
    source: std::io::Error,
}

#[derive(Clone, Debug)]
pub struct Cgroups {
    /// Absolute, as the cgroupfs driver names it.
    root: PathBuf,
    /// Known only once the runtime has answered, and therefore shared by the clones.
    is_systemd: Arc<AtomicBool>,
    /// The limits that `root` is to have.
    pods_limits: Arc<OnceLock<PodsLimits>>,
    hierarchies: Vec<Hierarchy>,
    ends_whole: bool,
    clock: Clock,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Hierarchy {
    mount: PathBuf,
    is_v2: bool,
    /// None for version 2 (they are listed in its files) and for the named one that only groups processes.
    controllers: Vec<String>,
}

impl Cgroups {
    /// `root` is the node's own cgroup, so that nodes that share a machine do not share pods' cgroups.
    pub async fn find(root: &str, clock: Clock) -> Result<Self, CgroupError> {
        let table = blocking(mountinfo::read).await;
        let table = table.map_err(|source| CgroupError { path: format!("mounts in {}", mountinfo::PATH), source })?;
        let root = Path::new("/").join(root.trim_start_matches('/')).join(PODS);
        let hierarchies = hierarchies(table);
        let ends_whole = match &hierarchies[..] {
            [only] if only.is_v2 => {
                let counted = tokio::fs::read_to_string(only.mount.join("cgroup.controllers")).await;
                counted.is_ok_and(|counted| counted.split_whitespace().any(|name| name == "memory"))
            }
            _ => false,
        };
        Ok(Self { root, is_systemd: Arc::default(), pods_limits: Arc::default(), hierarchies, ends_whole, clock })
    }

    /// Whether a container can be ended as a whole for want of memory: where version 2 counts it.
    pub(crate) fn end_as_a_whole(&self) -> bool {
        self.ends_whole
    }

    /// Makes all cgroups slices of systemd. To be called before the first pod.
    pub(crate) fn use_systemd(&self) {
        self.is_systemd.store(true, Ordering::Release);
    }

    fn is_systemd(&self) -> bool {
        self.is_systemd.load(Ordering::Acquire)
    }

    fn is_unified(&self) -> bool {
        self.hierarchies.iter().all(|hierarchy| hierarchy.is_v2)
    }

    /// Where the driver keeps a cgroup.
    fn placed(&self, path: PathBuf) -> PathBuf {
        if self.is_systemd() { systemd::slice_path(&path) } else { path }
    }

    fn qos_path(&self, class: Qos) -> PathBuf {
        match class {
            Qos::Guaranteed => self.root.clone(),
            Qos::Burstable => self.root.join("burstable"),
            Qos::BestEffort => self.root.join("besteffort"),
        }
    }

    /// The parent of a pod's sandbox and containers.
    pub(crate) fn pod_path(&self, pod: &Pod) -> PathBuf {
        self.placed(self.qos_path(qos(pod)).join(format!("pod{}", PodKey::of(pod).uid)))
    }

    /// Make a pod's cgroup with its limits; again, if it is there.
    pub async fn make(&self, pod: &Pod) -> Result<(), CgroupError> {
        let _timer = Timer::start(&KUBELET.cgroups, "create", &self.clock);
        let (path, limits, hierarchies) = (self.pod_path(pod), PodLimits::of(pod), self.hierarchies.clone());
        if self.is_systemd() {
            systemd::set(&self.clock, &path, &systemd::properties(&limits, self.is_unified())).await?;
            systemd::start(&self.clock, &path).await?;
        } else {
            let made = blocking(move || {
                hierarchies.iter().try_for_each(|hierarchy| {
                    hierarchy.make(&path)?;
                    hierarchy.limit(&path, &limits);
                    Ok(())
                })
            });
            made.await?;
        }
        self.weigh(qos(pod)).await;
        self.limit_huge_pages(pod).await
    }

    pub async fn remove(&self, pod: &Pod) {
        let _timer = Timer::start(&KUBELET.cgroups, "destroy", &self.clock);
        let path = self.pod_path(pod);
        if self.is_systemd() {
            self.remove_slice(&path).await;
        } else {
            self.remove_path(&path).await;
        }
        self.weigh(qos(pod)).await;
    }

    /// A class competes with each Guaranteed pod for CPU: Burstable by the sum of its pods' requests, BestEffort with the least.
    async fn weigh(&self, class: Qos) {
        if class == Qos::Guaranteed {
            return;
        }
        let (path, hierarchies, is_systemd) =
            (self.placed(self.qos_path(class)), self.hierarchies.clone(), self.is_systemd());
        let slice = path.clone();
        let for_systemd = blocking(move || {
            let (own, weight) =
                hierarchies.iter().find_map(|own| Some((own, own.weight(&path, class == Qos::Burstable)?)))?;
            if is_systemd {
                return Some(if own.is_v2 { weight } else { systemd::weight_of_shares(weight) });
            }
            set(&own.directory(&path), own.weight_file(), &weight.to_string());
            None
        });
        if let Some(weight) = for_systemd.await {
            self.set_properties(&slice, &[format!("CPUWeight={weight}")]).await;
        }
    }

    async fn set_properties(&self, slice: &Path, properties: &[String]) {
        if let Err(error) = systemd::set(&self.clock, slice, properties).await {
            tracing::warn!(%error, cause = %error.source, "cgroup values not set");
        }
    }

    /// Remove the pods' cgroups and the root above them, at the end of the agent. Those of either driver go, since a reset
    /// does not know which one was used.
    pub async fn remove_all(&self) {
        let own = self.root.parent().filter(|own| *own != Path::new("/"));
        for path in std::iter::once(self.root.as_path()).chain(own) {
            let slice = systemd::slice_path(path);
            if self.hierarchies.iter().any(|hierarchy| hierarchy.directory(&slice).exists())
                && self.may_remove(path, &slice).await
            {
                self.remove_slice(&slice).await;
            }
            if self.may_remove(path, path).await {
                self.remove_path(path).await;
            }
        }
    }

    /// A root with limits is the administrator's, and must bound the next start too.
    async fn may_remove(&self, path: &Path, placed: &Path) -> bool {
        let usage = self.usage(placed.to_owned()).await;
        path == self.root || (usage.memory.limit.is_none() && usage.pids.limit.is_none())
    }

    async fn remove_slice(&self, slice: &Path) {
        if let Err(error) = systemd::remove(&self.clock, slice).await {
            tracing::warn!(%error, cause = %error.source, "cgroup not removed");
        }
        // On cgroup v1 the runtime creates the directories of controllers that systemd does not manage.
        self.remove_path(slice).await;
    }

    async fn remove_path(&self, path: &Path) {
        for hierarchy in &self.hierarchies {
            let directory = hierarchy.directory(path);
            if let Err(error) = self.remove_directory(&directory).await {
                tracing::debug!(%error, path = %directory.display(), "cgroup not removed");
            }
        }
    }

    async fn remove_directory(&self, directory: &Path) -> std::io::Result<()> {
        for _ in 1..REMOVE_TRIES {
            match remove_once(directory).await {
                Err(error) if error.raw_os_error() == Some(nix::libc::EBUSY) => self.clock.sleep(REMOVE_PAUSE).await,
                outcome => return outcome,
            }
        }
        remove_once(directory).await
    }
}

async fn remove_once(directory: &Path) -> std::io::Result<()> {
    let directory = directory.to_owned();
    blocking(move || remove_tree(&directory)).await
}

/// Directories can be removed in a cgroup file system, files cannot: so only they are looked at.
fn remove_tree(directory: &Path) -> std::io::Result<()> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for entry in entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        remove_tree(&entry.path())?;
    }
    match std::fs::remove_dir(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The hierarchies that the runtime uses. Cilium mounts version 2 once more for its BPF programs, even on a
/// machine that otherwise has only version 1, so other places count only if the standard one has nothing.
fn hierarchies(table: Vec<Mount>) -> Vec<Hierarchy> {
    let all = table.into_iter().filter_map(hierarchy);
    let (standard, elsewhere): (Vec<_>, Vec<_>) = all.partition(|found| found.mount.starts_with(STANDARD_MOUNT));
    if standard.is_empty() { elsewhere } else { standard }
}

/// One line of the mount table, if it is a cgroup file system.
fn hierarchy(Mount { point: mount, fs_type, fs_options, .. }: Mount) -> Option<Hierarchy> {
    match fs_type.as_str() {
        "cgroup2" => Some(Hierarchy { mount, is_v2: true, controllers: Vec::new() }),
        "cgroup" => {
            let is_controller = |option: &&str| !matches!(*option, "rw" | "ro" | "xattr") && !option.contains('=');
            let controllers = fs_options.split(',').filter(is_controller).map(str::to_owned).collect();
            Some(Hierarchy { mount, is_v2: false, controllers })
        }
        _ => None,
    }
}

impl Hierarchy {
    fn directory(&self, path: &Path) -> PathBuf {
        self.mount.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|name| name == controller)
    }

    fn make(&self, path: &Path) -> Result<(), CgroupError> {
        let mut directory = self.mount.clone();
        for part in path.strip_prefix("/").unwrap_or(path).components() {
            if self.is_v2 {
                delegate_controllers(&directory);
            }
            let parent = directory.clone();
            directory.push(part);
            match std::fs::create_dir(&directory) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                Ok(()) => {}
                Err(source) => return Err(CgroupError { path: directory.display().to_string(), source }),
            }
            // A new cpuset is empty, and nothing can run in it until it has processors and memory.
            if self.has("cpuset") {
                for file in ["cpuset.cpus", "cpuset.mems"] {
                    let value = std::fs::read_to_string(parent.join(file)).unwrap_or_default();
                    set(&directory, file, value.trim());
                }
            }
        }
        Ok(())
    }

    fn weight_file(&self) -> &'static str {
        if self.is_v2 { "cpu.weight" } else { "cpu.shares" }
    }

    /// The sum of the children's weights, or the least. `None` where the cgroup has no CPU controller.
    fn weight(&self, path: &Path, by_children: bool) -> Option<i64> {
        let (least, most) = if self.is_v2 { (1, 10_000) } else { (2, 262_144) };
        let (directory, file) = (self.directory(path), self.weight_file());
        let children = std::fs::read_dir(&directory).into_iter().flatten().flatten().filter(|_| by_children);
        let weight = |child: std::fs::DirEntry| {
            std::fs::read_to_string(child.path().join(file)).ok()?.trim().parse::<i64>().ok()
        };
        directory.join(file).exists().then(|| children.filter_map(weight).sum::<i64>().clamp(least, most))
    }

    fn limit(&self, path: &Path, limits: &PodLimits) {
        let directory = self.directory(path);
        if self.has("cpu") {
            set(&directory, "cpu.shares", &limits.cpu_shares.to_string());
            if let Some(quota) = limits.cpu_quota {
                set(&directory, "cpu.cfs_period_us", &CPU_PERIOD_US.to_string());
                set(&directory, "cpu.cfs_quota_us", &quota.to_string());
            }
        }
        if self.has("memory") {
            // Version 1 cannot forbid swap without a memory limit. The containers' cgroups inherit this value.
            set(&directory, "memory.swappiness", "0");
            if let Some(memory) = limits.memory {
                set(&directory, "memory.limit_in_bytes", &memory.to_string());
            }
        }
        if self.is_v2 && directory.join("cgroup.controllers").exists() {
            // As with the kubelet's NoSwap. Secrets in a pod's memory must not reach a disk.
            set(&directory, "memory.swap.max", "0");
            set(&directory, "cpu.weight", &limits.cpu_weight().to_string());
            if let Some(quota) = limits.cpu_quota {
                set(&directory, "cpu.max", &format!("{quota} {CPU_PERIOD_US}"));
            }
            if let Some(memory) = limits.memory {
                set(&directory, "memory.max", &memory.to_string());
            }
        }
    }
}

/// Let the children of a version 2 cgroup use its controllers; those it does not have are left alone.
fn delegate_controllers(directory: &Path) {
    let available = std::fs::read_to_string(directory.join("cgroup.controllers")).unwrap_or_default();
    for controller in available.split_whitespace().filter(|name| CONTROLLERS_V2.contains(name)) {
        set(directory, "cgroup.subtree_control", &format!("+{controller}"));
    }
}

/// A limit that cannot be set is a weaker promise, not a reason to refuse the pod: the containers carry their own.
fn set(directory: &Path, file: &str, value: &str) {
    let path = directory.join(file);
    if path.exists()
        && let Err(error) = std::fs::write(&path, value)
    {
        tracing::debug!(%error, path = %path.display(), value, "cgroup value not set");
    }
}

/// What the pod as a whole asks for (KEP-2837), else the sum over its containers. Of these a limit holds only if each has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PodLimits {
    cpu_shares: i64,
    cpu_quota: Option<i64>,
    memory: Option<i64>,
}

impl PodLimits {
    /// The shares on the scale of version 2.
    fn cpu_weight(&self) -> i64 {
        (1 + ((self.cpu_shares - 2) * 9999) / 262_142).clamp(1, 10_000)
    }

    fn of(pod: &Pod) -> Self {
        let mut request = 0_i64;
        let mut init_request = 0;
        let mut quota = Some(0_i64);
        let mut memory = Some(0_i64);
        for (kind, container) in containers(pod) {
            let amounts = Amounts::of(container.resources.as_ref());
            let cpu = amounts.cpu_request_milli.or(amounts.cpu_limit_milli).unwrap_or(0);
            match kind {
                ContainerKind::Ephemeral => continue,
                ContainerKind::Init => init_request = cpu.max(init_request),
                ContainerKind::Sidecar | ContainerKind::Main => request = request.saturating_add(cpu),
            }
            quota = quota.zip(amounts.cpu_limit_milli).map(|(sum, limit)| sum.saturating_add(limit));
            memory = memory.zip(amounts.memory_limit).map(|(sum, limit)| sum.saturating_add(limit));
        }
        let whole = Amounts::of(crate::pod_spec::spec(pod).resources.as_ref());
        let request = whole.cpu_request_milli.or(whole.cpu_limit_milli).unwrap_or(request.max(init_request));
        // The overhead of its RuntimeClass runs in the pod's cgroup too.
        let overhead =
            ResourceRequirements { limits: crate::pod_spec::spec(pod).overhead.clone(), ..Default::default() };
        let overhead = Amounts::of(Some(&overhead));
        let with = |limit: Option<i64>, overhead: Option<i64>| {
            limit.filter(|limit| *limit > 0).map(|limit| limit.saturating_add(overhead.unwrap_or(0)))
        };
        Self {
            cpu_shares: cpu_shares(request.saturating_add(overhead.cpu_limit_milli.unwrap_or(0))),
            cpu_quota: with(whole.cpu_limit_milli.or(quota), overhead.cpu_limit_milli).map(cpu_quota),
            memory: with(whole.memory_limit.or(memory), overhead.memory_limit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_controller_is_found_where_it_is_mounted() {
        let v1 = "30 25 0:26 / /sys/fs/cgroup/cpu rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct";
        let v2 = "31 25 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw,nsdelegate";
        let named = "32 25 0:28 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd";
        let hierarchy = |line: &str| hierarchy(mountinfo::parse(line.as_bytes()).pop()?);
        let found = hierarchy(v1).unwrap();
        assert_eq!(
            (found.mount.to_str(), found.controllers.as_slice()),
            (Some("/sys/fs/cgroup/cpu"), ["cpu".to_owned(), "cpuacct".to_owned()].as_slice())
        );
        assert!(hierarchy(v2).unwrap().is_v2);
        assert_eq!(hierarchy(named).unwrap().controllers, Vec::<String>::new());
    }

    #[test]
    fn a_network_plugins_mount_is_no_further_hierarchy() {
        let v1 = "30 25 0:26 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu";
        let v2 = "31 25 0:27 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw";
        let cilium = "90 28 0:27 / /run/cilium/cgroupv2 rw - cgroup2 none rw";

        for (table, expected) in [
            (vec![cilium, v2], "/sys/fs/cgroup"),
            (vec![v1, cilium], "/sys/fs/cgroup/cpu"),
            (vec![cilium], "/run/cilium/cgroupv2"),
        ] {
            let found = hierarchies(mountinfo::parse(table.join("\n").as_bytes()));
            let mounts: Vec<&Path> = found.iter().map(|own| own.mount.as_path()).collect();
            assert_eq!(mounts, [Path::new(expected)]);
        }
    }

    /// As version 2 lays it out, which is what today's distributions mount.
    #[test]
    fn version_2_gets_its_limits_in_its_own_files() {
        let mount = tempfile::tempdir().unwrap();
        let pod = mount.path().join("kubepods/podu");
        std::fs::create_dir_all(&pod).unwrap();
        let read = |path: &str| std::fs::read_to_string(mount.path().join(path)).unwrap();
        for directory in ["", "kubepods", "kubepods/podu"] {
            let directory = mount.path().join(directory);
            std::fs::write(directory.join("cgroup.controllers"), "cpu hugetlb\n").unwrap();
            std::fs::write(directory.join("cgroup.subtree_control"), "").unwrap();
        }
        let files = ["cpu.weight", "cpu.max", "memory.max", "memory.swap.max"];
        for file in files {
            std::fs::write(pod.join(file), "max").unwrap();
        }
        let hierarchy = Hierarchy { mount: mount.path().to_owned(), is_v2: true, controllers: Vec::new() };
        let path = Path::new("/kubepods/podu");
        hierarchy.make(path).unwrap();
        hierarchy.limit(path, &PodLimits { cpu_shares: 1024, cpu_quota: Some(50_000), memory: Some(1 << 20) });
        assert_eq!(["", "kubepods/"].map(|at| read(&format!("{at}cgroup.subtree_control"))), ["+cpu", "+cpu"]);
        let limits = files.map(|file| read(&format!("kubepods/podu/{file}")));
        assert_eq!(limits, ["39", "50000 100000", "1048576", "0"]);
        std::fs::write(mount.path().join("kubepods/cpu.weight"), "100").unwrap();
        for (by_children, weight) in [(true, 39), (false, 1)] {
            assert_eq!(hierarchy.weight(Path::new("/kubepods"), by_children), Some(weight));
        }
    }

    #[test]
    fn a_limit_needs_one_on_each_container() {
        let pod = |second: serde_json::Value| -> Pod {
            serde_json::from_value(serde_json::json!({"metadata": {}, "spec": {"containers": [
                {"name": "a", "resources": {"limits": {"cpu": "1", "memory": "1Mi"}, "requests": {"cpu": "500m"}}},
                {"name": "b", "resources": second}]}}))
            .unwrap()
        };
        let both = PodLimits::of(&pod(serde_json::json!({"limits": {"cpu": "1", "memory": "1Mi"}})));
        assert_eq!(both, PodLimits { cpu_shares: 1536, cpu_quota: Some(200_000), memory: Some(2 << 20) });
        let one = PodLimits::of(&pod(serde_json::json!({})));
        assert_eq!(one, PodLimits { cpu_shares: 512, cpu_quota: None, memory: None });
        let mut whole = pod(serde_json::json!({}));
        let resources = serde_json::json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2", "memory": "3Mi"}});
        whole.spec.as_mut().unwrap().resources = Some(serde_json::from_value(resources).unwrap());
        let limits = PodLimits { cpu_shares: 1024, cpu_quota: Some(200_000), memory: Some(3 << 20) };
        assert_eq!(PodLimits::of(&whole), limits);
    }

    #[test]
    fn the_largest_amounts_give_the_largest_limits() {
        let container = serde_json::json!({"name": "a", "resources": {"limits": {"cpu": "8Ei", "memory": "8Ei"}}});
        let pod = serde_json::json!({"metadata": {}, "spec": {"containers": [container, container]}});

        let limits = PodLimits::of(&serde_json::from_value(pod).unwrap());
        assert_eq!((limits.cpu_weight(), limits.memory), (10_000, Some(i64::MAX)));
    }
}
