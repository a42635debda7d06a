use std::sync::Arc;

use http::Method;
use parking_lot::Mutex;

use super::*;
use crate::services::withdraw_from;

#[derive(Default)]
struct Cluster {
    annotations: Edits,
    revision: u32,
    failures: u32,
    is_protected: bool,
    /// Requests for anything but the definition.
    others: u32,
}

fn member() -> (Client, Arc<Mutex<Cluster>>) {
    let state = Arc::new(Mutex::new(Cluster::default()));
    let shared = Arc::clone(&state);
    let client = crate::mock::server(move |method, path, body| {
        let mut cluster = shared.lock();
        if cluster.failures > 0 {
            cluster.failures -= 1;
            return (503, json!({}));
        }
        if !path.contains(DEFINITION) {
            cluster.others += 1;
            return (404, json!({}));
        }
        if method == Method::PATCH {
            if cluster.is_protected {
                return (403, json!({}));
            }
            if text(&body, "/metadata/resourceVersion").parse() != Ok(cluster.revision) {
                return (409, json!({}));
            }
            let edits: Edits = serde_json::from_value(body["metadata"]["annotations"].clone()).unwrap();
            cluster.annotations.extend(edits);
            cluster.annotations.retain(|_, value| value.is_some());
            cluster.revision += 1;
        }
        (
            200,
            json!({"metadata": {"resourceVersion": cluster.revision.to_string(), "annotations": cluster.annotations}}),
        )
    });
    (client, state)
}

/// The hub `a` owns the cluster, and `b` has asked.
async fn contested(member: &Client) -> [Ownership; 2] {
    let [mut a, mut b] = ["a", "b"].map(|id| Ownership::new(member.clone(), id));
    assert_eq!([a.other_owner().await, b.other_owner().await], [None, Some("a".to_owned())]);
    [a, b]
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_has_answered_keeps_the_cluster_through_its_outage() {
    let (member, cluster) = member();
    let [mut a, _] = contested(&member).await;
    assert_eq!(a.other_owner().await, None);
    let mut next_leader = Ownership::new(member, "b");
    for _ in 0..10 * UNANSWERED_MAX {
        assert_eq!(next_leader.other_owner().await.as_deref(), Some("a"));
    }
    assert_eq!(a.other_owner().await, None);
    assert!(next_leader.is_answered);
    assert_eq!(cluster.lock().revision, 3);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_refuses_the_annotation_is_served() {
    let (member, cluster) = member();
    cluster.lock().is_protected = true;
    assert_eq!(Ownership::new(member, "a").other_owner().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_silent_owner_is_replaced_and_yields_when_it_returns() {
    let (member, _) = member();
    let [mut a, mut b] = ["a", "b"].map(|id| Ownership::new(member.clone(), id));
    let reasons = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&reasons);
    let hub = crate::mock::server(move |_, _, event| {
        seen.lock().push(event["reason"].clone());
        (201, event)
    });
    let (clock, object) = (&member.env().clock, json!({"metadata": {"name": "eu"}}));
    let began = clock.now();
    a.acquired(&hub, &object, |_| unreachable!()).await;
    b.acquired(&hub, &object, |is_excluded| assert!(!is_excluded)).await;
    assert_eq!((clock.now() - began).as_secs(), 40);
    assert_eq!(*reasons.lock(), [REASON, "ServicesTakenOver"]);
    clock.timeout(2 * INTERVAL, a.lost()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_member_cluster_does_not_count_against_the_owner() {
    let (member, cluster) = member();
    let [_, mut b] = contested(&member).await;
    for _outage in 0..3 {
        cluster.lock().failures = 10;
        for _ in 1..UNANSWERED_MAX {
            assert_eq!(b.other_owner().await.as_deref(), Some("a"));
        }
    }
    assert_eq!(b.other_owner().await, None);
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_withdraws_services_from_a_cluster_that_leaves() {
    let (member, cluster) = member();
    contested(&member).await;
    withdraw_from(member.clone(), "b".to_owned()).await.unwrap();
    assert_eq!(cluster.lock().others, 0);
    assert_eq!(json!(cluster.lock().annotations), json!({OWNER: "a"}));

    let [_, mut b] = contested(&member).await;
    withdraw_from(member, "a".to_owned()).await.unwrap();
    assert!(cluster.lock().others > 0);
    assert_eq!(b.other_owner().await, None);
    assert_eq!(json!(cluster.lock().annotations), json!({OWNER: "b"}));
}
