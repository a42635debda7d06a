//! What controllers of replicated pods have in common.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::{Object, StringMap};
use quorate_api::selector::LabelSelector;
use serde_json::{Value, json};

use super::core::pod_spec::{template, warnings};
use super::display::{
    AGE, CONTAINERS, IMAGES, NAME, SELECTOR, age, containers_and_images, integer, name, number_at, selector_of,
};
use super::printed::printed;
use super::rules::{At, Errors};
use super::selectors;
use super::strategy::{Column, Generation, Strategy};

/// What keeps a number of pods of one template running, whatever it is called: replica sets and replication
/// controllers differ in how they select.
pub(crate) const REPLICATED: Strategy = Strategy {
    prepare_create: |set| {
        set.as_map_mut().insert("status".to_owned(), json!({"replicas": 0}));
    },
    warnings: |new, old| warnings::workload(new, old, &warnings::spec_template(new), true),
    validate_status: |new, old| COUNTS.validate(new, old),
    columns: COLUMNS,
    cells,
    field_labels: |set| vec![("status.replicas", number_at(set, "/status/replicas").to_string())],
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

/// The type by which messages print a selector.
pub(crate) const SELECTOR_TYPE: &str = "*meta.LabelSelector";

const COLUMNS: &[Column] = &[
    NAME,
    integer("Desired", "How many pods there should be."),
    integer("Current", "How many pods there are."),
    integer("Ready", "How many of them are ready."),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

fn cells(set: &Object, now: Timestamp) -> Vec<Value> {
    let [containers, images] = containers_and_images(set, "/spec/template/spec");
    vec![
        name(set),
        Value::from(number_at(set, "/spec/replicas")),
        Value::from(number_at(set, "/status/replicas")),
        Value::from(number_at(set, "/status/readyReplicas")),
        age(set, now),
        containers,
        images,
        Value::from(selector_of(set.get("/spec/selector"))),
    ]
}

/// Pods that a controller keeps running restart always and have no deadline.
pub(crate) fn always_restarting(pod_spec: &At<'_>, owner: &str, errors: &mut Errors) {
    let policy = pod_spec.field("restartPolicy");
    if policy.text() != "Always" {
        errors.not_supported(&policy, &["Always"]);
    }
    let deadline = pod_spec.field("activeDeadlineSeconds");
    if deadline.is_set() {
        errors.forbidden(&deadline, format!("activeDeadlineSeconds in {owner} is not Supported"));
    }
}

/// The counts in the status of a workload, each list in the order of its errors.
#[derive(Debug)]
pub(crate) struct Counts {
    pub(crate) not_negative: &'static [&'static str],
    /// Those that count some of `replicas`.
    pub(crate) parts: &'static [&'static str],
    /// What messages call `readyReplicas`, which bounds `availableReplicas`.
    pub(crate) ready: &'static str,
}

const COUNTS: Counts = Counts {
    not_negative: &[
        "replicas",
        "fullyLabeledReplicas",
        "readyReplicas",
        "availableReplicas",
        "observedGeneration",
        "terminatingReplicas",
    ],
    parts: &["fullyLabeledReplicas", "readyReplicas", "availableReplicas"],
    ready: "readyReplicas",
};

impl Counts {
    pub(crate) fn validate(&self, new: &Object, old: &Object) -> Vec<FieldError> {
        let mut errors = Errors::default();
        let status = At::top(new, "status");
        for count in self.not_negative {
            errors.not_negative(&status.field(count));
        }
        let bounds = self.parts.iter().map(|part| (*part, "replicas", "status.replicas"));
        for (part, whole, called) in bounds.chain([("availableReplicas", "readyReplicas", self.ready)]) {
            let part = status.field(part);
            if part.number() > status.field(whole).number() {
                errors.invalid_value(&part, part.number(), format!("cannot be greater than {called}"));
            }
        }
        let collisions = status.field("collisionCount");
        if collisions.integer() < At::top(old, "status").field("collisionCount").integer() {
            errors.invalid_value(&collisions, collisions.number(), "cannot be decremented");
        }
        errors.into_vec()
    }
}

/// The selector of a controller: present, not empty, and fitting the labels of its own template.
pub(crate) fn selector(spec: &At<'_>, owner: &str, errors: &mut Errors) {
    let selector = spec.field("selector");
    if !selector.is_set() {
        return errors.required(&selector, "");
    }
    selectors::label_selector(&selector, errors);
    if selectors::is_empty_selector(&selector) {
        errors.invalid(&selector, format!("empty selector is invalid for {owner}"));
    }
}

/// The template, in the words of a ReplicaSet, which the kinds built on it share.
pub(crate) fn template(spec: &At<'_>, owner: &str, errors: &mut Errors) {
    let pods = spec.field("template");
    if !template_labels(spec, errors) {
        return errors.invalid_as(&spec.field("selector"), SELECTOR_TYPE, "invalid label selector");
    }
    template::validate(&pods, errors);
    always_restarting(&pods.field("spec"), owner, errors);
}

/// The selector matches the template; an absent one matches nothing. Answers whether the selector can be parsed.
pub(crate) fn template_labels(spec: &At<'_>, errors: &mut Errors) -> bool {
    let Ok(selector) = LabelSelector::from_json(spec.field("selector").value()) else { return false };
    let labels = spec.field("template").field("metadata").field("labels");
    if !selector.matches(&StringMap::new(labels.value())) {
        errors.invalid(&labels, "`selector` does not match template `labels`");
    }
    true
}

/// Which pods belong to a controller never changes.
pub(crate) fn fixed_selector(new: &Object, old: &Object, errors: &mut Errors) {
    errors.immutable_as(
        &At::top(new, "spec").field("selector"),
        &At::top(old, "spec").field("selector"),
        SELECTOR_TYPE,
    );
}

/// An update strategy of an unknown type, which upstream reports with the whole strategy as the value.
pub(crate) fn unknown_strategy(strategy: &At<'_>, go_type: &str, types: &[&str], errors: &mut Errors) {
    errors.push(
        FieldError::not_supported(strategy.path(), Value::Null, types).showing(printed(go_type, strategy.value())),
    );
}
