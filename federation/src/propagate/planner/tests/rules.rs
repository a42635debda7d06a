//! The hub's limits hold before a workload arrives, and no rollout goes by old evidence or back to old secrets.

use serde_json::{Value, json};

use super::lab::Lab;
use super::rollouts::{field, images, rollout, set_image, shop, staged, succeed};
use super::{CLAIMS, LONG, create, make_ready, only, with};
use crate::propagate::FIELD_MANAGER;
use crate::propagate::inputs::template::POD_SECURITY;

#[tokio::test(start_paused = true)]
async fn a_workload_arrives_and_grows_only_under_a_quota_that_is_in_force() {
    let mut lab = Lab::new();
    let enforce = |lab: &Lab| {
        let hard = lab.eu.get("resourcequotas", "shop", "pods").unwrap()["spec"]["hard"].take();
        lab.eu.patch("resourcequotas", "shop", "pods", &json!({"status": {"hard": hard}}));
    };

    for (pods, replicas, before) in [("4", 3, None), ("3", 9, Some(3))] {
        create(&lab.hub, "ResourceQuota", "pods", json!({"hard": {"pods": pods}}));
        create(&lab.hub, "Deployment", "web", json!({ "replicas": replicas }));
        lab.place("shop", only("eu")).await;
        assert_eq!(lab.copies("deployments", "web")[0], before);
        assert!(lab.summary("eu").contains("waits until resourcequota/pods is in force"), "{}", lab.summary("eu"));

        enforce(&lab);
        lab.pass(LONG).await;
        assert_eq!(lab.copies("deployments", "web")[0], Some(replicas));
    }
}

#[tokio::test(start_paused = true)]
async fn a_workload_waits_for_a_budget_that_its_cluster_refuses() {
    let mut lab = Lab::new();
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": {"minAvailable": 1}});
    lab.hub.patch("poddisruptionbudgets", "shop", "web", &budget);
    create(&lab.hub, "Deployment", "web", json!({"replicas": 2}));
    lab.us.refuse_writes(Some("poddisruptionbudgets"));

    lab.place("shop", json!({})).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(2), None]);
}

#[tokio::test(start_paused = true)]
async fn the_hubs_pod_security_level_holds_in_a_members_own_namespace_and_an_override_can_meet_it() {
    let mut lab = Lab::new();
    lab.eu.patch("namespaces", "", "shop", &json!({"apiVersion": "v1", "kind": "Namespace"}));
    lab.hub.patch("namespaces", "", "shop", &json!({"metadata": {"labels": {POD_SECURITY: "restricted"}}}));
    let pods = json!({"spec": {"hostPID": true, "containers": [{"name": "main"}]}});
    create(&lab.hub, "Deployment", "web", json!({"replicas": 1, "template": pods}));

    let patch = json!([{"op": "remove", "path": "/spec/template/spec/hostPID"}]);
    let overrides = json!([{"clusters": {"names": ["us"]}, "target": {"kind": "Deployment"}, "patch": patch}]);
    lab.place("shop", json!({ "overrides": overrides })).await;
    assert_eq!(lab.copies("deployments", "web"), [None, Some(1)]);
    assert!(lab.summary("eu").starts_with("Failed: deployment.apps/web: its pods violate"), "{}", lab.summary("eu"));

    lab.hub.patch("namespaces", "", "shop", &json!({"metadata": {"labels": {POD_SECURITY: null}}}));
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(1); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_namespace_stays_for_as_long_as_it_has_a_claim() {
    let mut lab = Lab::new();
    lab.place("shop", json!({})).await;
    lab.eu.patch(CLAIMS, "shop", "own", &json!({}));
    let exists = |lab: &Lab| [&lab.eu, &lab.us].map(|member| member.get("namespaces", "", "shop").is_some());

    lab.hub.set("namespaces", "", "shop", None);
    lab.settle().await;
    lab.depose();
    lab.pass(LONG).await;
    assert_eq!(exists(&lab), [true, false]);

    lab.eu.set(CLAIMS, "shop", "own", None);
    lab.settle().await;
    assert_eq!(exists(&lab), [false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_definition_is_handed_back_to_a_member_with_objects_of_its_own() {
    const DEFINITIONS: &str = "customresourcedefinitions";
    let mut lab = Lab::new();
    create(&lab.hub, "Database", "orders", json!({}));
    lab.place("shop", json!({})).await;
    create(&lab.eu, "Database", "own", json!({}));
    for member in [&lab.eu, &lab.us] {
        let status = json!({"conditions": [{"type": "Established", "status": "True"}]});
        member.patch(DEFINITIONS, "", "databases.example.com", &json!({ "status": status }));
    }

    lab.hub.set(DEFINITIONS, "", "databases.example.com", None);
    lab.settle().await;
    assert_eq!([&lab.eu, &lab.us].map(|it| it.get(DEFINITIONS, "", "databases.example.com").is_some()), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn neither_a_rollback_nor_an_undo_restores_a_rotated_secret() {
    let rotate = |lab: &Lab, password: &str| create(&lab.hub, "Secret", "db", json!({ "password": password }));
    let mut lab = shop(staged(json!({}))).await;
    rotate(&lab, "leaked");
    succeed(&mut lab, &["web"]).await;

    set_image(&lab, "web", "bad");
    rotate(&lab, "new");
    lab.pass(LONG).await;
    lab.depose();
    lab.settle().await;
    assert_eq!(images(&lab), json!(["v1", "v1"]));
    assert_eq!(field(&lab, "secrets", "db", "/spec/password"), json!(["new", "leaked"]));
    assert!(lab.report("shop")["notes"][0]["message"].as_str().unwrap().contains("secret/db"));

    let undo = rollout(&lab).await.undo(&lab.hub.rest(), None).await.unwrap();
    assert_eq!((undo.kept(), undo.changes().len()), (&["secret/db".to_owned()][..], 1));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_recreates_a_deleted_secret_only_for_an_object_that_names_it() {
    let mut lab = shop(staged(json!({}))).await;
    for name in ["leaked", "mounted"] {
        create(&lab.hub, "Secret", name, json!({}));
    }
    lab.hub.patch("deployments", "shop", "web", &json!({"spec": {"secretName": "mounted"}}));
    succeed(&mut lab, &["web"]).await;

    set_image(&lab, "web", "bad");
    for name in ["leaked", "mounted"] {
        lab.hub.set("secrets", "shop", name, None);
    }
    lab.pass(LONG).await;
    assert_eq!(images(&lab), json!(["v1", "v1"]));
    assert_eq!(["leaked", "mounted"].map(|name| lab.copies("secrets", name)[0]), [None, Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_quota_follows_the_workloads_of_a_placement_that_does_not_select_it() {
    for (kind, copies) in [("Deployment", Some(1)), ("ConfigMap", None)] {
        let mut lab = Lab::new();
        create(&lab.hub, "ResourceQuota", "pods", json!({"hard": {"pods": "1"}}));
        create(&lab.hub, kind, "web", json!({}));
        lab.place("shop", json!({"quota": "Hub", "resources": [{"kind": kind}]})).await;
        assert_eq!(lab.copies("resourcequotas", "pods"), [copies; 2]);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_quota_that_is_not_in_force_holds_back_new_replicas_but_no_update() {
    let mut lab = Lab::new();
    create(&lab.hub, "Deployment", "web", json!({"replicas": 1}));
    lab.place("shop", json!({})).await;

    create(&lab.hub, "ResourceQuota", "pods", json!({"hard": {"pods": "9"}}));
    lab.settle().await;
    lab.hub.patch("deployments", "shop", "web", &json!({"spec": {"replicas": 3, "minReadySeconds": 5}}));
    lab.settle().await;
    let writes = lab.eu.history().len();
    lab.pass(LONG).await;

    assert_eq!(lab.eu.get("deployments", "shop", "web").unwrap()["spec"], json!({"replicas": 1, "minReadySeconds": 5}));
    assert_eq!(lab.eu.history().len(), writes);
}

#[tokio::test(start_paused = true)]
async fn a_status_without_a_generation_passes_a_stage_only_if_it_is_newer_than_the_change_or_has_soaked() {
    let write_times = |lab: &Lab, reported: &str| {
        let own = json!({"manager": FIELD_MANAGER, "operation": "Apply", "time": "2027-01-01T00:00:05Z"});
        let operator = json!({"manager": "operator", "fieldsV1": {"f:status": {}}, "time": reported});
        lab.eu.patch("databases", "shop", "orders", &json!({"metadata": {"managedFields": [own, operator]}}));
    };
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});

    for (stage, before) in [(json!({}), 1), (json!({"soak": "20s"}), 2)] {
        let mut lab = Lab::new();
        create(&lab.hub, "Database", "orders", json!({"version": 1}));
        lab.place("shop", staged(stage)).await;
        for member in [&lab.eu, &lab.us] {
            member.patch("databases", "shop", "orders", &ready);
        }
        write_times(&lab, "2027-01-01T00:00:04Z");

        create(&lab.hub, "Database", "orders", json!({"version": 2}));
        lab.pass(LONG).await;
        assert_eq!(field(&lab, "databases", "orders", "/spec/version"), json!([2, before]));

        write_times(&lab, "2027-01-01T00:00:05Z");
        lab.settle().await;
        assert_eq!(field(&lab, "databases", "orders", "/spec/version"), json!([2, 2]));
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_duplicated_workload_is_complete_on_the_hub_without_its_unreachable_cluster() {
    let mut lab = shop(staged(json!({}))).await;
    lab.lost.insert("us");
    set_image(&lab, "web", "v2");
    lab.settle().await;
    make_ready(&lab.eu, "deployments", "web");
    lab.settle().await;

    let web = lab.hub.get("deployments", "shop", "web").unwrap();
    assert_eq!(web["status"]["observedGeneration"], web["metadata"]["generation"]);
    assert_eq!((&web["status"]["updatedReplicas"], &lab.report("shop")["ready"]), (&json!(2), &json!(false)));
}

#[tokio::test(start_paused = true)]
async fn a_variable_that_a_cluster_lacks_fails_the_copy_and_what_runs_stays() {
    let env = |value: &str| json!({"overrides": [{"target": {"kind": "Deployment"}, "env": {"WHERE": value}}]});
    let variables = |lab: &Lab| field(lab, "deployments", "web", "/spec/template/spec/containers/0/env/0/value");
    let mut lab = Lab::new();
    set_image(&lab, "web", "v1");

    lab.place("shop", env("in $(cluster.name)")).await;
    assert_eq!(variables(&lab), json!(["in eu", "in us"]));

    lab.place("shop", env("$(cluster.labels.tier)")).await;
    assert_eq!(variables(&lab), json!(["in eu", "in us"]));
    assert!(lab.summary("eu").contains(r#"eu has no label "tier"; label the Cluster"#), "{}", lab.summary("eu"));
}

#[tokio::test(start_paused = true)]
async fn a_binding_waits_for_every_placed_part_of_its_aggregated_role() {
    let role = |fields: Value| {
        with(with(fields, "apiVersion", json!("rbac.authorization.k8s.io/v1")), "kind", json!("ClusterRole"))
    };
    let rules = |resource: &str| json!([{"apiGroups": [""], "resources": [resource], "verbs": ["get"]}]);
    let part = |resource: &str| role(json!({"metadata": {"labels": {"to": "support"}}, "rules": rules(resource)}));
    let aggregate = role(json!({"aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"to": "support"}}]}}));

    let mut lab = Lab::new();
    lab.hub.patch("clusterroles", "", "part", &part("secrets"));
    lab.eu.patch("clusterroles", "", "support", &with(aggregate, "rules", rules("secrets")));
    let roles = with(only("eu"), "clusterResources", json!([{"kind": "ClusterRole"}]));
    lab.hub.set("clusterplacements", "", "roles", Some(json!({ "spec": roles })));
    lab.place("shop", only("eu")).await;

    lab.eu.refuse_writes(Some("clusterroles"));
    lab.hub.patch("clusterroles", "", "part", &part("pods"));
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "roleRef": {"kind": "ClusterRole", "name": "support"}, "subjects": [{"kind": "User", "name": "bob"}],
    });
    lab.hub.patch("rolebindings", "shop", "bob", &binding);
    lab.pass(LONG).await;
    let subjects = |lab: &Lab| lab.eu.get("rolebindings", "shop", "bob").unwrap()["subjects"].take();
    assert_eq!(subjects(&lab), Value::Null);

    lab.eu.refuse_writes(None);
    lab.pass(LONG).await;
    assert_eq!(subjects(&lab), Value::Null, "the member has not aggregated the narrower part");

    lab.eu.patch("clusterroles", "", "support", &json!({"rules": rules("pods")}));
    lab.pass(LONG).await;
    assert_eq!(subjects(&lab), binding["subjects"]);
}

#[tokio::test(start_paused = true)]
async fn the_quota_of_a_lost_cluster_goes_to_no_other_also_under_a_new_leader() {
    let mut lab = Lab::new();
    create(&lab.hub, "ResourceQuota", "pods", json!({"hard": {"pods": "6"}}));
    lab.place("shop", json!({"strategy": "Divide", "quota": "Hub"})).await;
    for member in [&lab.eu, &lab.us] {
        let status = json!({"hard": {"pods": "3"}, "used": {"pods": "3"}});
        member.patch("resourcequotas", "shop", "pods", &json!({ "status": status }));
    }
    lab.settle().await;

    lab.lost.insert("us");
    for _leader in 0..2 {
        lab.pass(LONG).await;
        assert_eq!(lab.eu.get("resourcequotas", "shop", "pods").unwrap()["spec"]["hard"]["pods"], "3");
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_copy_scales_away_no_pod_with_claims_that_an_earlier_one_has_left() {
    for (has_pod, replicas) in [(true, 2), (false, 1)] {
        let mut lab = Lab::new();
        for ordinal in 0..2 {
            create(&lab.eu, "PersistentVolumeClaim", &format!("data-db-{ordinal}"), json!({}));
        }
        if has_pod {
            create(&lab.eu, "Pod", "db-1", json!({}));
        }

        create(&lab.hub, "StatefulSet", "db", super::stateful_set(2, "Delete"));
        lab.place("shop", json!({"strategy": "Divide"})).await;
        assert_eq!(lab.copies("statefulsets", "db"), [Some(replicas), Some(1)]);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_aggregated_role_waits_for_its_parts_if_its_binding_came_first() {
    let object = |kind: &str, fields: Value| {
        with(with(fields, "apiVersion", json!("rbac.authorization.k8s.io/v1")), "kind", json!(kind))
    };
    let part = |resource: &str| {
        let rules = json!([{"apiGroups": [""], "resources": [resource], "verbs": ["get"]}]);
        object("ClusterRole", json!({"metadata": {"labels": {"to": "support"}}, "rules": rules}))
    };
    let mut lab = Lab::new();
    lab.hub.patch("clusterroles", "", "part", &part("secrets"));
    let roles = with(only("eu"), "clusterResources", json!([{"kind": "ClusterRole"}]));
    lab.hub.set("clusterplacements", "", "roles", Some(json!({ "spec": roles })));
    let role = json!({"kind": "ClusterRole", "name": "support"});
    let binding = json!({"roleRef": role, "subjects": [{"kind": "User", "name": "bob"}]});
    lab.hub.patch("rolebindings", "shop", "bob", &object("RoleBinding", binding));
    lab.place("shop", only("eu")).await;

    // A terminating copy gets no updates.
    lab.eu.patch("clusterroles", "", "part", &json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}));
    lab.settle().await;
    lab.hub.patch("clusterroles", "", "part", &part("pods"));
    let rule = json!({"clusterRoleSelectors": [{"matchLabels": {"to": "support"}}]});
    lab.hub.patch("clusterroles", "", "support", &object("ClusterRole", json!({ "aggregationRule": rule })));
    lab.settle().await;
    let aggregated = |lab: &Lab| lab.eu.get("clusterroles", "", "support").unwrap()["aggregationRule"].take();
    assert_eq!(aggregated(&lab), Value::Null);

    lab.eu.set("clusterroles", "", "part", None);
    lab.pass(LONG).await;
    assert_eq!(aggregated(&lab), rule);
}

/// In `eu`, `web` fills a quota of 4 pods.
async fn filled_quota(spec: Value) -> Lab {
    let mut lab = Lab::new();
    create(&lab.hub, "ResourceQuota", "pods", json!({"hard": {"pods": "4"}}));
    create(&lab.hub, "Deployment", "web", json!({"replicas": 4}));
    lab.place("shop", spec).await;

    let status = json!({"hard": {"pods": "4"}, "used": {"pods": "4"}});
    lab.eu.patch("resourcequotas", "shop", "pods", &json!({ "status": status }));
    lab.pass(LONG).await;
    lab.eu.patch("deployments", "shop", "web", &json!({"status": {"replicas": 4}}));
    lab.settle().await;
    lab
}

#[tokio::test(start_paused = true)]
async fn no_part_of_a_quota_is_larger_than_the_whole() {
    let divided = |cluster| with(with(only(cluster), "strategy", json!("Divide")), "quota", json!("Hub"));
    let mut lab = filled_quota(divided("eu")).await;

    lab.place("shop", divided("us")).await;
    create(&lab.hub, "Deployment", "web", json!({"replicas": 20}));
    lab.settle().await;
    lab.place("shop", divided("eu")).await;
    create(&lab.hub, "Deployment", "web", json!({"replicas": 1}));
    lab.settle().await;

    let quotas = lab.eu.history().into_iter().filter(|(plural, _)| plural == "resourcequotas");
    let parts = quotas.filter_map(|(_, quota)| quota["spec"]["hard"]["pods"].as_str()?.parse::<u32>().ok());
    assert_eq!(parts.max(), Some(4));
}

#[tokio::test(start_paused = true)]
async fn a_quota_outlasts_the_workloads_of_a_namespace_that_is_being_deleted() {
    let mut lab = filled_quota(only("eu")).await;
    let has_quota = |lab: &Lab| lab.eu.get("resourcequotas", "shop", "pods").is_some();
    // The member's own claim keeps its Namespace.
    create(&lab.eu, "PersistentVolumeClaim", "own", json!({}));

    lab.hub.patch("namespaces", "", "shop", &json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}));
    lab.pass(std::time::Duration::from_secs(2)).await;
    assert_eq!((lab.copies("deployments", "web")[0], has_quota(&lab)), (None, true));

    lab.pass(LONG).await;
    assert!(!has_quota(&lab));
}
