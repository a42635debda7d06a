//! Placement that starts from the members' claims and running objects.

use std::time::Duration;

use serde_json::{Value, json};

use super::lab::Lab;
use super::server::Server;
use super::{CLAIMS, LONG, create, create_owned, make_ready, only, stateful_set, with};
use crate::client::text;
use crate::propagate::MANAGED_LABEL;
use crate::propagate::decisions::render::IMPORTED;
use crate::propagate::inputs::template::POD_SECURITY;

fn divided() -> Value {
    json!({"strategy": "Divide"})
}

fn adopting() -> Value {
    with(divided(), "adopt", json!(true))
}

fn bind(member: &Server, claim: &str) {
    member.patch(CLAIMS, "shop", claim, &json!({"status": {"phase": "Bound"}}));
}

fn mounting(claims: &[&str]) -> Value {
    let volumes: Vec<_> = claims.iter().map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}})).collect();
    json!({"template": {"spec": {"volumes": volumes}}})
}

/// Creates six Jobs that mount `data`. Returns how many of them `eu` and `us` have ever had.
async fn back_up(lab: &mut Lab) -> [usize; 2] {
    let names = ["a", "b", "c", "d", "e", "f"];
    for name in names {
        lab.hub.patch(
            "jobs",
            "shop",
            name,
            &json!({"apiVersion": "batch/v1", "kind": "Job", "spec": mounting(&["data"])}),
        );
    }
    lab.settle().await;

    [&lab.eu, &lab.us].map(|member| {
        let history = member.history();
        names.iter().filter(|name| history.iter().any(|(_, object)| object["metadata"]["name"] == **name)).count()
    })
}

#[tokio::test(start_paused = true)]
async fn workloads_that_share_a_claim_run_together_before_it_is_bound() {
    for move_claims in [false, true] {
        let mut lab = Lab::new();
        lab.place("shop", with(divided(), "moveClaims", json!(move_claims))).await;
        create(&lab.hub, "Deployment", "db", with(mounting(&["data"]), "replicas", json!(1)));

        let jobs = back_up(&mut lab).await;
        assert_eq!(jobs, lab.copies("deployments", "db").map(|replicas| if replicas == Some(1) { 6 } else { 0 }));
        assert_eq!((jobs[0] + jobs[1], lab.reasons("shop").len()), (6, 0));
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_bound_claim_decides_and_an_unread_cluster_is_waited_for() {
    let mut lab = Lab::new();
    bind(&lab.us, "data");
    lab.place("shop", divided()).await;
    lab.depose();
    lab.lost.insert("us");
    lab.pass(Duration::from_secs(1)).await;
    assert_eq!(back_up(&mut lab).await, [0, 0]);
    assert_eq!(lab.reasons("shop")[0], "ClaimsUnknown");

    lab.lost.clear();
    create(&lab.hub, "Deployment", "db", with(mounting(&["data"]), "replicas", json!(4)));
    assert_eq!(back_up(&mut lab).await, [0, 6]);
    assert_eq!(lab.copies("deployments", "db"), [None, Some(4)]);
}

#[tokio::test(start_paused = true)]
async fn a_failover_starts_no_adopted_workload_without_its_unread_data() {
    let mut lab = Lab::new();
    bind(&lab.us, "data");
    lab.place("shop", with(with(divided(), "adopt", json!(true)), "failover", json!({"after": "1s"}))).await;
    lab.depose();
    lab.lost.insert("us");

    create(&lab.hub, "Deployment", "db", with(mounting(&["data"]), "replicas", json!(1)));
    lab.pass(LONG).await;
    assert_eq!(lab.report("shop")["assigned"], "eu");
    assert_eq!(lab.copies("deployments", "db"), [None, None]);
}

#[tokio::test(start_paused = true)]
async fn claims_in_two_clusters_block_a_workload_and_what_runs_stays() {
    let mut lab = Lab::new();
    bind(&lab.eu, "data");
    bind(&lab.us, "logs");
    create(&lab.hub, "Deployment", "db", with(mounting(&["data"]), "replicas", json!(1)));
    lab.place("shop", divided()).await;
    let running = lab.eu.get("deployments", "shop", "db").unwrap();

    for name in ["db", "new"] {
        create(&lab.hub, "Deployment", name, with(mounting(&["data", "logs"]), "replicas", json!(1)));
    }
    lab.settle().await;
    assert_eq!(lab.reasons("shop"), ["ClaimsApart"; 2]);
    assert_eq!((lab.eu.get("deployments", "shop", "db"), lab.copies("deployments", "new")), (Some(running), [None; 2]));

    lab.hub.set("deployments", "shop", "new", None);
    create(&lab.hub, "Deployment", "db", mounting(&[]));
    lab.settle().await;
    assert_eq!(lab.reasons("shop"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn adopted_replicas_stay_until_their_replacements_are_ready() {
    let mut lab = Lab::new();
    lab.place("shop", adopting()).await;
    for server in [&lab.eu, &lab.hub] {
        create(server, "Deployment", "web", json!({"replicas": 6}));
    }
    for _leader in 0..2 {
        lab.depose();
        lab.settle().await;
        make_ready(&lab.eu, "deployments", "web");
        assert_eq!(lab.copies("deployments", "web"), [Some(6), Some(3)]);
    }

    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(3), Some(3)]);
}

#[tokio::test(start_paused = true)]
async fn adopted_databases_stay_whole_and_a_smaller_template_is_refused() {
    let mut lab = Lab::new();
    for (server, replicas) in [(&lab.eu, 4), (&lab.hub, 2)] {
        create(server, "StatefulSet", "db", stateful_set(replicas, "Retain"));
        create(server, "Database", "orders", json!({}));
    }
    create_owned(&lab.eu, CLAIMS, "orders-1", "databases", "orders");
    bind(&lab.eu, "orders-1");
    make_ready(&lab.eu, "databases", "orders");
    bind(&lab.eu, "data-db-0");
    lab.place("shop", adopting()).await;
    assert_eq!(lab.reasons("shop"), ["ClaimsPinned", "AdoptionConflict"]);

    create(&lab.hub, "StatefulSet", "db", json!({"replicas": 4}));
    for _leader in 0..2 {
        lab.settle().await;
        lab.depose();
    }
    for (plural, name, replicas) in [("statefulsets", "db", 4), ("databases", "orders", 1)] {
        assert_eq!(lab.copies(plural, name), [Some(replicas), None]);
        assert_eq!(lab.eu.get(plural, "shop", name).unwrap()["metadata"]["labels"][MANAGED_LABEL], "true");
        assert!(lab.us.history().iter().all(|(written, _)| written != plural));
    }
}

#[tokio::test(start_paused = true)]
async fn an_adopted_namespace_gets_only_a_level_that_a_user_chose() {
    let mut lab = Lab::new();
    let level =
        |member: &Server| member.get("namespaces", "", "shop").unwrap()["metadata"]["labels"][POD_SECURITY].take();
    lab.eu.patch("namespaces", "", "shop", &json!({}));
    lab.place("shop", adopting()).await;
    assert_eq!([&lab.eu, &lab.us].map(level), [Value::Null, json!("baseline")]);

    lab.hub.patch("namespaces", "", "shop", &json!({"metadata": {"labels": {POD_SECURITY: "baseline"}}}));
    lab.settle().await;
    assert_eq!(level(&lab.eu), "baseline");
}

#[tokio::test(start_paused = true)]
async fn every_replica_stays_with_its_claim_through_a_rename() {
    let mut lab = Lab::new();
    create(&lab.hub, "StatefulSet", "db", stateful_set(3, "Retain"));
    lab.place("shop", with(divided(), "moveTimeout", json!("1s"))).await;
    let shares = lab.copies("statefulsets", "db");

    for names in [["us", "eu"], ["paris", "eu"]] {
        lab.rejoin();
        lab.names = names;
        create(&lab.hub, "StatefulSet", "db", json!({"serviceName": names[0]}));
        lab.settle().await;
        assert_eq!(lab.copies("statefulsets", "db"), shares);
        assert_eq!(lab.eu.get("statefulsets", "shop", "db").unwrap()["spec"]["serviceName"], names[0]);
    }
}

#[tokio::test(start_paused = true)]
async fn another_cluster_of_the_same_name_gets_a_database_only_with_move_claims() {
    let mut lab = Lab::new();
    create(&lab.hub, "StatefulSet", "db", stateful_set(1, "Retain"));
    lab.place("shop", only("eu")).await;
    lab.rejoin();
    lab.eu = Server::default();
    lab.statuses["eu"]["clusterID"] = json!("rebuilt");
    lab.pass(LONG).await;
    assert_eq!((lab.copies("statefulsets", "db"), lab.reasons("shop")), ([None; 2], vec!["ClusterReplaced".into()]));

    lab.place("shop", with(only("eu"), "moveClaims", json!(true))).await;
    assert_eq!(lab.copies("statefulsets", "db"), [Some(1), None]);
}

fn moving_to(cluster: &str) -> Value {
    with(only(cluster), "moveClaims", json!(true))
}

/// A StatefulSet `db` and a Deployment `web` that have claims in `eu`, and new ones in `us`, where they are not ready.
async fn moving() -> Lab {
    let mut lab = Lab::new();
    create(&lab.hub, "StatefulSet", "db", stateful_set(1, "Retain"));
    create(&lab.hub, "Deployment", "web", with(mounting(&["data"]), "replicas", json!(1)));
    for (cluster, member) in [("eu", lab.eu.clone()), ("us", lab.us.clone())] {
        // Claims that are prepared for a first move are not outdated.
        bind(&member, "data-db-0");
        bind(&member, "data");
        lab.place("shop", moving_to(cluster)).await;
    }
    lab
}

async fn moved() -> Lab {
    let mut lab = moving().await;
    make_ready(&lab.us, "statefulsets", "db");
    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;
    assert_eq!(pods_in_eu(&lab), [0, 0]);
    lab
}

fn pods_in_eu(lab: &Lab) -> [u64; 2] {
    [("statefulsets", "db"), ("deployments", "web")].map(|(plural, name)| lab.copies(plural, name)[0].unwrap_or(0))
}

#[tokio::test(start_paused = true)]
async fn a_workload_returns_to_an_outdated_claim_only_if_the_user_allows_it() {
    let mut lab = moved().await;
    lab.place("shop", moving_to("eu")).await;
    assert_eq!(lab.reasons("shop"), ["OutdatedClaim"; 2]);
    assert_eq!(
        text(&lab.report("shop"), "/notes/1/message"),
        "statefulset.apps/db does not return to eu, where data-db-0 lacks what was written in us; delete that claim to \
         start empty, or set spec.reuseClaims"
    );

    lab.depose();
    lab.pass(Duration::from_secs(1)).await;
    assert_eq!(back_up(&mut lab).await, [0, 6]);
    assert_eq!(pods_in_eu(&lab), [0, 0]);

    lab.eu.set(CLAIMS, "shop", "data", None);
    lab.settle().await;
    assert_eq!(pods_in_eu(&lab), [0, 1]);
    lab.place("shop", with(moving_to("eu"), "reuseClaims", json!(true))).await;
    assert_eq!(pods_in_eu(&lab), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_stays_outdated_when_the_cluster_with_the_newer_data_leaves() {
    for spec in [moving_to("eu"), with(divided(), "moveClaims", json!(true))] {
        let mut lab = moved().await;
        lab.drained.insert("eu");
        lab.place("shop", spec).await;
        lab.leave("us");
        lab.pass(LONG).await;

        lab.drained.clear();
        lab.pass(LONG).await;
        assert_eq!(pods_in_eu(&lab), [0, 0]);
        assert!(lab.reasons("shop").iter().any(|reason| reason == "OutdatedClaim"), "{:?}", lab.reasons("shop"));

        lab.eu.set(CLAIMS, "shop", "data", None);
        lab.settle().await;
        assert_eq!(pods_in_eu(&lab), [0, 1]);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_stays_outdated_through_a_division_a_failover_a_rename_and_another_placement() {
    let mut lab = moved().await;
    create(&lab.hub, "StatefulSet", "db", json!({"replicas": 4}));
    lab.place("shop", json!({"strategy": "Divide", "moveClaims": true, "reuseClaims": false, "failover": {}})).await;
    assert_eq!(lab.copies("statefulsets", "db"), [Some(0), Some(4)]);

    lab.lost.insert("us");
    lab.settle().await;
    assert_eq!(pods_in_eu(&lab), [0, 0]);

    lab.lost.clear();
    lab.rejoin();
    lab.names = ["paris", "us"];
    lab.place("shop", moving_to("paris")).await;
    assert_eq!(pods_in_eu(&lab), [0, 0]);

    lab.place("next", with(moving_to("paris"), "priority", json!(1))).await;
    assert_eq!(pods_in_eu(&lab), [0, 0]);
    assert_eq!(lab.reasons("next"), ["OutdatedClaim"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_placement_with_failover_fails_back_only_if_it_allows_the_reuse() {
    let reused = "statefulset.apps/db reuses data-db-0 in eu, which lacks what was written in us; unless the storage \
                  is replicated, restore or delete that claim";
    let held = "statefulset.apps/db does not return to eu, where data-db-0 lacks what was written in us; delete that \
                claim to start empty, or set spec.reuseClaims";
    for (reuse_claims, pods, warning) in [(Some(true), 1, reused), (Some(false), 0, held), (None, 0, held)] {
        let mut lab = Lab::new();
        let weights = json!({"clusters": [{"name": "eu", "weight": 9}, {"name": "us"}]});
        let spec = json!({
            "strategy": "Divide", "divide": weights, "moveClaims": true, "failover": {"failback": "Automatic"},
        });
        create(&lab.hub, "StatefulSet", "db", stateful_set(1, "Retain"));
        lab.place("shop", spec).await;
        lab.hub.patch("placements", "shop", "shop", &json!({"spec": {"reuseClaims": reuse_claims}}));
        bind(&lab.eu, "data-db-0");
        lab.settle().await;

        lab.lost.insert("eu");
        lab.settle().await;
        bind(&lab.us, "data-db-0");
        make_ready(&lab.us, "statefulsets", "db");
        lab.lost.clear();
        lab.settle().await;
        assert_eq!(lab.copies("statefulsets", "db"), [Some(0), Some(1)]);

        lab.stable.insert("eu");
        lab.settle().await;
        assert_eq!(lab.copies("statefulsets", "db")[0], Some(pods));
        assert_eq!(lab.events("OutdatedClaim"), [warning]);
        let conditions = lab.hub.get("placements", "shop", "shop").unwrap()["status"]["conditions"].to_string();
        assert_eq!(conditions.contains("ReuseClaimsUnset"), reuse_claims.is_none(), "{conditions}");
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_scale_up_onto_an_outdated_claim_is_reported_although_the_clusters_stay_the_same() {
    let mut lab = moved().await;
    let weights = json!({"clusters": [{"name": "eu"}, {"name": "us", "weight": 2}]});
    lab.place("shop", json!({"strategy": "Divide", "divide": weights, "moveClaims": true, "reuseClaims": true})).await;
    let earlier = lab.events("OutdatedClaim").len();

    create(&lab.hub, "StatefulSet", "db", json!({"replicas": 3}));
    lab.settle().await;
    assert_eq!(lab.copies("statefulsets", "db"), [Some(1), Some(2)]);
    let warning = "statefulset.apps/db reuses data-db-0 in eu, which lacks what was written in other clusters; unless \
                   the storage is replicated, restore or delete that claim";
    assert_eq!(lab.events("OutdatedClaim")[earlier..], [warning]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_stays_outdated_for_later_workloads_and_without_move_claims() {
    let mut lab = moved().await;
    lab.hub.set("deployments", "shop", "web", None);
    lab.place("shop", moving_to("eu")).await;
    assert_eq!(back_up(&mut lab).await, [0, 6]);

    let mostly_us = with(divided(), "divide", json!({"clusters": [{"name": "eu"}, {"name": "us", "weight": 2}]}));
    lab.place("shop", with(mostly_us.clone(), "moveClaims", json!(true))).await;
    lab.place("shop", mostly_us).await;
    create(&lab.hub, "StatefulSet", "db", json!({"replicas": 3}));
    lab.settle().await;
    assert_eq!(lab.copies("statefulsets", "db"), [Some(0), Some(3)]);
}

#[tokio::test(start_paused = true)]
async fn a_move_can_be_reversed_while_the_old_copy_runs() {
    let mut lab = moving().await;
    lab.place("shop", moving_to("eu")).await;
    assert_eq!(lab.reasons("shop"), [""; 0]);
    assert_eq!(lab.report("shop")["assigned"], "eu");
}

#[tokio::test(start_paused = true)]
async fn nothing_starts_empty_while_its_data_is_in_a_cluster_that_is_not_selected() {
    let mut lab = Lab::new();
    for server in [&lab.eu, &lab.hub] {
        create(server, "StatefulSet", "db", stateful_set(1, "Retain"));
        create(server, "Database", "orders", json!({}));
    }
    create(&lab.hub, "Deployment", "web", with(mounting(&["data"]), "replicas", json!(1)));
    create(&lab.hub, "Database", "new", json!({}));
    create_owned(&lab.eu, CLAIMS, "volume", "databases", "orders");
    for claim in ["volume", "data-db-0", "data"] {
        bind(&lab.eu, claim);
    }
    let writes = lab.eu.history().len();

    lab.lost.insert("eu");
    lab.place("shop", with(only("us"), "adopt", json!(true))).await;
    assert_eq!(lab.reasons("shop"), ["ClaimsUnknown"; 4]);

    lab.lost.clear();
    lab.settle().await;
    assert_eq!(lab.reasons("shop")[..3], ["ClaimsElsewhere"; 3]);
    assert_eq!(lab.copies("databases", "new"), [None, Some(1)]);
    assert_eq!(lab.eu.history().len(), writes);

    lab.place("shop", adopting()).await;
    for (plural, name) in [("statefulsets", "db"), ("databases", "orders"), ("deployments", "web")] {
        assert_eq!(lab.eu.get(plural, "shop", name).unwrap()["metadata"]["labels"][MANAGED_LABEL], "true");
        assert!(lab.us.history().iter().all(|(_, object)| object["metadata"]["name"] != name), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn imported_objects_move_and_are_deleted_but_data_and_unplaced_ones_are_handed_back() {
    for is_moved in [true, false] {
        let mut lab = Lab::new();
        for (kind, plural) in [("Deployment", "deployments"), ("Secret", "secrets"), ("PersistentVolumeClaim", CLAIMS)]
        {
            create(&lab.eu, kind, "web", json!({"replicas": 1}));
            create(&lab.hub, kind, "web", json!({"replicas": 1}));
            lab.hub.patch(plural, "shop", "web", &json!({"metadata": {"annotations": {IMPORTED: "true"}}}));
        }
        lab.place("shop", with(only("eu"), "adopt", json!(true))).await;

        for plural in ["secrets", CLAIMS] {
            lab.hub.set(plural, "shop", "web", None);
        }
        lab.settle().await;
        assert_eq!([lab.copies("secrets", "web"), lab.copies(CLAIMS, "web")], [[None; 2], [Some(1), None]]);

        if is_moved {
            lab.place("shop", only("us")).await;
            make_ready(&lab.us, "deployments", "web");
        } else {
            lab.hub.set("placements", "shop", "shop", None);
        }
        lab.settle().await;
        assert_eq!(lab.copies("deployments", "web"), if is_moved { [None, Some(1)] } else { [Some(1), None] });
        lab.depose();
    }
}
