//! StatefulSet: numbered pods, each with its own name and volumes.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::super::core::persistent_volume_claim;
use super::super::core::pod_spec::{defaults, template, warnings};
use super::super::defaulting::{self, default_text, default_value, each, ensure, remove, text as text_of, with};
use super::super::display::{AGE, CONTAINERS, IMAGES, NAME, age, containers_and_images, name, number_at, text};
use super::super::rules::{At, Errors, IMMUTABLE};
use super::super::strategy::{Column, Dependents, Generation, Strategy};
use super::super::{int_or_percent, replicas};

const HISTORY_LIMIT: i64 = 10;
const RETENTIONS: &[&str] = &["Retain", "Delete"];
const KEEPS_ALL_HISTORY: &str =
    "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended";
const COUNTS: replicas::Counts = replicas::Counts {
    not_negative: &[
        "replicas",
        "readyReplicas",
        "currentReplicas",
        "updatedReplicas",
        "availableReplicas",
        "observedGeneration",
        "collisionCount",
    ],
    parts: &["readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"],
    ready: "status.readyReplicas",
};

/// How much of a spec is validated: what was stored under looser rules must not block updates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Mutable,
    MutableButPodSpec,
}

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    prepare_create: |set| {
        set.as_map_mut().insert("status".to_owned(), json!({"replicas": 0, "availableReplicas": 0}));
    },
    validate_create: |set| validate(set, Scope::All).into_vec(),
    validate_update,
    validate_name: names::name_is_dns_label,
    warnings: warn,
    validate_status: |new, old| COUNTS.validate(new, old),
    columns: COLUMNS,
    cells,
    generation: Generation::OnSpecChange,
    dependents: Dependents::DeletedBut(&["apps/v1alpha1", "apps/v1beta1", "apps/v1beta2"]),
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[NAME, text("Ready", "How many pods are ready, of how many."), AGE, CONTAINERS, IMAGES];

fn cells(set: &Object, now: Timestamp) -> Vec<Value> {
    let [containers, images] = containers_and_images(set, "/spec/template/spec");
    let ready = format!("{}/{}", number_at(set, "/status/readyReplicas"), number_at(set, "/spec/replicas"));
    vec![name(set), Value::from(ready), age(set, now), containers, images]
}

fn default(set: &mut Object) {
    let spec = ensure(set.as_map_mut(), "spec");
    default_text(spec, "podManagementPolicy", "OrderedReady");
    default_value(spec, "replicas", 1);
    default_value(spec, "revisionHistoryLimit", HISTORY_LIMIT);
    each(spec, "volumeClaimTemplates", |claim| {
        defaulting::set(claim, "apiVersion", "v1");
        defaulting::set(claim, "kind", "PersistentVolumeClaim");
        persistent_volume_claim::default_fields(claim);
    });
    let Some(fields) = spec.as_object_mut() else { return };
    let strategy = ensure(fields, "updateStrategy");
    if text_of(strategy, "type").is_empty() {
        defaulting::set(strategy, "type", "RollingUpdate");
        default_value(strategy, "rollingUpdate", json!({}));
    }
    if text_of(strategy, "type") == "RollingUpdate" {
        with(strategy, "rollingUpdate", |rolling| {
            default_value(rolling, "partition", 0);
            default_value(rolling, "maxUnavailable", 1);
        });
    }
    let retention = ensure(fields, "persistentVolumeClaimRetentionPolicy");
    default_text(retention, "whenDeleted", "Retain");
    default_text(retention, "whenScaled", "Retain");
    defaults::template(ensure(fields, "template"));
}

fn validate(set: &Object, scope: Scope) -> Errors {
    let mut errors = Errors::default();
    let spec = At::top(set, "spec");
    let policy = spec.field("podManagementPolicy");
    if errors.need(&policy) && !matches!(policy.text(), "OrderedReady" | "Parallel") {
        errors.invalid(&policy, "must be 'OrderedReady' or 'Parallel'");
    }
    update_strategy(&spec.field("updateStrategy"), &mut errors);
    let retention = spec.field("persistentVolumeClaimRetentionPolicy");
    for field in ["whenDeleted", "whenScaled"] {
        errors.if_set_one_of(&retention.field(field), RETENTIONS);
    }
    if scope == Scope::All {
        for claim in spec.field("volumeClaimTemplates").items() {
            persistent_volume_claim::validate_spec(&claim.field("spec"), &mut errors);
        }
    }
    for field in [spec.field("replicas"), spec.field("minReadySeconds"), spec.field("ordinals").field("start")] {
        errors.not_negative(&field);
    }
    let service = spec.field("serviceName");
    if scope == Scope::All && !service.is_empty() {
        errors.invalid_each(&service, names::dns1123_label(service.text()));
    }
    replicas::selector(&spec, "statefulset", &mut errors);
    let pods = spec.field("template");
    if replicas::template_labels(&spec, &mut errors) {
        if scope == Scope::MutableButPodSpec {
            template::metadata(&pods, &mut errors);
        } else {
            template::validate(&At::with_path(Some(&effective_template(&spec)), pods.path().clone()), &mut errors);
        }
    } else {
        errors.invalid_as(&spec.field("selector"), replicas::SELECTOR_TYPE, "");
    }
    replicas::always_restarting(&pods.field("spec"), "StatefulSet", &mut errors);
    errors
}

/// The template as the controller uses it: each claim is a volume, and the host's names are overwritten.
fn effective_template(spec: &At<'_>) -> Value {
    let template = spec.field("template");
    let claims = spec.field("volumeClaimTemplates").items();
    let claims: BTreeSet<&str> = claims.map(|claim| claim.field("metadata").field("name").text()).collect();
    let claimed = claims.iter().map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    let own = template.field("spec").field("volumes").items();
    let own = own.filter(|volume| !claims.contains(volume.field("name").text()));
    let volumes: Value = claimed.chain(own.filter_map(|volume| volume.value().cloned())).collect();
    let mut effective = template.value().cloned().unwrap_or_default();
    with(&mut effective, "spec", |pod| {
        remove(pod, "hostname");
        remove(pod, "subdomain");
        defaulting::set(pod, "volumes", volumes);
    });
    effective
}

fn warn(new: &Object, old: Option<&Object>) -> Vec<String> {
    let mut all = warnings::workload(new, old, &warnings::spec_template(new), false);
    let spec = At::top(new, "spec");
    for claim in spec.field("volumeClaimTemplates").items() {
        // Upstream's paths differ between create and update, and neither is the field's.
        let path = if old.is_some() { claim.field("Spec") } else { claim.clone() };
        all.extend(persistent_volume_claim::spec_warnings(&claim.field("spec").filed_under(&path)));
    }
    if spec.field("revisionHistoryLimit").number() < 0 {
        all.push(KEEPS_ALL_HISTORY.to_owned());
    }
    all
}

fn update_strategy(at: &At<'_>, errors: &mut Errors) {
    let rolling = at.field("rollingUpdate");
    match at.field("type").text() {
        "OnDelete" if rolling.is_set() => {
            errors.invalid_as(
                &rolling,
                "apps.RollingUpdateStatefulSetStrategy",
                "only allowed for updateStrategy 'RollingUpdate'",
            );
        }
        "OnDelete" => {}
        "RollingUpdate" => {
            errors.not_negative(&rolling.field("partition"));
            let unavailable = rolling.field("maxUnavailable");
            int_or_percent::not_negative(&unavailable, errors);
            if unavailable.is_set() && int_or_percent::magnitude(&unavailable) == 0 {
                errors.invalid(&unavailable, "cannot be 0");
            }
            int_or_percent::at_most_all(&unavailable, errors);
        }
        _ => errors.invalid_as(at, "apps.StatefulSetUpdateStrategy", "must be 'RollingUpdate' or 'OnDelete'"),
    }
}

fn validate_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = validate(new, Scope::Mutable);
    if !errors.is_empty() && !validate(old, Scope::Mutable).is_empty() {
        errors = validate(new, Scope::MutableButPodSpec);
    }
    replicas::fixed_selector(new, old, &mut errors);
    let both = |field: &str| [new, old].map(|set| At::top(set, "spec").field(field));
    let [claims, before] = both("volumeClaimTemplates");
    let [now, before] = [&claims, &before].map(untyped);
    if now != before {
        errors.invalid_as(&At::with_path(Some(&now), claims.path().clone()), "[]core.PersistentVolumeClaim", IMMUTABLE);
    }
    for [now, before] in ["serviceName", "podManagementPolicy"].map(both) {
        if now.text() != before.text() {
            errors.invalid_value(&now, now.text(), IMMUTABLE);
        }
    }
    errors.into_vec()
}

fn untyped(claims: &At<'_>) -> Value {
    let mut claims = claims.value().cloned().unwrap_or_default();
    for claim in claims.as_array_mut().into_iter().flatten() {
        remove(claim, "apiVersion");
        remove(claim, "kind");
    }
    claims
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{check, check_update, pod_spec, row, stored};
    use super::*;

    fn set() -> Value {
        json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "web", "namespace": "default"},
            "spec": {
                "serviceName": "web",
                "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}},
                    "spec": {"containers": [{"name": "c", "image": "busybox:1"}]}},
                "volumeClaimTemplates": [{"metadata": {"name": "www"}, "spec": {
                    "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}],
            },
        })
    }

    #[test]
    fn the_shortest_set_is_filled_in() {
        let stored = stored(&STRATEGY, set());
        assert_eq!(
            stored,
            json!({
                "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "web", "namespace": "default"},
                "spec": {
                    "serviceName": "web",
                    "podManagementPolicy": "OrderedReady",
                    "replicas": 1,
                    "revisionHistoryLimit": 10,
                    "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
                    "selector": {"matchLabels": {"app": "web"}},
                    "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod_spec()},
                    "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}},
                    "volumeClaimTemplates": [{
                        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "www"},
                        "spec": {"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem",
                            "resources": {"requests": {"storage": "1Gi"}}},
                        "status": {"phase": "Pending"},
                    }],
                },
                "status": {"replicas": 0, "availableReplicas": 0},
            })
        );
        assert_eq!(row(&STRATEGY, stored), ["web", "0/1", "10m", "c", "busybox:1"]);
    }

    #[test]
    fn sets_are_judged() {
        check(
            &STRATEGY,
            &set(),
            &[
                (
                    "/spec/podManagementPolicy",
                    json!("Chaos"),
                    &["spec.podManagementPolicy: Invalid value: \"Chaos\": must be 'OrderedReady' or 'Parallel'"],
                ),
                (
                    "/spec/updateStrategy/rollingUpdate",
                    json!({"partition": -1}),
                    &[
                        "spec.updateStrategy.rollingUpdate.partition: Invalid value: -1: must be greater than or equal to 0",
                    ],
                ),
            ],
        );
        check_update(
            &STRATEGY,
            &set(),
            &[
                ("/spec/replicas", json!(3), &[]),
                ("/spec/serviceName", json!("db"), &["spec.serviceName: Invalid value: \"db\": field is immutable"]),
            ],
        );
    }
}
