//! Aborts this node's connections to the API through a member whose machine is lost.
//!
//! Nothing else tells a client that only waits on a watch, so an operator would act on old data until its keepalive
//! fails, 30 s or more later. A member that has left the endpoints but still answers ends its connections itself.
//! Some clients, such as Patroni, read the endpoints and bypass the Service, so direct connections count too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::{Clock, Scope};
use tokio::sync::{Mutex, watch};

use super::ipam::Ipam;
use super::liveness::{PERIOD, answers_at};
use crate::netlink;
use crate::proxy::conntrack::{self, TrackedFlow};
use crate::proxy::family::Family;
use crate::proxy::sockets;

/// How many times a member is probed after it has left the endpoints.
const ROUNDS: usize = 15;
/// Silent rounds in a row after which it is lost.
const SILENT_ROUNDS: usize = 2;
/// Of pods with `hostNetwork`, and of the machine's own processes.
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";

pub(super) struct LostMembers {
    members: watch::Sender<BTreeSet<SocketAddr>>,
    ipam: Arc<Mutex<Ipam>>,
    clock: Clock,
    scope: Scope,
}

impl LostMembers {
    pub(super) fn new(ipam: Arc<Mutex<Ipam>>, clock: Clock, scope: Scope) -> Self {
        Self { members: watch::Sender::default(), ipam, clock, scope }
    }

    /// Takes the API's endpoints once they are in force, so that a client's next connection reaches another member.
    pub(super) fn set(&self, members: BTreeSet<SocketAddr>) {
        let before = self.members.send_replace(members);

        for &member in before.difference(&self.members.borrow()) {
            let members = self.members.subscribe();
            let ipam = Arc::clone(&self.ipam);
            let clock = self.clock.clone();

            self.scope.spawn_until_cancelled("lost-member", async move {
                if is_lost(member, &members, &clock).await {
                    abort_connections(member, &ipam).await;
                }
            });
        }
    }
}

async fn is_lost(member: SocketAddr, members: &watch::Receiver<BTreeSet<SocketAddr>>, clock: &Clock) -> bool {
    let mut silent = 0;
    for _ in 0..ROUNDS {
        let next = clock.now() + PERIOD;
        silent = if answers_at(member, clock).await { 0 } else { silent + 1 };

        if members.borrow().contains(&member) {
            return false;
        }
        if silent == SILENT_ROUNDS {
            return true;
        }
        clock.sleep_until(next).await;
    }
    false
}

async fn abort_connections(member: SocketAddr, ipam: &Mutex<Ipam>) {
    let family = if member.is_ipv4() { Family::V4 } else { Family::V6 };
    let flows = match conntrack::answered_by(family, (member.ip(), member.port())).await {
        Ok(flows) => flows,
        Err(error) => return tracing::warn!(%member, %error, "cannot list the connections to a lost member"),
    };

    let pods = namespaces(&*ipam.lock().await);
    let mut by_namespace: BTreeMap<&Path, Vec<TrackedFlow>> = BTreeMap::new();
    for flow in flows {
        let namespace = pods.get(&flow.client.0).map_or(Path::new(OWN_NAMESPACE), PathBuf::as_path);
        by_namespace.entry(namespace).or_default().push(flow);
    }

    let mut count = 0;
    for (namespace, flows) in by_namespace {
        match abort_inside(namespace, flows).await {
            Ok(aborted) => count += aborted,
            Err(error) => tracing::warn!(%member, ?namespace, %error, "cannot abort the connections to a lost member"),
        }
    }
    tracing::info!(%member, count, "aborted the connections to a lost member");
}

fn namespaces(ipam: &Ipam) -> BTreeMap<IpAddr, PathBuf> {
    let pairs = ipam.allocations().flat_map(|allocation| {
        ipam.addresses_of(allocation).into_iter().map(|address| (address, allocation.namespace_path.clone()))
    });
    pairs.collect()
}

async fn abort_inside(namespace: &Path, flows: Vec<TrackedFlow>) -> std::io::Result<usize> {
    let abort = move || flows.iter().map(|flow| sockets::abort(flow.client, flow.front).map(usize::from)).sum();

    netlink::blocking_inside(File::open(namespace)?.into(), abort).await.map_err(std::io::Error::other)?
}
