//! Keeps the kernel's routes to pods as they should be: direct to nodes on a shared link, through VXLAN to the others,
//! and one route to each local pod. Every pass starts from the kernel's table, so it also restores what another program
//! has removed, and follows a link that appears or disappears.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use quorate_env::{Clock, Env};
use rtnetlink::packet_route::route::RouteMessage;
use tokio::sync::Mutex;

use super::dataplane::Parts;
use super::ipam::Ipam;
use super::link::{self, PodLink};
use super::routes::{self, Links};
use super::vxlan;
use crate::netlink::{self, NetlinkError};
use crate::proxy::nft::{self, NftError};
use crate::proxy::presence;

type Routes = BTreeMap<Ipv4Net, Ipv4Addr>;

#[derive(Debug, thiserror::Error)]
pub(super) enum PathError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error(transparent)]
    Rules(#[from] NftError),
    #[error("no route to {range} through the node {next_hop}: {source}")]
    Refused { range: Ipv4Net, next_hop: Ipv4Addr, source: NetlinkError },
}

#[derive(Debug, Default)]
pub(super) struct Wanted {
    /// The pod range and the address of every other node.
    pub(super) routes: Routes,
    /// Nodes and members that are reached through VXLAN even on a shared link.
    pub(super) forced: BTreeSet<Ipv4Addr>,
    pub(super) local_pods: Option<Ipv4Net>,
    /// The API servers on machines that are no nodes.
    pub(super) members: BTreeSet<Ipv4Addr>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Plan {
    direct: Routes,
    tunnelled: Routes,
}

pub(super) struct Paths {
    netlink: rtnetlink::Handle,
    ipam: Arc<Mutex<Ipam>>,
    own: Option<Ipv4Addr>,
    own_dns: Option<Ipv4Addr>,
    clock: Clock,
    wanted: Wanted,
    /// What the last pass wrote; `None` at the start and after a failure.
    written: Option<Plan>,
    /// The nodes that the rules of the VXLAN device admit; empty without the device.
    admitted: BTreeSet<Ipv4Addr>,
    /// Local pods that had no route in the last pass.
    unrouted: BTreeSet<Ipv4Addr>,
    /// The last failure, which is not logged again.
    failure: Option<String>,
}

impl Paths {
    pub(super) fn new(parts: &Parts, env: &Env) -> Self {
        Self {
            netlink: parts.netlink.clone(),
            ipam: parts.ipam.clone(),
            own: parts.addresses.first().copied(),
            own_dns: parts.constants.own_dns,
            clock: env.clock.clone(),
            wanted: Wanted::default(),
            written: None,
            admitted: BTreeSet::new(),
            unrouted: BTreeSet::new(),
            failure: None,
        }
    }

    pub(super) fn set(&mut self, wanted: Wanted) {
        self.wanted = wanted;
    }

    pub(super) async fn converge(&mut self) {
        let failure = self.pass().await.err().map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != self.failure) {
            tracing::warn!(error, "some pods cannot be reached from this node; retrying");
        }
        self.failure = failure;
    }

    async fn pass(&mut self) -> Result<(), PathError> {
        let table = routes::main_table(&self.netlink).await?;
        let present: BTreeMap<Ipv4Net, Option<Ipv4Addr>> = table
            .iter()
            .filter(|route| routes::metric(route) == 0)
            .filter_map(|route| Some((routes::destination(route)?, routes::gateway(route))))
            .collect();
        self.restore_local(&present).await?;
        let plan = plan(&self.wanted, &Links::of(&table));
        if self.written.as_ref() == Some(&plan) {
            let lost =
                plan.direct.iter().chain(&plan.tunnelled).any(|(range, hop)| present.get(range) != Some(&Some(*hop)));
            let rules_lost = !self.admitted.is_empty() && presence::is_lost(vxlan::TABLE, "input").await;
            if !lost && !rules_lost {
                return Ok(());
            }
            tracing::warn!("another program removed routes to other nodes or their rules; restoring them");
            self.admitted.clear();
        }
        self.written = None;
        let tunnelled = self.write_tunnel(&plan.tunnelled, table).await;
        let refused = routes::sync(&self.netlink, routes::Owner::Node, &plan.direct).await?;
        tunnelled?;
        if let Some((range, next_hop, source)) = refused.into_iter().next() {
            return Err(PathError::Refused { range, next_hop, source });
        }
        self.written = Some(plan);
        Ok(())
    }

    async fn write_tunnel(&mut self, wanted: &Routes, table: Vec<RouteMessage>) -> Result<(), PathError> {
        let Some((own, local_pods)) = self.own.zip(self.wanted.local_pods).filter(|_| !wanted.is_empty()) else {
            if netlink::delete_link(&self.netlink, vxlan::DEVICE).await? {
                nft::run(&self.clock, &nft::removal(vxlan::TABLE)).await?;
            }
            self.admitted.clear();
            return Ok(());
        };
        let nodes: BTreeSet<Ipv4Addr> = self.wanted.routes.values().chain(wanted.values()).copied().collect();
        if nodes != self.admitted {
            nft::run(&self.clock, &vxlan::rules(&nodes)).await?;
            self.admitted = nodes;
        }
        let end = vxlan::End { outer: own, inner: vxlan::node_address(local_pods), metric: 0 };
        Ok(vxlan::connect(&self.netlink, end, wanted, table).await?)
    }

    /// The inner address of each node that is reached through VXLAN, by its outer one.
    pub(super) fn tunnelled_nodes(&self) -> BTreeMap<Ipv4Addr, Ipv4Addr> {
        let routes = self.written.iter().flat_map(|plan| &plan.tunnelled);
        let nodes = routes.filter(|(_, peer)| !self.wanted.members.contains(peer));
        nodes.map(|(range, peer)| (*peer, vxlan::node_address(*range))).collect()
    }

    /// Restores the DNS address and the routes to this node's own pods.
    async fn restore_local(&mut self, present: &BTreeMap<Ipv4Net, Option<Ipv4Addr>>) -> Result<(), NetlinkError> {
        if let Some(dns) = self.own_dns {
            netlink::add_host_address(&self.netlink, netlink::index_of(&self.netlink, "lo").await?, dns).await?;
        }
        let unrouted: Vec<PodLink> = {
            let ipam = self.ipam.lock().await;
            let unrouted = ipam.allocations().filter(|found| !present.contains_key(&found.address.into()));
            unrouted
                .map(|found| PodLink {
                    host_name: link::host_name(&found.sandbox, &found.interface),
                    pod_name: found.interface.clone(),
                    address: found.address,
                    mtu: None,
                    source: self.own,
                })
                .collect()
        };
        // A pod that is being connected or disconnected has no route either, but not in two passes in a row.
        let before = std::mem::replace(&mut self.unrouted, unrouted.iter().map(|pod| pod.address).collect());
        for pod in unrouted.iter().filter(|pod| before.contains(&pod.address)) {
            match link::configure_host_end(&self.netlink, pod).await {
                Ok(()) => tracing::warn!(pod = %pod.address, "another program removed the route to a pod; restored it"),
                Err(error) => tracing::debug!(pod = %pod.address, %error, "cannot restore the route to a pod"),
            }
        }
        Ok(())
    }
}

/// Splits the other nodes by whether one of this machine's `links` reaches them without a router. Pure.
fn plan(wanted: &Wanted, links: &Links) -> Plan {
    let is_direct = |peer: &Ipv4Addr| !wanted.forced.contains(peer) && links.reach(*peer);
    let (direct, mut tunnelled): (Routes, Routes) =
        wanted.routes.clone().into_iter().partition(|(_, node)| is_direct(node));
    let distant = wanted.members.iter().filter(|member| !is_direct(member));
    tunnelled.extend(distant.map(|member| (Ipv4Net::from(vxlan::member_address(*member)), *member)));
    Plan { direct, tunnelled }
}
