//! Probes the nodes behind this node's endpoints, so that a dead one gets no new connections long before the control plane
//! marks its endpoints unready.
//!
//! A probe is a TCP connection to the node's API port. A refusal counts as an answer, because pods outlive their agent. A
//! node that has never answered is not judged: a firewall may drop the probes. In a large cluster nodes share
//! this work ([`super::witnesses`]).

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use quorate_env::{Clock, Scope};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::witnesses::{ANNOTATION, PROBED_MAX};
use crate::SERVER_PORT;
use crate::catalog::Group;

/// With the next two, a dead node is found within 8 s.
const PERIOD: Duration = Duration::from_secs(2);
pub(super) const DEADLINE: Duration = Duration::from_millis(1900);
const FAILURES_TO_DIE: u32 = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Targets {
    /// Addresses by node name.
    pub(super) probed: BTreeMap<String, IpAddr>,
    /// Dead by their witnesses' word. Some of them are probed in each round, and one that answers is not avoided.
    pub(super) reported: BTreeMap<String, IpAddr>,
    /// `None` unless this node is to be a witness.
    pub(super) published: Option<Published>,
}

/// The annotation that this node's Node has.
pub(super) type Published = Option<String>;
/// The annotation that is to be written, if it differs.
pub(super) type Report = watch::Receiver<Option<String>>;

#[derive(Default, PartialEq)]
struct Findings {
    failures: BTreeMap<String, u32>,
    /// Reported nodes whose latest probe was answered.
    refuted: BTreeSet<String>,
}

pub(super) struct Liveness {
    pub(super) targets: watch::Sender<Targets>,
    pub(super) dead: watch::Receiver<BTreeSet<String>>,
    pub(super) report: Report,
}

impl Liveness {
    pub(super) fn start(clock: Clock, scope: &Scope) -> Self {
        let (targets, mut wanted) = watch::channel(Targets::default());
        let ((found, dead), (due, report)) = (watch::channel(BTreeSet::new()), watch::channel(None));
        let (noted, mut findings) = watch::channel(Findings::default());
        scope.spawn_until_cancelled("node-probes", probe_rounds(wanted.clone(), noted, clock));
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
    let failed = findings.failures.iter().filter(|(_, count)| **count >= FAILURES_TO_DIE).map(|(name, _)| name);
    let report = failed.clone().map(String::as_str).collect::<Vec<_>>().join(",");
    let is_due = targets.published.as_ref().is_some_and(|published| published.as_ref() != Some(&report));
    let reported = targets.reported.keys().filter(|name| !findings.refuted.contains(*name));
    (failed.chain(reported).cloned().collect(), is_due.then_some(report))
}

async fn probe_rounds(wanted: watch::Receiver<Targets>, findings: watch::Sender<Findings>, clock: Clock) {
    let round = |targets: Vec<(&String, &IpAddr)>| {
        join_all(
            targets.into_iter().map(|(name, address)| probe(name.clone(), *address, clock.clone())).collect::<Vec<_>>(),
        )
    };
    for turn in 0_usize.. {
        let (next, Targets { probed, reported, .. }) = (clock.now() + PERIOD, wanted.borrow().clone());
        let first = turn.wrapping_mul(PROBED_MAX).checked_rem(reported.len()).unwrap_or(0);
        let checked = reported.iter().cycle().skip(first).take(PROBED_MAX.min(reported.len()));
        let (answers, checks) = tokio::join!(round(probed.iter().collect()), round(checked.collect()));
        findings.send_modify(|findings| {
            findings.failures = count(&findings.failures, answers);
            findings.refuted.retain(|name| reported.contains_key(name));
            for (name, has_answered) in checks {
                if has_answered {
                    findings.refuted.insert(name)
                } else {
                    findings.refuted.remove(&name)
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
    fn a_node_s_own_probe_overrules_the_witnesses() {
        let reported = ["a", "b"].map(|name| (name.to_owned(), IpAddr::from([10, 0, 0, 1]))).into();
        let targets = Targets { reported, published: Some(Some(String::new())), ..Targets::default() };
        let findings =
            Findings { failures: [("c".to_owned(), FAILURES_TO_DIE)].into(), refuted: ["a".to_owned()].into() };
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
    }
}
