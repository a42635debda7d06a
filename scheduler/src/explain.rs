//! Why a pod is pending or was placed where it is, in words: the scheduler's own filters and scores, run once more.

pub(crate) mod recorded;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use quorate_api::requests::{CPU, MEMORY, PODS};

use crate::filter::{CycleState, Filter, Status};
use crate::pod::PodInfo;
use crate::score::SCORES;
use crate::view::{NodeRef, NodeState, View};
use crate::{preemption, profile};

/// How many nodes are named for one reason, and ranked by score.
const SHOWN: usize = 5;

/// `view` must not contain the pod itself.
pub(crate) fn explain(view: &View, pod: &PodInfo) -> String {
    let (namespace, name) = &pod.key;
    let mut lines = vec![if pod.node_name.is_empty() {
        format!("pod {namespace}/{name} is pending.")
    } else {
        format!("pod {namespace}/{name} is on node {}. This is the decision as it would be made now.", pod.node_name)
    }];
    if pod.gated {
        lines
            .push("It has scheduling gates: no scheduler considers it until spec.schedulingGates is empty.".to_owned());
    }
    if pod.scheduler_name != "default-scheduler" {
        lines.push(format!(
            "It belongs to the scheduler {:?}, which must be running and may have other rules.",
            pod.scheduler_name
        ));
    }
    let unbound = PodInfo { node_name: String::new(), ..pod.clone() };
    let cycle = CycleState::new(view, &unbound);
    if let Some((_, obstacle)) = cycle.pre_filter() {
        lines.push(format!("No node can take it: {obstacle}."));
        return lines.join("\n") + "\n";
    }
    let (mut feasible, mut refused) = (Vec::new(), Vec::new());
    for state in view.node_refs() {
        match cycle.filter(state) {
            Some(status) => refused.push((state, status)),
            None => feasible.push(state),
        }
    }
    lines.push(format!("\n{} of {} nodes fit.", feasible.len(), view.nodes().len()));
    lines.extend(reasons(&refused));
    if feasible.is_empty() {
        lines.push("\nWhat would make it fit:".to_owned());
        lines.extend(remedies(view, &unbound, &refused).into_iter().map(|remedy| format!("  - {remedy}")));
    } else {
        lines.push("\nBest scores:".to_owned());
        lines.extend(ranking(view, &unbound, &feasible, &pod.node_name));
    }
    lines.join("\n") + "\n"
}

fn reasons(refused: &[(NodeRef<'_>, Status)]) -> Vec<String> {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (state, status) in refused {
        for reason in &status.reasons {
            nodes.entry(reason).or_default().push(&state.node.name);
        }
    }
    let line = |(reason, names): (&str, Vec<&str>)| {
        let more = if names.len() > SHOWN { ", …" } else { "" };
        format!("  {} {reason}: {}{more}", names.len(), names[..names.len().min(SHOWN)].join(", "))
    };
    nodes.into_iter().map(line).collect()
}

/// For each rule that rejects a node, what to change on the node that is closest to passing it.
fn remedies(view: &View, pod: &PodInfo, refused: &[(NodeRef<'_>, Status)]) -> Vec<String> {
    let mut closest: BTreeMap<u8, (&NodeState, Filter)> = BTreeMap::new();
    let mut for_devices = BTreeSet::new();
    for (state, status) in refused {
        if let Some(remedy) = status.reasons.iter().find_map(|reason| recorded::device_remedy(reason)) {
            for_devices.insert(remedy.to_owned());
            continue;
        }
        let best = closest.entry(status.rule as u8).or_insert((state.state, status.rule));
        if status.rule == Filter::Resources && missing_permille(pod, state) < missing_permille(pod, best.0) {
            best.0 = state.state;
        }
    }
    let is_too_small =
        |state: &NodeState| pod.requests.iter().any(|(name, wanted)| wanted > state.node.allocatable.get(name));
    if view.nodes().all(is_too_small) && !refused.is_empty() && for_devices.is_empty() {
        return vec!["add a larger node, or request less: it exceeds every node, even an empty one".to_owned()];
    }
    // Rules run in order, so a node that fails a later one has passed more.
    let others = closest.into_values().rev().map(|(state, rule)| remedy(pod, state, rule));
    let mut remedies: Vec<String> = for_devices.into_iter().chain(others).collect();
    if let Some(plan) = preemption::select_victims(view, pod, 0).filter(|_| !pod.is_in_group()) {
        let victims: Vec<String> = plan.victims.iter().map(|(namespace, name)| format!("{namespace}/{name}")).collect();
        remedies.insert(0, format!("wait: the scheduler preempts {} on node {}", victims.join(", "), plan.node));
    }
    if remedies.is_empty() {
        remedies.push("add a node".to_owned());
    }
    remedies
}

fn remedy(pod: &PodInfo, state: &NodeState, rule: Filter) -> String {
    let node = &state.node.name;
    match rule {
        Filter::Unschedulable => format!("kubectl uncordon {node}"),
        Filter::Taints => {
            let repelling = state.node.taints.iter().filter(|taint| taint.repels());
            let untolerated = repelling.filter(|taint| !taint.is_tolerated(pod.list(&["tolerations"])));
            let taints: Vec<String> = untolerated.map(|taint| format!("{}:{}", taint.key, taint.effect)).collect();
            let is_condition = |taint: &String| taint.starts_with("node.kubernetes.io/");
            let taints_text = taints.join(" and ");
            if taints.iter().any(is_condition) {
                format!("node {node} has {taints_text}; `kubectl describe node {node}` shows the cause")
            } else {
                format!("tolerate {taints_text}, or remove that from node {node}")
            }
        }
        Filter::NodeName | Filter::NodeAffinity => {
            format!("label node {node} to match the pod's nodeSelector and node affinity, or relax those")
        }
        Filter::NodePorts => format!("use other host ports, or move the pod that holds them off node {node}"),
        Filter::Resources => {
            let short: Vec<String> =
                shortfall(pod, state).map(|(resource, missing, _)| amount(resource, missing)).collect();
            if short.is_empty() {
                return format!("wait: node {node} holds the room for a reservation or a nominated pod");
            }
            format!("free {} on node {node}, or request that much less", short.join(" and "))
        }
        Filter::Volumes => format!("provide volumes for its claims that node {node} can reach"),
        Filter::DeviceClaims => "create or correct its ResourceClaims".to_owned(),
        Filter::TopologySpread => {
            "add a node to the emptiest domain, raise maxSkew, or use whenUnsatisfiable: ScheduleAnyway".to_owned()
        }
        Filter::InterPod => {
            "add a node in another domain, or make the pod (anti-)affinity preferred instead of required".to_owned()
        }
    }
}

/// Each resource that the node lacks, with the missing and the requested amount.
fn shortfall<'a>(pod: &'a PodInfo, state: &'a NodeState) -> impl Iterator<Item = (&'a str, i64, i64)> {
    let wanted = pod.requests.iter().chain([(PODS, 1)]).filter(|(_, wanted)| *wanted > 0);
    wanted
        .map(|(name, wanted)| (name, wanted.saturating_sub(state.free(name)), wanted))
        .filter(|(_, missing, _)| *missing > 0)
}

fn missing_permille(pod: &PodInfo, state: &NodeState) -> i128 {
    shortfall(pod, state).map(|(_, missing, wanted)| i128::from(missing) * 1000 / i128::from(wanted)).sum()
}

fn amount(resource: &str, amount: i64) -> String {
    match resource {
        CPU => format!("{amount}m cpu"),
        MEMORY => format!("{}Mi memory", amount.unsigned_abs().div_ceil(1 << 20)),
        _ => format!("{amount} {resource}"),
    }
}

/// The best nodes and the pod's own, each with the scores in which the nodes differ.
fn ranking(view: &View, pod: &PodInfo, feasible: &[NodeRef<'_>], own: &str) -> Vec<String> {
    let totals = profile::DEFAULT.score(view, pod, feasible);
    let mut rated: Vec<_> = SCORES.iter().map(|plugin| (plugin, (plugin.score)(view, pod, feasible))).collect();
    rated.retain(|(_, scores)| scores.iter().min() != scores.iter().max());
    let mut order: Vec<usize> = (0..feasible.len()).collect();
    order.sort_by_key(|at| std::cmp::Reverse(totals[*at]));
    let shown = order.into_iter().enumerate().filter(|(rank, at)| *rank < SHOWN || feasible[*at].node.name == own);
    let line = |(rank, at): (usize, usize)| {
        let mut line = format!("  {}. {}: {}", rank + 1, feasible[at].node.name, totals[at]);
        for (score, scores) in &rated {
            let _infallible = write!(line, ", {} {}", score.name, score.weight * scores[at]);
        }
        line
    };
    shown.map(line).collect()
}
