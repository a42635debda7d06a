//! Members come and go by `quorate member`, each a process of its own.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use quorate_demo::cluster::{Cluster, Member};
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::process::run;

/// To catch up, or to be told, on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// What the table of members has in a row, after the name.
fn row(cluster: &Cluster, name: &str) -> Result<Option<Vec<String>>> {
    let table = cluster.quorate(&["member", "list"])?;
    let rows = table.lines().map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()));
    let mut rows = rows.map(|row| row.map(str::to_owned).collect::<Vec<_>>());
    Ok(rows.find(|row| row.first().is_some_and(|first| first == name)))
}

fn is(cluster: &Cluster, name: &str, state: &str) -> Result<bool> {
    // Which cell it is depends on what else is known of the member.
    Ok(row(cluster, name)?.is_some_and(|row| row.iter().any(|cell| cell == state)))
}

fn add(cluster: &Cluster, more: &[&str]) -> Result<Member> {
    let index = cluster.members.len();
    let address = cluster.lab.member_address(index)?.to_string();
    let told = cluster.quorate(&["member", "add", "d", "--peer", &format!("{address}:2380")])?;
    ensure!(told.contains("quorate server --name d --listen-peer") && told.contains("--join"), "{told}");
    // The balancer may lead to a member that has not heard of it yet.
    await_true("the new member to be listed as not started", DEADLINE, || is(cluster, "d", "not started"))?;
    cluster.join_member(index, &address, more)
}

fn remove(cluster: &Cluster, mut member: Member) -> Result<()> {
    cluster.quorate(&["member", "remove", &member.name])?;
    let ended = await_until("the removed member to end", DEADLINE, || member.process.ended())?;
    let log = member.process.log_tail();
    ensure!(!ended.success() && log.contains("was removed from its cluster"), "{ended}:\n{log}");
    await_true("the removed member to leave the list", DEADLINE, || Ok(row(cluster, &member.name)?.is_none()))?;
    std::fs::remove_dir_all(cluster.lab.dir.join(&member.name)).context("its directory")
}

pub(crate) fn come_and_go(cluster: &mut Cluster) -> Result<()> {
    let joined = add(cluster, &[])?;
    await_true("the new member to vote", DEADLINE, || is(cluster, "d", "follower"))?;
    let direct = cluster.kubectl_of(&joined)?;
    await_true("the new member to serve", DEADLINE, || Ok(direct.run(&["get", "--raw", "/readyz"])? == "ok"))?;
    direct.run(&["create", "configmap", "by-the-new-member"])?;
    cluster.kubectl.run(&["delete", "configmap", "by-the-new-member"])?;
    remove(cluster, joined)?;

    let witness = add(cluster, &["--witness"])?;
    await_true("the witness to vote", DEADLINE, || is(cluster, "d", "witness"))?;
    remove(cluster, witness)
}

/// The script starts members of its own, since they need settings that the other scenarios must not have.
pub(crate) fn replace_all(cluster: &mut Cluster) -> Result<()> {
    let mut script = Command::new("python3");
    script.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/identity/replacement.py")]);
    script.arg(&cluster.tools.quorate).arg("--long");

    run(script).map(drop)
}
