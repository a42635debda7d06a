use serde_json::{Map, Value, json};

use super::Story;
use crate::codec::{MAX_FINDING_BYTES, MAX_STRICT_FINDINGS};

#[test]
fn what_is_no_longer_applied_goes_unless_somebody_else_owns_it() {
    let mut story = Story::config_map();
    story.apply("a", json!({"metadata": {"name": "m"}, "data": {"x": "1", "y": "1", "z": "1"}})).unwrap();
    story.apply("b", json!({"metadata": {"name": "m"}, "data": {"y": "1"}})).unwrap();
    story.update("u", json!({"metadata": {"name": "m"}, "data": {"x": "1", "y": "1", "z": "1", "w": "1"}}));
    assert_eq!(
        story.owners(),
        "b Apply - {\"f:data\":{\"f:y\":{}}}\n\
         a Apply 01 {\"f:data\":{\"f:x\":{},\"f:y\":{},\"f:z\":{}}}\n\
         u Update 03 {\"f:data\":{\"f:w\":{}}}\n"
    );
    story.apply("a", json!({"metadata": {"name": "m"}, "data": {"z": "1"}})).unwrap();
    assert_eq!(story.content(), json!({"metadata": {"name": "m"}, "data": {"y": "1", "z": "1", "w": "1"}}));
    assert_eq!(
        story.owners(),
        "b Apply - {\"f:data\":{\"f:y\":{}}}\n\
         a Apply 04 {\"f:data\":{\"f:z\":{}}}\n\
         u Update 03 {\"f:data\":{\"f:w\":{}}}\n"
    );
    // An applier of nothing manages nothing.
    story.apply("b", json!({"metadata": {"name": "m"}})).unwrap();
    assert_eq!(story.content(), json!({"metadata": {"name": "m"}, "data": {"z": "1", "w": "1"}}));
    assert!(!story.owners().contains("b Apply"));
}

#[test]
fn a_field_goes_with_the_last_of_its_parts() {
    let mut story = Story::config_map();
    story.apply("a", json!({"metadata": {"name": "m", "labels": {"l": "1"}}, "data": {"x": "1"}})).unwrap();
    story.apply("a", json!({"metadata": {"name": "m"}})).unwrap();
    assert_eq!(story.content(), json!({"metadata": {"name": "m"}}));
    assert_eq!(story.owners(), "");
}

#[test]
fn applying_the_same_again_changes_nothing() {
    let mut story = Story::of("Pod", &["v1"]);
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80}]}]}});
    assert!(story.apply("a", pod.clone()).unwrap());
    let before = story.owners();
    assert!(!story.apply("a", pod).unwrap());
    assert_eq!(story.owners(), before);
}

#[test]
fn others_fields_are_taken_only_by_force() {
    let mut story = Story::of("Deployment", &["apps/v1"]);
    story.update("kubectl", json!({"spec": {"replicas": 3, "paused": true}}));
    story.apply("a", json!({"spec": {"minReadySeconds": 5}})).unwrap();
    assert_eq!(
        story.refused("b", json!({"spec": {"replicas": 5}})),
        r#"Apply failed with 1 conflict: conflict with "kubectl" using apps/v1: .spec.replicas"#
    );
    assert_eq!(
        story.refused("b", json!({"spec": {"replicas": 5, "paused": false, "minReadySeconds": 6}})),
        "Apply failed with 3 conflicts: conflicts with \"a\":\n- .spec.minReadySeconds\n\
         conflicts with \"kubectl\" using apps/v1:\n- .spec.paused\n- .spec.replicas"
    );
    // Who wants what is there shares it.
    story.apply("b", json!({"spec": {"replicas": 3}})).unwrap();
    story.apply_as("c", "apps/v1", json!({"spec": {"replicas": 4}}), true).unwrap();
    assert_eq!(
        story.owners(),
        "a Apply 02 {\"f:spec\":{\"f:minReadySeconds\":{}}}\n\
         c Apply 06 {\"f:spec\":{\"f:replicas\":{}}}\n\
         kubectl Update 01 {\"f:spec\":{\".\":{},\"f:paused\":{}}}\n"
    );
}

#[test]
fn elements_of_a_list_are_merged_by_key_in_the_order_applied() {
    let mut story = Story::of("Pod", &["v1"]);
    story
        .apply("a", json!({"spec": {"containers": [{"name": "x", "image": "1"}, {"name": "y", "image": "1"}]}}))
        .unwrap();
    story
        .apply("b", json!({"spec": {"containers": [{"name": "z", "image": "1"}, {"name": "y", "tty": true}]}}))
        .unwrap();
    let names: Vec<&str> =
        story.live["spec"]["containers"].as_array().unwrap().iter().map(|c| c["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["x", "z", "y"]);
    assert_eq!(story.live["spec"]["containers"][2], json!({"name": "y", "image": "1", "tty": true}));
    story.apply("a", json!({"spec": {"containers": [{"name": "y", "image": "1"}]}})).unwrap();
    assert_eq!(
        story.content(),
        json!({"spec": {"containers": [{"name": "z", "image": "1"}, {"name": "y", "image": "1", "tty": true}]}})
    );
}

#[test]
fn atomic_parts_are_owned_and_replaced_whole() {
    let mut story = Story::of("Deployment", &["apps/v1"]);
    story.apply("a", json!({"spec": {"selector": {"matchLabels": {"x": "1"}}}})).unwrap();
    assert_eq!(story.owners(), "a Apply 01 {\"f:spec\":{\"f:selector\":{}}}\n");
    assert_eq!(
        story.refused("b", json!({"spec": {"selector": {"matchLabels": {"y": "1"}}}})),
        "Apply failed with 1 conflict: conflict with \"a\": .spec.selector"
    );
    story.apply("a", json!({"spec": {"selector": {"matchLabels": {"y": "1"}}}})).unwrap();
    assert_eq!(story.content(), json!({"spec": {"selector": {"matchLabels": {"y": "1"}}}}));
}

#[test]
fn sets_are_owned_by_value() {
    let mut story = Story::config_map();
    story.apply("a", json!({"metadata": {"finalizers": ["x/a", "x/b"]}})).unwrap();
    story.apply("b", json!({"metadata": {"finalizers": ["x/c"]}})).unwrap();
    story.apply("a", json!({"metadata": {"finalizers": ["x/b"]}})).unwrap();
    assert_eq!(story.content(), json!({"metadata": {"finalizers": ["x/b", "x/c"]}}));
    assert_eq!(
        story.owners(),
        concat!(
            r#"b Apply 02 {"f:metadata":{"f:finalizers":{"v:\"x/c\"":{}}}}"#,
            "\n",
            r#"a Apply 03 {"f:metadata":{"f:finalizers":{"v:\"x/b\"":{}}}}"#,
            "\n"
        )
    );
}

#[test]
fn fields_from_before_the_first_apply_have_a_manager_too() {
    let mut story = Story::config_map();
    story.live.insert("data".to_owned(), json!({"x": "1", "y": "1"}));
    assert_eq!(
        story.refused("a", json!({"data": {"x": "2"}})),
        r#"Apply failed with 1 conflict: conflict with "before-first-apply" using v1: .data.x"#
    );
    story.apply("a", json!({"data": {"x": "1", "z": "1"}})).unwrap();
    assert_eq!(
        story.owners(),
        "a Apply 02 {\"f:data\":{\"f:x\":{},\"f:z\":{}}}\n\
         before-first-apply Update 02 {\"f:data\":{\".\":{},\"f:x\":{},\"f:y\":{}}}\n"
    );
}

#[test]
fn a_configuration_must_fit_the_schema() {
    let mut story = Story::of("Pod", &["v1"]);
    for (content, message) in [
        (json!({"spec": {"nope": 1}}), ".spec.nope: field not declared in schema"),
        (json!({"spec": {"priority": "high"}}), ".spec.priority: expected numeric (int or float), got string"),
        (
            json!({"spec": {"containers": [{"name": "a"}, {"name": "a"}]}}),
            r#".spec.containers: duplicate entries for key [name="a"]"#,
        ),
    ] {
        assert_eq!(story.refused("a", content), message);
    }
    assert_eq!(story.refused("a", json!({"metadata": {"managedFields": []}})), "metadata.managedFields must be nil");
}

#[test]
fn of_each_map_the_first_unknown_field_is_told() {
    let mut story = Story::of("Pod", &["v1"]);
    assert_eq!(
        story.refused("a", json!({"nope": 1, "other": 1, "metadata": {"a": 1, "b": 1, "labels": 1}})),
        "errors:\n  .metadata.a: field not declared in schema\n  .nope: field not declared in schema"
    );
}

#[test]
fn what_is_told_stays_short_however_much_is_wrong_below_a_long_name() {
    let long = "x".repeat(1 << 20);
    let mut story = Story::of("Pod", &["v1"]);
    let mounts: Vec<_> = (0..20_000).map(|at| json!({"mountPath": at.to_string(), "nope": 1})).collect();
    let faults = story.refused("a", json!({"spec": {"containers": [{"name": long, "volumeMounts": mounts}]}}));
    assert_eq!(faults.lines().count(), 1 + MAX_STRICT_FINDINGS);
    assert!(faults.lines().skip(1).all(|line| line.len() < MAX_FINDING_BYTES + 10 && line.ends_with('…')));

    let mut story = Story::of("Widget", &["example.com/v1"]);
    let data = |value: i64| {
        let parts: Map<String, Value> = (0..20_000).map(|at| (format!("{at:05}"), json!(value))).collect();
        json!({"data": {long.as_str(): parts}})
    };
    story.update("u", data(1));
    let conflicts = story.refused("a", data(2));
    let start = "Apply failed with 20000 conflicts: conflicts with \"u\" using example.com/v1:\n- .data.xxx";
    assert_eq!(&conflicts[..start.len()], start);
    assert!(conflicts.ends_with("…\nand 19000 more"));
    assert!(conflicts.len() < 2 << 20);
}

#[test]
fn what_kubectl_applied_by_itself_is_its_own_to_apply_by_the_server() {
    let last = r#"{"apiVersion":"v1","kind":"ConfigMap","data":{"x":"1","gone":"1"}}"#;
    let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": last});
    let mut story = Story::config_map();
    story.update(
        "kubectl-client-side-apply",
        json!({"metadata": {"annotations": annotations}, "data": {"x": "1", "y": "1"}}),
    );
    assert_eq!(
        story.refused("a", json!({"data": {"x": "2"}})),
        r#"Apply failed with 1 conflict: conflict with "kubectl-client-side-apply" using v1: .data.x"#
    );
    // It did not apply `y`.
    assert_eq!(
        story.refused("kubectl", json!({"data": {"x": "2", "y": "2"}})),
        r#"Apply failed with 1 conflict: conflict with "kubectl-client-side-apply" using v1: .data.y"#
    );
    story.apply("kubectl", json!({"data": {"x": "<2>"}})).unwrap();
    assert_eq!(
        story.live["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"],
        json!("{\"apiVersion\":\"v1\",\"data\":{\"x\":\"\\u003c2\\u003e\"},\"kind\":\"ConfigMap\"}\n")
    );
}

#[test]
fn managers_of_other_versions_are_judged_in_theirs_and_end_with_them() {
    let mut story = Story::of("HorizontalPodAutoscaler", &["autoscaling/v2", "autoscaling/v1"]);
    story.apply_as("a", "autoscaling/v1", json!({"spec": {"minReplicas": 1, "maxReplicas": 3}}), false).unwrap();
    assert_eq!(
        story.refused("b", json!({"spec": {"maxReplicas": 4}})),
        r#"Apply failed with 1 conflict: conflict with "a": .spec.maxReplicas"#
    );
    // It stays who it is in another version.
    story.apply("a", json!({"spec": {"maxReplicas": 3}})).unwrap();
    assert_eq!(story.content(), json!({"spec": {"maxReplicas": 3}}));
    story.kind.versions = &["autoscaling/v3"];
    let shape = story.kind;
    assert!(super::Versions::shape(&shape, "autoscaling/v2").is_none());
}

#[test]
fn a_granular_field_of_an_atomic_type_is_shared() {
    let mut story = Story::of("PersistentVolume", &["v1"]);
    story.apply("user", json!({"spec": {"claimRef": {"name": "a"}}})).unwrap();
    story.apply("binder", json!({"spec": {"claimRef": {"uid": "1"}}})).unwrap();
    assert_eq!(story.content(), json!({"spec": {"claimRef": {"name": "a", "uid": "1"}}}));
}
