//! The bound pods by topology domain, and whether one more may join them. Pure: [`super::mirror`] feeds it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use bytes::Bytes;
use quorate_api::selector::LabelSelector;

use super::rules::{Arrival, Footprint, LabelMap, Node, Population, Spread, Term};

/// Every change of a pod is tested against each kept tally; one that was dropped costs a walk over the pods.
const MAX_TALLIES: usize = 128;

/// Why a binding is not valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Objection {
    pub(crate) guard: &'static str,
    pub(crate) pod: String,
    why: String,
    /// Whether the binding of another pod can make it valid.
    pub(super) is_skew: bool,
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "guard {}: {}", self.guard, self.why)
    }
}

/// Pods by the value of a node label.
type Counts = BTreeMap<String, i64>;

#[derive(Clone, Debug, PartialEq)]
enum Query {
    Term(Term),
    Spread(Population),
}

#[derive(Debug, Default)]
struct Topology {
    nodes: BTreeMap<String, Node>,
    namespaces: BTreeMap<String, LabelMap>,
}

impl Topology {
    fn domain(&self, pod: &Footprint, topology_key: &str) -> Option<&String> {
        self.nodes.get(&*pod.node)?.labels.get(topology_key)
    }

    /// The domain in which `query` counts the pod, if it does.
    fn counted_in(&self, query: &Query, pod: &Footprint) -> Option<&String> {
        match query {
            Query::Term(term) if term.selects(pod, &self.namespaces) => self.domain(pod, &term.topology_key),
            Query::Spread(population) if population.counts(pod) => {
                let node = self.nodes.get(&*pod.node).filter(|node| population.includes(&pod.node, node))?;
                node.labels.get(&population.topology_key)
            }
            Query::Term(_) | Query::Spread(_) => None,
        }
    }
}

/// The anti-affinity terms of placed pods, each with the domains of the pods that state it. Keyed by the term's text.
#[derive(Debug, Default)]
struct Repulsion(BTreeMap<String, (Term, Counts)>);

impl Repulsion {
    fn change(&mut self, topology: &Topology, pod: &Footprint, by: i64) {
        for term in &pod.terms {
            let Some(domain) = topology.domain(pod, &term.topology_key) else { continue };
            let text = format!("{term:?}");
            let (_, counts) = self.0.entry(text.clone()).or_insert_with(|| (term.clone(), Counts::new()));
            if add(counts, domain, by) == 0 {
                counts.remove(domain);
                if counts.is_empty() {
                    self.0.remove(&text);
                }
            }
        }
    }
}

fn add(counts: &mut Counts, domain: &str, by: i64) -> i64 {
    if let Some(count) = counts.get_mut(domain) {
        *count += by;
        return *count;
    }
    counts.insert(domain.to_owned(), by);
    by
}

#[derive(Debug, Default)]
pub(super) struct Index {
    topology: Topology,
    /// By their keys in the store.
    pods: BTreeMap<Bytes, Footprint>,
    /// Accepted and not yet committed.
    tentative: Vec<Footprint>,
    /// Derived from the above when it is asked for, and dropped when the topology changes. Most recently used first.
    tallies: VecDeque<(Query, Counts)>,
    repulsion: Option<Repulsion>,
}

impl Index {
    pub(super) fn set_pod(&mut self, key: &[u8], pod: Option<Footprint>) {
        if self.pods.get(key) == pod.as_ref() {
            return;
        }
        if let Some(old) = self.pods.remove(key) {
            self.count(&old, -1);
        }
        if let Some(pod) = pod {
            self.count(&pod, 1);
            // A copy, because an event's bytes are part of a whole entry of the log.
            self.pods.insert(Bytes::copy_from_slice(key), pod);
        }
    }

    pub(super) fn set_node(&mut self, name: &str, node: Option<Node>) {
        if replace(&mut self.topology.nodes, name, node) {
            (self.tallies, self.repulsion) = (VecDeque::new(), None);
        }
    }

    pub(super) fn set_namespace(&mut self, name: &str, labels: Option<LabelMap>) {
        if replace(&mut self.topology.namespaces, name, labels) {
            self.tallies.retain(|(query, _)| matches!(query, Query::Spread(_)));
        }
    }

    fn count(&mut self, pod: &Footprint, by: i64) {
        for (query, counts) in &mut self.tallies {
            if let Some(domain) = self.topology.counted_in(query, pod) {
                add(counts, domain, by);
            }
        }
        if let Some(repulsion) = &mut self.repulsion {
            repulsion.change(&self.topology, pod, by);
        }
    }

    /// Places the pods tentatively, each after validating it against those before it. Returns the first objection.
    pub(super) fn place(&mut self, arrivals: &[Arrival]) -> Option<Objection> {
        let mut first = None;
        for arrival in arrivals {
            first = first.or_else(|| self.objection(arrival));
            self.count(&arrival.pod, 1);
            self.tentative.push(arrival.pod.clone());
        }
        first
    }

    /// Takes back the last `count` tentative placements.
    pub(super) fn undo(&mut self, count: usize) {
        for pod in self.tentative.split_off(self.tentative.len().saturating_sub(count)) {
            self.count(&pod, -1);
        }
    }

    fn objection(&mut self, arrival: &Arrival) -> Option<Objection> {
        let (pod, name) = (&arrival.pod, || arrival.name.clone());
        if let Some(why) = pod.terms.iter().find_map(|term| self.avoided(term, pod)).or_else(|| self.repelled(pod)) {
            return Some(Objection { guard: "PodAntiAffinity", pod: name(), why, is_skew: false });
        }
        let (why, is_skew) = arrival.spreads.iter().find_map(|spread| self.skewed(spread, pod))?;
        Some(Objection { guard: "PodTopologySpread", pod: name(), why, is_skew })
    }

    fn avoided(&mut self, term: &Term, pod: &Footprint) -> Option<String> {
        let domain = self.topology.domain(pod, &term.topology_key)?.clone();
        self.tally(Query::Term(term.clone())).get(&domain).filter(|count| **count > 0)?;
        let (key, selector) = (&term.topology_key, shown(&term.selector));
        Some(format!("{key}={domain} already has a pod that this pod's anti-affinity selects ({selector})"))
    }

    fn repelled(&mut self, pod: &Footprint) -> Option<String> {
        let Self { topology, pods, tentative, repulsion, .. } = self;
        let repulsion = repulsion.get_or_insert_with(|| {
            let mut built = Repulsion::default();
            for placed in pods.values().chain(tentative.iter()) {
                built.change(topology, placed, 1);
            }
            built
        });
        let mut selecting = repulsion.0.values().filter(|(term, _)| term.selects(pod, &topology.namespaces));
        selecting.find_map(|(term, counts)| {
            let domain = topology.domain(pod, &term.topology_key).filter(|domain| counts.contains_key(*domain))?;
            let (key, selector) = (&term.topology_key, shown(&term.selector));
            Some(format!("{key}={domain} has a pod whose anti-affinity selects this pod ({selector})"))
        })
    }

    /// Upstream's filter: the pods in the node's domain, with this one, less those in the emptiest domain.
    fn skewed(&mut self, spread: &Spread, pod: &Footprint) -> Option<(String, bool)> {
        let Spread { population, max_skew, min_domains } = spread;
        let key = &population.topology_key;
        let Some(domain) = self.topology.domain(pod, key).cloned() else {
            return Some((format!("node {:?} has no label {key}", pod.node), false));
        };
        let counts = self.tally(Query::Spread(population.clone()));
        let least = counts.values().copied().min().filter(|_| counts.len() >= *min_domains).unwrap_or(0);
        let here = counts.get(&domain).copied().unwrap_or(0) + i64::from(population.selector.matches(&pod.labels));
        (here - least > *max_skew).then(|| {
            let selector = shown(&population.selector);
            let why = format!(
                "{key}={domain} would have {here} pods ({selector}) and the emptiest domain {least}; maxSkew is {max_skew}"
            );
            (why, true)
        })
    }

    fn tally(&mut self, query: Query) -> &Counts {
        let known = self.tallies.iter().position(|(own, _)| *own == query).and_then(|at| self.tallies.remove(at));
        let tally = known.unwrap_or_else(|| {
            let mut counts = Counts::new();
            if let Query::Spread(population) = &query {
                let nodes = self.topology.nodes.iter().filter(|(name, node)| population.includes(name, node));
                let domains = nodes.filter_map(|(_, node)| node.labels.get(&population.topology_key));
                counts.extend(domains.map(|domain| (domain.clone(), 0)));
            }
            let placed = self.pods.values().chain(&self.tentative);
            for domain in placed.filter_map(|pod| self.topology.counted_in(&query, pod)) {
                add(&mut counts, domain, 1);
            }
            (query, counts)
        });
        self.tallies.truncate(MAX_TALLIES - 1);
        self.tallies.push_front(tally);
        &self.tallies[0].1
    }
}

fn shown(selector: &LabelSelector) -> String {
    if selector.is_everything() { "any labels".to_owned() } else { selector.to_string() }
}

/// Whether it changed anything.
fn replace<T: PartialEq>(map: &mut BTreeMap<String, T>, name: &str, value: Option<T>) -> bool {
    if map.get(name) == value.as_ref() {
        return false;
    }
    map.remove(name);
    map.extend(value.map(|value| (name.to_owned(), value)));
    true
}
