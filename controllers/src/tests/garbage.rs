//! The garbage collector, and the protection of claims, with a watch that lags.

use http::{Request, Response};
use kube::client::Body;
use serde_json::{Value, json};

use super::leader::Leader;
use crate::testing::{Address, Fake};

fn with_claims_on_second_page(upstream: kube::Client) -> kube::Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let is_first_page = request.uri().path().ends_with("/namespaces/a/persistentvolumeclaims")
            && request.uri().query().is_some_and(|query| query.contains("limit=") && !query.contains("continue="));
        let upstream = upstream.clone();
        async move {
            let empty = json!({"metadata": {"continue": "next"}, "items": null}).to_string();
            if is_first_page { Ok(Response::new(Body::from(empty.into_bytes()))) } else { upstream.send(request).await }
        }
    });
    kube::Client::new(service, "default")
}

/// Orphans the dependents of a Widget while the watch of `plural` has not shown the only one.
async fn orphan_unseen(plural: &str, kind: &str) -> Leader {
    let fake = Fake::default();
    let leader = Leader::start_with("2026-01-01T00:00:00Z", with_claims_on_second_page(fake.client()), fake);
    let widget = json!({"apiVersion": "example.org/v1", "kind": "Widget", "metadata": {"name": "db"}});
    leader.create("example.org", "widgets", widget);
    leader.wait(60).await;
    leader.fake.hold(plural);
    let uid = leader.list("widgets")[0]["metadata"]["uid"].clone();
    let owners = json!([{"apiVersion": "example.org/v1", "kind": "Widget", "name": "db", "uid": uid}]);
    let metadata = json!({"name": "data", "ownerReferences": owners});
    leader.create("", plural, json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": {}}));
    let address = Address::new("example.org", "widgets", "a", "db");
    leader.fake.act(|world| world.delete(&address, &json!({"propagationPolicy": "Orphan"})).unwrap());
    leader.wait(5).await;
    assert_eq!(leader.list("widgets"), Vec::<Value>::new());
    leader
}

async fn assert_orphaned(leader: &Leader, plural: &str) {
    leader.fake.release(plural);
    leader.wait(60).await;
    let [kept] = &leader.list(plural)[..] else { panic!("{plural} has lost its object") };
    assert_eq!([&kept["metadata"]["ownerReferences"], &kept["metadata"]["deletionTimestamp"]], [&Value::Null; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_dependent_that_is_seen_after_its_owner_was_orphan_deleted_stays() {
    assert_orphaned(&orphan_unseen("secrets", "Secret").await, "secrets").await;
}

#[tokio::test(start_paused = true)]
async fn such_a_claim_also_stays_under_the_next_leader() {
    let mut leader = orphan_unseen("persistentvolumeclaims", "PersistentVolumeClaim").await;
    leader.replace(i64::MAX).await;
    assert_orphaned(&leader, "persistentvolumeclaims").await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_claim_stays_for_a_pod_that_the_watch_has_not_shown() {
    let leader = Leader::start("2026-01-01T00:00:00Z");
    leader.create(
        "",
        "persistentvolumeclaims",
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": {}}),
    );
    leader.wait(5).await;
    leader.fake.hold("pods");
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    leader.create("", "pods", json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": {"nodeName": "n", "volumes": volumes}}));
    leader.delete("", "persistentvolumeclaims", "data");
    leader.wait(5).await;
    assert_eq!(leader.list("persistentvolumeclaims").len(), 1);
    leader.fake.release("pods");
    let address = Address::new("", "pods", "a", "db");
    leader.fake.act(|world| world.delete(&address, &json!({"gracePeriodSeconds": 0})).unwrap());
    leader.wait(10).await;
    assert_eq!(leader.list("persistentvolumeclaims").len(), 0);
}
