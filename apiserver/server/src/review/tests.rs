use quorate_api::resource::table;
use quorate_apiserver_auth::authorize::Authorizer;
use quorate_apiserver_auth::authorize::index::Kind;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::Registry;
use quorate_apiserver_registry::review::QUESTIONS;

use super::*;

/// What these groups serve is asked, and nothing else is.
#[test]
fn every_question_has_an_answer() {
    let registry = Registry::built_in(table(), true);
    let asked: Vec<Question> = registry.rows().iter().filter_map(|row| Question::of(row)).collect();
    assert_eq!(asked.len(), QUESTIONS.len());
    for row in registry.rows() {
        let group = row.resource.group.as_str();
        let asks = matches!(group, "authentication.k8s.io" | "authorization.k8s.io");
        assert_eq!(Question::of(row).is_some(), asks, "{group}/{}", row.resource.plural);
    }
}

fn authorizer() -> Authorizer {
    let authorizer = Authorizer::default();
    let role = json!({"rules": [
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]},
        {"nonResourceURLs": ["/metrics"], "verbs": ["get"]},
    ]});
    authorizer.insert_role(Kind::ClusterRole, "", "r", &role);
    let binding =
        json!({"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "Group", "name": "team"}]});
    authorizer.insert_role(Kind::ClusterRoleBinding, "", "b", &binding);
    authorizer
}

fn review(spec: Value) -> Object {
    Object::from_value(json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}))
        .unwrap()
}

async fn subject(authorizer: &Authorizer, review: &Object) -> Result<Value, Status> {
    access::answer(authorizer, review, Question::Access, &Identity::anonymous()).await
}

#[tokio::test]
async fn access_is_answered() {
    let authorizer = authorizer();
    let reason = r#"RBAC: allowed by ClusterRoleBinding "b" of ClusterRole "r" to Group "team""#;
    let allowed = json!({"allowed": true, "reason": reason});
    let pods = json!({"namespace": "a", "verb": "get", "resource": "pods"});
    for (spec, expected) in [
        (json!({"user": "ann", "groups": ["team"], "resourceAttributes": pods}), allowed.clone()),
        (json!({"user": "ann", "resourceAttributes": pods}), json!({"allowed": false})),
        (json!({"groups": ["team"], "nonResourceAttributes": {"path": "/metrics", "verb": "get"}}), allowed.clone()),
    ] {
        assert_eq!(subject(&authorizer, &review(spec.clone())).await.unwrap(), expected, "{spec}");
    }
    let ann = Identity::new("ann", &["team"]);
    let own = access::answer(&authorizer, &review(json!({"resourceAttributes": pods})), Question::SelfAccess, &ann)
        .await
        .unwrap();
    assert_eq!(own, allowed);
}

#[tokio::test]
async fn malformed_questions_are_refused() {
    let authorizer = authorizer();
    let message = |status: Status| (status.code, status.message);
    let refused = subject(&authorizer, &review(json!({"user": "ann"}))).await.map_err(message).unwrap_err();
    assert_eq!(
        refused,
        (
            422,
            ".authorization.k8s.io \"\" is invalid: spec: Invalid value: null: \
             exactly one of nonResourceAttributes or resourceAttributes must be specified"
                .to_owned()
        )
    );
    let elsewhere = json!({"user": "ann", "resourceAttributes": {"namespace": "b", "verb": "get", "resource": "pods"}});
    assert_eq!(
        access::answer(&authorizer, &review(elsewhere), Question::LocalAccess, &Identity::anonymous())
            .await
            .unwrap_err()
            .code,
        422
    );
    let nobody = json!({"resourceAttributes": {"verb": "get", "resource": "pods"}});
    assert_eq!(subject(&authorizer, &review(nobody)).await.unwrap_err().code, 422);
}

#[test]
fn rules_are_listed() {
    let ann = Identity::new("ann", &["team"]);
    let status = rules::answer(&authorizer(), &review(json!({"namespace": "a"})), &ann).unwrap();
    assert_eq!(
        status,
        json!({
            "incomplete": false,
            "resourceRules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]}],
            "nonResourceRules": [{"nonResourceURLs": ["/metrics"], "verbs": ["get"]}],
        })
    );
    assert_eq!(rules::answer(&authorizer(), &review(json!({})), &ann).unwrap_err().code, 400);
}
