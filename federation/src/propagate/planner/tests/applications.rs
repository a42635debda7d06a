//! What follows a divided workload, and what its health moves.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::lab::Lab;
use super::server::Server;
use super::{CLAIMS, LONG, create, make_ready, only, with};
use crate::members::capacity::Strain;

fn divided(eu: u32, us: u32) -> Value {
    let clusters = json!([{"name": "eu", "weight": eu}, {"name": "us", "weight": us}]);
    json!({
        "strategy": "Divide", "divide": {"clusters": clusters}, "dependents": "Follow", "autoscaling": "Hub",
        "lostWithoutNodes": true, "moveUnschedulableAfter": "1m",
    })
}

fn workload(app: &str, replicas: u32) -> Value {
    let container = json!({"name": app, "resources": {"requests": {"cpu": "1"}}});
    let pod = json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [container]}});
    json!({"replicas": replicas, "selector": {"matchLabels": {"app": app}}, "template": pod})
}

/// Six ready replicas of `web`, four of them in `eu`.
async fn shop(spec: Value) -> Lab {
    let mut lab = Lab::new();
    let nodes = json!({"readyNodes": 1, "free": {"cpu": "8", "memory": "1Gi", "pods": "100"}});
    lab.statuses = json!({"eu": nodes, "us": nodes});
    create(&lab.hub, "Deployment", "web", workload("web", 6));
    lab.place("shop", spec).await;
    make_web_ready(&mut lab).await;
    lab
}

fn without(mut spec: Value, field: &str) -> Value {
    spec.as_object_mut().unwrap().remove(field);
    spec
}

async fn make_web_ready(lab: &mut Lab) {
    for _before_and_after_a_move in 0..2 {
        for member in [&lab.eu, &lab.us].into_iter().filter(|it| it.get("deployments", "shop", "web").is_some()) {
            make_ready(member, "deployments", "web");
        }
        lab.settle().await;
    }
}

fn field(lab: &Lab, plural: &str, name: &str, pointer: &str) -> [Value; 2] {
    let of = |member: &Server| member.get(plural, "shop", name)?.pointer(pointer).cloned();
    [&lab.eu, &lab.us].map(|member| of(member).unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_ready_nodes_is_lost_only_for_a_placement_that_says_so() {
    let failing = with(divided(2, 1), "failover", json!({"after": "30s"}));
    for (counts_nodes, expected) in [(true, [None, Some(6)]), (false, [Some(4), Some(2)])] {
        let mut lab = shop(with(failing.clone(), "lostWithoutNodes", json!(counts_nodes))).await;
        lab.statuses["eu"]["readyNodes"] = json!(0);
        lab.settle().await;
        assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(2)]);
        lab.pass(LONG).await;
        make_web_ready(&mut lab).await;
        assert_eq!(lab.copies("deployments", "web"), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_moves_when_no_cluster_has_nodes_and_a_new_namespace_is_placed_all_the_same() {
    let failing = with(divided(2, 1), "failover", json!({"after": "30s"}));
    let mut lab = shop(failing.clone()).await;
    for cluster in ["eu", "us"] {
        lab.statuses[cluster]["readyNodes"] = json!(0);
    }
    lab.pass(LONG).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(2)]);
    lab.place("new", with(failing, "priority", json!(1))).await;
    assert!(!lab.reasons("new").contains(&"NoCluster".to_owned()));
    assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(2)]);
}

/// Leaves so many pods of `web` ready in `eu`, and the others of its four unschedulable.
fn starve(lab: &mut Lab, ready: usize) {
    let pods = vec![BTreeMap::from([("app".to_owned(), "web".to_owned())]); 4 - ready];
    let strain = Strain { unschedulable: [("shop".to_owned(), pods)].into(), ..Strain::default() };
    lab.strains.insert("eu", Arc::new(strain));
    super::fit::report(lab, "us", 0, &[]);
    lab.eu.patch("deployments", "shop", "web", &json!({"status": {"readyReplicas": ready}}));
}

#[tokio::test(start_paused = true)]
async fn unschedulable_replicas_move_and_return_only_by_a_rebalance() {
    let mut lab = shop(divided(2, 1)).await;
    starve(&mut lab, 1);
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(2)]);
    lab.pass(LONG).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(1), Some(5)]);
    lab.strains.clear();
    lab.depose();
    make_web_ready(&mut lab).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(1), Some(5)]);

    let request = json!({"metadata": {"annotations": {crate::placement::REBALANCE_ANNOTATION: "now"}}});
    lab.hub.patch("placements", "shop", "shop", &request);
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(5)], "running replicas wait for their replacements");
    make_web_ready(&mut lab).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(2)]);
}

#[tokio::test(start_paused = true)]
async fn unschedulable_replicas_stay_with_their_claims_and_under_an_older_placement() {
    let mut lab = shop(without(divided(2, 1), "moveUnschedulableAfter")).await;
    starve(&mut lab, 1);
    lab.pass(LONG).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(2)]);
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    lab.hub.patch("deployments", "shop", "web", &json!({"spec": {"template": {"spec": {"volumes": volumes}}}}));
    lab.place("shop", divided(2, 1)).await;
    make_ready(&lab.us, "deployments", "web");
    starve(&mut lab, 1);
    lab.pass(LONG).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(4), Some(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_budget_is_divided_follows_the_scale_and_lends_its_disruption_to_a_drain() {
    let mut lab = shop(divided(2, 1)).await;
    let spec = json!({"minAvailable": 5, "selector": {"matchLabels": {"app": "web"}}});
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": spec});
    lab.hub.patch("poddisruptionbudgets", "shop", "web", &budget);
    let minimum = |lab: &Lab| field(lab, "poddisruptionbudgets", "web", "/spec/minAvailable");
    lab.settle().await;
    assert_eq!(minimum(&lab), [3, 2]);
    lab.strains.insert("us", Arc::new(Strain { draining: ["shop".to_owned()].into(), ..Strain::default() }));
    lab.settle().await;
    assert_eq!(minimum(&lab), [4, 1]);
    lab.strains.clear();
    lab.hub.patch("deployments", "shop", "web", &json!({"spec": {"replicas": 9}}));
    make_web_ready(&mut lab).await;
    assert_eq!(minimum(&lab), [3, 2]);
    lab.place("shop", without(divided(2, 1), "dependents")).await;
    assert_eq!(minimum(&lab), [5, 5]);
}

fn create_database(lab: &Lab) {
    let claims = json!([{"metadata": {"name": "data"}}]);
    create(&lab.hub, "StatefulSet", "db", with(workload("db", 3), "volumeClaimTemplates", claims));
}

fn starts(lab: &Lab) -> [u64; 2] {
    assert!(lab.copies("statefulsets", "db").iter().all(Option::is_some));
    field(lab, "statefulsets", "db", "/spec/ordinals/start").map(|start| start.as_u64().unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn ordinals_are_distinct_and_outlast_edits_of_the_placement_and_the_set_itself() {
    let mut lab = shop(divided(1, 2)).await;
    create_database(&lab);
    lab.settle().await;
    assert_eq!(starts(&lab), [1000, 0], "the first replica is db-0");
    lab.eu.patch(CLAIMS, "shop", "data-db-1000", &json!({}));
    lab.us.patch(CLAIMS, "shop", "data-db-0", &json!({}));
    lab.place("shop", without(divided(2, 1), "dependents")).await;
    lab.depose();
    lab.settle().await;
    assert_eq!(starts(&lab), [1000, 0]);

    for spec in [divided(2, 1), without(divided(2, 1), "dependents")] {
        lab.place("shop", with(spec, "moveClaims", json!(true))).await;
        lab.hub.set("statefulsets", "shop", "db", None);
        lab.settle().await;
        assert_eq!(lab.copies("statefulsets", "db"), [None, None]);
        create_database(&lab);
        lab.settle().await;
        assert_eq!(starts(&lab), [1000, 0], "each finds its claims");
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_that_was_divided_with_equal_ordinals_keeps_them() {
    let mut lab = shop(without(divided(2, 1), "dependents")).await;
    create_database(&lab);
    lab.settle().await;
    lab.place("shop", divided(2, 1)).await;
    assert_eq!(starts(&lab), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_stays_on_the_hub_only_for_a_divided_template() {
    let mut lab = shop(divided(2, 1)).await;
    for target in ["web", "made-by-an-operator"] {
        let spec = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": target}});
        let autoscaler = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "spec": spec});
        lab.hub.patch("horizontalpodautoscalers", "shop", target, &autoscaler);
    }
    lab.lost.insert("us");
    lab.settle().await;
    assert_eq!(lab.copies("horizontalpodautoscalers", "web"), [None, None]);
    assert_eq!(lab.copies("horizontalpodautoscalers", "made-by-an-operator"), [Some(1), None]);
    assert_eq!(lab.autoscaled("web").unwrap(), [("eu".to_owned(), true), ("us".to_owned(), false)]);
    assert_eq!(lab.autoscaled("made-by-an-operator"), None);
    lab.lost.clear();
    lab.place("shop", without(divided(2, 1), "autoscaling")).await;
    assert_eq!((lab.copies("horizontalpodautoscalers", "web"), lab.autoscaled("web")), ([Some(1), Some(1)], None));
}

#[tokio::test(start_paused = true)]
async fn the_hub_takes_over_the_replicas_that_the_members_autoscalers_have_set() {
    let mut lab = shop(without(divided(2, 1), "autoscaling")).await;
    let spec =
        json!({"maxReplicas": 20, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
    let autoscaler = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "spec": spec});
    lab.hub.patch("horizontalpodautoscalers", "shop", "web", &autoscaler);
    lab.settle().await;
    for (member, replicas) in [(&lab.eu, 10), (&lab.us, 5)] {
        member.patch("deployments", "shop", "web", &json!({"spec": {"replicas": replicas}}));
    }
    lab.depose();
    lab.place("shop", divided(2, 1)).await;
    assert_eq!(lab.copies("horizontalpodautoscalers", "web"), [None, None]);
    assert_eq!(lab.copies("deployments", "web"), [Some(10), Some(5)]);
}

#[tokio::test(start_paused = true)]
async fn a_set_that_runs_in_each_cluster_keeps_its_replicas_when_it_is_pinned() {
    let duplicating = |eu| with(divided(eu, 1), "runInEachCluster", json!([{"name": "db"}]));
    let mut lab = shop(duplicating(2)).await;
    create_database(&lab);
    lab.settle().await;
    lab.place("shop", duplicating(3)).await;
    make_ready(&lab.eu, "statefulsets", "db");
    make_web_ready(&mut lab).await;
    assert_eq!((lab.copies("statefulsets", "db"), starts(&lab)), ([Some(3), Some(3)], [0, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_is_prepared_on_the_hub_does_not_number_the_clusters() {
    let mut lab = shop(divided(2, 1)).await;
    create(&lab.hub, "PersistentVolumeClaim", "data-db-0", json!({}));
    lab.settle().await;
    create_database(&lab);
    lab.settle().await;
    assert_eq!(starts(&lab), [0, 2000]);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_does_not_choose_a_cluster_without_nodes() {
    let mut lab = shop(with(divided(2, 1), "failover", json!({"after": "1m"}))).await;
    lab.statuses["us"]["readyNodes"] = json!(0);
    lab.depose();
    create(&lab.hub, "Deployment", "new", workload("new", 3));
    let resources =
        json!({"resources": [{"name": "new"}], "priority": 1, "failover": {"after": "1m"}, "lostWithoutNodes": true});
    lab.place("new", resources).await;
    assert_eq!(lab.report("new")["assigned"], "eu");
}

#[tokio::test(start_paused = true)]
async fn the_roles_of_a_release_follow_once_allowed_and_leave_after_its_workloads() {
    let mut lab = shop(only("eu")).await;
    for (name, namespace) in [("operator", "shop"), ("other", "elsewhere")] {
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "rules": [{"apiGroups": ["example.com"]}],
            "metadata": {"annotations": {"meta.helm.sh/release-namespace": namespace}},
        });
        lab.hub.patch("clusterroles", "", name, &role);
    }
    let has = |lab: &Lab, plural, name| [&lab.eu, &lab.us].map(|member| member.get(plural, "", name).is_some());
    lab.settle().await;
    assert_eq!(lab.reasons("shop"), ["ClusterObjectsNotAllowed"]);
    assert_eq!(has(&lab, "clusterroles", "operator"), [false, false]);

    let allowing = |cluster| with(only(cluster), "allowClusterObjects", json!(true));
    lab.place("shop", allowing("eu")).await;
    assert_eq!(lab.reasons("shop"), [""; 0]);
    assert_eq!(
        (has(&lab, "clusterroles", "operator"), has(&lab, "clusterroles", "other")),
        ([true, false], [false; 2])
    );
    assert_eq!(has(&lab, "customresourcedefinitions", "databases.example.com"), [true, false]);

    lab.place("shop", allowing("us")).await;
    lab.depose();
    lab.settle().await;
    assert_eq!((lab.copies("deployments", "web"), has(&lab, "clusterroles", "operator")), ([Some(6); 2], [true; 2]));
    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;
    assert_eq!(has(&lab, "clusterroles", "operator"), [false, true]);
    lab.place("shop", only("us")).await;
    assert_eq!(has(&lab, "clusterroles", "operator"), [false, false]);
    assert_eq!(has(&lab, "customresourcedefinitions", "databases.example.com"), [true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_custom_resource_is_ready_by_its_conditions() {
    let mut lab = Lab::new();
    create(&lab.hub, "Database", "orders", json!({}));
    lab.place("shop", only("eu")).await;
    for (kind, status, is_ready) in [("Ready", "False", false), ("Ready", "True", true), ("Stalled", "True", false)] {
        lab.eu.patch(
            "databases",
            "shop",
            "orders",
            &json!({"status": {"conditions": [{"type": kind, "status": status}]}}),
        );
        lab.settle().await;
        assert_eq!(lab.report("shop")["ready"], is_ready, "{kind}={status}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_quota_for_one_claim_goes_to_the_cluster_that_mounts_it() {
    let mut lab = Lab::new();
    let storage = json!({"requests": {"storage": "1Gi"}});
    create(&lab.hub, "ResourceQuota", "all", json!({"hard": {"requests.storage": "1Gi"}}));
    lab.place("shop", with(divided(1, 9), "quota", json!("Hub"))).await;
    // A foreign claim keeps the copies from being created, as the members' admission would.
    for server in [&lab.eu, &lab.us, &lab.hub] {
        create(server, "PersistentVolumeClaim", "data", json!({ "resources": storage }));
    }
    lab.settle().await;
    let parts = |lab: &Lab| field(lab, "resourcequotas", "all", "/spec/hard/requests.storage");
    assert_eq!(parts(&lab), [json!("512Mi"), json!("512Mi")]);
    let mut db = workload("db", 1);
    db["template"]["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    create(&lab.hub, "Deployment", "db", db);
    lab.settle().await;
    assert_eq!(parts(&lab), [json!("0"), json!("1Gi")]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_whose_pods_a_quota_refused_is_touched_once_that_quota_has_grown() {
    let mut lab = shop(only("eu")).await;
    let enforce = |lab: &Lab, pods: &str| {
        lab.eu.patch("resourcequotas", "shop", "all", &json!({"status": {"hard": {"pods": pods}}}));
    };
    create(&lab.hub, "ResourceQuota", "all", json!({"hard": {"pods": "9"}}));
    lab.settle().await;
    enforce(&lab, "3");
    let refusal = json!({"type": "ReplicaFailure", "status": "True", "message": "exceeded quota: all, requested"});
    lab.eu.patch("deployments", "shop", "web", &json!({"status": {"conditions": [refusal]}}));
    lab.settle().await;

    let annotations = |lab: &Lab| field(lab, "deployments", "web", "/metadata/annotations");
    let before = annotations(&lab);
    for (pods, is_touched) in [("2", false), ("9", true)] {
        enforce(&lab, pods);
        lab.settle().await;
        assert_eq!(annotations(&lab) != before, is_touched, "{pods}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_autoscaled_copy_stays_at_zero_unless_the_hub_has_set_that() {
    let mut lab = shop(only("eu")).await;
    let target = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
    lab.eu.patch("horizontalpodautoscalers", "shop", "web", &json!({ "spec": target }));

    let own = json!([{"manager": "quorate-federation", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
    for (fields, expected) in [(own, 6), (json!([]), 0)] {
        lab.eu.patch(
            "deployments",
            "shop",
            "web",
            &json!({"metadata": {"managedFields": fields}, "spec": {"replicas": 0}}),
        );
        lab.settle().await;
        assert_eq!(lab.copies("deployments", "web"), [Some(expected), None]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_exported_application_loses_its_old_pods_and_then_its_old_export_once_the_importers_can_have_followed() {
    let mut lab = Lab::new();
    let spec = json!({
        "group": "multicluster.x-k8s.io", "scope": "Namespaced",
        "names": {"kind": "ServiceExport", "plural": "serviceexports"},
        "versions": [{"name": "v1beta1", "served": true, "storage": true}],
    });
    let definition = json!({"spec": spec, "status": {"conditions": [{"type": "Established", "status": "True"}]}});
    lab.hub.patch("customresourcedefinitions", "", "serviceexports.multicluster.x-k8s.io", &definition);
    let export = json!({"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport"});
    lab.hub.patch("serviceexports", "shop", "web", &export);
    create(&lab.hub, "Service", "web", json!({}));
    create(&lab.hub, "Deployment", "web", json!({"replicas": 3}));
    lab.place("shop", only("eu")).await;
    make_ready(&lab.eu, "deployments", "web");
    lab.place("shop", only("us")).await;

    make_ready(&lab.us, "deployments", "web");
    for (seconds, left) in [(4, [true; 3]), (5, [false, true, true]), (5, [false; 3])] {
        lab.pass(std::time::Duration::from_secs(seconds)).await;
        let is_left = |plural| lab.eu.get(plural, "shop", "web").is_some();
        assert_eq!(["deployments", "services", "serviceexports"].map(is_left), left);
    }
}
