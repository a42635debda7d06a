//! Pods leave nodes whose NoExecute taints they do not tolerate, at once or when their patience ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use serde_json::json;

use super::nodefit::tolerates;
use super::{disruption_target, reference};
use crate::census::Census;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change, Delta, parse_revision};
use crate::kind::Kind;
use crate::objects::{Node, Pod, Projected, Taint, Toleration};
use crate::plan::{Action, Delete, Event, Patch, PatchKind, Plan, Target};

mod shutdown;
#[cfg(test)]
mod tests;

/// What admission gives a pod that says nothing of unreachable nodes.
const DEFAULT_TOLERATION_SECONDS: i64 = 300;
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// Keys are pods.
#[derive(Debug, Default)]
pub(crate) struct TaintEviction {
    /// An entry for each pod on a tainted node.
    seen: Mutex<BTreeMap<ObjectKey, Seen>>,
    /// In a lost zone, pods do not wait out the default toleration.
    fails_over: bool,
    /// Kept only with `fails_over`.
    census: Mutex<Census>,
}

/// When a leader first saw a pod beside each of its node's taints, by the grace clock.
#[derive(Debug, Default)]
struct Seen {
    uid: String,
    taints: Vec<(Taint, Timestamp)>,
}

impl TaintEviction {
    pub(super) fn new(fails_over: bool) -> Self {
        Self { fails_over, ..Self::default() }
    }

    /// Since when the pod has tolerated each taint, as times on the scale of `now`.
    fn tolerated_since(&self, pass: &Pass, pod: &Pod, node: &Node, taints: &[Taint]) -> Vec<(Taint, Timestamp)> {
        let (now, counted) = (pass.now, pass.grace.now(pass.now));
        let written = parse_revision(pod.resource_version()).max(parse_revision(node.resource_version()));
        let unchanged = counted.checked_sub(pass.grace.counted_since(&pass.cache, written)).unwrap_or(counted);
        let mut all = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let before = all.remove(&pod.key()).filter(|seen| seen.uid == pod.uid()).unwrap_or_default().taints;
        let first = |taint: &Taint| before.iter().find(|(known, _)| known == taint).map_or(unchanged, |(_, at)| *at);
        let seen: Vec<_> = taints.iter().map(|taint| (taint.clone(), first(taint))).collect();
        all.insert(pod.key(), Seen { uid: pod.uid().to_owned(), taints: seen.clone() });
        let is_counted = pass.grace.elapsed().is_some();
        let since = |taint: &Taint, first: Timestamp| {
            if is_counted {
                now.checked_sub(counted.duration_since(first)).unwrap_or(now)
            } else {
                by_timestamps(pod, taint, first)
            }
        };
        seen.into_iter().map(|(taint, first)| (taint.clone(), since(&taint, first))).collect()
    }

    /// Whether the API shows the same taints as the cache, and none that the node has already disproved by being ready.
    async fn is_confirmed(pass: &Pass, node: Arc<Node>, taints: &[Taint]) -> bool {
        let target = Target::cluster(Kind::Node.resource(), node.name());
        let Ok(Some(live)) = pass.grace.read(&target, Some(node)).await else { return false };
        let is_outdated = |taint: &Taint| live.is_ready() && [UNREACHABLE, NOT_READY].contains(&taint.key.as_str());
        executing(&live) == taints && !taints.iter().any(is_outdated)
    }

    fn census(&self) -> std::sync::MutexGuard<'_, Census> {
        self.census.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the change. Returns the nodes of the zones that count as lost since.
    fn newly_lost(&self, delta: &Delta<Node>) -> Vec<String> {
        let Some(zone) = delta.latest().filter(|_| self.fails_over).map(|node| node.failure_domain()) else {
            return Vec::new();
        };
        let mut census = self.census();
        let (had_ready, was_lost) = (census.has_ready(), census.is_lost(&zone));
        census.note(&delta.key.name, delta.new.as_deref());
        if census.has_ready() && !had_ready {
            return census.unready().cloned().collect();
        }
        if census.is_lost(&zone) && !was_lost { census.unready_in(&zone).cloned().collect() } else { Vec::new() }
    }
}

impl Controller for TaintEviction {
    fn name(&self) -> &'static str {
        "taint_eviction_controller"
    }

    fn account(&self) -> &'static str {
        "node-controller"
    }

    fn component(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::Pod, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            Change::Pod(delta) => match (&delta.old, &delta.new) {
                (Some(old), Some(new))
                    if old.spec == new.spec && old.uid() == new.uid() && !is_stopping(cache, new) =>
                {
                    Vec::new()
                }
                _ => vec![delta.key.clone()],
            },
            Change::Node(delta) => {
                let taints = |node: &Option<Arc<Node>>| node.as_ref().map_or_default(|node| executing(node));
                let mut names: BTreeSet<String> = self.newly_lost(delta).into_iter().collect();
                names.extend((taints(&delta.old) != taints(&delta.new)).then(|| delta.key.name.clone()));
                let shuts_down = |node: &Option<Arc<Node>>| node.as_deref().is_some_and(shutdown::is_shutting_down);
                names.extend((shuts_down(&delta.new) && !shuts_down(&delta.old)).then(|| delta.key.name.clone()));
                names.iter().flat_map(|name| cache.pods.on_node(name)).map(|pod| pod.key()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let pod = pass.cache.pods.get(&key);
            let node = pod.as_ref().and_then(|pod| pass.cache.nodes.get(&ObjectKey::cluster(&pod.spec.node_name)));
            if let (Some(pod), Some(node)) = (&pod, &node)
                && shutdown::needs_replacement(pod, node, &pass.cache)
            {
                let target = Target::cluster(Kind::Node.resource(), node.name());
                let live = pass.grace.read(&target, Some(node.clone())).await;
                let is_confirmed = matches!(live, Ok(Some(live)) if shutdown::is_shutting_down(&live));
                return Ok(if is_confirmed { Plan::of(evict(pod, pass.now)) } else { pass.grace.postponed() });
            }
            let taints = node.as_deref().map_or_default(executing);
            let (Some(pod), Some(node), false) = (pod, node, taints.is_empty()) else {
                self.seen.lock().unwrap_or_else(PoisonError::into_inner).remove(&key);
                return Ok(Plan::nothing());
            };
            let since = self.tolerated_since(&pass, &pod, &node, &taints);
            let is_lost =
                self.fails_over && waits_by_default(&pod, &taints) && self.census().is_lost(&node.failure_domain());
            let plan = if is_lost { Plan::of(evict(&pod, pass.now)) } else { decide(&pod, &since, pass.now) };
            if plan.actions.is_empty() {
                return Ok(pass.grace.awaited(plan));
            }
            Ok(if Self::is_confirmed(&pass, node, &taints).await { plan } else { pass.grace.postponed() })
        })
    }
}

fn is_stopping(cache: &Cache, pod: &Pod) -> bool {
    let node = || cache.nodes.get(&ObjectKey::cluster(&pod.spec.node_name));
    !pod.is_ready() && node().is_some_and(|node| shutdown::is_shutting_down(&node))
}

fn has_default_toleration(pod: &Pod, taint: &Taint) -> bool {
    let tolerating = pod.spec.tolerations.iter().filter(|own| tolerates(own, taint));
    tolerating.map(|own| own.toleration_seconds).eq([Some(DEFAULT_TOLERATION_SECONDS)])
}

fn executing(node: &Node) -> Vec<Taint> {
    node.spec.taints.iter().filter(|taint| taint.effect == "NoExecute").cloned().collect()
}

/// Whether the pod's node is unreachable, and the pod has only the default toleration of that.
fn waits_by_default(pod: &Pod, taints: &[Taint]) -> bool {
    let is_default = |taint: &Taint| has_default_toleration(pod, taint);
    !pod.is_deleting() && !pod.is_finished() && taints.iter().any(|taint| taint.key == UNREACHABLE && is_default(taint))
}

/// Since when a pod has tolerated a taint, if the stored timestamps are trusted.
fn by_timestamps(pod: &Pod, taint: &Taint, first_seen: Timestamp) -> Timestamp {
    taint.time_added.as_ref().map_or(first_seen, |added| added.0).max(pod.created())
}

fn decide(pod: &Pod, taints: &[(Taint, Timestamp)], now: Timestamp) -> Plan {
    if pod.is_deleting() || pod.is_finished() {
        return Plan::nothing();
    }
    match deadline(pod, taints) {
        Deadline::Never => Plan::nothing(),
        Deadline::At(at) if at > now => {
            let left = Duration::try_from(at.duration_since(now)).unwrap_or_default();
            Plan::waiting(left)
        }
        Deadline::At(_) | Deadline::Now => Plan::of(evict(pod, now)),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deadline {
    Now,
    At(Timestamp),
    Never,
}

/// The soonest end of patience over all taints; a taint that is not tolerated at all leaves none.
fn deadline(pod: &Pod, taints: &[(Taint, Timestamp)]) -> Deadline {
    let mut soonest = Deadline::Never;
    for (taint, since) in taints {
        let tolerating: Vec<&Toleration> = pod.spec.tolerations.iter().filter(|own| tolerates(own, taint)).collect();
        if tolerating.is_empty() {
            return Deadline::Now;
        }
        let Some(patience) = tolerating.iter().filter_map(|own| own.toleration_seconds).min() else { continue };
        if patience <= 0 {
            return Deadline::Now;
        }
        let at = since.saturating_add(jiff::SignedDuration::from_secs(patience)).unwrap_or(Timestamp::MAX);
        soonest = match soonest {
            Deadline::At(sooner) if sooner <= at => soonest,
            Deadline::At(_) | Deadline::Never | Deadline::Now => Deadline::At(at),
        };
    }
    soonest
}

fn evict(pod: &Pod, now: Timestamp) -> Vec<Action> {
    let target = || Target::namespaced(Kind::Pod.resource(), pod.namespace(), pod.name());
    let message = "Taint manager: deleting due to NoExecute taint";
    let why = disruption_target(pod, "DeletionByTaintManager", message, now);
    let body = json!({"metadata": {"uid": pod.uid()}, "status": {"conditions": [why]}});
    let note = Event {
        about: reference(Kind::Pod, pod),
        warning: false,
        reason: "TaintManagerEviction",
        action: "TaintManagerEviction",
        text: format!("Marking for deletion Pod {}/{}", pod.namespace(), pod.name()),
    };
    let grace_seconds = quorate_env::bugs::happens("force-delete").then_some(0);
    vec![
        Action::Event(note),
        Action::Patch(Patch {
            target: target(),
            subresource: Some("status"),
            kind: PatchKind::Strategic,
            body: body.into(),
        }),
        Action::Delete(Delete { grace_seconds, ..Delete::of(target(), Some(pod.uid().to_owned())) }),
    ]
}
