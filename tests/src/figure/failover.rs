//! Three members, the leader killed by SIGKILL under an open loop of writes: from the kill until a write that was sent
//! after it is acknowledged. Writers speak to the survivors' API; `quorate-rigs failover` does the same to the store, and to
//! etcd.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::report;
use quorate_demo::cluster::{self, Cluster};
use quorate_demo::scenario::failover::client;
use quorate_demo::tools::Tools;
use quorate_lab::await_until::await_true;
use quorate_lab::interrupt;
use quorate_lab::lab::Lab;
use quorate_lab::process::Process;

const MEMBERS: usize = 3;
/// Between two writes of one writer.
const INTERVAL: Duration = Duration::from_millis(5);
/// Writes of each writer before the kill, so that connections are open and the log moves.
const WARM_WRITES: u64 = 100;
/// Writes that do not resume by then are an error; it also bounds how many are under way.
const RESUME_DEADLINE: Duration = Duration::from_secs(10);
/// For a member to be back, and all to agree on a leader.
const BACK_DEADLINE: Duration = Duration::from_secs(60);

/// Write number N through one member.
type Write = Arc<dyn Fn(u64) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// Must be called before any thread is started: see [`Lab::enter`].
pub fn quorate(kills: usize) -> Result<Value> {
    let tools = Tools::prepare()?;
    let lab = Lab::enter(std::env::var_os("QUORATE_KEEP").is_some())?;
    interrupt::watch()?;
    let mut cluster = Cluster::start(tools, lab, cluster::Runtime::Simulated, MEMBERS)?;
    let times = resume_times(&mut cluster, kills)?;
    cluster.stop()?;
    report(&format!("writes resume after the leader's SIGKILL, {MEMBERS} members, {kills} kills"), times)
}

fn resume_times(cluster: &mut Cluster, kills: usize) -> Result<Vec<Duration>> {
    let runtime = Runtime::new()?;
    let mut times = Vec::with_capacity(kills);
    for round in 0..kills {
        let leader = cluster.leader()?;
        let writers = writers(cluster, &runtime, leader, round)?;
        let process = &mut cluster.members[leader].process;
        times.push(runtime.block_on(resume(&writers, process)).with_context(|| format!("kill {}", round + 1))?);
        process.kill()?;
        restart(cluster, leader)?;
    }
    Ok(times)
}

async fn resume(writers: &[Write], leader: &Process) -> Result<Duration> {
    let mut interval = tokio::time::interval(INTERVAL);
    let mut before = JoinSet::new();
    for number in 0..WARM_WRITES {
        interval.tick().await;
        for write in writers {
            before.spawn(write(number));
        }
    }
    // The last ones are still under way; at least one must have been answered, or there was nothing to interrupt.
    let mut acknowledged = 0;
    while let Some(done) = before.try_join_next() {
        acknowledged += usize::from(done?.is_ok());
    }
    ensure!(acknowledged > 0, "no write succeeded before the kill");
    let killed = Instant::now();
    leader.signal(Signal::SIGKILL)?;
    let mut after = JoinSet::new();
    let mut last = None;
    for number in WARM_WRITES.. {
        for write in writers {
            after.spawn(write(number));
        }
        while let Some(done) = after.try_join_next() {
            match done? {
                Ok(()) => return Ok(killed.elapsed()),
                Err(error) => last = Some(error),
            }
        }
        ensure!(killed.elapsed() < RESUME_DEADLINE, "no write within {RESUME_DEADLINE:?}: {last:?}");
        tokio::select! {
            _ = interval.tick() => {}
            Some(done) = after.join_next() => match done? {
                Ok(()) => return Ok(killed.elapsed()),
                Err(error) => last = Some(error),
            }
        }
    }
    anyhow::bail!("the numbers ended")
}

/// Writes through every member but `leader`; `round` tells their names from others'.
fn writers(cluster: &Cluster, runtime: &Runtime, leader: usize, round: usize) -> Result<Vec<Write>> {
    let survivors = cluster.members.iter().enumerate().filter(|(index, _)| *index != leader);
    let mut writers: Vec<Write> = Vec::new();
    for (_, member) in survivors {
        let kubectl = cluster.kubectl_of(member)?;
        let api: Api<ConfigMap> = Api::default_namespaced(runtime.block_on(client(&kubectl.kubeconfig))?);
        let name = format!("kill-{round}-{}", member.name);
        writers.push(Arc::new(move |number| {
            let (api, name) = (api.clone(), format!("{name}-{number}"));
            Box::pin(async move {
                let mut object = ConfigMap::default();
                object.metadata.name = Some(name);
                api.create(&PostParams::default(), &object).await?;
                Ok(())
            })
        }));
    }
    Ok(writers)
}

/// Starts a dead member again and waits until it serves.
fn restart(cluster: &mut Cluster, index: usize) -> Result<()> {
    cluster.restart_member(index)?;
    let alone = cluster.kubectl_of(&cluster.members[index])?;
    await_true("the restarted member to be ready", BACK_DEADLINE, || {
        Ok(alone.run(&["get", "--raw", "/readyz"])? == "ok")
    })
}
