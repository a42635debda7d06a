//! Probes the nodes behind this node's endpoints, so that a dead one gets no new connections long before the control plane
//! marks its endpoints unready.
//!
//! A probe is a TCP connection to the node's API port. A refusal counts as an answer, because pods outlive their agent. A
//! node that has never answered is not judged: a firewall may drop the probes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use futures::StreamExt;
use quorate_env::{Clock, Scope};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::catalog::Group;
use crate::config::SERVER_PORT;

/// With the next two, a dead node is found within 8 s.
const PERIOD: Duration = Duration::from_secs(2);
pub(super) const DEADLINE: Duration = Duration::from_millis(1900);
const FAILURES_TO_DIE: u32 = 3;
const MAX_PROBES_AT_ONCE: usize = 512;

pub(super) struct Liveness {
    /// Addresses by node name.
    pub(super) targets: watch::Sender<BTreeMap<String, IpAddr>>,
    pub(super) dead: watch::Receiver<BTreeSet<String>>,
}

impl Liveness {
    pub(super) fn start(clock: Clock, scope: &Scope) -> Self {
        let (targets, wanted) = watch::channel(BTreeMap::<String, IpAddr>::new());
        let (found, dead) = watch::channel(BTreeSet::new());
        scope.spawn_until_cancelled("node-probes", async move {
            let mut failures = BTreeMap::new();
            loop {
                let (next, targets) = (clock.now() + PERIOD, wanted.borrow().clone());
                let probes: Vec<_> =
                    targets.into_iter().map(|(name, address)| probe(name, address, clock.clone())).collect();
                let answers = futures::stream::iter(probes).buffer_unordered(MAX_PROBES_AT_ONCE).collect().await;
                failures = count(&failures, answers);
                let dead: BTreeSet<String> = failures
                    .iter()
                    .filter(|(_, count)| **count >= FAILURES_TO_DIE)
                    .map(|(name, _)| name.clone())
                    .collect();
                if dead != *found.borrow() {
                    tracing::warn!(?dead, "the nodes that fail their probes have changed; their endpoints are avoided");
                    found.send_replace(dead);
                }
                clock.sleep_until(next).await;
            }
        });
        Self { targets, dead }
    }
}

async fn probe(name: String, address: IpAddr, clock: Clock) -> (String, bool) {
    (name, answers(address, &clock).await)
}

pub(super) async fn answers(address: impl Into<IpAddr>, clock: &Clock) -> bool {
    match clock.timeout(DEADLINE, TcpStream::connect((address.into(), SERVER_PORT))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => !matches!(error.kind(), ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable),
        Err(_elapsed) => false,
    }
}

/// Failures in a row of each node that has ever answered.
fn count(before: &BTreeMap<String, u32>, answers: Vec<(String, bool)>) -> BTreeMap<String, u32> {
    let counted = answers.into_iter().filter_map(|(name, answered)| {
        let failures = if answered { 0 } else { before.get(&name)?.saturating_add(1) };
        Some((name, failures))
    });
    counted.collect()
}

/// `group` without the endpoints on `dead` nodes; `None` if it has none there.
fn without(group: &Group, dead: &BTreeSet<String>) -> Option<Group> {
    let is_dead = |node: Option<&String>| node.is_some_and(|node| dead.contains(node));
    group.endpoints.iter().any(|endpoint| is_dead(endpoint.node.as_ref())).then(|| {
        let mut group = group.clone();
        group.endpoints.retain(|endpoint| !is_dead(endpoint.node.as_ref()));
        group
    })
}

/// The groups of a Service without its endpoints on `dead` nodes; `None` if that changes nothing, or would leave a port
/// without a ready endpoint.
pub(super) fn living<'a>(groups: impl Iterator<Item = &'a Group>, dead: &BTreeSet<String>) -> Option<Vec<Group>> {
    fn served<'g>(groups: impl Iterator<Item = &'g Group>) -> BTreeSet<&'g str> {
        let ready = groups.filter(|group| group.endpoints.iter().any(|endpoint| endpoint.ready));
        ready.flat_map(|group| &group.ports).map(|port| port.name.as_str()).collect()
    }
    if dead.is_empty() {
        return None;
    }
    let all: Vec<&Group> = groups.collect();
    let left: Vec<Group> = all.iter().map(|group| without(group, dead).unwrap_or_else(|| (*group).clone())).collect();
    let before = served(all.into_iter());
    let is_usable = !before.is_empty() && served(left.iter()) == before;
    is_usable.then_some(left)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Endpoint;
    use crate::catalog::samples::{endpoint, slice};

    #[test]
    fn only_a_node_that_has_answered_can_fail() {
        let round = |before, a, b| count(&before, vec![("a".to_owned(), a), ("b".to_owned(), b)]);
        let failing = round(round(round(BTreeMap::new(), true, false), false, false), false, false);
        assert_eq!(failing, BTreeMap::from([("a".to_owned(), 2)]));
        assert_eq!(round(failing, true, false)["a"], 0);
    }

    #[test]
    fn endpoints_on_dead_nodes_are_avoided_unless_none_would_remain() {
        let on = |address, node: &str| Endpoint { node: Some(node.to_owned()), ..endpoint(address) };
        let groups = slice("web", "web", [on("10.0.0.1", "a"), on("10.0.0.2", "b")]).groups;
        let left = |dead: &[&str]| living(groups.iter(), &dead.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(left(&["a"]).unwrap()[0].endpoints, [on("10.0.0.2", "b")]);
        assert!(left(&["a", "b"]).is_none());
    }
}
