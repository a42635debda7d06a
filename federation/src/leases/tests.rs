use std::sync::atomic::{AtomicBool, Ordering};

use http::Method;

use super::*;
use crate::mock;

/// A hub with one at-most-one decision, for `eu`. Its writes fail while `deposed` is set, as those of an old term do.
fn hub(deposed: Arc<AtomicBool>) -> Client {
    mock::server(move |method, path, body| {
        let spec = json!({"namespace": "shop", "leaseSeconds": 10, "clusters": [{"name": "eu"}]});
        let decisions =
            path.contains("placementdecisions").then(|| json!({"metadata": {"name": "main"}, "spec": spec}));
        if method == Method::GET {
            (200, json!({"metadata": {"uid": "hub", "resourceVersion": "1"}, "items": Vec::from_iter(decisions)}))
        } else if deposed.load(Ordering::SeqCst) {
            (409, json!({"message": "the leadership has changed"}))
        } else {
            (200, body)
        }
    })
}

#[test]
fn a_mistake_in_another_field_of_a_decision_keeps_its_lease() {
    let spec = json!({"namespace": "shop", "leaseSeconds": 10, "clusters": [{"name": "eu", "weight": -1}]});
    let (namespace, holder) = assignment(&json!({"metadata": {"name": "main"}, "spec": spec})).unwrap();
    assert_eq!((namespace.as_str(), holder.cluster.as_str(), holder.seconds), ("shop", "eu", 10));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_renews_no_lease() {
    let (scope, deposed) = (Scope::root("test"), Arc::new(AtomicBool::new(false)));
    let (hub, answered) = (hub(Arc::clone(&deposed)), Arc::new(Mutex::new(Vec::new())));
    let log = Arc::clone(&answered);
    let member = mock::server(move |_, _, patch| {
        let answer: Value = serde_json::from_str(Meta::of(&patch).unwrap().annotation(ANSWER_ANNOTATION)).unwrap();
        log.lock().push(json!([answer["sequence"], answer["verdicts"][0]["granted"]["epoch"]]));
        (200, patch)
    });
    let mut service = Service {
        members: mock::members(&hub, &scope).await,
        decisions: Source::new(&hub, DECISIONS).cache(&scope, |_| {}),
        review: restore::source(&hub).cache(&scope, |_| {}),
        last_holders: BTreeMap::new(),
        started: hub.env().clock.now(),
        hub,
        scope: scope.clone(),
        inbox: Arc::default(),
        watched: BTreeSet::new(),
        arbiter: Arbiter::new(1, Duration::ZERO, 41, BTreeMap::new()),
        stored: BTreeMap::new(),
    };
    service.decisions.synced().await;
    // The second request changes no record, so only the confirmation of the leadership can stop its answer.
    for sequence in [1, 2] {
        deposed.store(sequence == 2, Ordering::SeqCst);
        let (namespace, workload, decision) = ("shop".to_owned(), "Deployment/db".to_owned(), "main".to_owned());
        let claims = vec![Claim { namespace, workload, decision, epoch: 41, live: true, receipt: 0 }];
        let origin = Origin { cluster: "eu".to_owned(), cluster_uid: "eu".to_owned(), node: "one".to_owned() };
        service.inbox.requests.lock().insert(origin, (Request { session: 1, sequence, claims }, member.clone()));
        assert_eq!(service.batch().await.is_ok(), sequence == 1);
        // Paused time advances only once every task is idle.
        member.env().clock.sleep(ANSWER_TIMEOUT).await;
    }
    assert_eq!(*answered.lock(), [json!([1, 41])]);
    scope.cancel();
}
