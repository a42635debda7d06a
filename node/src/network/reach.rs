//! Routes for a machine that is no node: to the pods of each node by that node, to Services by one that is ready.
//!
//! Members call webhooks and aggregated servers, and proxy to pods, through these. They yield to every other route to
//! the same range, so a node or another network plugin on the same machine is not disturbed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;
use kube::Client;
use quorate_env::{Env, Scope};
use tokio::sync::mpsc;

use super::feed::{self, Event, FEED_CAPACITY};
use super::netlink::NetlinkError;
use super::routes::{self, NodeAddress, Owner};

/// Changes of nodes are gathered for so long: each look at them passes over all.
const GATHER: Duration = Duration::from_millis(200);
/// Routes vanish with an interface that goes down, and nobody tells.
const CHECK_EVERY: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// Of this machine.
    pub address: Ipv4Addr,
    pub pod_cidr: Ipv4Net,
    pub service_cidr: Ipv4Net,
}

/// Keeps the routes until `scope` is cancelled, and takes them away then.
pub fn start(config: Config, client: &Client, env: &Env, scope: &Scope) -> Result<(), NetlinkError> {
    let (connection, handle, _) = rtnetlink::new_connection().map_err(NetlinkError::Open)?;
    let (nodes, env, ending) = (feed::nodes(client, env, scope), env.clone(), scope.token());
    let mut table = Table { handle, owner: Owner::Member(config.address), refused: BTreeSet::new() };
    let work = async move {
        ending.run_until_cancelled(follow(config, nodes, &mut table, &env)).await;
        table.set(&BTreeMap::new()).await;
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

async fn follow(config: Config, mut feed: mpsc::Receiver<Event>, table: &mut Table, env: &Env) {
    let (mut nodes, mut events) = (BTreeMap::new(), Vec::new());
    let (mut set, mut check_at) = (BTreeMap::new(), env.clock.now());
    while !matches!(env.clock.timeout(CHECK_EVERY, feed.recv_many(&mut events, FEED_CAPACITY)).await, Ok(0)) {
        for event in events.drain(..) {
            match event {
                Event::Nodes(all) => nodes = all.into_iter().map(|node| (node.name.clone(), node)).collect(),
                Event::Node(node) => drop(nodes.insert(node.name.clone(), node)),
                Event::NodeGone(name) => drop(nodes.remove(&name)),
                Event::Catalog(_) | Event::Listed(_) => {}
            }
        }
        let wanted = plan(&config, nodes.values(), &table.refused);
        if wanted != set || env.clock.now() >= check_at {
            table.set(&wanted).await;
            (set, check_at) = (wanted, env.clock.now() + CHECK_EVERY);
        }
        env.clock.sleep(GATHER).await;
    }
}

/// Range and next hop. Pure. A node tells its address itself, so it gets no traffic but that to the cluster's ranges.
fn plan<'a>(
    config: &Config,
    nodes: impl Iterator<Item = &'a NodeAddress>,
    refused: &BTreeSet<Ipv4Addr>,
) -> BTreeMap<Ipv4Net, Ipv4Addr> {
    let mut wanted = BTreeMap::new();
    for node in nodes {
        let (Some(address), Some(pods)) = (node.address, node.pods) else { continue };
        if address == config.address || address.is_loopback() || !config.pod_cidr.contains(&pods) {
            continue;
        }
        wanted.insert(pods.trunc(), address);
        if node.ready && !refused.contains(&address) {
            wanted.entry(config.service_cidr.trunc()).or_insert(address);
        }
    }
    wanted
}

/// Our part of the kernel's routes.
struct Table {
    handle: rtnetlink::Handle,
    owner: Owner,
    /// Next hops that the kernel did not take the last time.
    refused: BTreeSet<Ipv4Addr>,
}

impl Table {
    async fn set(&mut self, wanted: &BTreeMap<Ipv4Net, Ipv4Addr>) {
        let refused = match routes::sync(&self.handle, self.owner, wanted).await {
            Ok(refused) => refused,
            Err(error) => return tracing::warn!(%error, "the routes to pods stay as they are"),
        };
        if let Some((range, node, error)) = refused.iter().find(|(_, node, _)| !self.refused.contains(node)) {
            tracing::warn!(
                %range, %node, %error, routes = refused.len(),
                "no route to pods: that takes CAP_NET_ADMIN and a network shared with their node; \
                 where something else routes to them, start with --without routes"
            );
        }
        self.refused = refused.into_iter().map(|(_, node, _)| node).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_reached_by_their_node_and_services_by_the_first_that_serves() {
        let config = Config {
            address: Ipv4Addr::new(172, 31, 0, 1),
            pod_cidr: "10.244.0.0/16".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        };
        let nodes = [
            ("this machine", "172.31.0.1", "10.244.1.0/24", true),
            ("greedy", "172.31.0.2", "0.0.0.0/1", true),
            ("dead", "172.31.0.3", "10.244.3.0/24", false),
            ("far", "192.0.2.4", "10.244.4.0/24", true),
            ("good", "172.31.0.5", "10.244.5.0/24", true),
            ("also good", "172.31.0.6", "10.244.6.0/24", true),
        ]
        .map(|(name, address, pods, ready)| NodeAddress {
            name: name.into(),
            address: address.parse().ok(),
            pods: pods.parse().ok(),
            ready,
        });
        let routes = plan(&config, nodes.iter(), &BTreeSet::from([Ipv4Addr::new(192, 0, 2, 4)]));
        assert_eq!(
            routes.iter().map(|(range, hop)| format!("{range} via {hop}")).collect::<Vec<_>>(),
            [
                "10.96.0.0/16 via 172.31.0.5",
                "10.244.3.0/24 via 172.31.0.3",
                "10.244.4.0/24 via 192.0.2.4",
                "10.244.5.0/24 via 172.31.0.5",
                "10.244.6.0/24 via 172.31.0.6"
            ]
        );
    }
}
