//! PodDisruptionBudget: how many of some pods may be away at once.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::super::display::{AGE, NAME, age, integer, name, number_at, text};
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Generation, Strategy};
use super::super::{conditions, int_or_percent, selectors};

const EVICTION_POLICIES: &[&str] = &["AlwaysAllow", "IfHealthyBudget"];
/// The key by which upstream tells an empty selector of `v1beta1`, which matches nothing, from one of `v1`.
const EMPTY_SELECTOR_MARK: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
const NOT_SET: &str = "N/A";

pub(crate) static STRATEGY: Strategy = Strategy {
    prepare_create: drop_stray_mark,
    prepare_update: |new, old| {
        if new.get("/spec/selector") != old.get("/spec/selector") {
            drop_stray_mark(new);
        }
    },
    validate_name: names::name_is_path_segment,
    validate_create,
    validate_update: |new, _| validate_create(new),
    validate_status: |new, _| {
        let mut errors = Errors::default();
        let status = At::top(new, "status");
        conditions::validate(&status.field("conditions"), &mut errors);
        for count in ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"] {
            errors.not_negative(&status.field(count));
        }
        errors.into_vec()
    },
    columns: COLUMNS,
    cells,
    allow_unconditional_update: false,
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Min Available", "How many pods must be there."),
    text("Max Unavailable", "How many pods may be away."),
    integer("Allowed Disruptions", "How many pods may go now."),
    AGE,
];

fn cells(budget: &Object, now: Timestamp) -> Vec<Value> {
    vec![
        name(budget),
        Value::from(int_or_percent::shown(budget.get("/spec/minAvailable"), NOT_SET)),
        Value::from(int_or_percent::shown(budget.get("/spec/maxUnavailable"), NOT_SET)),
        Value::from(number_at(budget, "/status/disruptionsAllowed")),
        age(budget, now),
    ]
}

fn validate_create(budget: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(budget, "spec");
    let bounds = ["minAvailable", "maxUnavailable"].map(|field| spec.field(field));
    if bounds.iter().all(At::is_set) {
        errors.invalid_as(
            &spec,
            "policy.PodDisruptionBudgetSpec",
            "minAvailable and maxUnavailable cannot be both set",
        );
    }
    for bound in &bounds {
        int_or_percent::not_negative(bound, &mut errors);
        int_or_percent::at_most_all(bound, &mut errors);
    }
    selectors::label_selector(&spec.field("selector"), &mut errors);
    errors.if_set_one_of(&spec.field("unhealthyPodEvictionPolicy"), EVICTION_POLICIES);
    errors.into_vec()
}

/// The mark means something only as the whole selector.
fn drop_stray_mark(budget: &mut Object) {
    let Some(selector) = budget.get_mut("/spec/selector") else { return };
    if *selector != json!({"matchExpressions": [{"key": EMPTY_SELECTOR_MARK, "operator": "Exists"}]})
        && let Some(expressions) = selector.get_mut("matchExpressions").and_then(Value::as_array_mut)
    {
        expressions.retain(|expression| expression["key"] != EMPTY_SELECTOR_MARK);
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{check, row, stored, with};
    use super::*;

    fn budget() -> Value {
        json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": "nginx", "namespace": "default"},
            "spec": {"minAvailable": 3, "selector": {"matchLabels": {"app": "nginx"}}},
        })
    }

    #[test]
    fn budgets_are_judged_and_shown() {
        let stored = stored(&STRATEGY, budget());
        assert_eq!(stored["spec"], budget()["spec"]);
        let shown = with(&stored, "/status", json!({"disruptionsAllowed": 1}));
        assert_eq!(row(&STRATEGY, shown), [json!("nginx"), json!("3"), json!("N/A"), json!(1), json!("10m")]);
        check(
            &STRATEGY,
            &budget(),
            &[
                (
                    "/spec",
                    json!({"minAvailable": 1, "maxUnavailable": "150%"}),
                    &[
                        "spec: Invalid value: {\"MinAvailable\":1,\"Selector\":null,\"MaxUnavailable\":\"150%\",\"UnhealthyPodEvictionPolicy\":null}: minAvailable and maxUnavailable cannot be both set",
                        "spec.maxUnavailable: Invalid value: \"150%\": must not be greater than 100%",
                    ],
                ),
                (
                    "/spec/unhealthyPodEvictionPolicy",
                    json!("Never"),
                    &[
                        "spec.unhealthyPodEvictionPolicy: Unsupported value: \"Never\": supported values: \"AlwaysAllow\", \"IfHealthyBudget\"",
                    ],
                ),
            ],
        );
    }
}
