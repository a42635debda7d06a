//! Steps 3 and 5: the leader dies under load and comes back.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kube::config::{KubeConfigOptions, Kubeconfig};

use crate::cluster::Cluster;
use crate::history::{History, Recorder};
use crate::kubectl::text;
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::process::Process;
use quorate_terminal::answer;

/// A new leader must have served within this.
const SERVE_AGAIN: Duration = Duration::from_secs(1);
/// Clients inside the cluster are led to a dead member for so long at most.
const DEAD_MEMBER_LISTED: Duration = Duration::from_secs(5);
const WARM_WRITES: usize = 50;
const LOAD_DEADLINE: Duration = Duration::from_secs(30);
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(30);

pub fn kill_leader(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader()?;
    let (history, fault) = runtime()?.block_on(under_load(cluster, leader, "failover", Process::kill))?;
    judge(&history, &fault)?;
    cluster.kubectl.run(&["get", "nodes"])?;
    // Of members on loopback none is ever listed: no pod could reach it.
    if cluster.lab.has_namespaces() {
        lists_the_living(cluster, leader)?;
    }
    cluster.kubectl.run(&["delete", "configmaps", "-l", "history=failover", "--wait=false"])?;
    Ok(())
}

/// Clients inside the cluster are led to members that live.
fn lists_the_living(cluster: &Cluster, dead: usize) -> Result<()> {
    await_true("the kubernetes Service to list live members only", DEAD_MEMBER_LISTED, || {
        let slice = cluster.kubectl.get(&["endpointslice", "kubernetes"])?;
        let listed = slice["endpoints"].as_array().into_iter().flatten();
        let mut listed: Vec<&str> = listed.map(|endpoint| text(endpoint, "/addresses/0")).collect();
        listed.sort_unstable();
        let live = cluster.members.iter().enumerate().filter(|(index, _)| *index != dead);
        Ok(listed == live.map(|(_, member)| member.address.as_str()).collect::<Vec<_>>())
    })
}

/// No promise was broken, and writes went on soon enough.
pub fn judge(history: &History, fault: &Range<Duration>) -> Result<()> {
    let violations = history.violations();
    ensure!(violations.is_empty(), "broken promises:\n{}", violations.join("\n"));
    let gap = history.gap_around(fault);
    let count = history.acknowledged().count();
    answer::say(format_args!("       {count} writes acknowledged, longest gap {} ms", gap.as_millis()))?;
    ensure!(gap < SERVE_AGAIN, "writes stood still for {gap:?}");
    Ok(())
}

/// Writes and watches through the other members while `end` ends the leader; also returns when it did.
pub async fn under_load(
    cluster: &mut Cluster,
    leader: usize,
    run: &str,
    end: impl FnOnce(&mut Process) -> Result<()>,
) -> Result<(History, Range<Duration>)> {
    let balanced = client(&cluster.kubectl.kubeconfig).await?;
    let mut recorder = Recorder::new(run, balanced.clone());
    let mut survivors = Vec::new();
    for index in (0..cluster.members.len()).filter(|index| *index != leader) {
        let member = &cluster.members[index];
        let direct = client(&cluster.kubectl_of(member)?.kubeconfig).await?;
        recorder.watch_through(&member.name, direct.clone()).await?;
        survivors.push((member.name.clone(), direct));
    }
    // Every watcher is open before the first write, so that each must see all of them.
    for (name, direct) in survivors {
        recorder.write_through(&name, direct);
    }
    recorder.write_through("balanced", balanced);
    await_writes(&recorder, WARM_WRITES)?;
    let began = recorder.now();
    tokio::task::block_in_place(|| end(&mut cluster.members[leader].process))?;
    let fault = began..recorder.now();
    let before = recorder.acknowledged();
    await_writes(&recorder, before + WARM_WRITES)?;
    Ok((recorder.finish(CATCH_UP_DEADLINE).await?, fault))
}

fn await_writes(recorder: &Recorder, count: usize) -> Result<()> {
    tokio::task::block_in_place(|| {
        await_true(&format!("{count} acknowledged writes"), LOAD_DEADLINE, || Ok(recorder.acknowledged() >= count))
    })
}

pub fn restart_stopped(cluster: &mut Cluster) -> Result<()> {
    let killed = (0..cluster.members.len()).find(|index| !cluster.members[*index].process.is_running());
    let killed = killed.context("every member runs")?;
    cluster.restart_member(killed)?;
    let alone = cluster.kubectl_of(&cluster.members[killed])?;
    await_until("the restarted member to be ready", CATCH_UP_DEADLINE, || {
        Ok((alone.run(&["get", "--raw", "/readyz"])? == "ok").then_some(()))
    })?;
    for kind in ["pods,deployments,replicasets,services", "configmaps,serviceaccounts,secrets,nodes"] {
        // Something may change between the two looks; then they are compared again.
        await_until(&format!("the restarted member to show the same {kind}"), CATCH_UP_DEADLINE, || {
            let ours = sorted(&alone.items(&["-A", kind])?);
            let theirs = sorted(&cluster.kubectl.items(&["-A", kind])?);
            let differing = ours.iter().zip(&theirs).find(|(ours, theirs)| ours != theirs);
            ensure!(ours == theirs, "{} and {} objects, among them {differing:?}", ours.len(), theirs.len());
            Ok(Some(()))
        })?;
    }
    Ok(())
}

/// Whole objects, with the revision of their last change, in an order of their own.
fn sorted(items: &[serde_json::Value]) -> Vec<String> {
    let mut objects: Vec<(&str, String)> =
        items.iter().map(|item| (text(item, "/metadata/uid"), item.to_string())).collect();
    objects.sort();
    objects.into_iter().map(|(_uid, object)| object).collect()
}

pub fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}

/// A client that sends each request once, so that whoever asks learns what became of it.
pub async fn client(kubeconfig: &Path) -> Result<kube::Client> {
    let file = Kubeconfig::read_from(kubeconfig)?;
    let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    config.default_retry = false;
    Ok(kube::Client::try_from(config)?)
}
