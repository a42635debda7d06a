use serde_json::json;

use super::*;

const SECRETS: &str = "/api/v1/namespaces/a/secrets";
const SECRET: &str = "/api/v1/namespaces/a/secrets/s";

fn fault(kind: ApiFaultKind, at_write: Option<usize>) -> ApiFault {
    ApiFault { line: 1, kind, at_write, to: None, watches: None, limit: None }
}

fn armed(fault: &ApiFault) -> Traffic {
    let mut traffic = Traffic::default();
    traffic.arm(fault, 50);
    traffic
}

#[test]
fn only_reads_that_permit_it_are_stale() {
    let mut traffic = armed(&fault(ApiFaultKind::StaleReads, None));
    traffic.injection.as_mut().unwrap().phase = Phase::ServingStale;

    for (query, decision) in [
        ("", Decision::Forward),
        ("resourceVersion=0&limit=500", Decision::ListAt(50)),
        ("resourceVersion=40", Decision::ListAt(50)),
        ("resourceVersion=40&limit=5&resourceVersionMatch=NotOlderThan", Decision::ListAt(50)),
        ("resourceVersion=40&limit=5", Decision::Forward),
        ("resourceVersion=40&resourceVersionMatch=Exact", Decision::Forward),
        ("resourceVersion=51", Decision::Forward),
        ("resourceVersion=0&continue=x", Decision::Forward),
        ("watch=true&sendInitialEvents=true", Decision::RefuseStreamingList),
    ] {
        assert_eq!(traffic.decide(&Call::new("GET", SECRETS, query)), decision, "{query}");
    }
}

#[test]
fn nothing_passes_after_the_write_that_kills() {
    let mut traffic = armed(&fault(ApiFaultKind::KillOperator, Some(2)));
    let write = Call::new("POST", SECRETS, "");
    let renewal = Call::new("PUT", "/apis/coordination.k8s.io/v1/namespaces/a/leases/l", "");

    let replies = [&renewal, &write, &renewal, &write].map(|call| traffic.committed(call, &Value::Null));

    assert_eq!(replies, [true, true, true, false]);
    assert_eq!([&write, &renewal].map(|call| traffic.decide(call)), [Decision::Disconnect; 2]);
}

#[test]
fn a_conflict_hits_one_write_and_never_a_create() {
    let mut traffic = armed(&fault(ApiFaultKind::Conflict, Some(1)));
    let calls = [("POST", SECRETS, ""), ("PUT", SECRET, "dryRun=All"), ("PUT", SECRET, ""), ("PUT", SECRET, "")];

    let decisions = calls.map(|(method, path, query)| traffic.decide(&Call::new(method, path, query)));

    assert_eq!(decisions, [Decision::Forward, Decision::Forward, Decision::Conflict, Decision::Forward]);
}

#[test]
fn after_a_relist_fault_a_watch_resumes_only_from_a_new_list() {
    let mut traffic = armed(&ApiFault { watches: Some("secrets".to_owned()), ..fault(ApiFaultKind::Relist, None) });
    let resume = Call::new("GET", SECRETS, "watch=true&resourceVersion=7");
    let ids = [&resume, &Call::new("GET", "/api/v1/pods", "watch=true")].map(|call| traffic.open_watch(call));
    assert_eq!(ids.map(|id| traffic.withholds(id)), [true, false]);

    traffic.heal();

    assert_eq!(ids.map(|id| traffic.is_open(id)), [false, true]);
    let decisions = [&resume, &resume, &Call::new("GET", SECRETS, ""), &resume].map(|call| traffic.decide(call));
    assert_eq!(decisions, [Decision::Expired, Decision::Expired, Decision::Forward, Decision::Forward]);
}

#[test]
fn an_object_counts_as_deleted_once() {
    let mut traffic = Traffic::default();
    let identity = |uid: &str| json!({"name": "s", "uid": uid});

    traffic.committed(&Call::new("DELETE", SECRET, ""), &json!({"metadata": identity("1")}));
    traffic.committed(&Call::new("DELETE", SECRET, ""), &json!({"details": identity("1")}));
    traffic.committed(&Call::new("DELETE", SECRETS, ""), &json!({"items": [{"metadata": identity("2")}]}));

    assert_eq!(traffic.deleted.keys().collect::<Vec<_>>(), ["1", "2"]);
}

#[test]
fn only_a_lone_bookmark_passes_a_stall() {
    let bookmark = "{\"type\":\"BOOKMARK\",\"object\":{}}\n";
    let added = "{\"type\":\"ADDED\",\"object\":{}}\n";
    let proto_bookmark = "\0\0\0\x0a\x0a\x08BOOKMARK";
    let proto_added = "\0\0\0\x07\x0a\x05ADDED";

    for (bookmark, added) in [(bookmark, added), (proto_bookmark, proto_added)] {
        assert!(is_bookmark(bookmark.as_bytes()));
        assert!(!is_bookmark(added.as_bytes()));
        assert!(!is_bookmark([bookmark, added].concat().as_bytes()));
    }
}
