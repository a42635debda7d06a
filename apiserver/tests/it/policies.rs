//! Admission policies. `tests/scripts/policies.yaml` holds many more answers against kube-apiserver's.

use std::time::Duration;

use quorate_apiserver::bootstrap;
use quorate_apiserver_server::audit::{self, Log, Policy};
use quorate_env::Scope;
use serde_json::{Value, json};

use crate::audit::BLOCKING;
use crate::world::{World, configured};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

/// The policy `p` about new ConfigMaps unless it names other things, and its binding `b`.
async fn install(world: &World, kind: &str, mut policy: Value, mut binding: Value) {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]});
    policy.as_object_mut().unwrap().entry("matchConstraints").or_insert(json!({"resourceRules": [rule]}));
    binding["policyName"] = "p".into();
    for (plural, name, spec) in [("policies", "p", policy), ("policybindings", "b", binding)] {
        world
            .post(&format!("{GROUP}/{kind}admission{plural}"), &json!({"metadata": {"name": name}, "spec": spec}))
            .await
            .expect(201);
    }
}

#[tokio::test(start_paused = true)]
async fn a_denial_goes_by_parameters_is_audited_and_ends_with_its_binding() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let policy = Policy::parse(b"apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]").unwrap();
    let log = Some((Log { path: path.clone(), ..Log::default() }, BLOCKING));
    let world =
        World::with(configured(|config| config.audit = Some(audit::Config { policy, log, webhook: None }))).await;
    world.config_map("limit", &json!({"most": "1"})).await.expect(201);
    let policy = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "variables": [{"name": "keys", "expression": "size(object.data)"}],
        "validations": [{"expression": "variables.keys <= int(params.data.most)", "messageExpression": "'%d keys'.format([variables.keys])"}],
        "auditAnnotations": [{"key": "where", "valueExpression": "namespaceObject.metadata.name"}],
    });
    let reference = json!({"name": "limit", "parameterNotFoundAction": "Deny"});
    install(&world, "validating", policy, json!({"validationActions": ["Deny", "Audit"], "paramRef": reference})).await;

    world.config_map("small", &json!({"a": ""})).await.expect(201);
    let two = json!({"a": "", "b": ""});
    assert_eq!(
        world.config_map("c", &two).await.expect(422).message(),
        "configmaps \"c\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: 2 keys"
    );
    let event: Value = std::fs::read_to_string(path).unwrap().lines().last().unwrap().parse().unwrap();
    assert_eq!(event["annotations"]["p/where"], "a");
    assert_eq!(
        event["annotations"]["validation.policy.admission.k8s.io/validation_failure"],
        r#"[{"message":"2 keys","policy":"p","binding":"b","expressionIndex":0,"validationActions":["Deny","Audit"]}]"#
    );
    world.delete(&format!("{GROUP}/validatingadmissionpolicybindings/b"), &json!({})).await.expect(200);
    world.config_map("c", &two).await.expect(201);
}

#[tokio::test(start_paused = true)]
async fn a_policy_sees_the_managers_before_and_after() {
    let world = World::new().await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["configmaps"]});
    let names = |object: &str| format!("dyn({object}.metadata).managedFields.map(entry, entry.manager).join(',')");
    let message = format!("{} + ' then ' + {}", names("oldObject"), names("object"));
    let validation = json!({"expression": "false", "messageExpression": message});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
    install(&world, "validating", policy, json!({"validationActions": ["Deny"]})).await;
    world.config_map("c", &json!({"a": ""})).await.expect(201);

    let path = "/api/v1/namespaces/a/configmaps/c?fieldManager=m";
    let message = world.merge(path, &json!({"data": {"b": ""}})).await.expect(422).message();
    assert!(message.ends_with("denied request: kube-apiserver then kube-apiserver,m"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn a_policy_judges_the_configurations_of_webhooks_but_not_its_own() {
    let world = World::new().await;
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false", "message": "no"}]});
    install(&world, "validating", policy, json!({"validationActions": ["Deny"]})).await;
    for plural in ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"] {
        assert_eq!(
            world.post(&format!("{GROUP}/{plural}"), &json!({"metadata": {"name": "w"}})).await.expect(422).message(),
            format!(
                "{plural}.admissionregistration.k8s.io \"w\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no"
            )
        );
    }
    world.delete(&format!("{GROUP}/validatingadmissionpolicies/p"), &json!({})).await.expect(200);
}

#[tokio::test(start_paused = true)]
async fn mutations_build_on_each_other_twice_and_within_a_size() {
    let world = World::new().await;
    let double = json!({"expression": "Object{data: {'a': object.data.a + object.data.a}}"});
    let copy = json!({"expression": "[JSONPatch{op: 'copy', from: '/data/a', path: '/data/b'}]"});
    let mutations = json!([{"patchType": "ApplyConfiguration", "applyConfiguration": double}, {"patchType": "JSONPatch", "jsonPatch": copy}]);
    install(&world, "mutating", json!({"reinvocationPolicy": "IfNeeded", "mutations": mutations}), json!({})).await;
    let made = world.config_map("c", &json!({"a": "x", "c": "y"})).await.expect(201);
    assert_eq!(made.field("/data"), json!({"a": "xxxx", "b": "xxxx", "c": "y"}));
    assert_eq!(
        world.config_map("d", &json!({"a": "x".repeat(800_000)})).await.expect(403).message(),
        "policy 'p' with binding 'b' denied request: the mutated object is larger than 3145728 bytes"
    );
}

#[tokio::test(start_paused = true)]
async fn the_status_warns_of_what_the_kind_does_not_have() {
    let (world, scope) = (World::new().await, Scope::root("test"));
    let policy = json!({"validations": [{"expression": "object.metadata.name != ''"}, {"expression": "object.x > 1"}]});
    install(&world, "validating", policy, json!({"validationActions": ["Warn"]})).await;
    bootstrap::start(&world.server, &scope);
    let (clock, path) = (&world.server.env().clock, format!("{GROUP}/validatingadmissionpolicies/p"));
    let checked = async {
        while world.get(&path).await.json()["status"]["observedGeneration"] != 1 {
            clock.sleep(Duration::from_secs(1)).await;
        }
    };
    clock.timeout(Duration::from_mins(1), checked).await.unwrap();
    let warning = "/v1, Kind=ConfigMap: ERROR: <input>:1:7: undefined field 'x'\n | object.x > 1\n | ......^\n";
    assert_eq!(
        world.get(&path).await.field("/status/typeChecking"),
        json!({"expressionWarnings": [{"fieldRef": "spec.validations[1].expression", "warning": warning}]})
    );
    scope.close(Duration::from_secs(5)).await;
}

#[tokio::test(start_paused = true)]
async fn the_old_name_of_a_kind_passes_neither_quota_nor_policy() {
    let (world, path) = (World::new().await, "/apis/apps/v1alpha1/namespaces/a/petsets");
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let set = json!({"metadata": {"name": "s"}, "spec": {"serviceName": "s", "template": template}});
    let count = "count/statefulsets.apps";
    crate::plugins::quota(&world, count, "0").await;
    assert_eq!(
        world.post(path, &set).await.expect(403).message(),
        format!(
            "petsets.apps \"s\" is forbidden: exceeded quota: q, requested: {count}=1, used: {count}=0, limited: {count}=0"
        )
    );
    let rule =
        json!({"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["statefulsets"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false", "message": "no"}]});
    install(&world, "validating", policy, json!({"validationActions": ["Deny"]})).await;
    assert_eq!(
        world.post(path, &set).await.expect(422).message(),
        "petsets.apps \"s\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no"
    );
}

#[tokio::test(start_paused = true)]
async fn admission_sees_nothing_of_an_old_group() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/a";
    let (world, today, named) = (World::new().await, "networking.k8s.io", json!({"name": "n"}));
    let role = json!({"metadata": named, "rules": [{"apiGroups": [today], "resources": ["*"], "verbs": ["*"]}]});
    world.post(&format!("{RBAC}/roles"), &role).await.expect(201);
    let subjects = json!([{"kind": "User", "name": "ann"}]);
    let binding = json!({"metadata": named, "roleRef": {"kind": "Role", "name": "n"}, "subjects": subjects});
    world.post(&format!("{RBAC}/rolebindings"), &binding).await.expect(201);
    let metadata = json!({"name": "usual", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}});
    let class = json!({"metadata": metadata, "spec": {"controller": "example.com/c"}});
    world.post("/apis/networking.k8s.io/v1/ingressclasses", &class).await.expect(201);
    let rule = json!({"apiGroups": [today], "apiVersions": ["v1"], "operations": ["*"], "resources": ["ingresses"]});
    let is_old = "request.requestKind.group == 'extensions' || request.requestResource.group == 'extensions' \
        || !has(object.spec.ingressClassName) || !authorizer.requestResource.check('get').allowed()";
    let validations = json!([{"expression": is_old, "message": "no"}]);
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": validations});
    install(&world, "validating", policy, json!({"validationActions": ["Deny"]})).await;
    let ingress = json!({"metadata": named, "spec": {"backend": {"serviceName": "s", "servicePort": 80}}});
    let (ann, path) =
        (quorate_apiserver_pki::identity::Identity::new("ann", &[]), "/apis/extensions/v1beta1/namespaces/a/ingresses");
    assert_eq!(
        world.by(ann, http::Method::POST, path, &ingress).await.expect(422).message(),
        "ingresses.extensions \"n\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no"
    );
}
