//! What the guards read of a pod: where it is, its labels, and the rules that it states about other pods.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::object::Object;
use quorate_api::placement::{Taint, Toleration, chooses_node};
use quorate_api::selector::{LabelSelector, Labels, Operator, Requirement};
use quorate_apiserver_registry::display::{field, items, items_at, text_at};
use quorate_apiserver_storage::{Stored, StoredError};
use serde_json::{Map, Value};

use super::anchors::{self, Anchor};

const ANTI_AFFINITY: &str = "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution";
const SPREAD: &str = "/spec/topologySpreadConstraints";

pub(super) type LabelMap = BTreeMap<String, String>;

/// Whether the pod has a node and has not ended.
pub(super) fn is_placed(pod: &Object) -> bool {
    !text_at(pod, "/spec/nodeName").is_empty() && !has_ended(text_at(pod, "/status/phase"))
}

fn has_ended(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// Whether the pod states a rule that the guards enforce.
pub(super) fn is_constrained(pod: &Object) -> bool {
    !items_at(pod, ANTI_AFFINITY).is_empty() || hard_constraints(pod).next().is_some()
}

fn hard_constraints(pod: &Object) -> impl Iterator<Item = &Value> {
    items_at(pod, SPREAD).iter().filter(|constraint| field(constraint, "whenUnsatisfiable") == "DoNotSchedule")
}

/// A selector that cannot be read selects nothing, as it does for the scheduler.
fn selector(value: Option<&Value>) -> LabelSelector {
    LabelSelector::from_json(value).unwrap_or_else(|_unreadable| LabelSelector::nothing())
}

/// Whether the stored JSON has this text anywhere; much cheaper than parsing it.
pub(super) fn mentions(stored: &Stored, text: &str) -> bool {
    std::str::from_utf8(stored.body()).is_ok_and(|body| body.contains(text))
}

/// A pod's labels in one allocation, since the index holds them for every bound pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodLabels(Box<str>);

impl PodLabels {
    fn new<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        // Neither character is valid in a label.
        Self(labels.flat_map(|(key, value)| [key, "=", value, ","]).collect::<String>().into())
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split(',').filter_map(|label| label.split_once('='))
    }
}

impl Labels for PodLabels {
    fn label(&self, key: &str) -> Option<&str> {
        self.pairs().find(|(own, _)| *own == key).map(|(_, value)| value)
    }
}

/// One term of required anti-affinity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Term {
    pub(super) topology_key: String,
    pub(super) selector: LabelSelector,
    namespaces: Vec<String>,
    namespace_selector: LabelSelector,
}

impl Term {
    fn all(pod: &Object) -> Vec<Self> {
        let read = |term: &Value| {
            let named = items(term.get("namespaces")).iter().filter_map(Value::as_str);
            let mut namespaces: Vec<String> = named.map(str::to_owned).collect();
            let namespace_selector = term.get("namespaceSelector").filter(|selector| !selector.is_null());
            if namespaces.is_empty() && namespace_selector.is_none() {
                namespaces.push(super::namespace(pod).to_owned());
            }
            Self {
                topology_key: field(term, "topologyKey").to_owned(),
                selector: selector(term.get("labelSelector")),
                namespaces,
                namespace_selector: selector(namespace_selector),
            }
        };
        items_at(pod, ANTI_AFFINITY).iter().map(read).collect()
    }

    pub(super) fn selects(&self, pod: &Footprint, namespaces: &BTreeMap<String, LabelMap>) -> bool {
        let is_in_scope = self.namespaces.iter().any(|name| **name == *pod.namespace)
            || self.namespace_selector.matches(namespaces.get(&*pod.namespace).unwrap_or(&LabelMap::new()));
        is_in_scope && self.selector.matches(&pod.labels)
    }

    fn anchors(&self) -> BTreeSet<Anchor> {
        anchors::of_selector(self.namespace_selector.is_nothing().then_some(&self.namespaces[..]), &self.selector)
    }
}

/// What a bound pod means to the pods that are bound after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Footprint {
    pub(super) namespace: Box<str>,
    pub(super) node: Box<str>,
    pub(super) labels: PodLabels,
    terminating: bool,
    pub(super) terms: Vec<Term>,
}

impl Footprint {
    pub(super) fn of(pod: &Object) -> Self {
        Self {
            namespace: super::namespace(pod).into(),
            node: text_at(pod, "/spec/nodeName").into(),
            labels: PodLabels::new(pod.labels().iter()),
            terminating: pod.is_deleting(),
            terms: Term::all(pod),
        }
    }

    /// None for a pod that is not placed. The body is parsed only if it may have anti-affinity.
    pub(super) fn stored(pod: &Stored) -> Result<Option<Self>, StoredError> {
        let Some(node) = pod.field("spec.nodeName").filter(|_| !mentions(pod, "\"podAntiAffinity\"")) else {
            let pod = pod.object()?;
            return Ok(is_placed(&pod).then(|| Self::of(&pod)));
        };
        if node.is_empty() || pod.field("status.phase").is_some_and(has_ended) {
            return Ok(None);
        }
        let namespace = pod.key.rsplit(|byte| *byte == b'/').nth(1).unwrap_or_default();
        Ok(Some(Self {
            namespace: String::from_utf8_lossy(namespace).into(),
            node: node.into(),
            labels: PodLabels::new(pod.labels()),
            terminating: pod.is_deleting(),
            terms: Vec::new(),
        }))
    }

    /// The anchors of its anti-affinity, which must stay watched for as long as it is placed.
    pub(super) fn held_anchors(&self) -> BTreeSet<Anchor> {
        anchors::bounded(self.terms.iter().flat_map(Term::anchors).collect())
    }
}

/// What the guards read of a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Node {
    pub(super) labels: LabelMap,
    pub(super) taints: Vec<Value>,
}

/// The pods and nodes that one spread constraint counts.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Population {
    namespace: String,
    pub(super) selector: LabelSelector,
    pub(super) topology_key: String,
    /// A node counts only if it has the keys of all hard constraints of the pod.
    required_keys: Vec<String>,
    /// The pod's node selector and node affinity, if `nodeAffinityPolicy` honors them.
    node_choice: Map<String, Value>,
    /// The pod's tolerations, if `nodeTaintsPolicy` honors taints.
    pub(super) tolerations: Option<Vec<Value>>,
}

impl Population {
    /// As in upstream's filter, a terminating pod does not count, and an empty selector counts no pod.
    pub(super) fn counts(&self, pod: &Footprint) -> bool {
        *pod.namespace == *self.namespace
            && !pod.terminating
            && !self.selector.is_everything()
            && self.selector.matches(&pod.labels)
    }

    pub(super) fn includes(&self, name: &str, node: &Node) -> bool {
        let is_tolerated = |taint: &Value, tolerations: &[Value]| {
            let taint =
                Taint { key: field(taint, "key"), value: field(taint, "value"), effect: field(taint, "effect") };
            taint.effect == "PreferNoSchedule"
                || tolerations.iter().any(|toleration| Toleration::from_json(toleration).tolerates(taint))
        };
        self.required_keys.iter().all(|key| node.labels.contains_key(key))
            && chooses_node(&self.node_choice, name, &node.labels)
            && self.tolerations.as_deref().is_none_or(|all| node.taints.iter().all(|taint| is_tolerated(taint, all)))
    }
}

/// One topology spread constraint with `whenUnsatisfiable: DoNotSchedule`.
#[derive(Clone, Debug)]
pub(super) struct Spread {
    pub(super) population: Population,
    pub(super) max_skew: i64,
    pub(super) min_domains: usize,
}

impl Spread {
    fn of(constraint: &Value, pod: &Object) -> Self {
        let mut node_choice = Map::new();
        if field(constraint, "nodeAffinityPolicy") != "Ignore" {
            node_choice.extend(pod.get("/spec/nodeSelector").map(|own| ("nodeSelector".to_owned(), own.clone())));
            if let Some(affinity) = pod.get("/spec/affinity/nodeAffinity") {
                node_choice.insert("affinity".to_owned(), serde_json::json!({"nodeAffinity": affinity}));
            }
        }
        let honors_taints = field(constraint, "nodeTaintsPolicy") == "Honor";
        let min_domains = constraint["minDomains"].as_u64().unwrap_or(1);
        Self {
            population: Population {
                namespace: super::namespace(pod).to_owned(),
                selector: with_label_keys(constraint, pod),
                topology_key: field(constraint, "topologyKey").to_owned(),
                required_keys: hard_constraints(pod).map(|each| field(each, "topologyKey").to_owned()).collect(),
                node_choice,
                tolerations: honors_taints.then(|| items_at(pod, "/spec/tolerations").to_vec()),
            },
            max_skew: constraint["maxSkew"].as_i64().unwrap_or(1),
            min_domains: usize::try_from(min_domains).unwrap_or(usize::MAX),
        }
    }
}

/// The constraint's selector, narrowed to the pod's own values of `matchLabelKeys`.
fn with_label_keys(constraint: &Value, pod: &Object) -> LabelSelector {
    let own = selector(constraint.get("labelSelector"));
    if own.is_nothing() {
        return own;
    }
    let keys = items(constraint.get("matchLabelKeys")).iter().filter_map(Value::as_str);
    let added = keys.filter_map(|key| Requirement::new(key, Operator::In, vec![pod.label(key)?.to_owned()]).ok());
    LabelSelector::new(own.requirements().iter().cloned().chain(added).collect())
}

/// A pod that is about to be bound.
#[derive(Clone, Debug)]
pub(super) struct Arrival {
    pub(super) name: String,
    pub(super) pod: Footprint,
    pub(super) spreads: Vec<Spread>,
}

impl Arrival {
    pub(super) fn of(pod: &Object) -> Self {
        let spreads = hard_constraints(pod).map(|constraint| Spread::of(constraint, pod)).collect();
        Self { name: pod.name().to_owned(), pod: Footprint::of(pod), spreads }
    }

    pub(super) fn spread_anchors(&self) -> BTreeSet<Anchor> {
        let of_one = |spread: &Spread| {
            anchors::of_selector(Some(std::slice::from_ref(&spread.population.namespace)), &spread.population.selector)
        };
        anchors::bounded(self.spreads.iter().flat_map(of_one).collect())
    }
}
