//! What lists and watches have in common: encodings, shards, forms, and the ways that a watch is carried.

use std::io::Write;

use flate2::write::GzDecoder;
use futures::StreamExt;
use http::Method;
use http_body_util::BodyExt;
use quorate_api::codec::{FieldValidation, cbor, protobuf, yaml};
use quorate_api::schema;
use quorate_env::Env;
use serde_json::{Value, json};

use crate::tls;
use crate::watch::Events;
use crate::world::{Answer, CONFIG_MAPS, World};

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

async fn get_as(world: &World, path: &str, accept: &str) -> Answer {
    world.call(Method::GET, path, &[("accept", accept)], "").await.expect(200)
}

/// The objects of a watch that ends by itself.
fn objects(watch: &Answer) -> Vec<Value> {
    serde_json::Deserializer::from_slice(&watch.body)
        .into_iter::<Value>()
        .map(|event| event.unwrap()["object"].take())
        .collect()
}

fn names(objects: &[Value]) -> Vec<String> {
    objects.iter().map(|object| object["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_list_in_pieces_is_the_list_encoded_whole() {
    let world = World::new().await;
    for index in 0..60 {
        let text = "x".repeat(if index % 2 == 0 { 30_000 } else { 3 });
        let object =
            json!({"metadata": {"name": format!("c{index}")}, "data": {"k": text}, "binaryData": {"b": "AAE="}});
        world.post(CONFIG_MAPS, &object).await.expect(201);
    }
    let of = schema::for_version_kind("v1", "ConfigMapList");
    for query in ["", "limit=2", "labelSelector=none"] {
        let path = format!("{CONFIG_MAPS}?{query}");
        let list = world.get(&path).await.json();
        assert!(
            protobuf::decode(&get_as(&world, &path, PROTOBUF).await.body, None).is_ok_and(|(gvk, read)| {
                protobuf::encode(&gvk, of.unwrap(), &read) == protobuf::encode(&gvk, of.unwrap(), &list)
            }),
            "{query}"
        );
        assert!(get_as(&world, &path, "application/yaml").await.body == yaml::encode(&list), "{query}");
        let read = |bytes: &[u8]| cbor::decode(bytes, of, FieldValidation::Strict).unwrap().value;
        assert!(read(&get_as(&world, &path, "application/cbor").await.body) == read(&cbor::encode(&list)), "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_encoding_is_made_once_and_never_of_a_dry_run() {
    let world = World::new().await;
    world.config_map("c", &json!({"k": "stored"})).await.expect(201);
    let path = format!("{CONFIG_MAPS}/c");
    let headers = [("accept", PROTOBUF), ("content-type", "application/merge-patch+json")];
    world.call(Method::PATCH, &format!("{path}?dryRun=All"), &headers, r#"{"data":{"k":"dry"}}"#).await.expect(200);
    let (first, second) = (get_as(&world, &path, PROTOBUF).await, get_as(&world, &path, PROTOBUF).await);
    assert_eq!(first.body.as_ptr(), second.body.as_ptr());
    assert_eq!(protobuf::decode(&first.body, None).unwrap().1["data"], json!({"k": "stored"}));
}

#[tokio::test(start_paused = true)]
async fn managed_fields_are_dropped_for_those_who_ask() {
    let world = World::new().await;
    let mut object = world.config_map("c", &json!({"k": "v"})).await.json();
    object["metadata"].as_object_mut().unwrap().remove("managedFields").unwrap();
    let accept = "application/json;drop=spec.unknown+metadata.managedFields";
    let one = format!("{CONFIG_MAPS}/c");
    assert_eq!(get_as(&world, &one, accept).await.json(), object);
    let item = json!({"metadata": object["metadata"], "data": {"k": "v"}});
    assert_eq!(get_as(&world, CONFIG_MAPS, accept).await.field("/items"), json!([item]));
    assert_eq!(Events::with_headers(&world, "", &[("accept", accept)]).await.next().await.unwrap()["object"], object);
    let table = get_as(&world, &one, &format!("{accept};as=Table;v=v1;g=meta.k8s.io")).await;
    assert_eq!(table.field("/rows/0/object/metadata"), object["metadata"]);
    get_as(&world, &one, PROTOBUF).await;
    let bare = get_as(&world, &one, &format!("{PROTOBUF};drop=metadata.managedFields")).await;
    assert_eq!(protobuf::decode(&bare.body, None).unwrap().1, object);
}

#[tokio::test(start_paused = true)]
async fn shards_divide_lists_and_watches_alike() {
    let world = World::new().await;
    let before = world.get(CONFIG_MAPS).await.version();
    let all: Vec<String> = (10..40).map(|index| format!("c{index}")).collect();
    for name in &all {
        world.config_map(name, &json!({})).await.expect(201);
    }
    for (key, used) in [("uid", [true, true]), ("namespace", [false, true])] {
        let mut shards = Vec::new();
        for range in ["'0x0000000000000000', '0x8000000000000000'", "'0x8000000000000000', '0x10000000000000000'"] {
            let selector = format!("shardRange(object.metadata.{key}, {range})");
            let path = format!("{CONFIG_MAPS}?shardSelector={}", selector.replace(' ', ""));
            let list = world.get(&path).await.expect(200);
            assert_eq!(list.field("/metadata/shardInfo"), json!({"selector": selector}));
            let watch = world.get(&format!("{path}&watch=1&timeoutSeconds=1&resourceVersion={before}")).await;
            shards.push(names(list.field("/items").as_array().unwrap()));
            assert_eq!(shards.last(), Some(&names(&objects(&watch))));
        }
        assert_eq!([!shards[0].is_empty(), !shards[1].is_empty()], used, "{key}");
        let mut together = shards.concat();
        together.sort();
        assert_eq!(together, all);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_and_a_name_are_told_of_their_own_pods() {
    const PODS: &str = "/api/v1/namespaces/a/pods";
    let world = World::new().await;
    world.default_account("a").await;
    let watch = async |field: &str| {
        world.open(&format!("/api/v1/pods?watch=1&timeoutSeconds=9&fieldSelector={field}"), &[]).await
    };
    let watches = [watch("spec.nodeName=n1").await, watch("spec.nodeName=").await, watch("metadata.name=other").await];
    for (name, node) in [("own", "n1"), ("other", "n2"), ("late", "")] {
        let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
        world.post(PODS, &json!({"metadata": {"name": name}, "spec": spec})).await.expect(201);
    }
    world.config_map("other", &json!({})).await.expect(201);
    world
        .post("/api/v1/nodes", &json!({"metadata": {"name": "n1"}, "status": {"allocatable": {"pods": "9"}}}))
        .await
        .expect(201);
    let binding = json!({"metadata": {"name": "late"}, "target": {"name": "n1"}});
    world.post(&format!("{PODS}/late/binding"), &binding).await.expect(201);
    for (watch, expected) in watches.into_iter().zip(["own late", "late late", "other"]) {
        assert_eq!(names(&objects(&Answer::read(watch).await)).join(" "), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_of_a_node_gives_what_a_pass_over_all_pods_gives() {
    const PODS: &str = "/api/v1/namespaces/a/pods";
    const INDEXED: &str = "/api/v1/pods?fieldSelector=spec.nodeName=n1";
    let world = World::new().await;
    world.default_account("a").await;
    for step in 0..30 {
        let name = format!("p{}", step * 5 % 7);
        world.delete(&format!("{PODS}/{name}"), &json!({"gracePeriodSeconds": 0})).await;
        let node = ["n1", "n2", "n1", ""][step % 4];
        let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
        world.post(PODS, &json!({"metadata": {"name": name}, "spec": spec})).await.expect(201);
        world.config_map(&format!("c{step}"), &json!({})).await.expect(201);
        let passed = world.get(&format!("{PODS}?fieldSelector=spec.nodeName=n1")).await;
        assert_eq!(world.get(INDEXED).await.json(), passed.json());
    }
    let watch = world.get(&format!("{INDEXED}&watch=1&timeoutSeconds=1")).await;
    assert_eq!(names(&objects(&watch)), ["p0", "p1", "p4"]);
    let first = world.get(&format!("{INDEXED}&limit=2")).await;
    let rest = world.get(&format!("{INDEXED}&continue={}", first.field("/metadata/continue").as_str().unwrap())).await;
    assert_eq!([first, rest].map(|page| names(page.field("/items").as_array().unwrap()).join(" ")), ["p0 p1", "p4"]);
}

#[tokio::test(start_paused = true)]
async fn shared_cells_tell_the_age_of_now() {
    let world = World::new().await;
    world.config_map("c", &json!({})).await.expect(201);
    for (seconds, age) in [(1, "1s"), (2, "2s"), (35_900, "9h"), (35_901, "9h"), (35_999, "9h"), (36_000, "10h")] {
        world.server.env().clock.set_offset(seconds * 1_000);
        let table = get_as(&world, CONFIG_MAPS, "application/json;as=Table;v=v1;g=meta.k8s.io").await;
        assert_eq!(table.field("/rows/0/cells"), json!(["c", 0, age]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_begins_with_a_list_is_compressed_and_holds_nothing_back() {
    let world = World::new().await;
    for index in 0..20 {
        world.config_map(&format!("c{index}"), &json!({"k": "x".repeat(10_000)})).await.expect(201);
    }
    let path = format!("{CONFIG_MAPS}?watch=1&allowWatchBookmarks=true&timeoutSeconds=2");
    let (plain, mut packed) = (world.open(&path, &[]).await, world.open(&path, &[("accept-encoding", "gzip")]).await);
    assert_eq!(packed.headers()["content-encoding"], "gzip");
    world.config_map("later", &json!({})).await.expect(201);
    let unpacked = async {
        let (mut text, mut bytes) = (GzDecoder::new(Vec::new()), 0);
        while let Some(frame) = packed.frame().await {
            let slice = frame.unwrap().into_data().unwrap();
            bytes += slice.len();
            text.write_all(&slice).and_then(|()| text.flush()).unwrap();
            assert!(text.get_ref().last().is_none_or(|last| *last == b'\n'), "whole events");
        }
        (text.finish().unwrap(), bytes)
    };
    let (plain, (text, bytes)) = tokio::join!(Answer::read(plain), unpacked);
    assert_eq!(objects(&plain).len(), 22, "the state, its bookmark, the change");
    assert!(text == plain.body && bytes < text.len() / 4, "{bytes} of {}", text.len());
}

#[tokio::test(start_paused = true)]
async fn revisions_out_of_reach_are_refused_in_the_form_of_each_verb() {
    let world = World::new().await;
    let old = world.config_map("c", &json!({})).await.version();
    world.config_map("d", &json!({})).await.expect(201);
    let store = world.server.storage().store();
    store.compact(store.head()).await.unwrap();
    let too_large = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": "Timeout", "code": 504,
        "message": format!("Timeout: Too large resource version: 999, current: {}", store.head()),
        "details": {"causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}], "retryAfterSeconds": 1},
    });
    for (read, of_old) in [
        ("/c?", 200),
        ("?", 200),
        ("?limit=1", 410),
        ("?resourceVersionMatch=Exact", 410),
        ("?resourceVersionMatch=NotOlderThan&limit=1", 200),
    ] {
        assert_eq!(world.get(&format!("{CONFIG_MAPS}{read}&resourceVersion=999")).await.json(), too_large, "{read}");
        assert_eq!(world.get(&format!("{CONFIG_MAPS}{read}&resourceVersion={old}")).await.code, of_old, "{read}");
    }
    let list = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion";
    let error = Events::open(&world, &format!("{list}=999")).await.next().await;
    assert_eq!(error, Some(json!({"type": "ERROR", "object": too_large})));
    assert_eq!(Events::open(&world, &format!("{list}={old}")).await.line().await, format!("ADDED c@{old}"));
    assert_eq!(Events::open(&world, "resourceVersion=999&timeoutSeconds=9").await.next().await, None, "it waits");
}

#[tokio::test]
async fn a_websocket_carries_a_message_for_each_event() {
    let home = tempfile::tempdir().unwrap();
    let (pki, address, scope, world) = tls::served(&home.path().join("pki"), Env::real()).await;
    world.namespace("a").await;
    let created = [world.config_map("c", &json!({})).await.json(), world.config_map("d", &json!({})).await.json()];
    let stream = tls::connect(&pki, address, Some(&pki.admin().unwrap())).await;
    let url = format!("wss://kubernetes{CONFIG_MAPS}?watch=1&timeoutSeconds=60");
    let (mut socket, _response) = tokio_tungstenite::client_async(url, stream).await.unwrap();
    for object in created {
        let message = socket.next().await.unwrap().unwrap();
        assert!(message.is_text());
        assert_eq!(
            serde_json::from_slice::<Value>(&message.into_data()).unwrap(),
            json!({"type": "ADDED", "object": object})
        );
    }
    world.server.close();
    assert!(socket.next().await.unwrap().unwrap().is_close());
    scope.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_pod_gets_the_default_priority_that_was_set_just_before() {
    let world = World::new().await;
    world.default_account("a").await;
    let pod = json!({"metadata": {"generateName": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let priority = async || world.post("/api/v1/namespaces/a/pods", &pod).await.field("/spec/priority");
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    assert_eq!([priority().await, priority().await], [0, 0]);
    world.post(classes, &json!({"metadata": {"name": "usual"}, "value": 7, "globalDefault": true})).await.expect(201);
    assert_eq!([priority().await, priority().await], [7, 7]);
    world.delete(&format!("{classes}/usual"), &Value::Null).await.expect(200);
    assert_eq!(priority().await, 0);
}
