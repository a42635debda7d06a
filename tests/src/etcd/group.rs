//! Three members of `quorate store`, led by etcdctl.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::backup::saved_and_restored;
use super::{Etcd, Place, Program};
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::port::free_port;

/// A write after the leader's death, on a busy machine.
const FAILOVER_DEADLINE: Duration = Duration::from_secs(30);

type Scenario = fn(&Path, &Path) -> Result<()>;

/// What etcdctl does with more than one member.
pub const SCENARIOS: [(&str, Scenario); 4] = [
    ("on three members", three_members),
    ("member add, remove", members_come_and_go),
    ("with a witness", a_witness_votes_and_serves_nobody),
    ("saves what is restored", saved_and_restored),
];

/// Who leads, as `endpoint status` tells it: the index of the member and its number, then the numbers of all.
pub(super) fn leader(etcd: &Etcd) -> Result<(usize, Vec<u64>)> {
    await_until("a leader whom all know", FAILOVER_DEADLINE, || present_leader(etcd).map(Some))
}

fn present_leader(etcd: &Etcd) -> Result<(usize, Vec<u64>)> {
    let statuses: Value = serde_json::from_str(&etcd.run(&["endpoint", "status", "-w", "json"])?)?;
    let number = |status: &Value, pointer: &str| status.pointer(pointer).and_then(Value::as_u64).unwrap_or_default();
    let statuses = statuses.as_array().cloned().unwrap_or_default();
    let numbers: Vec<u64> = statuses.iter().map(|status| number(status, "/Status/header/member_id")).collect();
    let leaders: Vec<u64> = statuses.iter().map(|status| number(status, "/Status/leader")).collect();
    let first = leaders.first().copied().unwrap_or_default();
    ensure!(leaders.iter().all(|leader| *leader == first), "they disagree about who leads: {leaders:?}");
    let index = numbers.iter().position(|number| *number == first).context("nobody leads")?;
    Ok((index, numbers))
}

/// All members say the same of all keys at the same revision.
fn hashes_are_equal(etcd: &Etcd) -> Result<()> {
    await_true("the same hash on all members", FAILOVER_DEADLINE, || {
        let told = etcd.run(&["endpoint", "hashkv"])?;
        let mut hashes = told.lines().filter_map(|line| line.split_once(", ").map(|(_endpoint, hash)| hash));
        let first = hashes.next().context("no hash")?;
        Ok(hashes.all(|hash| hash == first) && told.lines().count() == etcd.members.len())
    })
}

fn three_members(programs: &Path, directory: &Path) -> Result<()> {
    let mut etcd = Etcd::start(Program::Quorate, programs, directory, 3)?;
    for index in 0..3 {
        let endpoint = etcd.members[index].client.clone();
        let (key, value) = (format!("k{index}"), index.to_string());
        let told = etcd.ctl_at(&endpoint, &["put", &key, &value], "")?;
        ensure!(told.output == "OK\n", "{told:?}");
        for member in &etcd.members {
            let told = etcd.ctl_at(&member.client, &["get", &key], "")?;
            ensure!(told.output == format!("{key}\n{value}\n"), "{}: {told:?}", member.name);
        }
    }
    let mut list: Vec<String> = etcd.run(&["member", "list"])?.lines().map(str::to_owned).collect();
    list.sort_by_key(|line| line.split(", ").nth(2).map(str::to_owned));
    for (line, member) in list.iter().zip(&etcd.members) {
        let wanted = format!(", started, {}, {}, {}, false", member.name, member.peer, member.client);
        ensure!(line.ends_with(&wanted), "{line:?} does not end with {wanted:?}");
    }
    ensure!(list.len() == 3, "{list:?}");
    let told = etcd.ctl(&["endpoint", "health", "--cluster"])?;
    // 3.4 tells it where errors are told.
    let healthy = told.output.clone() + &told.errors;
    ensure!(healthy.matches(" is healthy: successfully committed proposal: took = ").count() == 3, "{told:?}");
    hashes_are_equal(&etcd)?;
    leadership_moves(&etcd)?;
    the_leader_dies(&mut etcd)?;
    etcd.stop()
}

/// By hand; a lease and its key stay.
fn leadership_moves(etcd: &Etcd) -> Result<()> {
    let granted = etcd.run(&["lease", "grant", "600"])?;
    let lease = granted.split(' ').nth(1).context("a lease")?.to_owned();
    etcd.run(&["put", "leased", "1", "--lease", &lease])?;
    let (from, numbers) = leader(etcd)?;
    let to = (from + 1) % 3;
    let target = format!("{:x}", numbers[to]);
    let wanted = format!("Leadership transferred from {:x} to {target}\n", numbers[from]);
    let told = etcd.run(&["move-leader", &target])?;
    ensure!(told == wanted, "{told:?}, not {wanted:?}");
    ensure!(leader(etcd)?.0 == to, "another leads than was told to");
    let left = etcd.run(&["lease", "timetolive", &lease, "--keys"])?;
    ensure!(left.starts_with(&format!("lease {lease} granted with TTL(600s), remaining(5")), "{left}");
    ensure!(left.ends_with("attached keys([leased])\n"), "{left}");
    Ok(())
}

/// Writes go on without it; back again it has all that it missed. A lease ends although its first leader is gone.
fn the_leader_dies(etcd: &mut Etcd) -> Result<()> {
    let granted = etcd.run(&["lease", "grant", "2"])?;
    let lease = granted.split(' ').nth(1).context("a lease")?.to_owned();
    etcd.run(&["put", "short", "1", "--lease", &lease])?;
    let (index, _) = leader(etcd)?;
    let mut dead = etcd.members.remove(index);
    dead.process.kill()?;
    await_until("a write without the leader", FAILOVER_DEADLINE, || {
        let told = etcd.ctl(&["put", "after", "1"])?;
        Ok((told.code == Some(0)).then_some(()))
    })?;
    await_true("the lease to end", FAILOVER_DEADLINE, || Ok(etcd.run(&["get", "short"])?.is_empty()))?;
    let mut list: Vec<String> = etcd.members.iter().map(|member| format!("{}={}", member.name, member.peer)).collect();
    list.push(format!("{}={}", dead.name, dead.peer));
    let place = Place { name: dead.name, client: dead.client, peer: dead.peer };
    etcd.add(place, &list, "existing", &[])?;
    etcd.await_health()?;
    hashes_are_equal(etcd)
}

/// Start a member as `member add` says, with `more` flags of our own.
fn join(etcd: &mut Etcd, name: &str, more: &[&str]) -> Result<()> {
    let [client, peer] = [free_port()?, free_port()?].map(|port| format!("http://127.0.0.1:{port}"));
    let told = etcd.run(&["member", "add", name, &format!("--peer-urls={peer}")])?;
    ensure!(told.starts_with("Member ") && told.contains(" added to cluster "), "{told}");
    let list = told.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER=")).context("no list")?;
    let list: Vec<String> = list.trim_matches('"').split(',').map(str::to_owned).collect();
    etcd.add(Place { name: name.to_owned(), client, peer }, &list, "existing", more)
}

/// Two full members and a witness go on without one of the two.
fn a_witness_votes_and_serves_nobody(programs: &Path, directory: &Path) -> Result<()> {
    let mut etcd = Etcd::start(Program::Quorate, programs, directory, 1)?;
    join(&mut etcd, "m1", &[])?;
    etcd.await_health()?;
    join(&mut etcd, "w", &["--witness"])?;
    let witness = etcd.members.pop().context("the witness")?;
    // It tells of no address for clients.
    let wanted = format!(", started, w, {}, , false", witness.peer);
    let votes = || Ok(etcd.run(&["member", "list"])?.lines().any(|line| line.ends_with(&wanted)));
    await_true("the witness to vote", FAILOVER_DEADLINE, votes)?;
    let (_scheme, address) = witness.client.split_once("//").context("an address")?;
    ensure!(std::net::TcpStream::connect(address).is_err(), "the witness listens to clients");
    let (index, _) = leader(&etcd)?;
    etcd.members.remove(index).process.kill()?;
    await_until("a write with the witness's vote", FAILOVER_DEADLINE, || {
        Ok((etcd.ctl(&["put", "after", "1"])?.code == Some(0)).then_some(()))
    })?;
    etcd.members.push(witness);
    etcd.stop()
}

/// A cluster of one becomes one of three others, by what `member add` prints.
fn members_come_and_go(programs: &Path, directory: &Path) -> Result<()> {
    let mut etcd = Etcd::start(Program::Quorate, programs, directory, 1)?;
    etcd.run(&["put", "first", "1"])?;
    for name in ["m1", "m2", "m3"] {
        join(&mut etcd, name, &[])?;
        etcd.await_health()?;
    }
    let first = etcd.members[0].name.clone();
    let list = etcd.run(&["member", "list"])?;
    let line = list.lines().find(|line| line.contains(&format!(", started, {first}, "))).context("the first member")?;
    let (number, _rest) = line.split_once(',').context("a number")?;
    let mut removed = etcd.members.remove(0);
    let told = etcd.run(&["member", "remove", number])?;
    ensure!(told.starts_with(&format!("Member {number} removed from cluster ")), "{told}");
    let ended = await_until("the removed member to end", FAILOVER_DEADLINE, || removed.process.ended())?;
    let log = removed.process.log_tail();
    ensure!(!ended.success() && log.contains("was removed from its cluster"), "{ended}:\n{log}");
    ensure!(etcd.run(&["get", "first"])? == "first\n1\n", "the first key is lost");
    await_until("the removed member to leave the list", FAILOVER_DEADLINE, || {
        let list = etcd.run(&["member", "list"])?;
        ensure!(list.lines().count() == 3 && !list.contains(&first), "{list}");
        Ok(Some(()))
    })?;
    hashes_are_equal(&etcd)?;
    etcd.stop()
}
