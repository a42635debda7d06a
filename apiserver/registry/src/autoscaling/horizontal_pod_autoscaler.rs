//! HorizontalPodAutoscaler: keeps a measure near a target by changing how many pods there are.

use jiff::Timestamp;
use quorate_api::object::Object;
use serde_json::{Value, json};

use super::super::defaulting::{default_value, ensure, set};
use super::super::display::{AGE, NAME, NONE, UNKNOWN, age, field, items_at, name, number_at, text, text_at};
use super::super::int_or_percent;
use super::super::strategy::{Column, Conversion, Generation, Strategy};
use super::rules::{self, SOURCES};
use super::v1;

const TARGET_UTILIZATION: i64 = 80;
const SHOWN_METRICS: usize = 2;
const POLICY_PERIOD_SECONDS: i64 = 15;

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    validate_create: |scaler| rules::validate(scaler, None),
    validate_update: |new, old| rules::validate(new, Some(old)),
    validate_status: |new, _| rules::validate_status(new),
    columns: COLUMNS,
    cells,
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

/// Between `autoscaling/v1` and the stored `v2`.
pub(crate) static CONVERSION: Conversion = Conversion { to_storage: v1::to_v2, from_storage: v1::from_v2 };

const COLUMNS: &[Column] = &[
    NAME,
    text("Reference", "What it scales."),
    text("Targets", "The measures, and where they should be."),
    text("MinPods", "The least number of pods."),
    text("MaxPods", "The largest number of pods."),
    text("Replicas", "How many pods there are."),
    AGE,
];

fn cells(scaler: &Object, now: Timestamp) -> Vec<Value> {
    let reference =
        format!("{}/{}", text_at(scaler, "/spec/scaleTargetRef/kind"), text_at(scaler, "/spec/scaleTargetRef/name"));
    vec![
        name(scaler),
        Value::from(reference),
        Value::from(targets(scaler)),
        Value::from(int_or_percent::shown(scaler.get("/spec/minReplicas"), "<unset>")),
        Value::from(number_at(scaler, "/spec/maxReplicas")),
        Value::from(number_at(scaler, "/status/currentReplicas")),
        age(scaler, now),
    ]
}

fn targets(scaler: &Object) -> String {
    let measured = items_at(scaler, "/status/currentMetrics");
    let all: Vec<String> = items_at(scaler, "/spec/metrics")
        .iter()
        .enumerate()
        .map(|(i, metric)| target(metric, measured.get(i)))
        .collect();
    let shown = all.iter().take(SHOWN_METRICS).map(String::as_str).collect::<Vec<_>>().join(", ");
    match all.len() {
        0 => NONE.to_owned(),
        count if count > SHOWN_METRICS => format!("{shown} + {} more...", count - SHOWN_METRICS),
        _ => shown,
    }
}

/// `cpu: 40%/80%`, `17/100 (avg)`.
fn target(metric: &Value, measured: Option<&Value>) -> String {
    let Some(rules::Source { member, .. }) = SOURCES.iter().find(|source| source.kind == field(metric, "type")) else {
        return "<unknown type>".to_owned();
    };
    let spec = metric.get(member).unwrap_or(&Value::Null);
    let wanted = |key: &str| spec.get("target").and_then(|target| target.get(key)).filter(|value| !value.is_null());
    let current = |key: &str| measured?.get(member)?.get("current")?.get(key).filter(|value| !value.is_null());
    let shown = |value: Option<&Value>| int_or_percent::shown(value, UNKNOWN);
    // Upstream prints a nil pointer where a source is measured in another way than it is targeted.
    let missing = if measured.is_some_and(|measured| measured.get(member).is_some()) { "<nil>" } else { UNKNOWN };
    let ratio = |key: &str| format!("{}/{}", int_or_percent::shown(current(key), missing), shown(wanted(key)));
    match *member {
        "resource" | "containerResource" => {
            let resource = field(spec, "name");
            if wanted("averageValue").is_some() {
                return format!("{resource}: {}", ratio("averageValue"));
            }
            let percent = |value: Option<&Value>, otherwise: &str| {
                value.and_then(Value::as_i64).map_or_else(|| otherwise.to_owned(), |percent| format!("{percent}%"))
            };
            let now = percent(current("averageUtilization"), UNKNOWN);
            format!("{resource}: {now}/{}", percent(wanted("averageUtilization"), "<auto>"))
        }
        "pods" => ratio("averageValue"),
        _ if wanted("averageValue").is_some() => {
            format!("{}/{} (avg)", shown(current("averageValue")), shown(wanted("averageValue")))
        }
        _ => ratio("value"),
    }
}

fn default(scaler: &mut Object) {
    v1::drop_annotations(scaler);
    let spec = ensure(scaler.as_map_mut(), "spec");
    default_value(spec, "minReplicas", 1);
    if spec.get("metrics").and_then(Value::as_array).is_none_or(Vec::is_empty) {
        set(spec, "metrics", vec![v1::cpu_target(&TARGET_UTILIZATION.into())]);
    }
    let Some(behavior) = spec.get_mut("behavior").and_then(Value::as_object_mut) else { return };
    let policy = |kind: &str, value: i64| json!({"type": kind, "value": value, "periodSeconds": POLICY_PERIOD_SECONDS});
    let all = policy("Percent", 100);
    for (direction, policies) in [("scaleUp", json!([policy("Pods", 4), all])), ("scaleDown", json!([all]))] {
        let rules = ensure(behavior, direction);
        default_value(rules, "selectPolicy", "Max");
        default_value(rules, "policies", policies);
    }
    // The window for scaling down is a setting of the controller.
    default_value(ensure(behavior, "scaleUp"), "stabilizationWindowSeconds", 0);
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{check, row, stored, with};
    use super::*;

    fn scaler() -> Value {
        json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "web"},
            "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 5},
        })
    }

    #[test]
    fn the_processor_is_watched_unless_told_otherwise() {
        let spec = stored(&STRATEGY, scaler())["spec"].clone();
        assert_eq!(spec["minReplicas"], 1);
        assert_eq!(
            spec["metrics"],
            json!([{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}}}])
        );
    }

    #[test]
    fn scalers_are_judged() {
        check(
            &STRATEGY,
            &scaler(),
            &[
                (
                    "/spec/minReplicas",
                    json!(0),
                    &[
                        "spec.metrics: Forbidden: must specify at least one Object or External metric to support scaling to zero replicas",
                    ],
                ),
                (
                    "/spec/minReplicas",
                    json!(6),
                    &["spec.maxReplicas: Invalid value: 5: must be greater than or equal to `minReplicas`"],
                ),
                ("/spec/scaleTargetRef/name", json!(""), &["spec.scaleTargetRef.name: Required value"]),
                (
                    "/spec/metrics",
                    json!([{"type": "Resource"}]),
                    &[
                        "spec.metrics[0].resource: Required value: must populate information for the given metric source",
                    ],
                ),
            ],
        );
    }

    #[test]
    fn a_row() {
        let measured = json!({"currentReplicas": 2, "currentMetrics": [
            {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 90}}},
        ]});
        let cells = row(&STRATEGY, with(&stored(&STRATEGY, scaler()), "/status", measured));
        assert_eq!(json!(cells), json!(["web", "Deployment/web", "cpu: 90%/80%", "1", 5, 2, "10m"]));
    }
}
