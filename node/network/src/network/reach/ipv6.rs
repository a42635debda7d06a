//! The same routes in an IPv6-only cluster, where they always lead through VXLAN.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use ipnet::Ipv6Net;
use kube::Client;
use quorate_env::{Clock, Env, Scope};
use rtnetlink::Handle;
use tokio::sync::mpsc;

use super::{CHECK_EVERY, GATHER};
use crate::netlink::{self, NetlinkError};
use crate::network::feed::{self, FEED_CAPACITY, Update};
use crate::network::ipv6::{Peer, Table, Tunnel, node_address};
use crate::network::nodes::{NodeEntry, Nodes};
use crate::network::paths::PathError;
use crate::network::vxlan;
use crate::proxy::family::Family;
use crate::proxy::nft;

#[derive(Debug, Clone, Copy)]
struct Config {
    address: Ipv6Addr,
    pod_cidr: Ipv6Net,
    service_cidr: Ipv6Net,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    peers: BTreeMap<Ipv6Net, Peer>,
    /// The nodes' VXLAN port.
    port: u16,
}

/// Keeps the routes of the machine at `address` until `scope` is cancelled, and takes them away then.
pub fn start(
    address: Ipv6Addr,
    pod_cidr: Ipv6Net,
    service_cidr: Ipv6Net,
    client: &Client,
    env: &Env,
    scope: &Scope,
) -> Result<(), NetlinkError> {
    let config = Config { address, pod_cidr, service_cidr };
    let (connection, handle, _) = rtnetlink::new_connection().map_err(NetlinkError::Open)?;
    let (nodes, clock, ending) = (feed::member_updates(client, env, scope), env.clock.clone(), scope.token());
    let work = async move {
        ending.run_until_cancelled(follow(config, nodes, &handle, &clock)).await;
        if let Err(error) = write(config.address, &Plan::default(), &handle, &clock).await {
            tracing::warn!(%error, "the routes to pods stay");
        }
    };
    // The connection is no task of the scope: it is needed after the cancellation.
    scope.spawn_lasting("routes", async move {
        tokio::select! {
            () = work => {}
            () = connection => {}
        }
    });
    Ok(())
}

async fn follow(config: Config, mut feed: mpsc::Receiver<Update>, handle: &Handle, clock: &Clock) {
    let (mut nodes, mut updates) = (Nodes::default(), Vec::new());
    let (mut written, mut check_at, mut failure) = (Plan::default(), clock.now(), None);
    while !matches!(clock.timeout(CHECK_EVERY, feed.recv_many(&mut updates, FEED_CAPACITY)).await, Ok(0)) {
        for update in updates.drain(..) {
            if let Update::Nodes(change) = update {
                nodes.update(change);
            }
        }
        let wanted = plan(&config, nodes.entries());
        if wanted != written || clock.now() >= check_at {
            let outcome = write(config.address, &wanted, handle, clock).await.err().map(|error| error.to_string());
            if let Some(error) = outcome.as_ref().filter(|_| outcome != failure) {
                tracing::warn!(
                    error,
                    "no route to pods: that takes CAP_NET_ADMIN and nft; where something else routes to them, start \
                     with --without routes"
                );
            }
            (written, check_at, failure) = (wanted, clock.now() + CHECK_EVERY, outcome);
        }
        clock.sleep(GATHER).await;
    }
}

/// Pure. A node reports its address itself, so it gets no traffic but that to the cluster's ranges.
fn plan<'a>(config: &Config, nodes: impl Iterator<Item = &'a NodeEntry>) -> Plan {
    let mut plan = Plan::default();
    for entry in nodes {
        // The tunnel is that node's.
        if entry.ipv6_address == Some(config.address) {
            return Plan::default();
        }
        let pods = entry.ipv6_pods.filter(|pods| entry.routes_ipv6 && config.pod_cidr.contains(pods));
        let Some((pods, peer)) = pods.zip(entry.address(Family::V6).map(Peer::at)) else { continue };
        plan.peers.insert(pods, peer);
        plan.port = entry.vxlan.port;
        if entry.node.ready {
            plan.peers.entry(config.service_cidr.trunc()).or_insert(peer);
        }
    }
    plan
}

async fn write(own: Ipv6Addr, plan: &Plan, handle: &Handle, clock: &Clock) -> Result<(), PathError> {
    let local_pods = vxlan::member_range(own);
    let inner = IpAddr::V6(node_address(local_pods));
    let is_ours = vxlan::find(handle, inner).await?.is_some();
    // The device of a node or of another member on this machine serves this member too.
    if !is_ours && (plan.peers.is_empty() || netlink::index_of(handle, vxlan::DEVICE).await.is_ok()) {
        return Ok(());
    }
    if plan.peers.is_empty() {
        netlink::delete_link(handle, vxlan::DEVICE).await?;
        return Ok(nft::run(clock, &vxlan::removal()).await?);
    }
    let nodes = plan.peers.values().map(|peer| peer.node).collect();
    nft::run(clock, &vxlan::rules(Family::V6, &nodes, &nodes, plan.port)).await?;
    let (outer, port) = (own.into(), plan.port);
    let end = vxlan::End { outer, inner, metric: 0, port, mtu: None, carries_ipv6: true, is_encrypted: false };
    vxlan::connect(handle, end, &BTreeMap::new(), Vec::new()).await?;
    let tunnel = Tunnel { local_pods, peers: plan.peers.clone(), services: BTreeSet::new() };
    Ok(tunnel.connect(handle, Table::read(handle).await?).await?)
}
