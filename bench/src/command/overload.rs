//! `overload`: stops the server for a while, then offers it a multiple of what it can serve, and kills one node meanwhile.
#![expect(clippy::disallowed_methods, reason = "it measures real time")]

mod load;
mod observe;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::time::sleep;

use self::load::{Tenants, offer};
use self::observe::{Observer, VICTIM};
use super::{ServerFlags, pods};
use crate::connection::Pool;
use crate::kubeconfig::Target;
use crate::load::count;
use crate::ready::await_nodes;
use crate::report::Report;

const NAMESPACE: &str = "bench-overload";
/// A Service's Endpoints object holds no more.
const PODS_MAX: usize = 1000;
/// Longer than a node's grace period, so that every late verdict is seen.
const AFTERMATH: Duration = Duration::from_secs(45);
const ROLLOUT_LIMIT: Duration = Duration::from_secs(300);
const VICTIM_LIMIT: Duration = Duration::from_secs(300);

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    /// The agent of one further node, whose name and zone begin with `victim`. It is killed during the overload.
    #[arg(long, value_name = "PID")]
    victim_pid: u32,
    /// Nodes to wait for, besides the victim.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    nodes: usize,
    /// Endpoints of the Service.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pods: usize,
    /// How long the processes of --pid are stopped.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    stall: u64,
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    overload: u64,
    /// The load as a multiple of what the server is measured to serve.
    #[arg(long, value_name = "N", default_value_t = 5)]
    factor: u32,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    ensure!((1..=PODS_MAX).contains(&flags.pods), "--pods is 1 to {PODS_MAX}");
    ensure!(flags.stall == 0 || !flags.server.pid.is_empty(), "--stall needs the server's --pid");
    let admin = flags.server.open().await?;
    let target = Target::load(&flags.server.kubeconfig)?;
    await_nodes(&admin, flags.nodes + 1).await?;
    deploy(&admin, flags.pods).await?;
    let observer = Observer::start(&target);
    observer.until(ROLLOUT_LIMIT, |seen| seen.endpoints == flags.pods).await.context("the pods are not all ready")?;
    observer.take();

    let mut report = Report::new(format!("{} nodes, {} endpoints", flags.nodes, flags.pods));
    if flags.stall > 0 {
        signal("-STOP", &flags.server.pid)?;
        sleep(Duration::from_secs(flags.stall)).await;
        signal("-CONT", &flags.server.pid)?;
        sleep(AFTERMATH).await;
        let (nodes, endpoints) = observer.losses(flags.pods)?;
        report.add("stall", Duration::from_secs(flags.stall).as_secs_f64(), "s");
        report.add("stall: live nodes NotReady", count(nodes), "");
        report.add("stall: endpoints lost", count(endpoints), "");
    }
    if flags.overload > 0 {
        overload(flags, &target, &observer, &mut report).await?;
    }
    Ok(report)
}

async fn overload(flags: &Flags, target: &Target, observer: &Observer, report: &mut Report) -> Result<()> {
    let duration = Duration::from_secs(flags.overload);
    let admin = Pool::open(target, 1).await?;
    let tenants = Tenants::create(&admin, &flags.server.kubeconfig).await?;
    let capacity = tenants.capacity().await?;
    let kill = async {
        sleep(duration / 4).await;
        signal("-KILL", &[flags.victim_pid]).map(|()| Instant::now())
    };
    let (flood, administered, killed) = tokio::try_join!(
        offer(capacity * f64::from(flags.factor), duration, |number| tenants.request(number)),
        load::administer(target.clone(), duration),
        kill,
    )?;
    sleep(AFTERMATH).await;
    observer.until(VICTIM_LIMIT, |seen| seen.victim_marked.is_some()).await.context("awaiting the killed node")?;
    let marked = observer.victim_marked().context("the killed node is still Ready")?;
    ensure!(marked > killed, "the victim was NotReady before it was killed");
    let (nodes, endpoints) = observer.losses(flags.pods)?;

    let rate = |requests: usize| count(requests) / duration.as_secs_f64();
    report.add("overload", duration.as_secs_f64(), "s");
    report.add("overload: capacity before", capacity, "/s");
    report.add("overload: sent", rate(flood.latencies.count() + flood.shed + flood.failed), "/s");
    report.add("overload: served", rate(flood.latencies.count()), "/s");
    report.add("overload: answered 429", rate(flood.shed), "/s");
    report.add("overload: failed otherwise", count(flood.failed), "");
    report.add("overload: not sent, too many unanswered", count(flood.unsent), "");
    report.add("overload: live nodes NotReady", count(nodes), "");
    report.add("overload: endpoints lost", count(endpoints), "");
    report.add("overload: administrator's p50", administered.latencies.percentile(50), "ms");
    report.add("overload: administrator's p99", administered.latencies.percentile(99), "ms");
    report.add("overload: administrator's slowest", administered.latencies.percentile(100), "ms");
    report.add("overload: administrator's failures", count(administered.shed + administered.failed), "");
    report.add("overload: killed node NotReady after", (marked - killed).as_secs_f64(), "s");
    for error in [flood.first_error, administered.first_error].into_iter().flatten() {
        report.note(format!("first error: {error}"));
    }
    Ok(())
}

/// A Service whose pods avoid the victim.
async fn deploy(admin: &Pool, replicas: usize) -> Result<()> {
    pods::collection(admin, NAMESPACE).await?;
    let (metadata, labels) = (json!({"name": "web"}), json!({"app": "web"}));
    let elsewhere = json!({"key": "topology.kubernetes.io/zone", "operator": "NotIn", "values": [VICTIM]});
    let required = json!({"nodeSelectorTerms": [{"matchExpressions": [elsewhere]}]});
    let pod = json!({
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}},
        "containers": [{"name": "web", "image": "web"}],
    });
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    let deployments = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments");
    admin.ensure(&deployments, &json!({"metadata": metadata, "spec": spec})).await?;
    let service = json!({"metadata": metadata, "spec": {"selector": labels, "ports": [{"port": 80}]}});
    admin.ensure(&format!("/api/v1/namespaces/{NAMESPACE}/services"), &service).await?;
    admin.ensure(&format!("/api/v1/namespaces/{NAMESPACE}/configmaps"), &json!({"metadata": {"name": "c0"}})).await
}

pub(super) fn signal(name: &str, pids: &[u32]) -> Result<()> {
    let status = std::process::Command::new("kill").arg(name).args(pids.iter().map(u32::to_string)).status();
    ensure!(status.context("run kill")?.success(), "kill {name} {pids:?} failed");
    Ok(())
}
