use serde_json::json;

use super::*;

fn node(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "annotations": {volume::INSTALLATION: "first"}},
        "status": {"declaredFeatures": [quorate_api::quorate::volumes::node::FEATURE], "conditions": [{"type": "Ready", "status": "True"}]},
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
    Cluster { nodes: vec![node("a"), node("b")], volumes: claims.iter().map(volume).collect(), pods: Vec::new() }
}

fn pod(claims: &[&str]) -> Value {
    let volumes: Vec<Value> =
        claims.iter().map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}})).collect();
    json!({"metadata": {"namespace": "n", "name": "p"}, "spec": {"volumes": volumes}})
}

fn planned(cluster: &Cluster, mode: Mode, claim: Option<&str>) -> String {
    let options = Options { mode, claims: claim.iter().map(|claim| format!("n/{claim}")).collect(), target: None };
    match plan(cluster, &options) {
        Ok(Plan { transfers, refusals }) => {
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
    let refusal = "claim n/db: no other node can take it; b is simulated or needs an upgrade";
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

        let transfer = Transfer { volumes, target: node("a"), pods: Vec::new() };
        transfer.describe(Mode::Recover, Timestamp::UNIX_EPOCH)[0].ends_with(FAILED_TRIAL)
    };

    assert!(warns("k-1"));
    assert!(!warns("k-0"));
}
