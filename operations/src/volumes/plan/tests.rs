use quorate_api::quorate::volumes::node::{CHECKS_FEATURE, FEATURE};
use serde_json::json;

use super::*;

fn node(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "annotations": {volume::INSTALLATION: "first"}},
        "status": {"declaredFeatures": [FEATURE, CHECKS_FEATURE], "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

/// The nodes `a` and `b`, and backed-up claims with their nodes.
fn cluster(claims: &[(&str, &str)]) -> Cluster {
    let volume = |(claim, node): &(&str, &str)| {
        let annotations = json!({
            "pv.kubernetes.io/provisioned-by": volume::PROVISIONER, volume::NODE: node,
            volume::BACKUPS: r#"{"last": {"time": "1970-01-01T00:00:00Z"}}"#,
        });
        json!({"metadata": {"name": claim, "annotations": annotations}, "spec": {"claimRef": {"namespace": "n", "name": claim}}})
    };
    Cluster { nodes: vec![node("a"), node("b")], volumes: claims.iter().map(volume).collect(), ..Cluster::default() }
}

fn pod(claims: &[&str]) -> Value {
    let volumes: Vec<Value> =
        claims.iter().map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}})).collect();
    json!({"metadata": {"namespace": "n", "name": "p"}, "spec": {"volumes": volumes}})
}

fn planned(cluster: &Cluster, mode: Mode, claim: Option<&str>) -> String {
    outcome(cluster, &options(mode, claim))
}

fn options(mode: Mode, claim: Option<&str>) -> Options {
    let claims = claim.iter().map(|claim| format!("n/{claim}")).collect();
    Options { mode, claims, target: None, origin: None, skips_checks: false }
}

fn outcome(cluster: &Cluster, options: &Options) -> String {
    match plan(cluster, options) {
        Ok(Plan { transfers, refusals, .. }) => {
            let moves = transfers
                .iter()
                .flat_map(|own| own.volumes.iter().map(|volume| format!("{}>{}", name(volume), name(&own.target))));
            moves.chain(refusals).collect::<Vec<_>>().join(" ")
        }
        Err(error) => format!("{error:#}"),
    }
}

#[test]
fn a_silent_node_is_not_lost_until_it_is_tainted() {
    let mut cluster = cluster(&[("db", "a")]);
    cluster.nodes[0]["status"]["conditions"] = json!([]);
    assert!(planned(&cluster, Mode::Recover, Some("db")).contains("may have newer data than any backup"));
    assert_eq!(planned(&cluster, Mode::Recover, None), "");

    cluster.nodes[0]["spec"]["taints"] = json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]);
    assert_eq!(planned(&cluster, Mode::Recover, Some("db")), "db>b");

    cluster.nodes[1]["status"]["declaredFeatures"] = json!([]);
    let refusal = "claim n/db: no other node can take it; b is simulated or needs an upgrade; to insist on one, pass --to NODE --skip-checks";
    assert_eq!(planned(&cluster, Mode::Recover, Some("db")), refusal);
}

#[test]
fn new_machines_keep_neighbours_together_and_replicas_apart() {
    let mut cluster = cluster(&[("data-0", "x"), ("data-1", "y"), ("wal-1", "y"), ("wal-0", "x"), ("cache", "x")]);
    cluster.volumes[4]["metadata"]["annotations"][volume::BACKUPS] = json!("{}");

    let outcome = planned(&cluster, Mode::Recover, None);
    assert!(
        outcome.starts_with("data-0>a data-1>b wal-1>b wal-0>a claim n/cache: n/cache has no backup;"),
        "{outcome}"
    );
}

#[test]
fn the_volumes_of_a_pod_move_together_also_after_an_interruption() {
    let mut cluster = cluster(&[("data", "a"), ("wal", "a"), ("other", "a")]);
    cluster.pods.push(pod(&["data", "wal"]));
    assert!(planned(&cluster, Mode::Move { force: false }, Some("data")).contains("pod p has no controller"));
    assert_eq!(planned(&cluster, Mode::Move { force: true }, Some("data")), "data>b wal>b");

    cluster.volumes[0]["metadata"]["annotations"][volume::NODE] = json!("b");
    cluster.volumes[0]["metadata"]["annotations"][volume::GENERATION] = json!("1");
    assert_eq!(planned(&cluster, Mode::Move { force: true }, Some("data")), "wal>b");

    cluster.nodes[1]["spec"]["taints"] = json!([{"key": "gpu", "effect": "NoSchedule"}]);
    assert!(planned(&cluster, Mode::Move { force: true }, Some("data")).contains("has the taint gpu"));
}

#[test]
fn the_source_of_a_pending_clone_stays() {
    let mut cluster = cluster(&[("db", "a"), ("copy", "a")]);
    cluster.volumes[1]["metadata"]["annotations"][volume::FILL] = json!("clone:db.0");
    assert!(planned(&cluster, Mode::Move { force: true }, Some("db")).contains("n/copy has yet to be copied"));

    cluster.volumes[1]["metadata"]["annotations"][volume::FILL] = json!("done");
    assert_eq!(planned(&cluster, Mode::Move { force: true }, Some("db")), "db>b");
}

#[test]
fn a_recovery_warns_of_a_failed_trial_restore() {
    let warns = |damaged: &str| {
        let mut volumes = cluster(&[("db", "x")]).volumes;
        let record = json!({"last": {"repository": "k-1"}, "damagedRepository": damaged});
        volumes[0]["metadata"]["annotations"][volume::BACKUPS] = json!(record.to_string());

        let transfer = Transfer { volumes, target: node("a"), pods: Vec::new(), fill: Fill::Backup, is_whole: true };
        transfer.describe(Mode::Recover, Timestamp::UNIX_EPOCH)[0].ends_with(FAILED_TRIAL)
    };

    assert!(warns("k-1"));
    assert!(!warns("k-0"));
}

#[test]
fn a_move_needs_a_node_where_the_pods_can_run() {
    let mut cluster = cluster(&[("data", "a")]);
    cluster.pods = vec![pod(&["data", "ssd"]), pod(&[])];
    cluster.pods[0]["spec"]["nodeName"] = json!("a");
    cluster.nodes[1]["metadata"]["labels"] = json!({"zone": "east"});
    let mut options = Options { target: Some("b".to_owned()), ..options(Mode::Move { force: true }, Some("data")) };
    let refuses = |cluster: &Cluster, why: &str| {
        let refusal = format!("claim n/data: node \"b\" {why}; choose another with --to, or pass --skip-checks");
        assert_eq!(outcome(cluster, &options), refusal);
    };

    let term = json!({"topologyKey": "zone", "labelSelector": {}});
    cluster.pods[0]["spec"]["affinity"] =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    assert_eq!(outcome(&cluster, &options), "data>b");
    cluster.pods[1]["spec"]["nodeName"] = json!("b");
    refuses(&cluster, "is too close to pod p for the anti-affinity of pod p");

    cluster.pods[0]["spec"]["containers"] = json!([{"resources": {"requests": {"cpu": "2"}}}]);
    cluster.nodes[1]["status"]["allocatable"] = json!({"cpu": "3"});
    cluster.requested.insert("b".to_owned(), fit::requests(&cluster.pods[0]));
    refuses(&cluster, "has too little free cpu for pod p");

    let spec = json!({"claimRef": {"namespace": "n", "name": "ssd"}, "nodeAffinity": volume::node_affinity("a")});
    cluster.other_volumes.push(json!({"spec": spec}));
    refuses(&cluster, "cannot mount claim n/ssd, which pod p also uses");

    options.skips_checks = true;
    assert_eq!(outcome(&cluster, &options), "data>b");
}

#[test]
fn a_repeated_move_resumes_its_restore_or_has_nothing_to_do() {
    let mut cluster = cluster(&[("db", "b")]);
    let options = Options { target: Some("b".to_owned()), ..options(Mode::Move { force: false }, Some("db")) };
    assert_eq!(plan(&cluster, &options).unwrap().in_place, ["n/db"]);

    cluster.volumes[0]["metadata"]["annotations"][volume::FILL] = json!("backup");
    cluster.volumes[0]["metadata"]["annotations"][volume::MOVED_FROM] = json!("a");
    assert_eq!(outcome(&cluster, &options), "db>b");
    assert_eq!(planned(&cluster, options.mode, Some("db")), "db>b");
}

#[test]
fn a_superseded_volume_gets_the_newest_directory_unless_the_user_gives_it_up() {
    const HOLDING: &str = "holding.volumes.quorate.io/db";
    let mut cluster = cluster(&[("db", "a")]);
    cluster.volumes[0]["metadata"]["annotations"][volume::NEWER_GENERATION] = json!("9");
    let recovered = |cluster: &Cluster, origin| {
        let transfers = plan(cluster, &Options { origin, ..options(Mode::Recover, None) }).unwrap().transfers;
        transfers.iter().map(|own| format!("{} on {}", own.fill, name(&own.target))).collect::<Vec<_>>().concat()
    };
    assert!(
        planned(&cluster, Mode::Move { force: true }, Some("db"))
            .ends_with("`quorate volume recover db --namespace n`")
    );

    cluster.nodes[1]["metadata"]["annotations"][HOLDING] = json!("9");
    assert_eq!(recovered(&cluster, None), "kept on b");

    cluster.nodes[1]["metadata"]["annotations"][HOLDING] = json!("7");
    assert!(planned(&cluster, Mode::Recover, Some("db")).ends_with("--from-backup or --from-node NODE"));
    assert_eq!(recovered(&cluster, Some(Origin::Backup)), "backup on a");
    assert_eq!(recovered(&cluster, Some(Origin::Node("b".to_owned()))), "kept on b");

    cluster.nodes[1]["metadata"]["annotations"].as_object_mut().unwrap().remove(HOLDING);
    let mistyped = Options { origin: Some(Origin::Node("b".to_owned())), ..options(Mode::Recover, Some("db")) };
    assert!(outcome(&cluster, &mistyped).contains("reports no copy of it"));
    assert_eq!(outcome(&cluster, &Options { skips_checks: true, ..mistyped }), "db>b");
}
