//! No member ever grants a right that the hub did not.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::lab::Lab;
use super::rollouts::{field, rollout, set_image, shop, staged, succeed};
use super::server::Server;
use super::{LONG, create, only, with};
use crate::client::{items, text};
use crate::propagate::rollout::revision;

const RBAC: &str = "rbac.authorization.k8s.io/v1";

fn permit(server: &Server, resource: &str) -> Value {
    let rules = json!([{"apiGroups": [""], "resources": [resource], "verbs": ["get"]}]);
    server.patch("roles", "shop", "reader", &json!({"apiVersion": RBAC, "kind": "Role", "rules": rules}))
}

fn bind(server: &Server, accounts: &[&str]) {
    let subjects: Vec<_> = accounts.iter().map(|name| json!({"kind": "ServiceAccount", "name": name})).collect();
    let role = json!({"kind": "Role", "name": "reader"});
    let binding = json!({"apiVersion": RBAC, "kind": "RoleBinding", "roleRef": role, "subjects": subjects});
    server.patch("rolebindings", "shop", "readers", &binding);
}

/// The rights after each write to the server, as `ACCOUNT:RESOURCE`.
fn rights_over_time(server: &Server) -> Vec<Vec<String>> {
    let mut role = Value::Null;
    let mut binding = Value::Null;
    let mut states = Vec::new();
    for (plural, object) in server.history() {
        match plural.as_str() {
            "roles" => role = object,
            "rolebindings" => binding = object,
            _ => continue,
        }

        let resource = role["rules"][0]["resources"][0].as_str();
        let right = |subject| Some(format!("{}:{}", text(subject, "/name"), resource?));
        states.push(items(&binding, "/subjects").iter().filter_map(right).collect());
    }
    states
}

fn rights(server: &Server) -> Vec<String> {
    rights_over_time(server).pop().unwrap_or_default()
}

fn assert_members_follow_the_hub(lab: &Lab) {
    let granted: BTreeSet<_> = rights_over_time(&lab.hub).into_iter().flatten().collect();
    for member in [&lab.eu, &lab.us] {
        let states = rights_over_time(member);
        assert!(states.iter().flatten().all(|right| granted.contains(right)), "{states:?}");
        assert_eq!(rights(member), rights(&lab.hub));
    }
}

/// `ann` and `app` read Secrets.
async fn readers(placement: Value) -> Lab {
    let mut lab = shop(placement).await;
    permit(&lab.hub, "secrets");
    bind(&lab.hub, &["ann", "app"]);
    lab.settle().await;
    assert_members_follow_the_hub(&lab);
    lab
}

/// Neither may `bob` ever read Secrets, nor `ann` pods.
fn replace_ann_by_bob(hub: &Server) {
    bind(hub, &["app"]);
    permit(hub, "pods");
    bind(hub, &["app", "bob"]);
}

#[tokio::test(start_paused = true)]
async fn rights_skip_the_stages_and_no_rollback_or_undo_restores_them() {
    let mut lab = readers(staged(json!({}))).await;
    set_image(&lab, "web", "bad");
    replace_ann_by_bob(&lab.hub);
    lab.settle().await;
    assert_members_follow_the_hub(&lab);

    lab.pass(LONG).await;
    assert_eq!(lab.reasons("shop"), ["RolledBack"]);
    assert_members_follow_the_hub(&lab);

    let undo = rollout(&lab).await.undo(&lab.hub.rest(), None).await.unwrap();
    assert_eq!(undo.changes(), [("revert", "deployment.apps/web".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_holds_back_the_grant_that_depends_on_it() {
    for (refused, meanwhile) in [("roles", &["app:secrets"][..]), ("rolebindings", &["ann:secrets", "app:secrets"])] {
        let mut lab = readers(staged(json!({}))).await;
        lab.us.refuse_writes(Some(refused));
        replace_ann_by_bob(&lab.hub);
        for _leader in 0..2 {
            lab.settle().await;
            assert_eq!(rights(&lab.us), meanwhile);
            lab.depose();
        }

        lab.us.refuse_writes(None);
        lab.settle().await;
        assert_members_follow_the_hub(&lab);
    }
}

#[tokio::test(start_paused = true)]
async fn a_role_is_widened_only_after_its_deleted_binding_has_gone() {
    let mut lab = readers(staged(json!({}))).await;
    lab.us.refuse_writes(Some("rolebindings"));
    lab.hub.set("rolebindings", "shop", "readers", None);
    permit(&lab.hub, "*");
    lab.settle().await;

    lab.us.refuse_writes(None);
    lab.pass(LONG).await;
    assert_members_follow_the_hub(&lab);
    assert_eq!(lab.us.get("roles", "shop", "reader").unwrap()["rules"][0]["resources"], json!(["*"]));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_lands_late_grants_nothing() {
    let mut lab = readers(staged(json!({}))).await;
    lab.us.delay_writes();
    permit(&lab.hub, "*");
    lab.settle().await;

    permit(&lab.hub, "secrets");
    bind(&lab.hub, &["bob"]);
    lab.settle().await;
    lab.us.resume_writes()();
    lab.pass(LONG).await;
    assert_members_follow_the_hub(&lab);
}

#[tokio::test(start_paused = true)]
async fn a_former_leaders_write_that_lands_late_grants_nothing() {
    let mut lab = readers(staged(json!({}))).await;
    lab.us.delay_writes();
    bind(&lab.hub, &["ann", "app", "bob"]);
    lab.settle().await;
    lab.depose();

    let deliver = lab.us.resume_writes();
    bind(&lab.hub, &["ann", "app"]);
    permit(&lab.hub, "*");
    lab.settle().await;
    deliver();
    assert_members_follow_the_hub(&lab);
}

#[tokio::test(start_paused = true)]
async fn a_creation_that_lands_after_the_revocation_grants_nothing() {
    let mut lab = shop(staged(json!({}))).await;
    permit(&lab.hub, "secrets");
    lab.settle().await;
    lab.us.delay_writes();
    bind(&lab.hub, &["bob"]);
    lab.settle().await;

    let deliver = lab.us.resume_writes();
    lab.hub.set("rolebindings", "shop", "readers", None);
    lab.settle().await;
    let revoked = rights_over_time(&lab.us).len();
    deliver();
    assert_eq!(rights_over_time(&lab.us)[revoked..], [[""; 0]]);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_does_not_rewrite_unchanged_rights() {
    let mut lab = readers(staged(json!({}))).await;
    let writes = rights_over_time(&lab.us).len();
    lab.depose();
    lab.settle().await;
    assert_eq!(rights_over_time(&lab.us).len(), writes);
}

#[tokio::test(start_paused = true)]
async fn a_binding_does_not_reach_a_members_own_wider_role() {
    let mut lab = shop(staged(json!({}))).await;
    permit(&lab.eu, "pods");
    permit(&lab.us, "secrets");
    permit(&lab.hub, "pods");
    bind(&lab.hub, &["bob"]);
    lab.settle().await;
    assert_eq!([rights(&lab.eu), rights(&lab.us)], [vec!["bob:pods"], vec![]]);

    lab.hub.set("roles", "shop", "reader", None);
    lab.pass(LONG).await;
    assert_eq!(rights(&lab.eu), ["bob:pods"]);
    assert!(rights_over_time(&lab.us).iter().all(Vec::is_empty));
}

#[tokio::test(start_paused = true)]
async fn a_role_in_a_revision_of_an_earlier_release_is_ignored() {
    let mut lab = readers(staged(json!({"approval": true}))).await;
    lab.depose();
    let stored = revision::list(&lab.hub.rest()).await.unwrap();
    let name = format!("quorate-federation-revision-{}-0", stored.keys().next().unwrap());
    let secret = lab.hub.get("secrets", "kube-system", &name).unwrap();
    let mut old: Value = serde_json::from_slice(&STANDARD.decode(text(&secret, "/data/part")).unwrap()).unwrap();
    old["objects"]["role.rbac.authorization.k8s.io/reader"] = json!({"body": permit(&Server::default(), "*")});
    lab.hub.patch("secrets", "kube-system", &name, &json!({"data": {"part": STANDARD.encode(old.to_string())}}));

    lab.settle().await;
    assert_eq!(lab.reasons("shop"), ["RolledOut"]);
    assert_eq!(revision::list(&lab.hub.rest()).await.unwrap(), stored);

    lab.hub.set("roles", "shop", "reader", None);
    lab.settle().await;
    assert_members_follow_the_hub(&lab);
}

#[tokio::test(start_paused = true)]
async fn deleting_a_token_or_recreating_its_account_revokes_it_in_every_stage() {
    let mut lab = Lab::new();
    let metadata = json!({"annotations": {"kubernetes.io/service-account.name": "app"}});
    let token = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token"});
    create(&lab.hub, "ServiceAccount", "app", json!({}));
    lab.hub.patch("secrets", "shop", "token", &with(token, "metadata", metadata));
    lab.place("shop", with(staged(json!({"approval": true})), "dependents", json!("Follow"))).await;
    assert_eq!(lab.copies("secrets", "token"), [Some(1); 2]);

    lab.hub.set("secrets", "shop", "token", None);
    lab.settle().await;
    assert_eq!(lab.copies("secrets", "token"), [None; 2]);

    let uid = |lab: &Lab| lab.us.get("serviceaccounts", "shop", "app").unwrap()["metadata"]["uid"].clone();
    let before = uid(&lab);
    lab.hub.set("serviceaccounts", "shop", "app", None);
    create(&lab.hub, "ServiceAccount", "app", json!({}));
    lab.settle().await;
    assert_ne!(uid(&lab), before);
}

#[tokio::test(start_paused = true)]
async fn a_tenants_role_sends_no_definition() {
    let mut lab = Lab::new();
    let metadata = json!({"annotations": {"meta.helm.sh/release-namespace": "shop"}});
    let role = json!({"apiVersion": RBAC, "kind": "Role", "rules": [{"apiGroups": ["example.com"]}]});
    lab.hub.patch("roles", "shop", "own", &with(role, "metadata", metadata));
    lab.place("shop", with(only("eu"), "allowClusterObjects", json!(true))).await;

    assert_eq!(lab.copies("roles", "own"), [Some(1), None]);
    assert_eq!(lab.eu.get("customresourcedefinitions", "", "databases.example.com"), None);
}

fn run_as(lab: &Lab, account: &str) {
    create(&lab.hub, "ServiceAccount", account, json!({}));
    create(&lab.hub, "Deployment", "web", json!({"template": {"spec": {"serviceAccountName": account}}}));
}

/// `web` runs as `app`, and `robot` has only tokens.
async fn accounts(placement: Value) -> Lab {
    let mut lab = shop(placement).await;
    run_as(&lab, "app");
    create(&lab.hub, "ServiceAccount", "robot", json!({}));
    succeed(&mut lab, &["web"]).await;
    assert_eq!(lab.reasons("shop"), ["RolledOut"]);
    lab
}

#[tokio::test(start_paused = true)]
async fn no_stage_delays_the_deletion_of_an_account_and_no_rollback_or_undo_restores_it() {
    let mut lab = accounts(staged(json!({}))).await;
    let copies = |lab: &Lab| ["app", "robot"].map(|account| lab.copies("serviceaccounts", account));
    set_image(&lab, "web", "bad");
    lab.hub.set("serviceaccounts", "shop", "app", None);
    lab.hub.set("serviceaccounts", "shop", "robot", None);
    lab.settle().await;
    assert_eq!(copies(&lab), [[None; 2]; 2]);

    lab.depose();
    lab.pass(LONG).await;
    assert_eq!((lab.reasons("shop"), copies(&lab)), (vec!["RolledBack".to_owned()], [[None; 2]; 2]));
    let undo = rollout(&lab).await.undo(&lab.hub.rest(), None).await.unwrap();
    assert_eq!(undo.changes(), [("revert", "deployment.apps/web".to_owned())]);

    run_as(&lab, "next");
    lab.pass(LONG).await;
    assert_eq!(copies(&lab), [[None; 2]; 2]);
}

#[tokio::test(start_paused = true)]
async fn an_account_that_is_recreated_with_a_bad_revision_is_replaced_once_everywhere() {
    let mut lab = accounts(staged(json!({}))).await;
    let uids = |lab: &Lab| field(lab, "serviceaccounts", "robot", "/metadata/uid");
    let before = uids(&lab);
    set_image(&lab, "web", "bad");
    lab.hub.set("serviceaccounts", "shop", "robot", None);
    create(&lab.hub, "ServiceAccount", "robot", json!({}));
    lab.settle().await;

    let after = uids(&lab);
    assert!((0..2).all(|member| after[member].is_string() && after[member] != before[member]), "{before} {after}");
    lab.pass(LONG).await;
    assert_eq!((lab.reasons("shop"), uids(&lab)), (vec!["RolledBack".to_owned()], after));
}

#[tokio::test(start_paused = true)]
async fn a_renamed_account_stays_with_the_old_pods_until_the_revision_is_complete() {
    let mut lab = accounts(with(staged(json!({})), "clusters", json!({"names": ["eu"]}))).await;
    let uids = |lab: &Lab| field(lab, "serviceaccounts", "app", "/metadata/uid");
    let before = uids(&lab);
    run_as(&lab, "next");
    lab.hub.set("serviceaccounts", "shop", "app", None);
    lab.settle().await;
    lab.depose();
    lab.pass(LONG).await;
    assert_eq!((lab.reasons("shop"), uids(&lab)), (vec!["RolledBack".to_owned()], before));

    lab.place("shop", staged(json!({}))).await;
    assert_eq!(lab.copies("serviceaccounts", "app"), [Some(1); 2]);

    set_image(&lab, "web", "v2");
    succeed(&mut lab, &["web"]).await;
    assert_eq!(lab.copies("serviceaccounts", "app"), [None; 2]);
}
