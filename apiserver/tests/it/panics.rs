//! A panic in a leader's loop.

use quorate_api::status::Status;
use quorate_apiserver::panics::Containment;
use serde_json::json;

use crate::world::World;

#[tokio::test(start_paused = true)]
async fn an_object_whose_work_panics_is_skipped_and_gets_one_event() {
    let world = World::with_authority().await;
    let role = |name: &str| json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": name}});
    let stored = world.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role("bad")).await.expect(201);

    let containment = Containment::new("test", &world.server);
    let work = |name: &'static str| async move {
        assert_ne!(name, "bad", "as this test wants");
        Ok::<_, Status>(Some(name))
    };
    let mut done = Vec::new();
    for name in ["bad", "good", "bad"] {
        done.push(containment.run(&role(name), work(name)).await.unwrap());
    }
    assert_eq!(done, [None, Some("good"), None]);

    let events =
        world.get("/api/v1/namespaces/default/events?fieldSelector=reason=InternalError").await.field("/items");
    let about: Vec<_> = events.as_array().unwrap().iter().map(|event| event["involvedObject"]["uid"].clone()).collect();
    assert_eq!(about, [stored.field("/metadata/uid")]);
}
