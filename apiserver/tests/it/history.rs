//! History shows a namespace's tenant nothing of other namespaces of that name.

use std::sync::Arc;

use futures::FutureExt;
use http::Method;
use jiff::Timestamp;
use parking_lot::Mutex;
use quorate_api::quorate::routes::HISTORY_PATH;
use quorate_apiserver_server::config::ServerConfig;
use quorate_apiserver_services::Services;
use quorate_apiserver_services::backup::history::{ReadValue, Source, Version};
use quorate_apiserver_storage::Home;
use quorate_raft_store::{Config as StoreConfig, Consistency, Revision};
use serde_json::{Value, json};

use crate::rights;
use crate::world::World;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const SHOP: &str = "/api/v1/namespaces/shop";
const ONE: &str = "&resource=secrets&name=db";

/// The versions of the namespace `shop` and of its Secret, for a tenant who is named in their labels.
async fn move_in(world: &World, tenant: &str) -> Vec<Version> {
    let named = |name: &str| json!({"metadata": {"name": name, "labels": {"tenant": tenant}}});
    world.post("/api/v1/namespaces", &named("shop")).await.expect(201);
    world.post(&format!("{SHOP}/secrets"), &named("db")).await.expect(201);

    let mut versions = Vec::new();
    for key in [Home::new("", "namespaces").object("", "shop"), Home::new("", "secrets").object("shop", "db")] {
        let stored = world.server.storage().get_key(key.clone(), Consistency::Linearizable).await.unwrap().unwrap();
        let revision = stored.revision;
        let read: ReadValue = Arc::new(move || Ok(stored.value().clone()));
        versions.push(Version { key, value: Some(read), revision, at: None });
    }
    versions
}

async fn move_out(world: &World) {
    world.delete(&format!("{SHOP}/secrets/db"), &Value::Null).await.expect(200);
    world.delete(SHOP, &Value::Null).await.expect(200);

    let mut namespace = world.get(SHOP).await.json();
    namespace["spec"]["finalizers"] = json!([]);
    world.put(&format!("{SHOP}/finalize"), &namespace).await.expect(200);
}

/// Ann may ask for history, and do anything within `shop`.
async fn admit_ann(world: &World) {
    let binding = |role: &str| {
        let (role, ann) = (json!({"kind": "ClusterRole", "name": role}), json!({"kind": "User", "name": "ann"}));
        json!({"metadata": {"name": "ann"}, "roleRef": role, "subjects": [ann]})
    };
    let role =
        json!({"metadata": {"name": "history"}, "rules": [{"nonResourceURLs": [HISTORY_PATH], "verbs": ["get"]}]});

    world.post(&format!("{RBAC}/clusterroles"), &role).await.expect(201);
    world.post(&format!("{RBAC}/clusterrolebindings"), &binding("history")).await.expect(201);
    world.post(&format!("{RBAC}/namespaces/shop/rolebindings"), &binding("cluster-admin")).await.expect(201);
}

#[tokio::test(start_paused = true)]
async fn rights_in_a_namespace_reach_back_to_its_creation() {
    let backups = Arc::new(Mutex::new(Vec::new()));
    let history = Some(Source::new({
        let backups = Arc::clone(&backups);
        move |_question| std::future::ready(Ok((Timestamp::UNIX_EPOCH, backups.lock().clone()))).boxed()
    }));
    let services = Services { history, ..Services::default() };
    let world = World::serving(services, ServerConfig::default(), StoreConfig::in_memory("m1")).await;

    let former = move_in(&world, "former").await;
    move_out(&world).await;
    let present = move_in(&world, "present").await;
    admit_ann(&world).await;

    let shown = async |versions: &[&[Version]], query: &str| {
        *backups.lock() = versions.concat();
        let path = format!("{HISTORY_PATH}?namespace=shop&since=2026-01-01T00:00:00Z{query}");
        let answer = rights::ann(&world, Method::GET, &path, &Value::Null).await.expect(200).json();
        let (Some(items), Value::Null) = (answer["items"].as_array(), &answer["error"]) else {
            return answer["error"].clone();
        };

        let row = |item: &Value| json!([item["name"], item["object"]["metadata"]["labels"]["tenant"]]);
        json!([answer["complete"], items.iter().map(row).collect::<Vec<_>>()])
    };
    assert_eq!(shown(&[&former, &present], "").await, json!([true, [["shop", "present"], ["db", "present"]]]));
    assert_eq!(shown(&[&former, &present], ONE).await, json!([true, [["db", "present"]]]));
    assert_eq!([shown(&[&former], "").await, shown(&[&former], ONE).await], [json!([false, []]), json!([false, []])]);

    let deleted = [Version { value: None, revision: Revision(u64::MAX), ..former[1].clone() }];
    assert_eq!(shown(&[&former, &present[..1], &deleted], ONE).await, json!([true, []]));
    assert_eq!(shown(&[&present, &deleted], ONE).await, json!([true, [["db", "present"], ["db", null]]]));

    // After a restore of the cluster, the backups can hold a successor of today's namespace.
    let later = |version: &Version| Version { revision: Revision(version.revision.0 + 1000), ..version.clone() };
    let successor: Vec<Version> = former.iter().map(later).collect();
    let refusal = shown(&[&present, &successor], ONE).await;
    assert!(refusal.as_str().unwrap().starts_with("another namespace had this name"), "{refusal}");

    rights::grant(&world, "*", "secrets", &[]).await;
    assert_eq!(shown(&[&former, &present], ONE).await, json!([true, [["db", "former"], ["db", "present"]]]));
    assert_eq!(shown(&[&former], "").await, json!([false, [["db", "former"]]]));

    let unreadable = [Version { value: Some(Arc::new(|| Err("a bad disk".to_owned()))), ..present[1].clone() }];
    assert_eq!(shown(&[&present, &unreadable], ONE).await, "a bad disk");
}
