//! The validators of Quorate's own configuration. `cli/tests/it/validators.rs` has the real parsers.

use http::Method;
use quorate_apiserver_admission::configuration::{Check, Validator};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_env::Scope;
use serde_json::{Value, json};

use crate::quota_pools::{self, POOLS, pool};
use crate::world::{CONFIG_MAPS, World, configured};

/// A member on the same store whose validators refuse every value.
fn strict_beside(world: &World) -> World {
    let of_maps = |check| Validator { resource: Some(("", "configmaps")), check };
    let annotations_of = |plural| Validator {
        resource: Some(("", plural)),
        check: Check::Annotations(|_, _| Err("no annotation".into())),
    };
    let validators = vec![
        annotations_of("pods"),
        annotations_of("persistentvolumeclaims"),
        of_maps(Check::Annotations(|_, _| Err("no annotation".into()))),
        of_maps(Check::Labels(|_, _| Err("no label".into()))),
        of_maps(Check::Data { namespace: "a", name: "c", check: |_, _| Err("no data".into()) }),
        Validator {
            resource: Some(("scheduling.quorate.io", "quotapools")),
            check: Check::Spec(|_, _, others| Err(others.iter().map(|(name, _)| *name).collect())),
        },
    ];

    let config = configured(|config| config.validators = validators);
    let (store, env) = (world.server.storage().store().clone(), world.server.env().clone());
    World::of(Server::start(config, Services::default().routes(), store, env, Scope::root("strict")).unwrap())
}

#[tokio::test(start_paused = true)]
async fn only_what_a_write_changes_is_validated() {
    let old = World::new().await;
    let settings = |value: &str| {
        let entries = json!({"quorate.io/x": value});
        json!({"metadata": {"name": "c", "labels": entries, "annotations": entries}, "data": {"x": value}})
    };
    old.post(CONFIG_MAPS, &settings("stored")).await.expect(201);
    let strict = strict_beside(&old);
    let path = format!("{CONFIG_MAPS}/c");

    assert_eq!(
        strict.merge(&path, &settings("new")).await.expect(422).message(),
        "ConfigMap \"c\" is invalid: [metadata.annotations[quorate.io/x]: Invalid value: \"new\": no annotation, \
         metadata.labels[quorate.io/x]: Invalid value: \"new\": no label, data: Invalid value: no data]"
    );
    strict.config_map("other", &json!({"x": "new"})).await.expect(201);

    let unrelated = json!({"metadata": {"labels": {"team": "a"}, "finalizers": ["example.com/hold"]}});
    strict.merge(&path, &unrelated).await.expect(200);
    strict.delete(&path, &Value::Null).await.expect(200);
    strict.merge(&path, &json!({"metadata": {"finalizers": null}})).await.expect(200);
    strict.get(&path).await.expect(404);
}

fn template(name: &str, spec: &Value) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": "db"}, "annotations": {"quorate.io/x": "bad"}}, "spec": spec})
}

#[tokio::test(start_paused = true)]
async fn a_template_is_validated_with_its_workload_and_a_stored_one_still_gets_its_pods() {
    const SETS: &str = "/apis/apps/v1/namespaces/a/statefulsets";
    let pod = template("db-0", &json!({"containers": [{"name": "c", "image": "i"}]}));
    let claim =
        template("data", &json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}));
    let set = |name: &str| {
        let spec =
            json!({"selector": {"matchLabels": {"app": "db"}}, "template": pod, "volumeClaimTemplates": [claim]});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let old = World::new().await;
    old.default_account("a").await;
    old.post(SETS, &set("stored")).await.expect(201);
    let strict = strict_beside(&old);

    assert_eq!(
        strict.post(SETS, &set("new")).await.expect(422).message(),
        "StatefulSet.apps \"new\" is invalid: [\
         spec.template.metadata.annotations[quorate.io/x]: Invalid value: \"bad\": no annotation, \
         spec.volumeClaimTemplates[0].metadata.annotations[quorate.io/x]: Invalid value: \"bad\": no annotation]"
    );
    strict.merge(&format!("{SETS}/stored"), &json!({"spec": {"replicas": 2}})).await.expect(200);

    let controller = Identity::new(&Identity::controller("statefulset-controller").user, &["system:masters"]);
    for (plural, object) in [("pods", &pod), ("persistentvolumeclaims", &claim)] {
        let path = format!("/api/v1/namespaces/a/{plural}");
        strict.post(&path, object).await.expect(422);
        strict.by(controller.clone(), Method::POST, &path, object).await.expect(201);
    }
}

#[tokio::test(start_paused = true)]
async fn a_spec_is_validated_beside_the_other_objects_of_its_kind() {
    let old = World::new().await;
    quota_pools::install(&old).await;
    for name in ["p", "q"] {
        old.post(POOLS, &pool(name, 1)).await.expect(201);
    }
    let strict = strict_beside(&old);
    let path = format!("{POOLS}/p");
    strict.await_field(&path, "/kind", |kind| kind == "QuotaPool").await;

    let refused = strict.merge(&path, &pool("p", 2)).await.expect(422);
    assert_eq!(refused.message(), "QuotaPool.scheduling.quorate.io \"p\" is invalid: spec: Invalid value: q");

    strict.merge(&path, &json!({"metadata": {"labels": {"team": "a"}}})).await.expect(200);
    strict.merge(&format!("{path}/status"), &json!({"status": {"waitingPods": 1}})).await.expect(200);
    strict.delete(&path, &Value::Null).await.expect(200);
}
