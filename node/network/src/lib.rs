//! The network of a node: pod network and CNI plugin, Service proxy, NetworkPolicy, DNS and tunnels.
//!
//! Knows the API through a [`kube::Client`], and the kernel through netlink and `nft`. It knows nothing of the agent, pod
//! workers or the container runtime. [`events`], [`instruments`], [`outage`] and [`plain_service`] also serve the agent.
//!
//! Start at [`network::start`], then [`network::dataplane`].
//!
//! Flow: feed of Services, endpoints and Nodes → the dataplane task → the catalog, which [`dns`] reads → [`proxy`] plans the
//! changed Services → one nftables transaction. The runtime calls the [`cni`] plugin → [`network::pods`] connects the pod.
//!
//! Invariants:
//! - rules, routes and allocations outlive the agent, and no Service rule is written before every watch has listed;
//! - a pod's policies are in force before its first packet;
//! - incremental updates of the rules give what a full load gives (`proxy::shadow::tests`).
//!
//! Bounds: named constants beside each queue and table. The tests against a kernel are in `node/tests/it/`.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `instruments`, `outage`, `events`, `plain_service`, `netlink`, `catalog`, `standby`, `listen`
//! 2. `proxy`
//! 3. `cni`, `dns`, `policy`
//! 4. `network`
//! 5. `preflight`

mod catalog;
pub mod cni;
pub mod dns;
pub mod events;
pub mod instruments;
mod listen;
pub mod netlink;
pub mod network;
pub mod outage;
pub mod plain_service;
mod policy;
pub mod preflight;
pub mod proxy;
pub mod standby;

/// The port of the node's own HTTPS server, as clients of the Kubernetes API expect it.
pub const SERVER_PORT: u16 = 10250;
/// File name of the CNI plugin: a link to the `quorate` binary, which acts as the plugin when it is called by this name (or
/// as `loopback`).
pub const CNI_PLUGIN: &str = "quorate-cni";
