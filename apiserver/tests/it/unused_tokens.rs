//! The cleaner of token Secrets, over two years.

use quorate_apiserver::legacy_tokens::cleaner;
use quorate_env::Scope;
use serde_json::{Value, json};

use crate::world::World;

const SECRETS: &str = "/api/v1/namespaces/a/secrets";
const MARK: &str = "/metadata/labels/kubernetes.io~1legacy-token-invalid-since";
const DAY_MS: i64 = 24 * 3600 * 1000;

#[tokio::test]
async fn a_generated_token_that_nobody_uses_is_marked_and_then_deleted() {
    let (world, scope) = (World::with_authority().await, Scope::root("cleaner"));
    let create = async |name: &str, account: &str, labels: Value| {
        let metadata =
            json!({"name": name, "labels": labels, "annotations": {"kubernetes.io/service-account.name": account}});
        let kind = if name == "opaque" { "Opaque" } else { "kubernetes.io/service-account-token" };
        world.post(SECRETS, &json!({"metadata": metadata, "type": kind})).await.expect(201);
    };
    let marks = async || {
        let all = world.get(SECRETS).await.field("/items");
        let told = |one: &Value| {
            format!("{}{}", one["metadata"]["name"].as_str().unwrap(), one.pointer(MARK).map_or("", |_| "!"))
        };
        all.as_array().unwrap().iter().map(told).collect::<Vec<_>>().join(" ")
    };
    // They are looked at in this order.
    let listed = ["foreign", "mounted", "opaque", "used", "young", "idle"].map(|name| json!({"name": name}));
    let account = json!({"metadata": {"name": "default"}, "secrets": listed});
    world.post("/api/v1/namespaces/a/serviceaccounts", &account).await.expect(201);
    for name in ["idle", "manual", "mounted", "opaque"] {
        create(name, "default", json!({})).await;
    }
    create("foreign", "other", json!({})).await;
    create("used", "default", json!({"kubernetes.io/legacy-token-last-used": "2026-01-03"})).await;
    let container = json!({"name": "c", "image": "i", "envFrom": [{"secretRef": {"name": "mounted"}}]});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}});
    world.post("/api/v1/namespaces/a/pods", &pod).await.expect(201);
    let (fence, idle) = (world.server.take_leadership(100).await.unwrap(), format!("{SECRETS}/idle"));

    world.server.env().clock.set_offset(367 * DAY_MS);
    create("young", "default", json!({})).await;
    cleaner::start(&world.server, &fence, &scope);
    assert_eq!(world.await_field(&idle, MARK, Value::is_string).await, "2027-01-03");
    assert_eq!(marks().await, "foreign idle! manual mounted opaque used young");

    world.server.env().clock.set_offset(2 * 367 * DAY_MS);
    cleaner::start(&world.server, &fence, &scope);
    world.await_field(&idle, "/code", |code| code == 404).await;
    assert_eq!(marks().await, "foreign manual mounted opaque used! young!");
    scope.cancel();
}
