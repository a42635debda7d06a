//! Which of two agents under one name keeps it. Pure but for [`Machine::of`].

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Where an agent runs. A copy of its directory would carry along any id that was stored there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Machine {
    pub(super) address: Option<IpAddr>,
    inode: u64,
    boot_id: String,
    system_uuid: String,
}

impl Machine {
    /// A simulated machine has no `directory`.
    pub(super) fn of(address: Option<IpAddr>, directory: Option<&Path>) -> Self {
        let Some(directory) = directory else { return Self { address, ..Self::default() } };
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
        Self {
            address,
            inode: std::fs::metadata(directory).map_or(0, |metadata| metadata.ino()),
            boot_id: read("/proc/sys/kernel/random/boot_id"),
            system_uuid: read("/sys/class/dmi/id/product_uuid"),
        }
    }

    /// A reboot may change the address too. A cloned disk keeps its inodes, and nothing else.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let same = |one: &str, other: &str| !one.is_empty() && one == other;
        self.inode == other.inode
            && (self.address == other.address
                || same(&self.boot_id, &other.boot_id)
                || same(&self.system_uuid, &other.system_uuid))
    }
}

/// The agent that has claimed the name last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Holder {
    /// Random, for each start of an agent.
    pub(super) id: String,
    /// Shared by agents that each took themselves for a restart of the one before; `restarts` counts them.
    pub(super) lineage: String,
    pub(super) restarts: u64,
    pub(super) machine: Machine,
}

impl Holder {
    pub(super) fn new(id: String, machine: Machine) -> Self {
        Self { lineage: id.clone(), id, restarts: 0, machine }
    }

    pub(super) fn succeed(&mut self, previous: &Self) {
        self.lineage.clone_from(&previous.lineage);
        self.restarts = previous.restarts.saturating_add(1);
    }

    pub(super) fn descends_from(&self, other: &Self) -> bool {
        other.prevails_over(self)
    }

    /// Whether this running agent keeps the name that `other` has claimed since. It does if the other only took it for
    /// dead without waiting; one that has waited in vain runs the pods by now.
    pub(super) fn prevails_over(&self, other: &Self) -> bool {
        self.lineage == other.lineage && self.restarts < other.restarts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(address: u8, inode: u64, boot_id: &str, system_uuid: &str) -> Machine {
        let address = Some(IpAddr::from([10, 0, 0, address]));
        Machine { address, inode, boot_id: boot_id.into(), system_uuid: system_uuid.into() }
    }

    #[test]
    fn a_restart_is_told_from_a_copy() {
        for (what, before, after, is_same) in [
            ("a restart with another address", machine(1, 7, "a", ""), machine(2, 7, "a", ""), true),
            ("a reboot", machine(1, 7, "a", ""), machine(1, 7, "b", ""), true),
            ("a reboot with another address", machine(1, 7, "a", "u"), machine(2, 7, "b", "u"), true),
            ("a cloned machine", machine(1, 7, "a", "u"), machine(2, 7, "b", "v"), false),
            ("a cloned board without a UUID", machine(1, 7, "a", ""), machine(2, 7, "b", ""), false),
            ("a copied directory", machine(1, 7, "a", "u"), machine(1, 8, "a", "u"), false),
        ] {
            assert_eq!(before.is_same(&after), is_same, "{what}");
        }
    }

    #[test]
    fn at_most_one_of_two_prevails() {
        let new = |id: &str| Holder::new(id.to_owned(), Machine::default());
        let (first, mut twin, mut twin_again, stranger) = (new("a"), new("b"), new("c"), new("d"));
        twin.succeed(&first);
        twin_again.succeed(&twin);
        assert!(first.prevails_over(&twin) && first.prevails_over(&twin_again));
        assert!(!twin.prevails_over(&first) && !first.prevails_over(&stranger) && !stranger.prevails_over(&first));
    }
}
