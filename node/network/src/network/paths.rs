//! Keeps the kernel's routes to pods as they should be: direct to nodes on a shared link, through VXLAN to the others,
//! and one route to each local pod. Every pass starts from the kernel's table, so it also restores what another program
//! has removed, and follows a link that appears or disappears.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::{Ipv4Net, Ipv6Net};
use quorate_env::{Clock, Env};
use rtnetlink::packet_route::route::RouteMessage;
use tokio::sync::Mutex;

use super::dataplane::Setup;
use super::ipam::Ipam;
use super::ipv6;
use super::link::{self, PodLink};
use super::nodes::VxlanSettings;
use super::path_check::{Peers, Targets};
use super::routes::{self, Links};
use super::self_test::Ranges;
use super::{dns_address, vxlan};
use crate::netlink::{self, NetlinkError};
use crate::proxy::nft::{self, NftError};
use crate::proxy::presence;

type Routes = BTreeMap<Ipv4Net, Ipv4Addr>;

/// Marks the node's address in its pod range, which is on the loopback interface so that probes can come from it.
const OWN_ADDRESS_LABEL: &str = "lo:quorate";

#[derive(Debug, thiserror::Error)]
pub(super) enum PathError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error(transparent)]
    Rules(#[from] NftError),
    #[error("no route to {range} through the node {next_hop}: {source}")]
    Refused { range: Ipv4Net, next_hop: Ipv4Addr, source: NetlinkError },
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    /// The pod range and the address of every other node.
    pub(super) routes: Routes,
    /// Nodes and members that are reached through VXLAN even on a shared link.
    pub(super) forced: BTreeSet<Ipv4Addr>,
    pub(super) local_pods: Option<Ipv4Net>,
    /// The API servers on machines that are no nodes.
    pub(super) members: BTreeSet<Ipv4Addr>,
    pub(super) ready: BTreeSet<IpAddr>,
    pub(super) own: VxlanSettings,
    pub(super) mtu: Option<u32>,
    pub(super) ipv6: Option<ipv6::Tunnel>,
    pub(super) announces_ipv6: bool,
    pub(super) is_encrypted: bool,
    /// The addresses of all nodes, also those in WireGuard.
    pub(super) nodes: BTreeSet<IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Plan {
    direct: Routes,
    tunnelled: Routes,
    /// This node's end of the tunnel, if it has peers or IPv6.
    end: Option<vxlan::End>,
    ipv6: Option<ipv6::Tunnel>,
    /// The rules that go with the device; empty without it.
    rules: String,
}

pub(super) struct Paths {
    netlink: rtnetlink::Handle,
    ipam: Arc<Mutex<Ipam>>,
    /// The address from which the tunnel runs.
    own: Option<IpAddr>,
    own_dns: Option<IpAddr>,
    clock: Clock,
    wanted: Wanted,
    /// What the last pass wrote; `None` at the start and after a failure.
    written: Option<Plan>,
    /// The rules of the VXLAN device; empty without the device.
    rules: String,
    /// Local pods that had no route in the last pass.
    unrouted: BTreeSet<Ipv4Addr>,
    /// The last failure, which is not logged again.
    failure: Option<String>,
}

impl Paths {
    pub(super) fn new(setup: &Setup, env: &Env) -> Self {
        Self {
            netlink: setup.netlink.clone(),
            ipam: setup.ipam.clone(),
            own: setup.main_address,
            own_dns: setup.own_dns,
            clock: env.clock.clone(),
            wanted: Wanted::default(),
            written: None,
            rules: String::new(),
            unrouted: BTreeSet::new(),
            failure: None,
        }
    }

    /// The kernel's table is read only if a route may change. A node's readiness decides only whether it is probed.
    pub(super) async fn set(&mut self, wanted: Wanted) {
        self.wanted.ready.clone_from(&wanted.ready);
        if self.wanted != wanted || self.written.is_none() {
            self.wanted = wanted;
            self.converge().await;
        }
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
        let ipv6_table =
            if self.wanted.ipv6.is_some() { ipv6::Table::read(&self.netlink).await? } else { ipv6::Table::default() };
        let present_ipv6 = ipv6_table.destinations();
        self.restore_local(&present, &present_ipv6).await?;
        let plan = plan(&self.wanted, self.own, &Links::of(&table), &present_ipv6);
        if self.written.as_ref() == Some(&plan) {
            let lost =
                plan.direct.iter().chain(&plan.tunnelled).any(|(range, hop)| present.get(range) != Some(&Some(*hop)));
            let lost = lost || plan.ipv6.as_ref().is_some_and(|tunnel| !tunnel.is_intact(&present_ipv6));
            let tunnel_changed = match plan.end {
                Some(end) => {
                    presence::is_lost(vxlan::table(end.family()), "input").await
                        || !vxlan::is_intact(&self.netlink, end).await?
                }
                None => false,
            };
            if !lost && !tunnel_changed {
                return Ok(());
            }
            tracing::warn!(
                "another program changed routes to other nodes, their rules or their device; restoring them"
            );
            self.rules.clear();
        }
        self.written = None;
        let tunnelled = self.write_tunnel(&plan, table).await;
        // Even if a peer has failed above, but never without the rules.
        let ipv6 = match plan.ipv6.as_ref().filter(|_| self.rules == plan.rules) {
            Some(tunnel) => tunnel.connect(&self.netlink, ipv6_table).await,
            None => Ok(()),
        };
        let refused = routes::sync(&self.netlink, routes::Owner::Node, &plan.direct).await?;
        tunnelled?;
        ipv6?;
        if let Some((range, next_hop, source)) = refused.into_iter().next() {
            return Err(PathError::Refused { range, next_hop, source });
        }
        self.written = Some(plan);
        Ok(())
    }

    async fn write_tunnel(&mut self, plan: &Plan, table: Vec<RouteMessage>) -> Result<(), PathError> {
        let Some(end) = plan.end else {
            if netlink::delete_link(&self.netlink, vxlan::DEVICE).await? {
                nft::run(&self.clock, &vxlan::removal()).await?;
            }
            self.rules.clear();
            return Ok(());
        };
        if plan.rules != self.rules {
            nft::run(&self.clock, &plan.rules).await?;
            self.rules.clone_from(&plan.rules);
        }
        Ok(vxlan::connect(&self.netlink, end, &plan.tunnelled, table).await?)
    }

    /// The paths to probe.
    pub(super) fn targets(&self) -> Targets {
        let ipv6 = self.wanted.ipv6.as_ref().map(|tunnel| tunnel.local_pods);
        let own_ranges = Ranges { ipv4: self.wanted.local_pods, ipv6 };
        let local = Targets { own_ranges, ..Targets::default() };
        let Some(plan) = &self.written else { return local };

        let peers = |routes: &Routes, is_probed: &dyn Fn(&Ipv4Addr) -> bool| -> Peers {
            routes.iter().filter(|(_, peer)| is_probed(peer)).map(|(range, peer)| (*peer, *range)).collect()
        };
        let is_elsewhere = |peer: &Ipv4Addr| !peer.is_loopback() && Some(IpAddr::V4(*peer)) != self.own;
        let ipv6_peers = plan.ipv6.iter().flat_map(|tunnel| &tunnel.peers);
        let ipv6_peers = ipv6_peers.filter(|(_, peer)| self.wanted.ready.contains(&peer.node));
        Targets {
            source: self.wanted.local_pods.map(vxlan::node_address),
            direct: peers(&plan.direct, &|peer| self.wanted.ready.contains(&(*peer).into()) && is_elsewhere(peer)),
            tunnelled: peers(&plan.tunnelled, &|peer| !self.wanted.members.contains(peer)),
            ipv6_source: plan.ipv6.as_ref().map(|tunnel| ipv6::node_address(tunnel.local_pods)),
            ipv6: ipv6_peers.map(|(range, peer)| (peer.node, *range)).collect(),
            own: self.wanted.own,
            announces_ipv6: self.wanted.announces_ipv6,
            ready: self.wanted.ready.clone(),
            ..local
        }
    }

    /// Restores the addresses on the loopback interface and the routes to this node's own pods.
    async fn restore_local(
        &mut self,
        present: &BTreeMap<Ipv4Net, Option<Ipv4Addr>>,
        present_ipv6: &BTreeSet<Ipv6Net>,
    ) -> Result<(), NetlinkError> {
        let lo = netlink::index_of(&self.netlink, "lo").await?;
        if let Some(dns) = self.own_dns {
            dns_address::add(&self.netlink, dns).await?;
        }
        if let Some(own) = self.wanted.local_pods.map(vxlan::node_address) {
            netlink::add_labelled_address(&self.netlink, lo, own, OWN_ADDRESS_LABEL).await?;
        }
        let mut unrouted: Vec<(PodLink, Option<Ipv6Addr>)> = Vec::new();
        let ipam = self.ipam.lock().await;
        let has_ipv4 = ipam.has_ipv4();
        let source = match self.own {
            Some(IpAddr::V4(own)) => Some(own),
            Some(IpAddr::V6(_)) | None => None,
        };
        for found in ipam.connected() {
            let ipv6 = ipam.ipv6_of(found).filter(|_| self.wanted.ipv6.is_some());
            let lacks_ipv4 = has_ipv4 && !present.contains_key(&found.address.into());
            if lacks_ipv4 || ipv6.is_some_and(|it| !present_ipv6.contains(&it.into())) {
                let (host_name, pod_name) =
                    (link::host_name(&found.sandbox, &found.interface), found.interface.clone());
                unrouted.push((PodLink { host_name, pod_name, address: found.address, mtu: None, source }, ipv6));
            }
        }
        drop(ipam);
        // A pod may have been connected since the table was read, so its route must be missing in two passes in a row.
        let before = std::mem::replace(&mut self.unrouted, unrouted.iter().map(|(pod, _)| pod.address).collect());
        for (pod, ipv6) in unrouted.iter().filter(|(pod, _)| before.contains(&pod.address)) {
            let mut outcome = if has_ipv4 { link::configure_host_end(&self.netlink, pod).await } else { Ok(()) };
            if let Some(address) = ipv6 {
                outcome = outcome.and(ipv6::route_to_pod(&self.netlink, pod, *address).await);
            }
            match outcome {
                Ok(()) => {
                    tracing::warn!(link = pod.host_name, "another program removed the route to a pod; restored it");
                }
                Err(error) => tracing::debug!(link = pod.host_name, %error, "cannot restore the route to a pod"),
            }
        }
        Ok(())
    }
}

pub(super) async fn remove_own_address(netlink: &rtnetlink::Handle) -> Result<(), NetlinkError> {
    netlink::remove_labelled_addresses(netlink, OWN_ADDRESS_LABEL).await
}

/// Splits the other nodes by whether one of this machine's `links` reaches them without a router. Pure.
fn plan(wanted: &Wanted, own: Option<IpAddr>, links: &Links, present_ipv6: &BTreeSet<Ipv6Net>) -> Plan {
    let is_direct = |peer: &Ipv4Addr| !wanted.forced.contains(peer) && links.reach(*peer);
    let (direct, mut tunnelled): (Routes, Routes) =
        wanted.routes.clone().into_iter().partition(|(_, node)| is_direct(node));
    let distant = wanted.members.iter().filter(|member| !is_direct(member));
    tunnelled.extend(distant.map(|member| (Ipv4Net::from(vxlan::member_address(*member)), *member)));
    let inner = match own {
        Some(IpAddr::V6(_)) => wanted.ipv6.as_ref().map(|tunnel| ipv6::node_address(tunnel.local_pods).into()),
        Some(IpAddr::V4(_)) | None => wanted.local_pods.map(|pods| vxlan::node_address(pods).into()),
    };
    let end =
        own.zip(inner).filter(|_| !tunnelled.is_empty() || wanted.ipv6.is_some()).map(|(outer, inner)| vxlan::End {
            outer,
            inner,
            metric: 0,
            port: wanted.own.port,
            mtu: wanted.mtu,
            carries_ipv6: wanted.ipv6.is_some(),
            is_encrypted: wanted.is_encrypted && wanted.ipv6.is_some(),
        });
    let rules = end.map_or_default(|end| rules(wanted, &tunnelled, end));
    let ipv6 = wanted.ipv6.clone().filter(|_| end.is_some()).map(|tunnel| tunnel.needed_beside(present_ipv6));
    Plan { direct, tunnelled, end, ipv6, rules }
}

fn rules(wanted: &Wanted, tunnelled: &Routes, end: vxlan::End) -> String {
    // The node itself is in the sets because nft refuses empty ones.
    let mut senders = BTreeSet::from([end.outer]);
    if !tunnelled.is_empty() {
        // A node that this one reaches directly may still answer through the tunnel.
        senders.extend(wanted.routes.values().chain(tunnelled.values()).copied().map(IpAddr::V4));
    }
    senders.extend(wanted.ipv6.iter().flat_map(|tunnel| tunnel.peers.values()).map(|peer| peer.via));
    vxlan::rules(end.family(), &senders, &(&senders | &wanted.nodes), end.port)
}
