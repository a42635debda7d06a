//! The deletion of a namespace while aggregated servers are unavailable.

use serde_json::{Value, json};

use super::leader::Leader;
use crate::testing::Address;

/// Deletes the namespace `a` while the servers of these groups, each with these conditions, do not answer.
async fn delete_during_outage(servers: &[(&str, Value)]) -> Leader {
    let leader = Leader::start("2026-01-01T00:00:00Z");
    let create = |group: &str, plural: &str, object: Value| {
        leader.fake.act(|world| world.create(Address::new(group, plural, "", ""), object).unwrap());
    };

    create("", "namespaces", json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}));
    for (group, conditions) in servers {
        let api = json!({"metadata": {"name": format!("v1.{group}")}, "status": {"conditions": conditions}});
        create("apiregistration.k8s.io", "apiservices", api);
    }
    let widget = json!({"apiVersion": "example.org/v1", "kind": "Widget", "metadata": {"name": "db"}});
    leader.create("example.org", "widgets", widget);
    leader.wait(5).await;

    leader.fake.set_unavailable(&servers.iter().map(|(group, _)| *group).collect::<Vec<_>>());
    leader.fake.act(|world| world.delete(&Address::new("", "namespaces", "", "a"), &json!({})).unwrap());
    leader.wait(30).await;
    leader
}

fn counts(leader: &Leader) -> [usize; 3] {
    ["namespaces", "widgets", "serviceaccounts"].map(|plural| leader.list(plural).len())
}

#[tokio::test(start_paused = true)]
async fn a_namespace_waits_for_a_server_that_may_have_its_objects() {
    let mut leader = delete_during_outage(&[("example.org", json!([])), ("metrics.k8s.io", json!([]))]).await;
    assert_eq!(counts(&leader), [1, 1, 0]);
    assert_eq!(
        leader.status("namespaces")["conditions"][0]["message"],
        "an unavailable aggregated server may have objects in this namespace; repair it, or delete its APIService: \
         v1.example.org"
    );

    leader.replace(i64::MAX).await;
    leader.wait(60).await;
    let lists = leader.fake.lists();
    leader.wait(20).await;
    assert_eq!((counts(&leader), leader.fake.lists()), ([1, 1, 0], lists));

    leader.fake.set_unavailable(&["metrics.k8s.io"]);
    leader.wait(30).await;
    assert_eq!(counts(&leader), [0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn servers_that_store_nothing_hold_up_no_namespace() {
    let marked = json!([{"type": "quorate.io/NoNamespacedObjects", "status": "True"}]);
    let servers =
        [("custom.metrics.k8s.io", json!([])), ("metrics.k8s.io", json!([])), ("reports.example.org", marked)];

    assert_eq!(counts(&delete_during_outage(&servers).await), [0, 0, 0]);
}
