//! DaemonSet: one pod on each node.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::numerals;
use quorate_api::object::Object;
use serde_json::{Value, json};

use super::super::core::pod_spec::{defaults, template, warnings};
use super::super::defaulting::{default_text, default_value, ensure, text as text_of};
use super::super::display::{
    AGE, CONTAINERS, IMAGES, NAME, SELECTOR, age, containers_and_images, integer, label_selector, labels, name,
    number_at, text,
};
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Dependents, Generation, Strategy};
use super::super::{int_or_percent, replicas, selectors};

const HISTORY_LIMIT: i64 = 10;
const TYPES: &[&str] = &["RollingUpdate", "OnDelete"];

/// How often the template has changed, for those who still read it.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

fn template_generation(set: &Object) -> Result<i64, String> {
    set.annotation(TEMPLATE_GENERATION).map_or(Ok(0), |text| numerals::integer("ParseInt", text))
}

/// Whatever the client sent, the count goes on from the stored one.
fn count_template_change(new: &mut Object, old: &Object) {
    let is_changed = new.get("/spec/template") != old.get("/spec/template");
    let generation = template_generation(old).unwrap_or_default().saturating_add(is_changed.into());
    new.set_annotation(TEMPLATE_GENERATION, &generation.to_string());
}

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    prepare_create: |set| {
        let status = json!({
            "currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0,
        });
        set.as_map_mut().insert("status".to_owned(), status);
        let generation = template_generation(set).unwrap_or_default().max(1);
        set.set_annotation(TEMPLATE_GENERATION, &generation.to_string());
    },
    prepare_update: count_template_change,
    prepare_status: count_template_change,
    unconvertible: |set| template_generation(set).err(),
    validate_create,
    validate_update,
    warnings: |new, old| match old {
        Some(old) if template_generation(old) == template_generation(new) => Vec::new(),
        _ => warnings::workload(new, old, &warnings::spec_template(new), false),
    },
    validate_status: |new, old| COUNTS.validate(new, old),
    columns: COLUMNS,
    cells,
    generation: Generation::OnSpecChange,
    dependents: Dependents::DeletedBut(&["extensions/v1beta1", "apps/v1beta2"]),
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    integer("Desired", "How many nodes should run its pod."),
    integer("Current", "How many of them do."),
    integer("Ready", "On how many the pod is ready."),
    integer("Up-to-date", "On how many the pod has the newest template."),
    integer("Available", "On how many the pod has been ready for long enough."),
    text("Node Selector", "Which nodes it is for."),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

fn cells(set: &Object, now: Timestamp) -> Vec<Value> {
    let [containers, images] = containers_and_images(set, "/spec/template/spec");
    let count = |field: &str| Value::from(number_at(set, &format!("/status/{field}")));
    vec![
        name(set),
        count("desiredNumberScheduled"),
        count("currentNumberScheduled"),
        count("numberReady"),
        count("updatedNumberScheduled"),
        count("numberAvailable"),
        Value::from(labels(set.get("/spec/template/spec/nodeSelector"))),
        age(set, now),
        containers,
        images,
        Value::from(label_selector(set.get("/spec/selector"))),
    ]
}

fn default(set: &mut Object) {
    // Upstream's conversion always writes the annotation, so the writer becomes its manager.
    if set.annotation(TEMPLATE_GENERATION).is_none() {
        set.set_annotation(TEMPLATE_GENERATION, "0");
    }
    let spec = ensure(set.as_map_mut(), "spec");
    default_value(spec, "revisionHistoryLimit", HISTORY_LIMIT);
    let Some(fields) = spec.as_object_mut() else { return };
    let strategy = ensure(fields, "updateStrategy");
    default_text(strategy, "type", "RollingUpdate");
    if text_of(strategy, "type") == "RollingUpdate"
        && let Some(strategy) = strategy.as_object_mut()
    {
        let rolling = ensure(strategy, "rollingUpdate");
        default_value(rolling, "maxUnavailable", 1);
        default_value(rolling, "maxSurge", 0);
    }
    defaults::template(ensure(fields, "template"));
}

fn validate_create(set: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(set, "spec");
    let (selector, pods) = (spec.field("selector"), spec.field("template"));
    selectors::label_selector(&selector, &mut errors);
    replicas::template_labels(&spec, &mut errors);
    if selector.is_set() && selectors::is_empty_selector(&selector) {
        errors.invalid(&selector, "empty selector is invalid for daemonset");
    }
    template::validate(&pods, &mut errors);
    replicas::always_restarting(&pods.field("spec"), "DaemonSet", &mut errors);
    errors.not_negative(&spec.field("minReadySeconds"));
    update_strategy(&spec.field("updateStrategy"), &mut errors);
    errors.not_negative(&spec.field("revisionHistoryLimit"));
    errors.into_vec()
}

fn update_strategy(at: &At<'_>, errors: &mut Errors) {
    let rolling = at.field("rollingUpdate");
    match at.field("type").text() {
        "OnDelete" => {}
        "RollingUpdate" if !rolling.is_set() => errors.required(&rolling, ""),
        "RollingUpdate" => {
            let (fewer, more) = (rolling.field("maxUnavailable"), rolling.field("maxSurge"));
            for rule in [int_or_percent::not_negative, int_or_percent::at_most_all] {
                rule(&fewer, errors);
                rule(&more, errors);
            }
            match (int_or_percent::magnitude(&fewer) != 0, int_or_percent::magnitude(&more) != 0) {
                (true, true) => errors.invalid(&more, "may not be set when maxUnavailable is non-zero"),
                (false, false) => errors.required(&fewer, "cannot be 0 when maxSurge is 0"),
                (true, false) | (false, true) => {}
            }
        }
        _ => replicas::unknown_strategy(at, "apps.DaemonSetUpdateStrategy", TYPES, errors),
    }
}

fn validate_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    replicas::fixed_selector(new, old, &mut errors);
    errors.extend(validate_create(new));
    errors.into_vec()
}

const COUNTS: replicas::Counts = replicas::Counts {
    not_negative: &[
        "currentNumberScheduled",
        "numberMisscheduled",
        "desiredNumberScheduled",
        "numberReady",
        "observedGeneration",
        "updatedNumberScheduled",
        "numberAvailable",
        "numberUnavailable",
        "collisionCount",
    ],
    parts: &[],
    ready: "numberReady",
};

#[cfg(test)]
mod tests {
    use super::super::super::testing::{check, check_update, pod_spec, row, stored, with};
    use super::*;

    fn agent() -> Value {
        json!({
            "apiVersion": "apps/v1", "kind": "DaemonSet",
            "metadata": {"name": "agent"},
            "spec": {
                "selector": {"matchLabels": {"app": "a"}},
                "template": {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [{"name": "c", "image": "busybox:1"}]}},
            },
        })
    }

    #[test]
    fn changes_of_the_template_are_counted() {
        let old = with(&agent(), "/metadata/annotations", json!({TEMPLATE_GENERATION: "3"}));
        let generation = |new: Value| {
            let mut new = Object::try_from(new).unwrap();
            (STRATEGY.prepare_update)(&mut new, &Object::try_from(old.clone()).unwrap());
            new.annotation(TEMPLATE_GENERATION).map(str::to_owned)
        };
        assert_eq!(generation(agent()).as_deref(), Some("3"));
        let changed = with(&agent(), "/spec/template/metadata/labels/more", json!("x"));
        assert_eq!(generation(changed).as_deref(), Some("4"));
    }

    #[test]
    fn an_agent_in_full() {
        assert_eq!(
            stored(&STRATEGY, agent()),
            json!({
                "apiVersion": "apps/v1", "kind": "DaemonSet",
                "metadata": {"name": "agent", "annotations": {TEMPLATE_GENERATION: "1"}},
                "spec": {
                    "revisionHistoryLimit": 10,
                    "selector": {"matchLabels": {"app": "a"}},
                    "template": {"metadata": {"labels": {"app": "a"}}, "spec": pod_spec()},
                    "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}},
                },
                "status": {
                    "currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0,
                },
            })
        );
    }

    #[test]
    fn daemon_sets_are_judged() {
        check(
            &STRATEGY,
            &agent(),
            &[
                (
                    "/spec/template/metadata/labels/app",
                    json!("b"),
                    &[
                        "spec.template.metadata.labels: Invalid value: {\"app\":\"b\"}: `selector` does not match template `labels`",
                    ],
                ),
                (
                    "/spec/template/spec/restartPolicy",
                    json!("Never"),
                    &["spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\""],
                ),
                (
                    "/spec/updateStrategy",
                    json!({"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 0}}),
                    &[
                        "spec.updateStrategy.rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0",
                    ],
                ),
                (
                    "/spec/updateStrategy",
                    json!({"type": "Never"}),
                    &[
                        "spec.updateStrategy: Unsupported value: {\"Type\":\"Never\",\"RollingUpdate\":null}: supported values: \"RollingUpdate\", \"OnDelete\"",
                    ],
                ),
            ],
        );
        let moved = with(&agent(), "/spec/template/metadata/labels", json!({"app": "a", "tier": "b"}));
        check_update(
            &STRATEGY,
            &moved,
            &[(
                "/spec/selector/matchLabels",
                json!({"tier": "b"}),
                &["spec.selector: Invalid value: {\"matchLabels\":{\"tier\":\"b\"}}: field is immutable"],
            )],
        );
    }

    #[test]
    fn a_row() {
        let set = with(&stored(&STRATEGY, agent()), "/status/desiredNumberScheduled", json!(3));
        let set = with(&set, "/spec/template/spec/nodeSelector", json!({"disk": "ssd"}));
        assert_eq!(
            row(&STRATEGY, set),
            ["agent", "3", "0", "0", "0", "0", "disk=ssd", "10m", "c", "busybox:1", "app=a"].map(cell)
        );
    }

    fn cell(text: &str) -> Value {
        text.parse::<i64>().map_or_else(|_| Value::from(text), Value::from)
    }
}
