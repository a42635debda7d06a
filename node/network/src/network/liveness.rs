//! Probes the nodes behind this node's endpoints, so that a dead one gets no new connections long before the control plane
//! marks its endpoints unready.
//!
//! [`super::peer_health`] has the probes. A node whose pods cannot be reached counts as dead too. In a large cluster nodes
//! share this work ([`super::witnesses`]).

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use quorate_env::{Clock, Scope};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::cache::Cache;
use super::peer_health::{Health, Peer};
use super::witnesses::{ANNOTATION, PROBED_MAX};
use crate::SERVER_PORT;
use crate::catalog::Group;

/// A dead node fails its third round within 8 s.
pub(super) const PERIOD: Duration = Duration::from_secs(2);
pub(super) const DEADLINE: Duration = Duration::from_millis(1900);
const CACHED_LIST: &str = "peers";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Targets {
    /// By node name.
    pub(super) probed: BTreeMap<String, Peer>,
    /// Dead by their witnesses' word. Some of them are probed in each round, and one that answers is not avoided.
    pub(super) reported: BTreeMap<String, Peer>,
    /// `None` unless this node is to be a witness.
    pub(super) published: Option<Published>,
}

/// The annotation that this node's Node has.
pub(super) type Published = Option<String>;
/// The annotation that is to be written, if it differs.
pub(super) type Report = watch::Receiver<Option<String>>;

#[derive(Default, PartialEq)]
struct Findings {
    peers: BTreeMap<String, Health>,
    /// Reported nodes whose latest probe was answered.
    refuted: BTreeSet<String>,
}

pub(super) struct Liveness {
    pub(super) targets: watch::Sender<Targets>,
    pub(super) dead: watch::Receiver<BTreeSet<String>>,
    pub(super) report: Report,
}

impl Liveness {
    /// The `cache` keeps a dead node avoided across a restart, after which it would count as one that never answered.
    pub(super) fn start(cache: Cache, clock: Clock, scope: &Scope) -> Self {
        let (targets, mut wanted) = watch::channel(Targets::default());
        let ((found, dead), (due, report)) = (watch::channel(BTreeSet::new()), watch::channel(None));
        let cached = cache.get(CACHED_LIST).unwrap_or_default();
        let peers = cached.into_iter().filter_map(|(name, text)| Some((name, serde_json::from_str(&text).ok()?)));
        let (noted, mut findings) = watch::channel(Findings { peers: peers.collect(), ..Findings::default() });
        scope.spawn_until_cancelled("node-probes", probe_rounds(wanted.clone(), noted, cache, clock));
        scope.spawn_until_cancelled("dead-nodes", async move {
            loop {
                let (dead, report) = verdict(&wanted.borrow_and_update(), &findings.borrow_and_update());
                if dead != *found.borrow() {
                    let some: Vec<&String> = dead.iter().take(PROBED_MAX).collect();
                    tracing::warn!(dead = ?some, "the nodes that fail their probes have changed; their endpoints are avoided");
                    found.send_replace(dead);
                }
                due.send_if_modified(|due| std::mem::replace(due, report.clone()) != report);
                tokio::select! {
                    Ok(()) = wanted.changed() => {}
                    Ok(()) = findings.changed() => {}
                    else => return,
                }
            }
        });
        Self { targets, dead, report }
    }
}

/// The dead nodes, and the annotation that is to be written.
fn verdict(targets: &Targets, findings: &Findings) -> (BTreeSet<String>, Option<String>) {
    let failed = findings.peers.iter().filter(|(_, health)| health.is_avoided()).map(|(name, _)| name);
    let report = failed.clone().map(String::as_str).collect::<Vec<_>>().join(",");
    let is_due = targets.published.as_ref().is_some_and(|published| published.as_ref() != Some(&report));
    let reported = targets.reported.keys().filter(|name| !findings.refuted.contains(*name));
    (failed.chain(reported).cloned().collect(), is_due.then_some(report))
}

async fn probe_rounds(
    mut wanted: watch::Receiver<Targets>,
    findings: watch::Sender<Findings>,
    cache: Cache,
    clock: Clock,
) {
    // A round before the targets are known would discard the cached findings.
    if wanted.changed().await.is_err() {
        return;
    }

    for turn in 0_usize.. {
        let next = clock.now() + PERIOD;
        let Targets { probed, reported, .. } = wanted.borrow().clone();
        let first = turn.wrapping_mul(PROBED_MAX).checked_rem(reported.len()).unwrap_or(0);
        let checked = reported.iter().cycle().skip(first).take(PROBED_MAX.min(reported.len()));

        let known = |name: &str| findings.borrow().peers.get(name).copied().unwrap_or_default();
        let probes: Vec<_> = probed.iter().map(|(name, peer)| probe(name, peer, known(name), turn, &clock)).collect();
        let checks: Vec<_> = checked.map(|(name, peer)| probe(name, peer, Health::FAILED, turn, &clock)).collect();
        let (peers, checks) = tokio::join!(join_all(probes), join_all(checks));

        let list = peers.iter().map(|(name, health)| (name.clone(), json!(health).to_string()));
        cache.set(CACHED_LIST, list.collect());
        findings.send_modify(|findings| {
            findings.peers = peers.into_iter().collect();
            findings.refuted.retain(|name| reported.contains_key(name));
            for (name, health) in checks {
                if health.is_avoided() {
                    findings.refuted.remove(&name)
                } else {
                    findings.refuted.insert(name)
                };
            }
        });
        clock.sleep_until(next).await;
    }
}

/// Keeps a witness's findings on its Node. Never returns.
pub(super) async fn publish(node: String, api: Api<Node>, mut report: Report, clock: Clock) {
    while let Ok(list) = report.wait_for(Option::is_some).await.map(|list| list.clone()) {
        super::path_check::patch(&api, &node, json!({"annotations": {ANNOTATION: list}}), &clock).await;
        drop(clock.timeout(PERIOD, report.changed()).await);
    }
    std::future::pending::<()>().await;
}

async fn probe(name: &str, peer: &Peer, before: Health, turn: usize, clock: &Clock) -> (String, Health) {
    (name.to_owned(), before.probe(peer, turn, clock).await)
}

/// A refusal counts as an answer, because pods outlive their agent.
pub(super) async fn answers(address: impl Into<IpAddr>, clock: &Clock) -> bool {
    answers_at(SocketAddr::new(address.into(), SERVER_PORT), clock).await
}

pub(super) async fn answers_at(address: SocketAddr, clock: &Clock) -> bool {
    match clock.timeout(DEADLINE, TcpStream::connect(address)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => !matches!(error.kind(), ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable),
        Err(_elapsed) => false,
    }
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
/// without a ready endpoint in one of its IP families.
pub(super) fn living<'a>(groups: impl Iterator<Item = &'a Group>, dead: &BTreeSet<String>) -> Option<Vec<Group>> {
    fn served<'g>(groups: impl Iterator<Item = &'g Group>) -> BTreeSet<(&'g str, bool)> {
        let mut served = BTreeSet::new();
        for group in groups {
            let ready = group.endpoints.iter().filter(|endpoint| endpoint.ready);
            for is_ipv4 in ready.map(|endpoint| endpoint.address.is_ipv4()).collect::<BTreeSet<_>>() {
                served.extend(group.ports.iter().map(|port| (port.name.as_str(), is_ipv4)));
            }
        }
        served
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
    fn a_node_s_own_probe_overrules_the_witnesses() {
        let reported =
            ["a", "b"].map(|name| (name.to_owned(), Peer { address: IpAddr::from([10, 0, 0, 1]), path: None })).into();
        let targets = Targets { reported, published: Some(Some(String::new())), ..Targets::default() };
        let findings = Findings { peers: [("c".to_owned(), Health::FAILED)].into(), refuted: ["a".to_owned()].into() };
        assert_eq!(verdict(&targets, &findings), (["b".to_owned(), "c".to_owned()].into(), Some("c".to_owned())));
        assert_eq!(verdict(&targets, &Findings::default()).1, None, "an annotation that is right is not written again");
    }

    #[test]
    fn endpoints_on_dead_nodes_are_avoided_unless_none_would_remain() {
        let on = |address, node: &str| Endpoint { node: Some(node.to_owned()), ..endpoint(address) };
        let groups = slice("web", "web", [on("10.0.0.1", "a"), on("10.0.0.2", "b")]).groups;
        let left = |dead: &[&str]| living(groups.iter(), &dead.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(left(&["a"]).unwrap()[0].endpoints, [on("10.0.0.2", "b")]);
        assert!(left(&["a", "b"]).is_none());

        let ipv6 = slice("web", "web", [on("fd00::1", "a")]).groups;
        assert!(living(groups.iter().chain(&ipv6), &["a".to_owned()].into()).is_none(), "the last one of a family");
    }
}
