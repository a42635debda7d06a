//! The cases whose length is the point, at their full length: FED-2, F7 and the five minutes of an automatic failback.
#![expect(clippy::disallowed_methods, reason = "faults live in real time")]

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_demo::federation::{Federation, HUB};
use quorate_lab::await_until::await_true;
use quorate_lab::interrupt;

const DEADLINE: Duration = Duration::from_secs(150);
const UP: Duration = Duration::from_secs(3);
/// Longer than the two probes after which the hub counts a cluster as unreachable.
const DOWN: Duration = Duration::from_secs(9);
const FIVE_MINUTES: Duration = Duration::from_secs(300);
const SETUP: &str = "
for name in still moving; do kubectl create namespace $name; kubectl -n $name create deployment web --image=nginx:1; done
kubectl -n still expose deployment web --port=80; kubectl -n still create configmap settings
quorate federation place still --clusters away
quorate federation place moving --divide flapping=9,spare=1 --failover-after 2s --automatic-failback
for name in still moving; do kubectl -n $name rollout status deployment/web --timeout=120s; done";
/// What the hub's credential writes. The member's own controllers replace EndpointSlices as they see fit.
const AUDIT_POLICY: &str = r#"{"apiVersion": "audit.k8s.io/v1", "kind": "Policy",
    "rules": [{"level": "Metadata", "users": ["kubernetes-admin"], "verbs": ["patch", "delete", "deletecollection"]}]}"#;

/// Keeps the link between the hub and a cluster `down`, then up for 3 s, again and again. Other cuts are healed too.
pub(crate) fn flap(lab: &Federation, cluster: &str, down: Duration, length: Duration) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < length {
        interrupt::check()?;
        lab.cut(HUB, cluster)?;
        std::thread::sleep(down);
        lab.heal()?;
        std::thread::sleep(UP);
    }
    Ok(())
}

/// `away` is cut off throughout, without failover. Meanwhile `flapping` fails, flaps for five minutes, and then stays up.
pub(crate) fn ten_minutes(lab: &mut Federation) -> Result<()> {
    std::fs::write(lab.directory.join("audit.yaml"), AUDIT_POLICY)?;
    let audited =
        "clusters away -- --audit-policy-file audit.yaml --audit-log-path audit.log --audit-log-mode blocking";
    for directive in ["hub", audited, "clusters flapping spare", "join away flapping spare"] {
        lab.direct(directive)?;
    }
    lab.sh(SETUP)?;
    let identity = "on away -n still get deployments,services,configmaps,pods -o 'jsonpath={..uid} {..restartCount}'";
    let before = lab.sh(identity)?;
    let home = || lab.sh("kubectl -n moving get placement moving -o jsonpath={.status.clusters}");
    lab.cut(HUB, "flapping")?;
    await_true("the failover", DEADLINE, || Ok(home()? == "spare"))?;
    // `flap` heals every cut on the bridge, so this one is made inside the machine.
    let hub = lab.machine(HUB)?.address;
    lab.sh(&format!(
        "inside away nft 'table ip cut {{ chain input {{ type filter hook input priority 0; ip saddr {hub} drop; }}; }}'"
    ))?;
    let away_since = Instant::now();
    flap(lab, "flapping", DOWN, FIVE_MINUTES)?;
    ensure!(home()? == "spare", "a flapping cluster got its workload back");

    lab.cut(HUB, "flapping")?;
    lab.sh("kubectl wait cluster flapping --for=condition=Ready=False --timeout=120s")?;
    let stable_since = Instant::now();
    lab.heal()?;
    lab.sh("kubectl -n moving wait placement/moving --for=jsonpath={.status.clusters}=flapping,spare --timeout=450s")?;
    ensure!(stable_since.elapsed() >= FIVE_MINUTES, "failed back after {:?}", stable_since.elapsed());
    await_true("the replica to return", DEADLINE, || {
        Ok(lab.sh("on flapping -n moving get deployment web -o jsonpath={.status.readyReplicas}")? == "1")
    })?;
    let events =
        lab.sh("kubectl -n moving get events -o jsonpath={..reason} | grep -o 'Failed[OB][a-z]*' | sort | xargs")?;
    ensure!(events.trim() == "FailedBack FailedOver", "{events}");

    ensure!(away_since.elapsed() >= 2 * FIVE_MINUTES);
    lab.sh("kubectl wait cluster away --for=condition=Ready=False --timeout=0; inside away nft delete table ip cut
        kubectl -n still wait placement/still --for=condition=Ready --timeout=120s")?;
    ensure!(lab.sh(identity)? == before, "the outage has replaced or restarted something");
    let audit = std::fs::read_to_string(lab.directory.join("audit.log"))?;
    ensure!(audit.contains(r#""verb":"patch""#) && !audit.contains(r#""verb":"delete"#), "{audit}");
    Ok(())
}
