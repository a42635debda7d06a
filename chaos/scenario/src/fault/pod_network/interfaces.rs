//! Which pod is behind each interface of a node. The API shows a pod's address only after its containers may have started,
//! so this reads the node's routes and its record of addresses.

use std::net::Ipv4Addr;

use anyhow::Result;
use serde_json::Value;

use crate::testbed::Testbed;

pub(super) const PREFIX: &str = "qpod";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Interface {
    /// The machine's index.
    pub(super) node: usize,
    pub(super) name: String,
    /// `NAMESPACE/NAME`.
    pub(super) pod: String,
}

/// Moves the calling thread into the node's network namespace.
pub(super) fn list(testbed: &Testbed, node: usize) -> Result<Vec<Interface>> {
    let machine = &testbed.machines[node];
    let records = machine.disks.data_dir.join("node/network/addresses");
    machine.enter()?;

    let interface = |route: &str| {
        let mut fields = route.split_whitespace();
        let name = fields.next().filter(|name| name.starts_with(PREFIX))?;
        let address = Ipv4Addr::from(u32::from_str_radix(fields.next()?, 16).ok()?.to_ne_bytes());

        let record: Value = serde_json::from_slice(&std::fs::read(records.join(address.to_string())).ok()?).ok()?;
        Some(Interface { node, name: name.to_owned(), pod: record["pod"].as_str()?.to_owned() })
    };

    Ok(std::fs::read_to_string("/proc/thread-self/net/route")?.lines().filter_map(interface).collect())
}
