//! A definition's schema at work: in validation, tables and OpenAPI.

use http::Method;
use serde_json::{Value, json};

use super::{DEFINITION, FIELDS, THINGS, define, redefine, thing};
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
