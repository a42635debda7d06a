//! Addresses of this node's pods: one file an address, so that they survive the agent.
//!
//! On a dual-stack node, a pod has the same position in the IPv6 range as in the IPv4 range. On an IPv6-only node,
//! the IPv4 range is `POSITIONS`, whose addresses only name the allocations.
//!
//! The files are not synced: they must outlive the agent, not the machine, since no pod outlives the machine either.
//! A damaged file reserves its address while it may describe a running pod.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use ipnet::{Ipv4Net, Ipv6Net};
use quorate_env::durable::{self, Access};
use serde::{Deserialize, Serialize};

use crate::cni::protocol::Ipv6HostPort;
use crate::proxy::planner::{HostPort, PublishedPort};

/// Addresses of one node; a wider range is used up to here.
pub const MAX_ADDRESSES: u32 = 4096;
const POSITIONS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(240, 0, 0, 0), 20);
/// The network address and the first one, which other networks use as gateway.
const RESERVED_AT_START: u32 = 2;
/// The broadcast address.
const RESERVED_AT_END: u32 = 1;

#[derive(Debug, thiserror::Error)]
pub enum IpamError {
    #[error("this node has no pod address range yet")]
    NoRange,
    #[error("all {0} pod addresses of this node are in use")]
    Exhausted(u32),
    #[error("the allocation file {path} cannot be {verb}")]
    File { path: PathBuf, verb: &'static str, source: std::io::Error },
    #[error("the allocation file {path} is not readable as one")]
    Format { path: PathBuf, source: serde_json::Error },
}

/// Who has an address, and what belongs to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Allocation {
    pub address: Ipv4Addr,
    /// The sandbox's id at the runtime.
    pub sandbox: String,
    pub interface: String,
    pub namespace_path: PathBuf,
    #[serde(default)]
    pub pod: String,
    #[serde(default)]
    pub host_ports: Vec<HostPort>,
}

/// The IPv6 half of an allocation.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Ipv6Allocation {
    address: Ipv6Addr,
    host_ports: Vec<Ipv6HostPort>,
}

/// The content of a file.
#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    allocation: Allocation,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ipv6: Option<Ipv6Allocation>,
}

/// The allocations, in memory and on disk.
#[derive(Debug)]
pub struct Ipam {
    dir: PathBuf,
    range: Option<Ipv4Net>,
    ipv6_range: Option<Ipv6Net>,
    has_ipv4: bool,
    by_address: BTreeMap<Ipv4Addr, Allocation>,
    ipv6: BTreeMap<Ipv4Addr, Ipv6Allocation>,
    /// Pods that are being connected or disconnected, or for which that has failed.
    changing: BTreeSet<Ipv4Addr>,
    /// Addresses whose file cannot be decoded.
    damaged: BTreeSet<Ipv4Addr>,
    /// Offset after the last address given out: a freed address rests for as long as possible.
    next: u32,
}

impl Ipam {
    /// Read what earlier runs have given out. Allocations whose network namespace is gone are freed.
    pub fn open(dir: &Path) -> Result<Self, IpamError> {
        durable::create_dir_all(dir, Access::Default).map_err(|source| file_error(dir, "created", source))?;
        let mut ipam = Self {
            dir: dir.to_owned(),
            range: None,
            ipv6_range: None,
            has_ipv4: true,
            by_address: BTreeMap::new(),
            ipv6: BTreeMap::new(),
            changing: BTreeSet::new(),
            damaged: BTreeSet::new(),
            next: 0,
        };
        let entries = std::fs::read_dir(dir).map_err(|source| file_error(dir, "listed", source))?;
        for entry in entries {
            let path = entry.map_err(|source| file_error(dir, "listed", source))?.path();
            // Other names are half-written files.
            let Some(address) = path.file_name().and_then(|name| name.to_str()?.parse::<Ipv4Addr>().ok()) else {
                continue;
            };
            let Stored { allocation, ipv6 } = match read(&path) {
                Ok(stored) => stored,
                Err(IpamError::Format { path, source }) => {
                    tracing::warn!(path = %path.display(), %source, "an allocation file is damaged");
                    ipam.damaged.insert(address);
                    continue;
                }
                Err(error) => return Err(error),
            };
            if allocation.namespace_path.exists() {
                ipam.ipv6.extend(ipv6.map(|ipv6| (allocation.address, ipv6)));
                ipam.by_address.insert(allocation.address, allocation);
            } else {
                remove(&path)?;
            }
        }
        Ok(ipam)
    }

    pub(super) fn damaged(&self) -> &BTreeSet<Ipv4Addr> {
        &self.damaged
    }

    /// Frees the addresses of damaged files if the readable ones account for all pod interfaces, as after a reboot.
    pub(super) fn free_damaged(&mut self, pod_interfaces: &[String]) -> Result<(), IpamError> {
        let known: BTreeSet<String> =
            self.allocations().map(|found| super::link::host_name(&found.sandbox, &found.interface)).collect();
        if !pod_interfaces.iter().all(|name| known.contains(name)) {
            return Ok(());
        }

        std::mem::take(&mut self.damaged).into_iter().try_for_each(|address| remove(&self.path(address)))
    }

    pub(crate) fn set_range(&mut self, range: Ipv4Net) {
        if self.has_ipv4 {
            self.range = Some(range);
        }
    }

    pub(super) fn set_ipv6_range(&mut self, range: Ipv6Net) {
        self.ipv6_range = Some(range);
        if !self.has_ipv4 {
            self.range = Some(POSITIONS);
        }
    }

    /// There is no range until [`Self::set_ipv6_range`].
    pub(super) fn set_ipv6_only(&mut self) {
        (self.has_ipv4, self.range) = (false, None);
    }

    pub(super) fn has_ipv4(&self) -> bool {
        self.has_ipv4
    }

    pub(super) fn has_ipv6(&self) -> bool {
        self.ipv6_range.is_some()
    }

    /// Those that the pod has.
    pub(super) fn addresses_of(&self, allocation: &Allocation) -> Vec<IpAddr> {
        let ipv4 = self.has_ipv4.then_some(IpAddr::V4(allocation.address));
        ipv4.into_iter().chain(self.ipv6_of(allocation).map(IpAddr::V6)).collect()
    }

    pub(super) fn ipv6_of(&self, allocation: &Allocation) -> Option<Ipv6Addr> {
        self.ipv6.get(&allocation.address).map(|ipv6| ipv6.address)
    }

    /// The host ports of an allocation. One without a `hostIP` is published in both families.
    pub(super) fn ports_of(&self, allocation: &Allocation) -> Vec<PublishedPort> {
        let ipv4 = allocation.host_ports.iter().filter(|_| self.has_ipv4);
        let mut ports: Vec<_> = ipv4.map(|port| port.to(allocation.address.into())).collect();
        if let Some(Ipv6Allocation { address, host_ports }) = self.ipv6.get(&allocation.address) {
            let (pod, anywhere) =
                (IpAddr::V6(*address), allocation.host_ports.iter().filter(|it| it.host_ip.is_none()));
            ports.extend(anywhere.map(|port| port.to(pod)));
            let bound = |it: &Ipv6HostPort| PublishedPort { host_ip: Some(it.address.into()), ..it.port.to(pod) };
            ports.extend(host_ports.iter().map(bound));
        }
        ports
    }

    pub fn range(&self) -> Option<Ipv4Net> {
        self.range
    }

    pub fn allocations(&self) -> impl Iterator<Item = &Allocation> {
        self.by_address.values()
    }

    /// Those that should have a route.
    pub(super) fn connected(&self) -> impl Iterator<Item = &Allocation> {
        self.allocations().filter(|found| !self.changing.contains(&found.address))
    }

    pub(super) fn begin_change(&mut self, sandbox: &str, interface: &str) {
        self.changing.extend(self.find(sandbox, interface).map(|found| found.address));
    }

    pub(super) fn set_connected(&mut self, address: Ipv4Addr) {
        self.changing.remove(&address);
    }

    pub fn find(&self, sandbox: &str, interface: &str) -> Option<&Allocation> {
        self.by_address.values().find(|found| found.sandbox == sandbox && found.interface == interface)
    }

    /// Give the sandbox's interface an address; the same one when it asks again. `wanted.address` is ignored.
    pub fn allocate(&mut self, wanted: Allocation, ipv6_ports: Vec<Ipv6HostPort>) -> Result<Allocation, IpamError> {
        let address = match self.find(&wanted.sandbox, &wanted.interface) {
            Some(found) => found.address,
            None => self.free_address()?,
        };
        let ipv6 = self.range.zip(self.ipv6_range).map(|(ipv4, ipv6)| {
            let position = address.to_bits() & ipv4.hostmask().to_bits();
            let address = Ipv6Addr::from_bits(ipv6.network().to_bits() | u128::from(position));
            Ipv6Allocation { address, host_ports: ipv6_ports }
        });
        let stored = Stored { allocation: Allocation { address, ..wanted }, ipv6 };
        write(&self.path(address), &stored)?;
        self.ipv6.extend(stored.ipv6.map(|ipv6| (address, ipv6)));
        self.by_address.insert(address, stored.allocation.clone());
        Ok(stored.allocation)
    }

    /// Free what the sandbox's interface has; nothing when it has nothing.
    pub fn free(&mut self, sandbox: &str, interface: &str) -> Result<Option<Allocation>, IpamError> {
        let Some(address) = self.find(sandbox, interface).map(|found| found.address) else { return Ok(None) };
        remove(&self.path(address))?;
        self.ipv6.remove(&address);
        self.changing.remove(&address);
        Ok(self.by_address.remove(&address))
    }

    fn free_address(&mut self) -> Result<Ipv4Addr, IpamError> {
        let range = self.range.ok_or(IpamError::NoRange)?;
        let size = 1u32.checked_shl(u32::from(32 - range.prefix_len())).unwrap_or(u32::MAX).min(MAX_ADDRESSES);
        let usable = size.saturating_sub(RESERVED_AT_START + RESERVED_AT_END);
        for step in 0..usable {
            let offset = RESERVED_AT_START + (self.next + step) % usable;
            let address = Ipv4Addr::from_bits(range.network().to_bits() + offset);
            if !self.by_address.contains_key(&address) && !self.damaged.contains(&address) {
                self.next = (self.next + step + 1) % usable;
                return Ok(address);
            }
        }
        Err(IpamError::Exhausted(usable))
    }

    fn path(&self, address: Ipv4Addr) -> PathBuf {
        self.dir.join(address.to_string())
    }
}

fn file_error(path: &Path, verb: &'static str, source: std::io::Error) -> IpamError {
    IpamError::File { path: path.to_owned(), verb, source }
}

fn read(path: &Path) -> Result<Stored, IpamError> {
    let bytes = std::fs::read(path).map_err(|source| file_error(path, "read", source))?;
    serde_json::from_slice(&bytes).map_err(|source| IpamError::Format { path: path.to_owned(), source })
}

fn write(path: &Path, stored: &Stored) -> Result<(), IpamError> {
    let bytes = serde_json::to_vec(stored).map_err(|source| IpamError::Format { path: path.to_owned(), source })?;
    durable::write_unsynced(path, &bytes, Access::Default).map_err(|source| file_error(path, "written", source))
}

fn remove(path: &Path) -> Result<(), IpamError> {
    match std::fs::remove_file(path) {
        Err(source) if source.kind() != ErrorKind::NotFound => Err(file_error(path, "removed", source)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(sandbox: &str, namespace: &Path) -> Allocation {
        Allocation {
            address: Ipv4Addr::UNSPECIFIED,
            sandbox: sandbox.into(),
            interface: "eth0".into(),
            namespace_path: namespace.to_owned(),
            pod: format!("default/{sandbox}"),
            host_ports: Vec::new(),
        }
    }

    fn ranged(dir: &Path, range: &str) -> Ipam {
        let mut ipam = Ipam::open(dir).unwrap();
        ipam.set_range(range.parse().unwrap());
        ipam
    }

    #[test]
    fn the_same_sandbox_gets_the_same_address_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let first = ranged(dir.path(), "10.244.1.0/24").allocate(ask("a", dir.path()), Vec::new()).unwrap();
        assert_eq!(first.address, Ipv4Addr::new(10, 244, 1, 2));
        let mut ipam = ranged(dir.path(), "10.244.1.0/24");
        assert_eq!(ipam.allocate(ask("a", dir.path()), Vec::new()).unwrap(), first);
        assert_ne!(ipam.allocate(ask("b", dir.path()), Vec::new()).unwrap().address, first.address);
    }

    #[test]
    fn only_pods_that_start_on_a_dual_stack_node_have_ipv6_and_they_keep_it_over_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let mut ipam = ranged(dir.path(), "10.244.1.0/24");
        let old = ipam.allocate(ask("a", dir.path()), Vec::new()).unwrap();
        ipam.set_ipv6_range("fd00:0:0:1::/64".parse().unwrap());
        let new = ipam.allocate(ask("b", dir.path()), Vec::new()).unwrap();
        let ipam = Ipam::open(dir.path()).unwrap();
        assert_eq!((ipam.ipv6_of(&old), ipam.ipv6_of(&new)), (None, "fd00:0:0:1::3".parse().ok()));
        let file = std::fs::read(dir.path().join("10.244.1.3")).unwrap();
        let namespace = dir.path().display();
        let bytes_of_0_3_0 = format!(
            r#"{{"address":"10.244.1.3","sandbox":"b","interface":"eth0","namespacePath":"{namespace}","pod":"default/b","hostPorts":[],"ipv6":{{"address":"fd00:0:0:1::3","hostPorts":[]}}}}"#
        );
        assert_eq!(String::from_utf8(file).unwrap(), bytes_of_0_3_0);
    }

    #[test]
    fn a_pod_counts_as_connected_between_its_changes_and_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let mut ipam = ranged(dir.path(), "10.244.1.0/24");
        let pod = ipam.allocate(ask("a", dir.path()), Vec::new()).unwrap();
        ipam.begin_change("a", "eth0");
        assert_eq!(ipam.connected().count(), 0);
        ipam.set_connected(pod.address);
        assert!(ipam.connected().eq([&pod]));
        assert!(Ipam::open(dir.path()).unwrap().connected().eq([&pod]));
    }

    #[test]
    fn a_freed_address_rests_until_the_others_were_used() {
        let dir = tempfile::tempdir().unwrap();
        let mut ipam = ranged(dir.path(), "10.0.0.0/29");
        let mut given: Vec<u8> = Vec::new();
        for sandbox in ["a", "b", "c", "d", "e"] {
            given.push(ipam.allocate(ask(sandbox, dir.path()), Vec::new()).unwrap().address.octets()[3]);
        }
        assert_eq!(given, [2, 3, 4, 5, 6]);
        assert!(matches!(ipam.allocate(ask("f", dir.path()), Vec::new()), Err(IpamError::Exhausted(5))));
        ipam.free("d", "eth0").unwrap();
        ipam.free("b", "eth0").unwrap();
        assert_eq!(ipam.allocate(ask("f", dir.path()), Vec::new()).unwrap().address.octets()[3], 3);
        assert_eq!(ipam.allocate(ask("g", dir.path()), Vec::new()).unwrap().address.octets()[3], 5);
        assert_eq!(ipam.free("nobody", "eth0").unwrap(), None);
    }

    #[test]
    fn what_lost_its_namespace_is_freed_at_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let gone = dir.path().join("no-such-namespace");
        ranged(dir.path(), "10.244.1.0/24").allocate(ask("a", &gone), Vec::new()).unwrap();
        assert_eq!(Ipam::open(dir.path()).unwrap().allocations().count(), 0);
    }

    #[test]
    fn a_damaged_file_reserves_its_address_while_a_pod_may_have_it() {
        let dir = tempfile::tempdir().unwrap();
        ranged(dir.path(), "10.244.1.0/24").allocate(ask("a", dir.path()), Vec::new()).unwrap();
        std::fs::write(dir.path().join("10.244.1.3"), "").unwrap();
        std::fs::write(dir.path().join("10.244.1.4"), "{\"address\":").unwrap();

        let mut ipam = ranged(dir.path(), "10.244.1.0/24");
        let interfaces = ["a", "unknown"].map(|sandbox| crate::network::link::host_name(sandbox, "eth0"));
        ipam.free_damaged(&interfaces).unwrap();
        assert_eq!(ipam.allocations().count(), 1);
        assert_eq!(ipam.allocate(ask("b", dir.path()), Vec::new()).unwrap().address, Ipv4Addr::new(10, 244, 1, 5));

        let mut ipam = ranged(dir.path(), "10.244.1.0/24");
        ipam.free_damaged(&interfaces[..1]).unwrap();
        assert!(!dir.path().join("10.244.1.3").exists() && !dir.path().join("10.244.1.4").exists());
        assert_eq!(ipam.allocate(ask("c", dir.path()), Vec::new()).unwrap().address, Ipv4Addr::new(10, 244, 1, 3));
    }

    #[test]
    fn no_address_before_the_range_is_known() {
        let dir = tempfile::tempdir().unwrap();
        let mut ipam = Ipam::open(dir.path()).unwrap();
        assert!(matches!(ipam.allocate(ask("a", dir.path()), Vec::new()), Err(IpamError::NoRange)));
    }
}
