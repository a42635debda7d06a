//! Node allocatable: what is left for pods after reservations, huge pages and the hard eviction thresholds.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use quorate_api::quantity::Quantity;
use quorate_env::blocking;

use super::{Capacity, Host, LookError, SIMULATED_PIDS, memory, pids_max};
use crate::host::cgroup::PodsLimits;
use crate::host::thresholds::Thresholds;

const MIB: i64 = 1 << 20;

/// Resources that pods may not use, written as `cpu=500m,memory=1Gi,ephemeral-storage=10Gi,pid=1000`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reserved {
    cpu_milli: i64,
    memory_bytes: i64,
    disk_bytes: i64,
    pids: i64,
}

impl FromStr for Reserved {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut reserved, mut seen) = (Self::default(), BTreeSet::new());
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, amount) = part
                .split_once('=')
                .map(|(name, amount)| (name.trim(), amount.trim()))
                .ok_or_else(|| format!("expected RESOURCE=AMOUNT, such as memory=1Gi, not {part:?}"))?;
            let field = match name {
                "cpu" => &mut reserved.cpu_milli,
                "memory" => &mut reserved.memory_bytes,
                "ephemeral-storage" => &mut reserved.disk_bytes,
                "pid" => &mut reserved.pids,
                _ => return Err(format!("cannot reserve {name:?}; use cpu, memory, ephemeral-storage or pid")),
            };
            let quantity = Quantity::parse(amount).ok().filter(|quantity| !quantity.is_negative());
            let quantity =
                quantity.ok_or_else(|| format!("{name}: invalid amount {amount:?} (examples: 2, 500m, 1Gi)"))?;
            // `memory=500m` is half a byte, and never what was meant.
            if name != "cpu" && amount.ends_with('m') {
                return Err(format!("{name}: the suffix of {amount:?} means thousandths; mebibytes are written Mi"));
            }
            if !seen.insert(name) {
                return Err(format!("{name} is given twice"));
            }
            *field = if name == "cpu" { quantity.milli_value() } else { quantity.value() };
        }
        Ok(reserved)
    }
}

impl Reserved {
    pub fn plus(self, other: Self) -> Self {
        Self {
            cpu_milli: self.cpu_milli.saturating_add(other.cpu_milli),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            disk_bytes: self.disk_bytes.saturating_add(other.disk_bytes),
            pids: self.pids.saturating_add(other.pids),
        }
    }
}

/// What a node has, and what its pods get of it.
#[derive(Clone, Debug)]
pub(crate) struct NodeResources {
    pub capacity: Capacity,
    /// Bytes by page size.
    pub huge_pages: BTreeMap<i64, i64>,
    /// The capacity less huge pages and the hard eviction thresholds.
    unreserved: Capacity,
    /// The hard eviction threshold of memory.
    memory_threshold: i64,
    pids: i64,
    reserved: Reserved,
}

impl NodeResources {
    pub(crate) async fn measure(
        host: Option<Host<'_>>,
        hard: &Thresholds,
        reserved: Reserved,
    ) -> Result<Self, LookError> {
        let capacity = Capacity::of(host).await?;
        let (ordinary_memory, pids, huge_pages) = if host.is_none() {
            (capacity.memory_bytes, SIMULATED_PIDS, BTreeMap::new())
        } else {
            // A kernel without huge pages has no such line.
            blocking(|| {
                Ok::<_, LookError>((
                    memory("MemTotal:")? - memory("Hugetlb:").unwrap_or(0),
                    pids_max()?,
                    crate::host::huge_pages::of_machine(),
                ))
            })
            .await?
        };
        Ok(Self { huge_pages, ..Self::new(capacity, ordinary_memory, pids, hard, reserved) })
    }

    /// Of a simulated node that has just this much for pods.
    pub(crate) fn exactly(capacity: Capacity) -> Self {
        let (unreserved, (huge_pages, reserved)) = (capacity.clone(), Default::default());
        Self { capacity, huge_pages, unreserved, memory_threshold: 0, pids: SIMULATED_PIDS, reserved }
    }

    /// `ordinary_memory` is the machine's without its huge pages. A cgroup may bound the capacity below it.
    fn new(capacity: Capacity, ordinary_memory: i64, pids: i64, hard: &Thresholds, reserved: Reserved) -> Self {
        let mut unreserved = capacity.allocatable(hard);
        let memory_threshold = capacity.memory_bytes - unreserved.memory_bytes;
        let huge_pages = (capacity.memory_bytes - ordinary_memory).max(0);
        unreserved.memory_bytes = (unreserved.memory_bytes - huge_pages).max(0);
        Self { capacity, huge_pages: BTreeMap::new(), unreserved, memory_threshold, pids, reserved }
    }

    /// Refuses a reservation that leaves pods nothing.
    pub(crate) fn check(&self) -> Result<(), String> {
        let (reserved, free) = (self.reserved, &self.unreserved);
        let amounts = [
            ("cpu", reserved.cpu_milli, free.cpu_milli, 1, "m"),
            ("memory", reserved.memory_bytes, free.memory_bytes, MIB, "Mi"),
            ("ephemeral-storage", reserved.disk_bytes, free.disk_bytes, MIB, "Mi"),
            ("pid", reserved.pids, self.pids, 1, ""),
        ];
        match amounts.into_iter().find(|(_, reserved, free, ..)| *reserved > 0 && reserved >= free) {
            Some((name, reserved, free, scale, unit)) => Err(format!(
                "--system-reserved and --kube-reserved add up to {name}={}{unit}, but this node has only {}{unit} to \
                 allocate; reserve less",
                reserved / scale,
                free / scale
            )),
            None => Ok(()),
        }
    }

    pub(crate) fn allocatable(&self) -> Capacity {
        let rest = |free: i64, reserved: i64| free.saturating_sub(reserved).max(0);
        Capacity {
            cpu_milli: rest(self.unreserved.cpu_milli, self.reserved.cpu_milli),
            memory_bytes: rest(self.unreserved.memory_bytes, self.reserved.memory_bytes),
            disk_bytes: rest(self.unreserved.disk_bytes, self.reserved.disk_bytes),
        }
    }

    /// The limits of `kubepods`. Its memory limit is above the allocatable memory by the eviction threshold, so that
    /// eviction comes before the kernel's OOM killer.
    pub(crate) fn limits(&self) -> PodsLimits {
        PodsLimits {
            memory: (self.reserved.memory_bytes > 0).then(|| self.allocatable().memory_bytes + self.memory_threshold),
            pids: (self.reserved.pids > 0).then(|| self.pids - self.reserved.pids),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node with 4 CPUs, 4096 MiB of memory and 1000 MiB of disk.
    fn node(ordinary_mib: i64, reserved: &str) -> NodeResources {
        let capacity = Capacity { cpu_milli: 4000, memory_bytes: 4096 * MIB, disk_bytes: 1000 * MIB };
        NodeResources::new(capacity, ordinary_mib * MIB, 5000, &Thresholds::default(), reserved.parse().unwrap())
    }

    #[test]
    fn pods_get_the_capacity_less_reservations_huge_pages_and_thresholds() {
        let node = node(3072, "cpu=0.5, memory=1Gi,ephemeral-storage=100Mi,pid=1k");
        node.check().unwrap();
        assert_eq!(node.allocatable(), Capacity { cpu_milli: 3500, memory_bytes: 1948 * MIB, disk_bytes: 800 * MIB });
        assert_eq!(node.limits(), PodsLimits { memory: Some(2048 * MIB), pids: Some(4000) });
    }

    #[test]
    fn huge_pages_outside_the_nodes_cgroup_take_nothing_from_it() {
        let node = node(8192, "");
        assert_eq!(node.allocatable().memory_bytes, 3996 * MIB);
        assert_eq!(node.limits(), PodsLimits::default());
    }

    #[test]
    fn a_reservation_that_leaves_nothing_is_refused() {
        assert_eq!(
            node(4096, "memory=4000Mi").check().unwrap_err(),
            "--system-reserved and --kube-reserved add up to memory=4000Mi, but this node has only 3996Mi to allocate; \
             reserve less"
        );
        for reserved in ["cpu=4", "ephemeral-storage=1Ei", "pid=5000", "memory=1e30"] {
            assert!(node(4096, reserved).check().is_err(), "{reserved}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, refusal) in [
            ("memory", "expected RESOURCE=AMOUNT"),
            ("gpu=1", "cannot reserve \"gpu\""),
            ("memory=1GB", "memory: invalid amount \"1GB\""),
            ("cpu=-1", "cpu: invalid amount"),
            ("memory=500m", "memory: the suffix of \"500m\" means thousandths"),
            ("cpu=1,cpu=2", "cpu is given twice"),
        ] {
            assert!(text.parse::<Reserved>().unwrap_err().starts_with(refusal), "{text}");
        }
    }
}
