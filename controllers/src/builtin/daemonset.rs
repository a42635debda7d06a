//! DaemonSets: one pod on every node that the template chooses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_api::selector::LabelSelector;
use quorate_env::Env;

use super::revisions::{self, Begun, HASH_LABEL};
use super::{look_when_available, nodefit, reference};
use crate::body::Body;
use crate::control_loop::{Controller, Pass, PassError};
use crate::failures::Failures;
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{ControllerRevision, DaemonSet, DaemonSetStatus, Node, Pod, Projected, Toleration};
use crate::plan::{Action, Event, Plan, Target};

mod place;
mod roll;
#[cfg(test)]
mod tests;

/// Pods that one pass creates or deletes at most.
const BURST: usize = 250;

#[derive(Clone, Debug)]
struct Observed {
    set: Arc<DaemonSet>,
    nodes: Vec<Arc<Node>>,
    pods: Vec<Arc<Pod>>,
    revisions: Vec<Arc<ControllerRevision>>,
    /// Nodes whose failed pod is not replaced yet, and how long it takes.
    waits: BTreeMap<String, Duration>,
}

/// What one node has and may have.
#[derive(Clone, Debug, Default)]
struct Seat {
    node: String,
    /// There is such a node.
    exists: bool,
    /// A pod belongs here.
    wanted: bool,
    /// A pod that is here may stay.
    tolerated: bool,
    pods: Vec<Arc<Pod>>,
}

/// Keys are daemon sets.
#[derive(Debug)]
pub(crate) struct DaemonSets {
    env: Env,
    failures: Mutex<Failures>,
}

pub(crate) fn controller(env: &Env) -> DaemonSets {
    DaemonSets { env: env.clone(), failures: Mutex::default() }
}

impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        "daemonset"
    }

    fn account(&self) -> &'static str {
        "daemon-set-controller"
    }

    fn component(&self) -> &'static str {
        "daemonset-controller"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::DaemonSet, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        wakes(cache, change)
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let Some(mut observed) = observe(&pass, &key) else { return Ok(Plan::nothing()) };
            let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
            let set = (observed.set.uid(), observed.set.status.observed_generation);
            observed.waits = failures.waits(set, &observed.pods, place::node_of, self.env.clock.now());
            Ok(plan(&observed, pass.now))
        })
    }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::DaemonSet(delta) => vec![delta.key.clone()],
        Change::Node(delta) => {
            let judged =
                |node: &Option<Arc<Node>>| node.as_ref().map(|node| (node.labels().clone(), node.spec.taints.clone()));
            if judged(&delta.old) == judged(&delta.new) {
                return Vec::new();
            }

            let is_reseated = |set: &&Arc<DaemonSet>| {
                let tolerations = place::tolerations(&set.spec.template);
                let verdict = |node: &Option<Arc<Node>>| node.as_ref().map(|node| verdict(set, &tolerations, node));
                verdict(&delta.old) != verdict(&delta.new)
            };
            cache.daemon_sets.all().iter().filter(is_reseated).map(|set| set.key()).collect()
        }
        Change::Pod(delta) => super::owners_of(delta, Kind::DaemonSet, |pod| {
            cache.daemon_sets.selecting(pod, |set| selector(set).matches(pod.labels()))
        }),
        Change::ControllerRevision(delta) => super::owners_of(delta, Kind::DaemonSet, |_| Vec::new()),
        _ => Vec::new(),
    }
}

fn selector(set: &DaemonSet) -> LabelSelector {
    super::selector_of(&set.spec.selector)
}

fn observe(pass: &Pass, key: &ObjectKey) -> Option<Observed> {
    let set = pass.cache.daemon_sets.get(key)?;
    let selector = selector(&set);
    let pods = pass.cache.pods.claimable(&*set, |pod| selector.matches(pod.labels()));
    let revisions = revisions::concerning(&pass.cache, &*set, &selector);
    Some(Observed { nodes: pass.cache.nodes.all(), pods, revisions, set, waits: BTreeMap::new() })
}

fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let set = observed.set.as_ref();
    // Its history goes, or is left to its successor: what it wrote now would be found beside that.
    if set.is_deleting() {
        return Plan::nothing();
    }
    let selector = selector(set);
    if selector.is_everything() {
        return Plan::of(vec![Action::Event(Event {
            about: reference(Kind::DaemonSet, set),
            warning: true,
            reason: "SelectingAll",
            action: "SelectingAll",
            text: "This daemon set is selecting all pods. A non-empty selector is required.".to_owned(),
        })]);
    }
    let carries = |revision: &ControllerRevision| {
        let hash = revisions::hash_of(revision);
        observed.pods.iter().any(|pod| pod.labels().get(HASH_LABEL).is_some_and(|own| own == hash))
    };
    let owner = revisions::Owner {
        kind: Kind::DaemonSet,
        object: set,
        template: &set.spec.template,
        collisions: set.status.collision_count,
        limit: set.spec.revision_history_limit,
    };
    let begun = revisions::begin(&owner, &selector, &observed.pods, &observed.revisions, carries);
    let Begun { mut plan, pods, history } = match begun {
        Ok(begun) => begun,
        Err(plan) => return plan,
    };
    let seats = seats(observed, &pods);
    plan.actions.extend(place::steps(observed, &seats, &history.hash, now));
    let status = status(set, &seats, &history.hash, now);
    if status != set.status {
        let target = Target::namespaced(Kind::DaemonSet.resource(), set.namespace(), set.name());
        plan.actions.push(Action::merge_status(target, patch(set, &status)));
    }
    look_when_available(&mut plan, &pods, set.spec.min_ready_seconds, now);
    if let Some(left) = observed.waits.values().min() {
        plan.look_again_in(*left);
    }
    plan
}

/// Whether a pod belongs on the node, and whether one may stay there.
fn verdict(set: &DaemonSet, tolerations: &[Toleration], node: &Node) -> (bool, bool) {
    let chosen = nodefit::chooses(&set.spec.template["spec"], node);
    let admits = |effects| chosen && !nodefit::repels(tolerations, node, effects);
    (admits(&["NoSchedule", "NoExecute"][..]), admits(&["NoExecute"]))
}

fn seats(observed: &Observed, pods: &[Arc<Pod>]) -> Vec<Seat> {
    let tolerations = place::tolerations(&observed.set.spec.template);
    let mut by_node: BTreeMap<String, Vec<Arc<Pod>>> = BTreeMap::new();
    for pod in pods {
        by_node.entry(place::node_of(pod)).or_default().push(Arc::clone(pod));
    }
    let mut seats: Vec<Seat> = observed
        .nodes
        .iter()
        .map(|node| {
            let (wanted, tolerated) = verdict(&observed.set, &tolerations, node);
            let pods = by_node.remove(node.name()).unwrap_or_default();
            Seat { node: node.name().to_owned(), exists: true, wanted, tolerated, pods }
        })
        .collect();
    // What stands on a node that is no more is for the pod collector; what waits for one goes.
    let homeless = by_node.into_iter().map(|(node, pods)| Seat { node, pods, ..Seat::default() });
    seats.extend(homeless);
    seats
}

fn status(set: &DaemonSet, seats: &[Seat], hash: &str, now: Timestamp) -> DaemonSetStatus {
    let mut status = DaemonSetStatus {
        observed_generation: set.generation(),
        collision_count: set.status.collision_count,
        ..DaemonSetStatus::default()
    };
    for seat in seats {
        if !seat.wanted {
            status.number_misscheduled += i32::from(seat.exists && !seat.pods.is_empty());
            continue;
        }
        status.desired_number_scheduled += 1;
        // The oldest stands for the node.
        let Some(pod) = seat.pods.iter().min_by_key(|pod| (pod.created(), pod.name().to_owned())) else { continue };
        status.current_number_scheduled += 1;
        status.number_ready += i32::from(pod.is_ready());
        let available = pod.availability(set.spec.min_ready_seconds, now).is_ok();
        status.number_available += i32::from(available);
        status.updated_number_scheduled += i32::from(place::is_current(pod, hash));
    }
    status.number_unavailable = status.desired_number_scheduled - status.number_available;
    status
}

fn patch(set: &DaemonSet, status: &DaemonSetStatus) -> Body {
    let fields = Body::new()
        .with("currentNumberScheduled", status.current_number_scheduled)
        .with("numberMisscheduled", status.number_misscheduled)
        .with("desiredNumberScheduled", status.desired_number_scheduled)
        .with("numberReady", status.number_ready)
        .with("observedGeneration", status.observed_generation)
        .with("updatedNumberScheduled", status.updated_number_scheduled)
        .with("numberAvailable", status.number_available)
        .with("numberUnavailable", status.number_unavailable);
    Body::at_uid(set.uid()).nest("status", &fields)
}
