//! A client goes on writing while the leader of three members dies, and another one watches.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::group::leader;
use super::{Entrance, Etcd, Program};
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::process::Process;

/// Of an election on a busy machine, too.
const DEADLINE: Duration = Duration::from_secs(60);
/// Written before the leader's death, and again after it.
const PUTS: u64 = 20;

/// `write` is shown to all members. It puts `through/0`, `through/1` and so on, each until it is acknowledged, ends
/// once there is a key `stop`, and fails if anything acknowledged is missing then.
pub fn survived(programs: &Path, directory: &Path, write: impl FnOnce(&Entrance) -> Result<()> + Send) -> Result<()> {
    let mut etcd = Etcd::start(Program::Quorate, programs, directory, 3)?;
    let entrance = etcd.entrance();
    let watch = etcd.command(&entrance.urls, &["watch", "through/", "--prefix", "--rev=1"]);
    let mut watch = Process::spawn("watch", directory, watch)?;
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(&entrance));
        let died = the_leader_dies(&mut etcd);
        let stopped = await_until("the writer to be stopped", DEADLINE, || etcd.run(&["put", "stop", "1"]).map(Some));
        let written = writer.join().map_err(|_panic| anyhow!("the writer has panicked"))?;
        died.and(stopped).and(written)
    })?;
    let last = written(&etcd)?;
    let mut told = Vec::new();
    await_true("the watch to tell of all", DEADLINE, || {
        told = numbers(&std::fs::read_to_string(&watch.log)?);
        Ok(told.last().is_some_and(|number| number + 1 == last))
    })?;
    ensure!(told.iter().copied().eq(0..last), "the watch has told of {told:?}");
    watch.kill()?;
    etcd.stop()
}

fn the_leader_dies(etcd: &mut Etcd) -> Result<()> {
    await_true("the first puts", DEADLINE, || Ok(written(etcd)? >= PUTS))?;
    let (index, _) = leader(etcd)?;
    etcd.members.remove(index).process.kill()?;
    let before = await_until("an answer without the leader", DEADLINE, || written(etcd).map(Some))?;
    await_true("puts without the leader", DEADLINE, || Ok(written(etcd)? >= before + PUTS))
}

fn written(etcd: &Etcd) -> Result<u64> {
    let told = etcd.run(&["get", "through/", "--prefix", "--count-only", "-w", "fields"])?;
    let count = told.lines().find_map(|line| line.strip_prefix("\"Count\" : ")).context("no count")?;
    Ok(count.parse()?)
}

/// Of the keys that a watch has told of, in its order. What was put again, because nobody knew its fate, counts once.
fn numbers(told: &str) -> Vec<u64> {
    let mut numbers: Vec<u64> = told.lines().filter_map(|line| line.strip_prefix("through/")?.parse().ok()).collect();
    numbers.dedup();
    numbers
}
