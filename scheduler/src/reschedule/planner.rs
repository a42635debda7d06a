//! Moves pods in a what-if view. Each move passes the scheduler's filters, and the list of moves is the undo log.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_api::requests::{CPU, MEMORY, PODS};

use super::cluster::{Cluster, Facts, owner_of};
use super::plan::{Move, Plan, waves};
use super::request::Request;
use crate::filter::{CycleState, Status};
use crate::pod::{PodInfo, PodKey};
use crate::profile;
use crate::score::SCORES;
use crate::victims::{self, Policy};
use crate::view::{NodeRef, NodeState, View};

/// Feasible nodes compared for one move.
pub(super) const SAMPLE: usize = 32;
/// Runs of the filters on one node, for a whole plan.
const MAX_PROBES: usize = 4_000_000;
/// Nodes that a cascade tries to clear for one pod.
const CASCADE_WIDTH: usize = 16;
/// The scores that express what a pod asks for, most important first. The others depend on load, which every move changes.
const PREFERENCES: [&str; 4] = ["TaintToleration", "NodeAffinity", "InterPodAffinity", "PodTopologySpread"];

pub(super) type Preference = [i64; PREFERENCES.len()];

/// Why pods are moved, and how.
#[derive(Clone, Copy)]
pub(super) struct Motive<'a> {
    pub(super) reason: &'a str,
    /// Prefer full nodes, to keep large holes whole.
    pub(super) pack: bool,
    /// Levels of other pods that may still make way.
    pub(super) depth: u32,
}

/// Nodes are named by their index in `names`.
pub(super) struct Planner<'a> {
    pub(super) view: &'a mut View,
    pub(super) facts: &'a Facts,
    pub(super) request: &'a Request,
    pub(super) names: Vec<String>,
    /// By resource, then node. It spares the filters the nodes that are plainly too full.
    free: BTreeMap<String, Vec<i64>>,
    /// Nodes that take no pod.
    pub(super) closed: Vec<bool>,
    pub(super) moves: Vec<Move>,
    moved: BTreeSet<PodKey>,
    spent: BTreeMap<PodKey, i64>,
    pub(super) plan: Plan,
    /// Where the next search for targets begins.
    cursor: usize,
    probes: usize,
}

pub(super) fn unbound(pod: &PodInfo) -> PodInfo {
    PodInfo { node_name: String::new(), ..pod.clone() }
}

impl<'a> Planner<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, request: &'a Request) -> Self {
        let (view, facts) = (&mut cluster.view, &cluster.facts);
        let mut names: Vec<String> = view.nodes().map(|state| state.node.name.clone()).collect();
        names.sort();
        let resources: BTreeSet<&str> =
            view.nodes().flat_map(|state| state.node.allocatable.iter()).map(|own| own.0).collect();
        let column =
            |resource| names.iter().map(|name| view.node(name).map_or(0, |state| state.free(resource))).collect();
        let free = resources.into_iter().map(|resource| (resource.to_owned(), column(resource))).collect();
        let closed = names.iter().map(|name| request.goals.empty_nodes.contains(name)).collect();
        let (moves, moved, spent, plan) = Default::default();
        Self { view, facts, request, names, free, closed, moves, moved, spent, plan, cursor: 0, probes: 0 }
    }

    pub(super) fn finish(mut self) -> Plan {
        if self.probes >= MAX_PROBES {
            self.plan.unmet.push("the search has reached its bound; narrow it to some namespaces or goals".to_owned());
        }
        self.plan.skipped.retain(|key, _| !self.moved.contains(key));
        Plan { waves: waves(self.moves, self.request.limits.wave_size, self.facts), ..self.plan }
    }

    pub(super) fn index(&self, node: &str) -> Option<usize> {
        self.names.binary_search_by(|name| name.as_str().cmp(node)).ok()
    }

    pub(super) fn state(&self, node: usize) -> Option<&NodeState> {
        self.view.node(&self.names[node])
    }

    fn node_ref(&self, node: usize) -> Option<NodeRef<'_>> {
        self.view.node_ref(&self.names[node])
    }

    /// The pods of a node that a goal may want to move, largest first.
    pub(super) fn pods_on(&self, node: usize) -> Vec<PodKey> {
        let is_guest =
            |pod: &&PodInfo| !pod.deleting && self.facts.pods.get(&pod.key).is_some_and(|own| !own.belongs_to_node);
        let mut pods: Vec<&PodInfo> =
            self.state(node).into_iter().flat_map(|state| state.pods.values()).filter(is_guest).collect();
        pods.sort_by_key(|pod| Reverse((pod.requests.get(CPU), pod.requests.get(MEMORY))));
        pods.into_iter().map(|pod| pod.key.clone()).collect()
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.probes >= MAX_PROBES
            || self.facts.recent_moves + self.moves.len() >= self.request.limits.max_moves_per_hour
    }

    pub(super) fn lift(&mut self, key: &PodKey) -> Option<PodInfo> {
        let pod = self.view.remove_pod(key)?;
        self.refresh(&pod.node_name);
        Some(pod)
    }

    pub(super) fn place(&mut self, pod: PodInfo) {
        let node = pod.node_name.clone();
        self.view.put_pod(pod);
        self.refresh(&node);
    }

    fn refresh(&mut self, node: &str) {
        let (Some(at), Some(state)) = (self.index(node), self.view.node(node)) else { return };
        for (resource, column) in &mut self.free {
            column[at] = state.free(resource);
        }
    }

    /// The budget that moving the pod would spend, or why it must stay. `pod` is as it stands on its node.
    pub(super) fn permission(&mut self, pod: &PodInfo) -> Result<Option<PodKey>, String> {
        let (facts, request, limits) = (self.facts, self.request, &self.request.limits);
        let own = facts.pods.get(&pod.key).filter(|own| own.uid == pod.uid && !pod.deleting).ok_or("it has changed")?;
        let owner = owner_of(pod);
        let doubt = owner.as_ref().and_then(|owner| facts.doubts.get(owner));
        let rules = [
            (own.pinned.is_some(), own.pinned.unwrap_or_default()),
            (doubt.is_some(), doubt.map_or("", String::as_str)),
            (self.moved.contains(&pod.key), "it is moved already"),
            (
                !request.namespaces.is_empty() && !request.namespaces.contains(&pod.key.0),
                "its namespace is not selected",
            ),
            (!request.schedulers.names.contains(&pod.scheduler_name), "it belongs to an outside scheduler"),
            (!limits.move_jobs && owner.as_ref().is_some_and(|owner| owner.1 == "Job"), "it belongs to a Job"),
            (!limits.delete_empty_dir_data && own.has_empty_dir, "it has an emptyDir volume"),
            (limits.below_priority.is_some_and(|limit| pod.priority >= limit), "its priority is too high"),
            (owner.is_some_and(|owner| facts.busy_owners.contains(&owner)), "its controller has a pending pod"),
            (facts.contended.contains(&pod.key.0), "pods are waiting in its QuotaPool"),
            (
                facts.recent_moves + self.moves.len() >= limits.max_moves_per_hour,
                "the limit of moves an hour is reached",
            ),
        ];
        if let Some((_, why)) = rules.into_iter().find(|(holds, _)| *holds) {
            return Err(why.to_owned());
        }
        let in_namespace =
            facts.budgets.range((pod.key.0.clone(), String::new())..).take_while(|(key, _)| key.0 == pod.key.0);
        let mut covering = in_namespace.filter(|(_, budget)| budget.selector.matches(&*pod.labels));
        let Some((key, budget)) = covering.next() else { return Ok(None) };
        let spent = self.spent.get(key).copied().unwrap_or(0);
        if covering.next().is_some() {
            Err("it has more than one disruption budget".to_owned())
        } else if !own.ready && budget.unready_are_free {
            Ok(None)
        } else if budget.allowed <= 0 {
            self.plan.blocking.insert(key.clone(), budget.clone());
            Err(format!("its disruption budget {} allows no eviction", key.1))
        } else if limits.budget_percent.is_some_and(|percent| spent >= budget.allowed.saturating_mul(percent) / 100) {
            Err(format!("the plan has spent its share of the disruption budget {}", key.1))
        } else {
            Ok(Some(key.clone()))
        }
    }

    /// Puts a lifted pod on `to`. Without permission or a target it goes back, and the plan says why.
    pub(super) fn settle(&mut self, pod: PodInfo, to: Option<usize>, reason: &str) -> bool {
        let permitted = self.permission(&pod);
        let (Ok(budget), Some(to)) = (permitted.clone(), to) else {
            self.plan
                .skipped
                .insert(pod.key.clone(), permitted.err().unwrap_or_else(|| "it fits on no other node".to_owned()));
            self.place(pod);
            return false;
        };
        if let Some(key) = &budget {
            *self.spent.entry(key.clone()).or_default() += 1;
        }
        let (to, awaits_ready) = (self.names[to].clone(), self.facts.pods.get(&pod.key).is_some_and(|own| own.ready));
        self.moved.insert(pod.key.clone());
        self.place(PodInfo { node_name: to.clone(), ..pod.clone() });
        self.moves.push(Move { pod, to, reason: reason.to_owned(), budget, awaits_ready });
        true
    }

    fn undo(&mut self, mark: usize) {
        for undone in self.moves.split_off(mark).into_iter().rev() {
            if let Some(spent) = undone.budget.and_then(|key| self.spent.get_mut(&key)) {
                *spent -= 1;
            }
            self.moved.remove(&undone.pod.key);
            self.lift(&undone.pod.key);
            self.place(undone.pod);
        }
    }

    /// What keeps an unbound pod off the node.
    pub(super) fn filter(&mut self, pod: &PodInfo, node: usize) -> Option<Status> {
        self.probes += 1;
        CycleState::new(self.view, pod).filter(self.node_ref(node)?)
    }

    /// What the pod needs of each resource, with what each node has free. No column means that no node has any.
    fn needs<'b>(free: &'b BTreeMap<String, Vec<i64>>, pod: &PodInfo) -> Option<Vec<(i64, &'b [i64])>> {
        let wanted = pod.requests.iter().filter(|(_, amount)| *amount > 0).chain([(PODS, 1)]);
        wanted.map(|(name, amount)| Some((amount, free.get(name)?.as_slice()))).collect()
    }

    /// Up to `wanted` open nodes that `accept` names and the filters pass.
    pub(super) fn targets(&mut self, pod: &PodInfo, wanted: usize, accept: &dyn Fn(usize) -> bool) -> Vec<usize> {
        let (cycle, count, mut found) = (CycleState::new(self.view, pod), self.names.len(), Vec::new());
        let Some(needs) = Self::needs(&self.free, pod).filter(|_| cycle.pre_filter().is_none()) else { return found };
        for node in (self.cursor..count).chain(0..self.cursor) {
            if needs.iter().any(|(amount, free)| free[node] < *amount) || self.closed[node] || !accept(node) {
                continue;
            }
            self.probes += 1;
            if self.node_ref(node).is_some_and(|state| cycle.filter(state).is_none()) {
                found.push(node);
            }
            if found.len() == wanted {
                self.cursor = node;
                break;
            }
        }
        found
    }

    /// Its scheduler does not spread pods, so neither may a plan.
    pub(super) fn is_packed(&self, pod: &PodInfo) -> bool {
        self.request.schedulers.packing.contains(&pod.scheduler_name)
    }

    /// Comparable among these nodes only.
    pub(super) fn preferences(&self, pod: &PodInfo, nodes: &[usize]) -> Vec<Preference> {
        let states: Vec<NodeRef<'_>> = nodes.iter().filter_map(|node| self.node_ref(*node)).collect();
        let mut all = vec![Preference::default(); states.len()];
        let is_packed = self.is_packed(pod) && pod.spread.is_empty();
        for plugin in SCORES.iter().filter(|plugin| !is_packed || plugin.name != "PodTopologySpread") {
            let Some(at) = PREFERENCES.iter().position(|name| *name == plugin.name) else { continue };
            for (own, rated) in all.iter_mut().zip((plugin.score)(self.view, pod, &states)) {
                own[at] = rated;
            }
        }
        all
    }

    fn best(&self, pod: &PodInfo, nodes: &[usize], pack: bool) -> Option<usize> {
        let states: Vec<NodeRef<'_>> = nodes.iter().filter_map(|node| self.node_ref(*node)).collect();
        let at = if pack {
            let preferences = self.preferences(pod, nodes);
            (0..states.len())
                .min_by_key(|at| (Reverse(preferences[*at]), states[*at].free(CPU), states[*at].free(MEMORY)))
        } else {
            let totals = profile::DEFAULT.score(self.view, pod, &states);
            (0..states.len()).min_by_key(|at| Reverse(totals[*at]))
        };
        at.map(|at| nodes[at])
    }

    /// Moves the pod to the best other node, if need be after other pods have made way.
    pub(super) fn relocate(&mut self, key: &PodKey, motive: Motive<'_>) -> bool {
        let Some(pod) = self.lift(key) else { return false };
        let Some(from) = self.index(&pod.node_name).filter(|_| self.permission(&pod).is_ok()) else {
            return self.settle(pod, None, motive.reason);
        };
        let (next, mark) = (unbound(&pod), self.moves.len());
        let was_closed = std::mem::replace(&mut self.closed[from], true);
        let targets = self.targets(&next, SAMPLE, &|_| true);
        let mut to = self.best(&next, &targets, motive.pack);
        if to.is_none() && motive.depth > 0 {
            // The others move first, while this pod still stands.
            self.place(pod.clone());
            let reason = format!("makes way for {}/{}", key.0, key.1);
            let cascade = Motive { reason: &reason, depth: motive.depth - 1, ..motive };
            to = self.candidates(&next).into_iter().take(CASCADE_WIDTH).find(|node| self.clear(&next, *node, cascade));
            self.lift(key);
            to = to.filter(|to| self.filter(&next, *to).is_none());
        }
        self.closed[from] = was_closed;
        let is_moved = self.settle(pod, to, motive.reason);
        if !is_moved {
            self.undo(mark);
        }
        is_moved
    }

    /// The open nodes, by how little they lack for the pod.
    pub(super) fn candidates(&self, pod: &PodInfo) -> Vec<usize> {
        let Some(needs) = Self::needs(&self.free, pod) else { return Vec::new() };
        let lack = |(amount, free): &(i64, &[i64]), node: usize| {
            (i128::from(*amount) - i128::from(free[node])).max(0) * 1000 / i128::from(*amount)
        };
        let mut nodes: Vec<usize> = (0..self.names.len()).filter(|node| !self.closed[*node]).collect();
        nodes.sort_by_cached_key(|node| needs.iter().map(|need| lack(need, *node)).sum::<i128>());
        nodes
    }

    /// Moves pods off the node until the unbound pod fits there; all or nothing.
    pub(super) fn clear(&mut self, pod: &PodInfo, node: usize, motive: Motive<'_>) -> bool {
        let Some(status) = self.filter(pod, node) else { return true };
        if !status.is_resolvable || self.is_exhausted() {
            return false;
        }
        let (mark, was_closed) = (self.moves.len(), std::mem::replace(&mut self.closed[node], true));
        let skipped = std::mem::take(&mut self.plan.skipped);
        let is_clear = self
            .in_the_way(pod, node, motive.depth)
            .is_some_and(|keys| keys.iter().all(|key| self.relocate(key, motive)))
            && self.filter(pod, node).is_none();
        (self.closed[node], self.plan.skipped) = (was_closed, skipped);
        if !is_clear {
            self.undo(mark);
        }
        is_clear
    }

    /// The fewest movable pods without which `pod` fits on the node, largest first.
    fn in_the_way(&mut self, pod: &PodInfo, node: usize, depth: u32) -> Option<Vec<PodKey>> {
        let mut movable = Vec::new();
        // Finding a target is the costly part, so the largest pods are tried before all are known.
        for key in self.pods_on(node) {
            let Some(other) = self.lift(&key) else { continue };
            let can_move = self.permission(&other).is_ok()
                && (depth > 0 || !self.targets(&unbound(&other), 1, &|_| true).is_empty());
            self.place(other);
            if !can_move {
                continue;
            }
            movable.push(key);
            self.probes += 1;
            let rank = |other: &PodInfo| movable.contains(&other.key).then_some(0);
            let cycle = CycleState::new(self.view, pod);
            if let Some(victims) = victims::on_node(&cycle, self.node_ref(node)?, &Policy::ranking(&rank)) {
                return Some(movable.iter().filter(|key| victims.contains(key)).cloned().collect());
            }
        }
        None
    }
}
