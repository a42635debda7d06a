//! `autoscaling/v1`, which knows one measure: CPU utilisation. Whatever else `v2` says travels in annotations.

pub(super) mod forms;

use quorate_api::object::Object;
use quorate_api::{codec, schema};
use serde_json::{Value, json};

use super::super::defaulting::{default_value, each, ensure, remove, set, with};
use super::super::display::items;
use super::rules::SOURCES;
use forms::Form;

const PREFIX: &str = "autoscaling.alpha.kubernetes.io/";
const TARGET_CPU: &str = "targetCPUUtilizationPercentage";
const CURRENT_CPU: &str = "currentCPUUtilizationPercentage";

/// A field of `v2` that is an annotation in `v1`.
struct Carried {
    annotation: &'static str,
    part: &'static str,
    field: &'static str,
    form: Form,
}

static CARRIED: [Carried; 4] = [
    Carried { annotation: "metrics", part: "spec", field: "metrics", form: forms::METRICS },
    Carried { annotation: "behavior", part: "spec", field: "behavior", form: forms::BEHAVIOR },
    Carried { annotation: "current-metrics", part: "status", field: "currentMetrics", form: forms::CURRENT_METRICS },
    Carried { annotation: "conditions", part: "status", field: "conditions", form: forms::CONDITIONS },
];

impl Carried {
    /// Upstream ignores an annotation that it cannot decode.
    fn read(&self, scaler: &Object) -> Option<Value> {
        let text = scaler.annotation(&format!("{PREFIX}{}", self.annotation))?;
        // The bound on the objects of a body has not looked into its texts. Each item of a list but one needs a comma.
        if text.matches(',').count() >= codec::MAX_OBJECTS {
            return None;
        }
        let given = serde_json::from_str(text).ok()?;
        let mut alone = json!({self.part: {self.field: self.form.read(&given)}});
        codec::canonicalize(schema::for_version_kind("autoscaling/v2", "HorizontalPodAutoscaler")?, &mut alone).ok()?;
        remove(alone.get_mut(self.part)?, self.field).filter(|value| *value != json!({}))
    }
}

/// They are never stored, through whichever version they come.
pub(super) fn drop_annotations(scaler: &mut Object) {
    for name in CARRIED.iter().map(|carried| carried.annotation).chain(["scale-up-tolerance", "scale-down-tolerance"]) {
        scaler.remove_annotation(&format!("{PREFIX}{name}"));
    }
}

pub(super) fn cpu_target(percent: &Value) -> Value {
    let target = json!({"type": "Utilization", "averageUtilization": percent});
    json!({"type": "Resource", "resource": {"name": "cpu", "target": target}})
}

pub(super) fn to_v2(scaler: &mut Object) {
    for carried in &CARRIED {
        if let Some(value) = carried.read(scaler) {
            set(ensure(scaler.as_map_mut(), carried.part), carried.field, value);
        }
    }
    drop_annotations(scaler);
    let spec = ensure(scaler.as_map_mut(), "spec");
    infer_target_types(spec);
    for rules in spec.get_mut("behavior").and_then(Value::as_object_mut).into_iter().flat_map(|both| both.values_mut())
    {
        // In `v1` policies are required, not defaulted.
        default_value(rules, "policies", json!([]));
    }
    if let Some(percent) = remove(spec, TARGET_CPU) {
        let all = [items(spec.get("metrics")), &[cpu_target(&percent)]].concat();
        set(spec, "metrics", all);
    }
    if let Some(status) = scaler.get_mut("/status")
        && let Some(percent) = remove(status, CURRENT_CPU)
    {
        let cpu = json!({"name": "cpu", "current": {"averageUtilization": percent}});
        default_value(status, "currentMetrics", json!([{"type": "Resource", "resource": cpu}]));
    }
}

pub(super) fn infer_target_types(spec: &mut Value) {
    each(spec, "metrics", |metric| {
        for source in &SOURCES {
            with(metric, source.member, |at| with(at, "target", |target| infer_type(source.kind, target)));
        }
    });
}

/// In `v1` the fields that a target has tell its type.
fn infer_type(source: &str, target: &mut Value) {
    let is_object_average = source == "Object" && target.get("averageValue").is_some();
    if is_object_average && target["value"] == "0" {
        remove(target, "value");
    }
    let kind = match (target.get("averageUtilization"), target.get("value")) {
        (Some(_), _) => "Utilization",
        (None, Some(_)) if !is_object_average => "Value",
        (None, _) => "AverageValue",
    };
    set(target, "type", kind);
}

pub(super) fn from_v2(scaler: &mut Object) {
    drop_annotations(scaler);
    let spec = ensure(scaler.as_map_mut(), "spec");
    if let Some(metrics) = spec.get_mut("metrics").and_then(Value::as_array_mut)
        && let Some(percent) = metrics.iter().find_map(|metric| cpu_utilization(metric, "target"))
    {
        metrics.retain(|metric| cpu_utilization(metric, "target").is_none());
        set(spec, TARGET_CPU, percent);
    }
    if let Some(status) = scaler.get_mut("/status") {
        let measured = items(status.get("currentMetrics"));
        if let Some(percent) = measured.iter().rev().find_map(|metric| cpu_utilization(metric, "current")) {
            set(status, CURRENT_CPU, percent);
        }
        default_value(status, "currentReplicas", 0);
    }
    for Carried { annotation, part, field, form } in &CARRIED {
        if let Some(text) = form.write(scaler.remove(&format!("/{part}/{field}")).as_ref()) {
            scaler.set_annotation(&format!("{PREFIX}{annotation}"), &text);
        }
    }
}

/// `side` is `target` or `current`.
fn cpu_utilization(metric: &Value, side: &str) -> Option<i64> {
    let resource = &metric["resource"];
    resource[side]["averageUtilization"].as_i64().filter(|_| metric["type"] == "Resource" && resource["name"] == "cpu")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back() {
        let v1 = json!({
            "metadata": {"name": "nginx"},
            "spec": {"maxReplicas": 10, "targetCPUUtilizationPercentage": 50},
            "status": {"currentReplicas": 3, "currentCPUUtilizationPercentage": 90},
        });
        let mut scaler = Object::from_value(v1.clone()).unwrap();
        to_v2(&mut scaler);
        assert_eq!(
            scaler.get("/spec/metrics"),
            Some(&json!([{"type": "Resource", "resource": {
                "name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}]))
        );
        from_v2(&mut scaler);
        assert_eq!(scaler.get("/spec"), Some(&v1["spec"]));
        assert_eq!(scaler.get("/status"), Some(&v1["status"]));
    }

    #[test]
    fn an_annotation_holds_no_more_than_a_body() {
        for (more, is_read) in [(1, true), (codec::MAX_OBJECTS, false)] {
            let mut scaler = Object::from_value(json!({"metadata": {"name": "h"}})).unwrap();
            let metrics = vec![r#"{"type":"Pods"}"#; more + 1].join(",");
            scaler.set_annotation(&format!("{PREFIX}metrics"), &format!("[{metrics}]"));
            to_v2(&mut scaler);
            assert_eq!(scaler.get("/spec/metrics").is_some(), is_read);
        }
    }
}
