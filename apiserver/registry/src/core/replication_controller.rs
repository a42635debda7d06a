//! ReplicationController: the first way to keep a number of pods running.

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_api::validate::{name_is_dns_subdomain, name_is_path_segment};
use serde_json::Value;

use super::super::defaulting::{default_value, ensure, with};
use super::super::replicas;
use super::super::rules::{At, Errors};
use super::super::strategy::{Dependents, Strategy};
use super::pod_spec::{defaults, template, warnings};

/// Marks a field that was lost when the object was made from a ReplicaSet.
const NON_CONVERTIBLE: &str = "non-convertible.kubernetes.io";

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    validate_create: |new| Errors::of(new, validate),
    validate_update,
    validate_name: |name, prefix| {
        if prefix { name_is_path_segment(name, true) } else { name_is_dns_subdomain(name, false) }
    },
    // On an update upstream warns of the template that is being replaced.
    warnings: |new, old| warnings::workload(new, old, &warnings::spec_template(old.unwrap_or(new)), true),
    dependents: Dependents::DeletedBut(&["v1"]),
    ..replicas::REPLICATED
};

/// Selector and labels come from the template where they are left out.
fn default(controller: &mut Object) {
    let spec = ensure(controller.as_map_mut(), "spec");
    default_value(spec, "replicas", 1);
    with(spec, "template", defaults::template);
    let template_labels = spec.pointer("/template/metadata/labels").cloned();
    let Some(template_labels) = template_labels.filter(|labels| labels.as_object().is_some_and(|map| !map.is_empty()))
    else {
        return;
    };
    let unset = |value: Option<&Value>| value.and_then(Value::as_object).is_none_or(serde_json::Map::is_empty);
    if unset(spec.get("selector")) {
        super::super::defaulting::set(spec, "selector", template_labels.clone());
    }
    if controller.labels().is_empty() {
        controller.metadata_mut().insert("labels".to_owned(), template_labels);
    }
}

fn validate(controller: &Object, errors: &mut Errors) {
    let spec = At::top(controller, "spec");
    errors.not_negative(&spec.field("minReadySeconds"));
    let selector = spec.field("selector");
    errors.need(&selector);
    errors.not_negative(&spec.field("replicas"));
    let pods = spec.field("template");
    if !pods.is_set() {
        errors.required(&pods, "");
        return;
    }
    let labels = pods.field("metadata").field("labels");
    let matches = selector.entries().all(|(key, value)| labels.key(key).value() == value.value());
    if !matches {
        errors.invalid(&labels, "`selector` does not match template `labels`");
    }
    template::validate(&pods, errors);
    replicas::always_restarting(&pods.field("spec"), "ReplicationController", errors);
}

fn validate_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    errors.ratcheted(new, old, validate);
    let selector = At::top(new, "spec").field("selector");
    for (key, value) in old.annotations().iter().filter(|(key, _)| key.starts_with(NON_CONVERTIBLE)) {
        let Some((_, field)) = key.split_once('/') else { continue };
        if !field.contains("selector") {
            errors.push(FieldError {
                detail: "unknown non-convertible field".to_owned(),
                ..FieldError::not_found(&FieldPath::new(field), value)
            });
        } else if selector.value() != old.get("/spec/selector") {
            errors.invalid(&selector, "cannot update non-convertible selector");
        }
    }
    errors.into_vec()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::testing::{check, pod_spec, row, status_faults, stored, with};
    use super::*;

    fn controller() -> Value {
        json!({
            "apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "rc", "namespace": "default"},
            "spec": {"template": {"metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "c", "image": "busybox:1"}]}}},
        })
    }

    #[test]
    fn selector_and_labels_follow_the_template() {
        assert_eq!(
            stored(&STRATEGY, controller()),
            json!({
                "apiVersion": "v1", "kind": "ReplicationController",
                "metadata": {"name": "rc", "namespace": "default", "labels": {"app": "web"}},
                "spec": {"replicas": 1, "selector": {"app": "web"},
                    "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod_spec()}},
                "status": {"replicas": 0},
            })
        );
    }

    #[test]
    fn controllers_are_judged() {
        check(
            &STRATEGY,
            &controller(),
            &[
                (
                    "/spec/replicas",
                    json!(-1),
                    &["spec.replicas: Invalid value: -1: must be greater than or equal to 0"],
                ),
                (
                    "/spec/selector",
                    json!({"app": "db"}),
                    &[
                        "spec.template.metadata.labels: Invalid value: {\"app\":\"web\"}: `selector` does not match template `labels`",
                    ],
                ),
                (
                    "/spec/template/spec/restartPolicy",
                    json!("Never"),
                    &["spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\""],
                ),
                ("/spec", json!({}), &["spec.selector: Required value", "spec.template: Required value"]),
            ],
        );
        let old = stored(&STRATEGY, controller());
        assert_eq!(
            status_faults(&STRATEGY, &old, json!({"replicas": 1, "readyReplicas": 2})),
            ["status.readyReplicas: Invalid value: 2: cannot be greater than status.replicas"]
        );
    }

    #[test]
    fn rows() {
        let two = with(&stored(&STRATEGY, controller()), "/status", json!({"replicas": 2, "readyReplicas": 1}));
        assert_eq!(
            row(&STRATEGY, two),
            [json!("rc"), json!(1), json!(2), json!(1), json!("10m"), json!("c"), json!("busybox:1"), json!("app=web")]
        );
    }
}
