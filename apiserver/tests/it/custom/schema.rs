//! A definition's schema at work: in validation, tables and OpenAPI.

use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::{DEFINITION, FIELDS, THINGS, define, each, redefine, thing};
use crate::requests::metric;
use crate::watch::Events;
use crate::world::World;

#[tokio::test]
async fn a_tightened_schema_refuses_new_faults_only_and_columns_show_their_paths() {
    let world = World::new().await;
    define(&world).await;
    world.post(THINGS, &thing("old", json!({"size": 9}))).await.expect(201);
    let size = json!({"type": "integer", "maximum": 5, "x-kubernetes-validations": [{"rule": "self >= oldSelf"}]});
    let columns = json!([{"name": "Size", "type": "string", "jsonPath": ".spec.size"}]);
    redefine(&world, &[(&format!("{FIELDS}/size"), size), ("/spec/versions/0/additionalPrinterColumns", columns)])
        .await;

    let old = format!("{THINGS}/old");
    world.merge(&old, &json!({"spec": {"color": "red"}})).await.expect(200);
    assert_eq!(
        world.merge(&old, &json!({"spec": {"size": 8}})).await.message(),
        "Thing.x.io \"old\" is invalid: [spec.size: Invalid value: 8: spec.size in body should be less than or equal to 5, \
         spec.size: Invalid value: 8: failed rule: self >= oldSelf]"
    );
    // Too long to be judged on the spot.
    world.merge(&old, &json!({"spec": {"parts": vec![json!({}); 8000]}})).await.expect(200);
    // A refusal is judged once more, on the newest state.
    for (name, count) in [
        ("apiserver_cel_compilation_duration", "1"),
        ("apiserver_cel_evaluation_duration", "4"),
        ("apiextensions_apiserver_validation_ratcheting", "4"),
    ] {
        assert_eq!(metric(&world, &format!("{name}_seconds_count")).await.as_deref(), Some(count), "{name}");
    }
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    assert_eq!(world.call(Method::GET, THINGS, &accept, "").await.field("/rows/0/cells"), json!(["old", "9"]));
}

#[tokio::test]
async fn openapi_follows_a_definition_at_once() {
    const SIZE: &str = "io.x.v1.Thing/properties/spec/properties/size";
    let world = World::new().await;
    let url = async || world.get("/openapi/v3").await.json()["paths"]["apis/x.io/v1"]["serverRelativeURL"].take();
    define(&world).await;
    let first = url().await;
    let size = json!({"type": "integer", "nullable": true, "default": 1, "minimum": 1});
    redefine(&world, &[(&format!("{FIELDS}/size"), size.clone())]).await;
    world.get(first.as_str().unwrap()).await.expect(301);
    assert_eq!(world.get(url().await.as_str().unwrap()).await.field(&format!("/components/schemas/{SIZE}")), size);
    assert_eq!(world.get("/openapi/v2").await.field(&format!("/definitions/{SIZE}")), json!({"minimum": 1}));

    let unserved = json!([{"op": "add", "path": "/spec/versions/0/served", "value": false}]);
    world.patch(DEFINITION, "application/json-patch+json", &unserved).await.expect(200);
    assert_eq!(url().await, Value::Null);
}

#[tokio::test]
async fn objects_that_a_later_default_makes_huge_are_read_a_few_at_a_time() {
    const HUGE: usize = 450_000;
    let world = World::new().await;
    define(&world).await;
    let names: Vec<String> = (0..8).map(|number| format!("t{number}")).collect();
    for name in &names {
        world.post(THINGS, &thing(name, json!({}))).await.expect(201);
    }
    redefine(&world, &[(&format!("{FIELDS}/color/default"), "x".repeat(HUGE).into())]).await;

    let (mut body, mut pieces) = (world.open(THINGS, &[]).await.into_body(), Vec::new());
    while let Some(frame) = body.frame().await {
        pieces.push(frame.unwrap().into_data().unwrap().len() / HUGE);
    }
    pieces.retain(|objects| *objects > 0);
    assert_eq!(pieces, [5, 3]);
    assert_eq!(each(&world.get(THINGS).await, "/items", "/metadata/name"), json!(names));

    let before = world.get(THINGS).await.version();
    for name in &names[..3] {
        world.merge(&format!("{THINGS}/{name}"), &json!({"spec": {"color": "red"}})).await.expect(200);
    }
    assert_eq!(each(&world.delete(THINGS, &Value::Null).await, "/items", "/metadata/name"), json!(names));
    let mut events =
        Events::at(&world, &format!("{THINGS}?watch=1&labelSelector=!a&resourceVersion={before}"), &[]).await;
    let mut told = Vec::new();
    for _ in 0..3 + names.len() {
        let object = events.next().await.unwrap()["object"].take();
        told.push(format!(
            "{}:{}",
            object["metadata"]["name"].as_str().unwrap(),
            object["spec"]["color"].as_str().unwrap().len()
        ));
    }
    told.sort();
    assert_eq!(told.join(" "), "t0:3 t0:3 t1:3 t1:3 t2:3 t2:3 t3:450000 t4:450000 t5:450000 t6:450000 t7:450000");
}

#[tokio::test]
async fn later_defaults_of_a_policys_parameters_are_bounded() {
    let world = World::new().await;
    define(&world).await;
    for number in 0..19 {
        world.post(THINGS, &thing(&format!("t{number}"), json!({}))).await.expect(201);
    }
    redefine(&world, &[(&format!("{FIELDS}/color/default"), "x".repeat(450_000).into())]).await;
    let rule = json!({"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
    let policy = json!({
        "paramKind": {"apiVersion": "x.io/v1", "kind": "Thing"}, "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "has(params.spec.color)"}],
    });
    let reference = json!({"selector": {}, "parameterNotFoundAction": "Deny"});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": reference});
    for (plural, spec) in [("policies", policy), ("policybindings", binding)] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/validatingadmission{plural}");
        world.post(&path, &json!({"metadata": {"name": "p"}, "spec": spec})).await.expect(201);
    }
    assert_eq!(
        world.config_map("c", &json!({})).await.expect(422).message(),
        "configmaps \"c\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'p' denied request: failed to configure \
         binding: Internal error occurred: the defaults of the params take more than 8388608 bytes"
    );
    world.delete(&format!("{THINGS}/t0"), &Value::Null).await.expect(200);
    world.config_map("c", &json!({})).await.expect(201);
}
