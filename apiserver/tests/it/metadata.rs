//! The rules of metadata that all kinds share, and writes to records that this version did not make.

use quorate_api::object::Object;
use quorate_apiserver_storage::stored::{HeaderFields, encode};
use quorate_raft_store::{Op, Transaction};
use serde_json::{Value, json};

use crate::world::{CONFIG_MAPS, World};

async fn overwrite(world: &World, plural: &str, name: &str, record: Vec<u8>) {
    let key = world.server.registry().row("v1", plural).unwrap().home.object("a", name);
    let then = vec![Op::Put { key, value: record.into(), ttl: None }];
    world.server.storage().commit(Transaction { then, ..Transaction::default() }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_repeated_owner_is_merged_with_a_warning() {
    let world = World::new().await;
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "1", "controller": true});
    let object = json!({"metadata": {"name": "c", "ownerReferences": [owner, owner]}});
    let created = world.post(CONFIG_MAPS, &object).await.expect(201);
    assert_eq!(created.field("/metadata/ownerReferences"), json!([owner]));
    assert_eq!(
        created.headers["warning"],
        "299 - \".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and \
         may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: 1\""
    );
}

#[tokio::test(start_paused = true)]
async fn a_patch_cannot_make_up_a_uid_or_a_deletion() {
    let world = World::new().await;
    world.config_map("c", &json!({})).await.expect(201);
    for (field, value) in [("uid", "other"), ("deletionTimestamp", "2001-01-01T00:00:00Z")] {
        let refused = world.merge(&format!("{CONFIG_MAPS}/c"), &json!({"metadata": {field: value}})).await.expect(422);
        let message =
            format!("ConfigMap \"c\" is invalid: metadata.{field}: Invalid value: \"{value}\": field is immutable");
        assert_eq!(refused.message(), message);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unsafe_deletion_takes_only_what_cannot_be_read() {
    let world = World::new().await;
    let (path, unsafely) =
        (format!("{CONFIG_MAPS}/c"), json!({"ignoreStoreReadErrorWithClusterBreakingPotential": true}));
    world.config_map("c", &json!({})).await.expect(201);
    world.delete(&path, &unsafely).await.expect(409);
    overwrite(&world, "configmaps", "c", b"damaged".to_vec()).await;
    world.delete(&path, &Value::Null).await.expect(500);
    world.delete(&path, &unsafely).await.expect(200);
    world.get(&path).await.expect(404);
}

#[tokio::test(start_paused = true)]
async fn a_record_without_nulls_is_not_taken_to_change_its_immutable_fields() {
    const CLAIMS: &str = "/api/v1/namespaces/a/persistentvolumeclaims";
    let world = World::new().await;
    let source = json!({"kind": "PersistentVolumeClaim", "name": "other"});
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}, "dataSource": source});
    let created = world.post(CLAIMS, &json!({"metadata": {"name": "c"}, "spec": spec})).await.expect(201);
    assert_eq!(
        created.field("/spec/dataSource"),
        json!({"apiGroup": null, "kind": "PersistentVolumeClaim", "name": "other"})
    );
    let mut old = Object::from_value(created.json()).unwrap();
    old.set("/spec/dataSource", source).unwrap();
    overwrite(&world, "persistentvolumeclaims", "c", encode(&old, &HeaderFields { schema_level: 1, fields: &[] }))
        .await;
    let labelled = world.merge(&format!("{CLAIMS}/c"), &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
    assert_eq!(labelled.field("/spec"), created.field("/spec"));
}

#[tokio::test(start_paused = true)]
async fn a_record_of_an_older_level_is_read_as_of_today_and_then_rewritten() {
    const SECRETS: &str = "/api/v1/namespaces/a/secrets";
    let rooted = crate::identity::rooted_in(quorate_apiserver_registry::settings::Settings::default()).await;
    let world = &rooted.world;
    let created = world.post(SECRETS, &json!({"metadata": {"name": "s"}})).await.expect(201);
    let mut old = Object::from_value(created.json()).unwrap();
    old.remove("/type");
    overwrite(world, "secrets", "s", encode(&old, &HeaderFields { schema_level: 1, fields: &[] })).await;
    let (read, opaque) = (world.get(&format!("{SECRETS}/s")).await, format!("{SECRETS}?fieldSelector=type%3DOpaque"));
    assert_eq!([read.field("/type"), world.get(&opaque).await.field("/items/0/type")], ["Opaque"; 2]);
    let path = format!("{opaque}&watch=1&timeoutSeconds=60&resourceVersion={}", created.version());
    let mut events = crate::watch::Events::at(world, &path, &[]).await;
    assert_eq!(events.next().await, Some(json!({"type": "MODIFIED", "object": read.json()})));
    assert_eq!(events.next().await.unwrap()["type"], "MODIFIED");
    let home = world.server.registry().row("v1", "secrets").unwrap().home.clone();
    let (stored, _) = world.server.storage().all(&home, "a").await.unwrap();
    assert_eq!((stored[0].schema_level(), stored[0].field("type")), (2, Some("Opaque")));
}
