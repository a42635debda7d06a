//! The zones or racks in which a gang that must stay in one is tried.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::requests::PODS;
use serde_json::json;

use crate::filter::{CycleState, Filter};
use crate::pod::PodInfo;
use crate::view::{NodeRef, View};

/// Domains that seem to have room and are tried for one plan.
const MAX_DOMAINS: usize = 256;
/// With more kinds of members than this, a node is counted without asking the filters.
const MAX_SHAPES: usize = 8;
const HOST: &str = "kubernetes.io/hostname";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Topology {
    /// A node label.
    pub(crate) key: String,
    /// Its value where members stand already.
    pub(crate) domain: Option<String>,
    /// False where only the members' affinity to each other, or a claim that they share, suggests it.
    pub(crate) is_required: bool,
}

impl Topology {
    /// The first member of such a gang fits anywhere, and may choose a domain that is too small for the rest.
    pub(crate) fn implied_by(view: &View, members: &[PodInfo]) -> Option<Self> {
        let mut seen = BTreeSet::new();
        let mut claims = members.iter().flat_map(|pod| pod.device_claims().filter_map(|claim| claim.key(pod)));
        let by_claim = claims.any(|key| !seen.insert(key)).then(|| HOST.to_owned());
        let key = Self::key_of_affinity(view, members).or(by_claim)?;
        Some(Self { key, domain: None, is_required: false })
    }

    fn key_of_affinity(view: &View, members: &[PodInfo]) -> Option<String> {
        let pod = members.iter().find(|pod| !pod.affinity.required.is_empty())?;
        let labels = view.namespace_labels(pod.namespace());
        let term = pod.affinity.required.iter().find(|term| members.iter().any(|other| term.matches(other, labels)))?;
        Some(term.topology_key.clone())
    }
}

/// The pod with a node selector for the domain.
pub(crate) fn confine(pod: &PodInfo, key: &str, domain: &str) -> PodInfo {
    let mut pod = pod.clone();
    let selector = Arc::make_mut(&mut pod.spec).entry("nodeSelector").or_insert_with(|| json!({}));
    // No label has a value with a space, so a pod that selects another domain fits nowhere.
    selector[key] = if selector[key].as_str().is_none_or(|own| own == domain) { domain } else { " " }.into();
    pod
}

/// The domains that may hold `needed` members, in the order to try them: the fullest that holds all members first, which
/// keeps the large ones whole. If none may, the roomiest is returned, so that the shortfall has a cause.
pub(super) fn worth_trying(
    view: &View,
    members: &[PodInfo],
    needed: usize,
    topology: &Topology,
    evicts: bool,
) -> Vec<String> {
    if let Some(domain) = &topology.domain {
        return vec![domain.clone()];
    }
    let mut shapes: Vec<&PodInfo> = Vec::new();
    for pod in members {
        if shapes.len() <= MAX_SHAPES && !shapes.iter().any(|own| is_alike(own, pod)) {
            shapes.push(pod);
        }
    }
    let cycles: Vec<CycleState<'_>> = shapes.iter().map(|pod| CycleState::new(view, pod)).collect();
    let may_take = |node: NodeRef<'_>| {
        let mut refusals = cycles.iter().map(|cycle| cycle.filter(node));
        cycles.len() > MAX_SHAPES
            || refusals.any(|refusal| {
                refusal.is_none_or(|own| {
                    (evicts && own.is_resolvable) || matches!(own.rule, Filter::InterPod | Filter::TopologySpread)
                })
            })
    };
    let least = |name: &str| members.iter().map(|pod| pod.requests.get(name)).min().unwrap_or(0);
    let names = members.iter().take(1).flat_map(|pod| pod.requests.iter());
    let smallest: Vec<(&str, i64)> = names.map(|(name, _)| (name, least(name))).filter(|(_, by)| *by > 0).collect();
    // By domain, upper bounds on the members that fit now, and that fit at all.
    let mut room: BTreeMap<&str, (i64, i64)> = BTreeMap::new();
    for node in view.node_refs() {
        let Some(domain) = node.state.node.labels.get(&topology.key) else { continue };
        let (now, at_all) = room.entry(domain).or_default();
        if may_take(node) {
            // What the node does not list may come from its devices, which the filters have counted.
            let listed =
                smallest.iter().copied().chain([(PODS, 1)]).filter(|(name, _)| node.node.allocatable.get(name) > 0);
            let fit_now = listed.clone().map(|(name, by)| node.free(name).max(0) / by).min().unwrap_or(0);
            let fit_at_all = listed.map(|(name, by)| node.node.allocatable.get(name) / by).min().unwrap_or(0);
            *now = now.saturating_add(fit_now);
            *at_all = at_all.saturating_add(fit_at_all);
        }
    }
    let nominated = members.iter().find_map(|pod| view.node(view.preemption.nomination(&pod.key)?));
    let nominated = nominated.and_then(|state| state.node.labels.get(&topology.key)).map(String::as_str);
    let [needed, all] = [needed, members.len()].map(|count| i64::try_from(count).unwrap_or(i64::MAX));
    let mut order: Vec<(&str, (i64, i64))> = room.into_iter().collect();
    order.sort_by_key(|(domain, (now, _))| {
        (Some(*domain) != nominated, *now < all, if *now < all { -now } else { *now })
    });
    let roomy = order.iter().filter(|(_, (now, at_all))| *(if evicts { at_all } else { now }) >= needed);
    let domains: Vec<String> = roomy.take(MAX_DOMAINS).map(|(domain, _)| (*domain).to_owned()).collect();
    if domains.is_empty() { order.iter().take(1).map(|(domain, _)| (*domain).to_owned()).collect() } else { domains }
}

/// Whether both fit on the same nodes. Claims that are made from one template differ only in their names.
fn is_alike(one: &PodInfo, other: &PodInfo) -> bool {
    let are_replicas = one.controller.is_some()
        && one.controller == other.controller
        && one.device_claims().all(|claim| claim.is_generated);
    one.requests == other.requests
        && ["nodeSelector", "affinity", "tolerations"]
            .iter()
            .all(|field| one.spec.get(*field) == other.spec.get(*field))
        && one.claims == other.claims
        && ((one.spec == other.spec && one.devices == other.devices) || are_replicas)
}
