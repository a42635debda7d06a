//! Custom resources: the life of a definition, and objects under a schema that changes.

mod conversion;
mod schema;

use std::time::Duration;

use quorate_api::codec::{FieldValidation, yaml};
use quorate_apiserver_registry::settings::Settings;
use serde_json::{Value, json};

use crate::identity::rooted_in;
use crate::watch::Events;
use crate::world::{Answer, World};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.x.io";
pub(crate) const THINGS: &str = "/apis/x.io/v1/namespaces/a/things";
const FIELDS: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";

fn definition() -> Value {
    yaml::decode(include_bytes!("custom/things.yaml"), None, FieldValidation::Strict).unwrap().value
}

/// Established by hand, so that no leader's work is needed.
pub(crate) async fn define(world: &World) {
    let names = world.post(DEFINITIONS, &definition()).await.expect(201).field("/spec/names");
    let status = json!({"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]});
    world.merge(&format!("{DEFINITION}/status"), &json!({"status": status})).await.expect(200);
}

pub(crate) fn thing(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "x.io/v1", "kind": "Thing", "metadata": {"name": name}, "spec": spec})
}

async fn redefine(world: &World, changes: &[(&str, Value)]) {
    let patch = changes.iter().map(|(path, value)| json!({"op": "add", "path": path, "value": value})).collect();
    world.patch(DEFINITION, "application/json-patch+json", &patch).await.expect(200);
}

fn each(list: &Answer, of: &str, pointer: &str) -> Value {
    list.field(of).as_array().into_iter().flatten().map(|item| item.pointer(pointer).cloned()).collect()
}

async fn await_reasons(world: &World, path: &str, reasons: Value) {
    let mut found = Value::Null;
    for _look in 0..100 {
        found = each(&world.get(path).await, "/status/conditions", "/reason");
        if found == reasons {
            return;
        }
        world.server.env().clock.sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(found, reasons);
}

#[tokio::test(start_paused = true)]
async fn a_definition_keeps_its_names_until_its_last_object_is_gone() {
    let rooted = rooted_in(Settings::default()).await;
    let (world, rivals) = (&rooted.world, format!("{DEFINITIONS}/rivals.x.io"));
    let mut rival = definition();
    (rival["metadata"]["name"], rival["spec"]["names"]["plural"]) = (json!("rivals.x.io"), json!("rivals"));
    world.post(DEFINITIONS, &definition()).await.expect(201);
    world.post(DEFINITIONS, &rival).await.expect(201);
    await_reasons(world, DEFINITION, json!(["NoConflicts", "InitialNamesAccepted"])).await;
    await_reasons(world, &rivals, json!(["ListKindConflict", "NotAccepted"])).await;
    assert_eq!(
        each(&world.get("/apis/x.io/v1").await, "/resources", "/name"),
        json!(["things", "things/status", "things/scale"])
    );

    let mut held = thing("held", json!({}));
    held["metadata"]["finalizers"] = json!(["x.io/hold"]);
    world.post(THINGS, &held).await.expect(201);
    let revision = world.post(THINGS, &thing("free", json!({}))).await.expect(201).version();
    let mut events = Events::at(world, &format!("{THINGS}?watch=1&resourceVersion={revision}"), &[]).await;
    world.delete(DEFINITION, &Value::Null).await.expect(200);
    assert_eq!(
        world.post(THINGS, &thing("late", json!({}))).await.message(),
        "things.x.io \"late\" is forbidden: create not allowed while custom resource definition is terminating"
    );
    await_reasons(world, DEFINITION, json!(["NoConflicts", "InitialNamesAccepted", "InstanceDeletionInProgress"]))
        .await;
    world.merge(&format!("{THINGS}/held"), &json!({"metadata": {"finalizers": null}})).await.expect(200);
    await_reasons(world, &rivals, json!(["NoConflicts", "InitialNamesAccepted"])).await;
    world.get(THINGS).await.expect(404);
    for expected in ["DELETED free", "MODIFIED held", "DELETED held"] {
        assert_eq!(events.line().await.split('@').next(), Some(expected));
    }
    assert_eq!(world.server.env().clock.timeout(Duration::from_secs(2), events.next()).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn objects_are_pruned_defaulted_and_scaled_by_their_definition() {
    let world = World::new().await;
    define(&world).await;
    let inner = |metadata| json!({"apiVersion": "v1", "kind": "K", "metadata": metadata, "any": 1});
    let sent = thing("t", json!({"size": 1.0, "color": null, "parts": [{"x": 1}], "inner": inner(json!({"y": 1}))}));
    assert_eq!(
        world.post(&format!("{THINGS}?fieldValidation=Strict"), &sent).await.message(),
        "Thing in version \"v1\" cannot be handled as a Thing: strict decoding error: unknown field \"spec.parts[0].x\", \
         unknown field \"spec.inner.metadata.y\""
    );
    let created = world.post(THINGS, &sent).await.expect(201);
    assert_eq!(created.field("/spec"), json!({"size": 1, "parts": [{"name": "part"}], "inner": inner(json!({}))}));
    world.merge(&format!("{THINGS}/t/scale"), &json!({"spec": {"replicas": 3}})).await.expect(200);
    let last = world.merge(&format!("{THINGS}/t/status"), &json!({"spec": null, "status": {"size": 2}})).await;
    assert_eq!(["/spec/size", "/status/size", "/metadata/generation"].map(|at| last.field(at)), [3, 2, 2]);

    let held = world.merge(&format!("{THINGS}/t"), &json!({"metadata": {"finalizers": ["bare"]}})).await.expect(200);
    assert_eq!(held.headers.get_all("warning").iter().count(), 1);

    let cbor = [("content-type", "application/cbor"), ("accept", "application/cbor")];
    let body = quorate_api::codec::cbor::encode(&thing("c", json!({"color": "red"})));
    world.call(http::Method::POST, THINGS, &cbor, body).await.expect(201);
    let list = world.call(http::Method::GET, THINGS, &cbor, "").await.expect(200).body;
    let list = quorate_api::codec::cbor::decode(&list, None, FieldValidation::Strict).unwrap().value;
    assert_eq!(list, world.get(THINGS).await.json());

    redefine(&world, &[(&format!("{FIELDS}/parts/items/properties/name/default"), json!("x".repeat(100_000)))]).await;
    assert_eq!(
        world.post(THINGS, &thing("bomb", json!({"parts": vec![json!({}); 1000]}))).await.message(),
        "Thing in version \"v1\" cannot be handled as a Thing: the defaults of the object take more than 67108864 bytes"
    );
}

#[tokio::test(start_paused = true)]
async fn a_later_schema_ends_watches_and_holds_for_what_is_stored() {
    let world = World::new().await;
    define(&world).await;
    let mut revision = String::new();
    for (name, spec) in [("a", json!({})), ("c", json!({})), ("d", json!({"color": "red"}))] {
        revision = world.post(THINGS, &thing(name, spec)).await.expect(201).version();
    }
    let mut events = Events::at(&world, &format!("{THINGS}?watch=1&resourceVersion={revision}"), &[]).await;
    let selectable = ("/spec/versions/0/selectableFields", json!([{"jsonPath": ".spec.color"}]));
    redefine(&world, &[(&format!("{FIELDS}/color/default"), json!("blue")), selectable]).await;
    world.post(THINGS, &thing("b", json!({}))).await.expect(201);
    assert_eq!(events.next().await, None);
    let mut resumed = Events::at(&world, &format!("{THINGS}?watch=1&resourceVersion={revision}"), &[]).await;
    assert_eq!(resumed.next().await.unwrap()["object"]["reason"], "Expired", "its client must list anew");

    let blue = format!("{THINGS}?fieldSelector=spec.color%3Dblue");
    let first = world.get(&format!("{blue}&limit=2")).await;
    let rest = world.get(&format!("{blue}&continue={}", first.field("/metadata/continue").as_str().unwrap())).await;
    assert_eq!([&first, &rest].map(|page| each(page, "/items", "/metadata/name")), [json!(["a", "b"]), json!(["c"])]);
    assert_eq!(world.merge(&format!("{THINGS}/d"), &json!({})).await.version(), revision, "nothing to write");
    let mut events = Events::at(&world, &format!("{blue}&watch=1&resourceVersion={}", first.version()), &[]).await;
    let left = world.merge(&format!("{THINGS}/a"), &json!({"spec": {"color": "red"}})).await.version();
    assert_eq!(events.line().await, format!("DELETED a@{left}"));
}
