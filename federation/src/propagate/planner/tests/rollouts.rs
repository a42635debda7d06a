//! Staged rollouts, with `eu` as the first stage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::lab::Lab;
use super::server::Server;
use super::{CLAIMS, LONG, create, create_owned, make_ready, only, stateful_set, with};
use crate::propagate::rollout::Rollout;

pub(super) fn staged(first: Value) -> Value {
    let first = with(with(first, "name", json!("canary")), "clusters", json!({"names": ["eu"]}));
    json!({"rollout": {"stages": [first], "deadline": "1m", "onFailure": "Rollback", "historyLimit": 2}})
}

pub(super) fn set_image(lab: &Lab, name: &str, image: &str) {
    let pods = json!({"spec": {"containers": [{"name": "main", "image": image}]}});
    create(&lab.hub, "Deployment", name, json!({"replicas": 2, "template": pods}));
}

pub(super) fn field(lab: &Lab, plural: &str, name: &str, pointer: &str) -> Value {
    let of = |member: &Server| member.get(plural, "shop", name)?.pointer(pointer).cloned();
    json!([&lab.eu, &lab.us].map(of))
}

pub(super) fn images(lab: &Lab) -> Value {
    field(lab, "deployments", "web", "/spec/template/spec/containers/0/image")
}

/// Has every copy of these Deployments become ready, again and again, until the rollout stands still.
pub(super) async fn succeed(lab: &mut Lab, names: &[&str]) {
    for _stage in 0..3 {
        lab.settle().await;
        for (member, name) in [&lab.eu, &lab.us].into_iter().flat_map(|it| names.iter().map(move |name| (it, name))) {
            if member.get("deployments", "shop", name).is_some() {
                make_ready(member, "deployments", name);
            }
        }
    }
    lab.settle().await;
}

pub(super) async fn shop(spec: Value) -> Lab {
    let mut lab = Lab::new();
    set_image(&lab, "web", "v1");
    create(&lab.hub, "ConfigMap", "old", json!({"a": 1}));
    lab.place("shop", spec).await;
    succeed(&mut lab, &["web"]).await;
    assert_eq!(lab.reasons("shop"), ["RolledOut"]);
    lab
}

fn rebalance(lab: &Lab) {
    let annotations = json!({crate::placement::REBALANCE_ANNOTATION: "now"});
    lab.hub.patch("placements", "shop", "shop", &json!({"metadata": {"annotations": annotations}}));
}

pub(super) async fn rollout(lab: &Lab) -> Rollout {
    Rollout::read(&lab.hub.rest(), "shop").await.unwrap().remove(0)
}

async fn stored_revisions(lab: &Lab) -> usize {
    crate::propagate::rollout::revision::list(&lab.hub.rest()).await.unwrap().len()
}

#[tokio::test(start_paused = true)]
async fn a_bad_revision_reaches_one_stage_and_is_rolled_back_whole_by_a_later_leader() {
    let mut lab = shop(staged(json!({}))).await;
    set_image(&lab, "web", "bad");
    lab.hub.set("configmaps", "shop", "old", None);
    create(&lab.hub, "ConfigMap", "new", json!({"a": 2}));
    for _leader in 0..2 {
        lab.settle().await;
        assert_eq!(images(&lab), json!(["bad", "v1"]));
        assert_eq!(
            [lab.copies("configmaps", "old"), lab.copies("configmaps", "new")],
            [[None, Some(1)], [Some(1), None]]
        );
        lab.depose();
    }
    lab.hub.patch("deployments", "shop", "web", &json!({"spec": {"replicas": 5}}));
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(5), Some(5)], "scaling bypasses the stages");
    lab.pass(LONG).await;
    assert_eq!((images(&lab), lab.reasons("shop")), (json!(["v1", "v1"]), vec!["RolledBack".to_owned()]));
    assert_eq!([lab.copies("configmaps", "old"), lab.copies("configmaps", "new")], [[Some(1); 2], [None; 2]]);
    assert_eq!(lab.copies("deployments", "web"), [Some(5), Some(5)]);

    set_image(&lab, "web", "v2");
    succeed(&mut lab, &["web"]).await;
    assert_eq!((images(&lab), lab.copies("configmaps", "old")), (json!(["v2", "v2"]), [None; 2]));
    assert_eq!(stored_revisions(&lab).await, 2);
    lab.place("shop", json!({})).await;
    assert_eq!((stored_revisions(&lab).await, lab.reasons("shop").len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn an_old_pod_that_keeps_a_deployment_available_does_not_pass_a_stage() {
    let mut lab = shop(staged(json!({}))).await;
    set_image(&lab, "web", "bad");
    lab.settle().await;
    make_ready(&lab.eu, "deployments", "web");
    lab.eu.patch("deployments", "shop", "web", &json!({"status": {"replicas": 4}}));
    lab.settle().await;
    assert_eq!(images(&lab), json!(["bad", "v1"]));
}

#[tokio::test(start_paused = true)]
async fn new_replicas_do_not_interrupt_a_soak_but_lost_ones_do() {
    for (ready, expected) in [(2, "v2"), (1, "v1")] {
        let mut lab = shop(staged(json!({"soak": "50s"}))).await;
        set_image(&lab, "web", "v2");
        lab.settle().await;
        make_ready(&lab.eu, "deployments", "web");
        lab.settle().await;
        lab.hub.patch("deployments", "shop", "web", &json!({"spec": {"replicas": 9}}));
        lab.eu.patch("deployments", "shop", "web", &json!({"status": {"readyReplicas": ready}}));
        lab.pass(Duration::from_secs(40)).await;
        assert_eq!(images(&lab), json!(["v2", expected]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_uses_the_last_good_revision() {
    let spec = with(with(staged(json!({"soak": "1h"})), "clusterCount", json!(1)), "failover", json!({"after": "1s"}));
    let mut lab = shop(with(spec.clone(), "clusters", json!({"names": ["eu"]}))).await;
    lab.place("shop", spec).await;
    set_image(&lab, "web", "v2");
    succeed(&mut lab, &["web"]).await;
    assert_eq!(images(&lab), json!(["v2", null]));
    lab.lost.insert("eu");
    lab.settle().await;
    assert_eq!(images(&lab)[1], "v1");
    lab.pass(LONG).await;
    assert_eq!(images(&lab)[1], "v1", "the loss of a stage does not pass it");
}

#[tokio::test(start_paused = true)]
async fn a_stage_whose_drain_ends_while_it_is_unreachable_is_not_skipped() {
    let mut lab = shop(staged(json!({}))).await;
    lab.drained.insert("eu");
    succeed(&mut lab, &["web"]).await;
    lab.lost = std::mem::take(&mut lab.drained);
    set_image(&lab, "web", "v2");
    succeed(&mut lab, &["web"]).await;
    assert_eq!((images(&lab), lab.reasons("shop")), (json!([null, "v1"]), vec!["RolloutBlocked".to_owned()]));
    lab.lost.clear();
    lab.settle().await;
    assert_eq!(images(&lab), json!(["v2", "v1"]));
}

#[tokio::test(start_paused = true)]
async fn a_stage_that_was_unreachable_when_the_namespace_was_placed_is_not_skipped() {
    let mut lab = Lab::new();
    lab.lost.insert("eu");
    set_image(&lab, "web", "v1");
    lab.place("shop", staged(json!({}))).await;
    succeed(&mut lab, &["web"]).await;
    set_image(&lab, "web", "v2");
    lab.settle().await;
    assert_eq!((images(&lab), lab.reasons("shop")), (json!([null, "v1"]), vec!["RolloutBlocked".to_owned()]));
    lab.place("shop", with(staged(json!({})), "clusters", json!({"names": ["us"]}))).await;
    assert_eq!(images(&lab), json!([null, "v2"]), "a stage that the Placement excludes is skipped");
}

#[tokio::test(start_paused = true)]
async fn under_a_cluster_count_a_drained_stage_blocks_also_after_the_drain_and_under_the_next_leader() {
    let spec = with(staged(json!({})), "clusterCount", json!(1));
    let mut lab = shop(with(spec.clone(), "clusters", json!({"names": ["eu"]}))).await;
    lab.place("shop", spec.clone()).await;
    lab.drained.insert("eu");
    succeed(&mut lab, &["web"]).await;
    set_image(&lab, "web", "v2");
    for _leader in 0..2 {
        succeed(&mut lab, &["web"]).await;
        assert_eq!((images(&lab), lab.reasons("shop")), (json!([null, "v1"]), vec!["RolloutBlocked".to_owned()]));
        lab.drained.clear();
        lab.depose();
    }
    rebalance(&lab);
    succeed(&mut lab, &["web"]).await;
    assert_eq!(lab.reasons("shop"), ["RolledOut"]);
}

#[tokio::test(start_paused = true)]
async fn a_stage_that_is_drained_after_its_failover_stays_blocked_through_a_rebalance() {
    let spec = with(with(staged(json!({})), "clusterCount", json!(1)), "failover", json!({"after": "1s"}));
    let mut lab = shop(with(spec.clone(), "clusters", json!({"names": ["eu"]}))).await;
    lab.place("shop", spec).await;
    lab.lost.insert("eu");
    succeed(&mut lab, &["web"]).await;
    lab.drained = std::mem::take(&mut lab.lost);
    rebalance(&lab);
    set_image(&lab, "web", "v2");
    succeed(&mut lab, &["web"]).await;
    assert_eq!((images(&lab), lab.reasons("shop")), (json!([null, "v1"]), vec!["RolloutBlocked".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_neither_removes_nor_shrinks_nor_recreates_what_has_data() {
    let mut lab = shop(staged(json!({}))).await;
    for name in ["grown", "deleted"] {
        create(&lab.hub, "Database", name, json!({"instances": 1}));
    }
    create(&lab.hub, "StatefulSet", "db", stateful_set(0, "Delete"));
    lab.settle().await;
    make_ready(&lab.eu, "statefulsets", "db");
    make_ready(&lab.eu, "databases", "grown");
    make_ready(&lab.eu, "databases", "deleted");
    lab.settle().await;
    make_ready(&lab.us, "statefulsets", "db");
    make_ready(&lab.us, "databases", "grown");
    make_ready(&lab.us, "databases", "deleted");
    for (member, name) in [(&lab.eu, "grown"), (&lab.us, "grown"), (&lab.eu, "deleted"), (&lab.us, "deleted")] {
        create_owned(member, CLAIMS, name, "databases", name);
    }
    lab.settle().await;
    assert_eq!(lab.reasons("shop"), ["RolledOut"]);

    set_image(&lab, "web", "bad");
    create(&lab.hub, "Database", "grown", json!({"instances": 3}));
    create(&lab.hub, "Database", "added", json!({}));
    create(&lab.hub, "Secret", "password", json!({}));
    create(&lab.hub, "StatefulSet", "db", stateful_set(0, "Retain"));
    create(&lab.hub, "StatefulSet", "more", stateful_set(1, "Delete"));
    lab.hub.set("databases", "shop", "deleted", None);
    lab.settle().await;
    create_owned(&lab.eu, CLAIMS, "added", "databases", "added");
    lab.pass(LONG).await;
    lab.depose();
    lab.settle().await;
    assert_eq!(images(&lab), json!(["v1", "v1"]));
    assert_eq!(field(&lab, "databases", "grown", "/spec/instances"), json!([3, 1]));
    assert_eq!([lab.copies("databases", "added"), lab.copies("databases", "deleted")], [[Some(1), None], [Some(1); 2]]);
    assert_eq!([lab.copies("statefulsets", "more"), lab.copies("secrets", "password")], [[Some(1), None]; 2]);
    let policy = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
    assert_eq!(field(&lab, "statefulsets", "db", policy), json!(["Retain", "Retain"]));

    let undo = rollout(&lab).await.undo(&lab.hub.rest(), None).await.unwrap();
    assert_eq!(undo.changes(), [("revert", "deployment.apps/web".to_owned())]);
    assert!(undo.kept().contains(&"database.example.com/grown".to_owned()), "{:?}", undo.kept());
}

#[tokio::test(start_paused = true)]
async fn an_undo_recreates_a_template_without_replacing_its_copies() {
    let mut lab = shop(staged(json!({"approval": true}))).await;
    let uids = field(&lab, "deployments", "web", "/metadata/uid");
    lab.hub.patch("deployments", "shop", "web", &json!({"spec": {"replicas": 7}}));
    lab.settle().await;
    lab.hub.set("deployments", "shop", "web", None);
    lab.settle().await;
    assert_eq!(
        (lab.copies("deployments", "web"), lab.reasons("shop")),
        ([Some(7); 2], vec!["AwaitingApproval".into()])
    );
    rollout(&lab).await.undo(&lab.hub.rest(), None).await.unwrap().perform(&lab.hub.rest()).await.unwrap();
    lab.settle().await;
    assert_eq!(lab.reasons("shop"), ["RolledOut"]);
    assert_eq!(field(&lab, "deployments", "web", "/metadata/uid"), uids);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_keeps_what_another_placement_had_placed() {
    let mut lab = shop(with(staged(json!({})), "resources", json!([{"name": "web"}]))).await;
    set_image(&lab, "api", "v1");
    lab.place("other", with(only("eu"), "resources", json!([{"name": "api"}]))).await;
    set_image(&lab, "web", "bad");
    lab.place("shop", with(staged(json!({})), "priority", json!(1))).await;
    lab.pass(LONG).await;
    assert_eq!(images(&lab), json!(["v1", "v1"]));
    assert_eq!((lab.copies("deployments", "api"), lab.eu.deletions().len()), ([Some(2); 2], 1), "only the ConfigMap");
}

#[tokio::test(start_paused = true)]
async fn a_check_holds_its_stage_and_one_that_never_answers_fails_it() {
    let mut lab = shop(staged(json!({"check": {"url": "http://$(CLUSTER).example/up"}}))).await;
    let code = Arc::new(AtomicU16::new(0));
    let answer = Arc::clone(&code);
    lab.fetch = Arc::new(move |request| match answer.load(Ordering::Relaxed) {
        code if code > 0 && request.url == "http://eu.example/up" => {
            Box::pin(std::future::ready(Ok((code, "".into()))))
        }
        _ => Box::pin(std::future::pending()),
    });
    set_image(&lab, "web", "v2");
    succeed(&mut lab, &["web"]).await;
    lab.settle().await;
    let state = rollout(&lab).await.state().cloned().unwrap();
    assert!(state.reason == "RolledBack" && state.message.contains("no answer within 5 s"), "{state:?}");
    code.store(200, Ordering::Relaxed);
    rollout(&lab).await.approve(&lab.hub.rest(), false).await.unwrap();
    succeed(&mut lab, &["web"]).await;
    assert_eq!(images(&lab), json!(["v2", "v2"]));
}

#[tokio::test(start_paused = true)]
async fn a_stage_that_selects_no_cluster_stops_changes_and_nothing_else() {
    let mut lab = shop(staged(json!({}))).await;
    lab.place("shop", json!({"rollout": {"stages": [{"name": "canary", "clusters": {"names": ["ue"]}}]}})).await;
    assert_eq!(lab.reasons("shop"), ["RolloutBlocked"]);
    set_image(&lab, "web", "v2");
    lab.pass(LONG).await;
    assert_eq!(images(&lab), json!(["v1", "v1"]));
    assert!(rollout(&lab).await.approve(&lab.hub.rest(), false).await.is_err());
    lab.place("shop", staged(json!({}))).await;
    assert_eq!(images(&lab), json!(["v2", "v1"]));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_claim_stays_until_no_revision_mounts_it() {
    let mount = |lab: &Lab, claim: &str| {
        create(&lab.hub, "PersistentVolumeClaim", claim, json!({}));
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
        create(&lab.hub, "Deployment", "web", json!({"template": {"spec": {"volumes": volumes}}}));
    };
    let mut lab = shop(staged(json!({}))).await;
    mount(&lab, "old");
    succeed(&mut lab, &["web"]).await;
    mount(&lab, "new");
    lab.hub.set(CLAIMS, "shop", "old", None);
    lab.pass(LONG).await;
    lab.depose();
    lab.settle().await;
    assert_eq!((lab.reasons("shop"), lab.copies(CLAIMS, "old")), (vec!["RolledBack".into()], [Some(1); 2]));
    rollout(&lab).await.approve(&lab.hub.rest(), true).await.unwrap();
    lab.settle().await;
    assert_eq!(lab.copies(CLAIMS, "old"), [None; 2]);
}

#[tokio::test(start_paused = true)]
async fn later_edits_of_a_recreated_workload_with_claims_are_staged() {
    let version = |image: &str| with(stateful_set(1, "Retain"), "template", json!({"spec": {"image": image}}));
    let mut lab = Lab::new();
    create(&lab.hub, "StatefulSet", "db", version("v1"));
    lab.place("shop", staged(json!({"approval": true}))).await;
    lab.hub.set("statefulsets", "shop", "db", None);
    for image in ["v2", "bad"] {
        create(&lab.hub, "StatefulSet", "db", version(image));
        lab.settle().await;
        assert_eq!(field(&lab, "statefulsets", "db", "/spec/template/spec/image"), json!(["v2", "v2"]));
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn no_label_or_annotation_takes_an_object_out_of_the_stages_and_a_revocation_does_not_wait() {
    let mut lab = shop(staged(json!({"approval": true}))).await;
    let binding =
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "subjects": [{"kind": "User"}]});
    lab.hub.patch("rolebindings", "shop", "ann", &binding);
    let hook = json!({"metadata": {"annotations": {"helm.sh/hook": "pre-upgrade"}}});
    lab.hub.patch("deployments", "shop", "web", &hook);
    set_image(&lab, "web", "bad");
    lab.hub.patch("configmaps", "shop", "old", &with(hook, "spec", json!({"a": 2})));
    lab.settle().await;
    assert_eq!((images(&lab), field(&lab, "configmaps", "old", "/spec/a")), (json!(["v1", "v1"]), json!([1, 1])));
    assert_eq!(lab.copies("rolebindings", "ann"), [Some(1); 2]);
    lab.hub.set("rolebindings", "shop", "ann", None);
    lab.hub.patch(
        "deployments",
        "shop",
        "web",
        &json!({"metadata": {"labels": {crate::propagate::LOCAL_LABEL: "true"}}}),
    );
    lab.settle().await;
    assert_eq!((images(&lab), lab.copies("rolebindings", "ann")), (json!(["v1", "v1"]), [None; 2]));
}

#[tokio::test(start_paused = true)]
async fn a_stage_without_replicas_proves_nothing() {
    let shares = json!({"clusters": [{"name": "eu", "weight": 1}, {"name": "us", "weight": 99}]});
    let mut lab = shop(with(with(staged(json!({})), "strategy", json!("Divide")), "divide", shares)).await;
    set_image(&lab, "web", "v2");
    succeed(&mut lab, &["web"]).await;
    assert_eq!((images(&lab), lab.reasons("shop")), (json!(["v2", "v1"]), vec!["AwaitingApproval".into()]));
    rollout(&lab).await.approve(&lab.hub.rest(), false).await.unwrap();
    succeed(&mut lab, &["web"]).await;
    assert_eq!((images(&lab), lab.reasons("shop")), (json!(["v2", "v2"]), vec!["RolledOut".into()]));
}

#[tokio::test(start_paused = true)]
async fn other_changes_do_not_put_off_a_rollback() {
    let mut lab = shop(staged(json!({}))).await;
    set_image(&lab, "web", "bad");
    let mut seen = Vec::new();
    for round in 2..9 {
        create(&lab.hub, "ConfigMap", "old", json!({ "a": round }));
        lab.settle().await;
        seen.extend(lab.reasons("shop"));
    }
    assert!(seen.contains(&"RolledBack".to_owned()), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn replicas_that_are_left_to_a_new_autoscaler_stay_until_it_arrives() {
    let mut lab = shop(staged(json!({"approval": true}))).await;
    let target = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
    let autoscaler = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "spec": target});
    lab.hub.patch("horizontalpodautoscalers", "shop", "web", &autoscaler);
    create(&lab.hub, "Deployment", "web", json!({"replicas": 1}));
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(2); 2]);
}
