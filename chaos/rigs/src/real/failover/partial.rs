//! The longest gap between writes through a follower while its leader has a partial fault.
//!
//! Each sample has a new cluster, because members remember which leaders have failed.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join_all;
use quorate_env::{Clock, Scope};
use quorate_lab::partial::PartialFault;
use tokio::runtime::Handle;

use super::pulse::{Pulse, Writers};
use super::{MEMBERS, SETTLE_DEADLINE, SETTLED_WRITES, WARM_UP};
use crate::liveness;
use crate::real::cluster::{Cluster, Places, Program, folders};
use quorate_lab::disk::Disk;

/// The gap of a sample in which writes did not resume.
pub(super) const NEVER: Duration = Duration::MAX;
/// Writes may go on at first and stop later, as during a hand-over.
const MIN_HOLD: Duration = Duration::from_secs(6);
/// How much longer the fault is held if no writes are acknowledged by then.
const EXTRA_HOLD: Duration = Duration::from_secs(14);

pub(super) fn title(fault: PartialFault) -> &'static str {
    match fault {
        PartialFault::StallLog => "leader's log reader stops",
        PartialFault::DropInbound => "leader's host drops incoming connections",
        PartialFault::DropOutbound => "leader's host drops outgoing connections",
        PartialFault::DropLarge => "leader's host drops large packets",
        PartialFault::ExhaustFiles => "leader has no free file descriptors",
        PartialFault::BlockRuntime => "leader's main runtime is blocked",
        PartialFault::HangApply => "leader's apply hangs",
        PartialFault::HangDisk => "leader's disk hangs",
    }
}

pub(super) fn sample(fault: PartialFault, program: &Program, places: &Places, handle: &Handle) -> Result<Duration> {
    let directory = places.lab.dir.join(fault.to_string());
    std::fs::create_dir(&directory)?;

    let disks = disks_for(fault, &directory)?;
    let mut homes = folders(&directory, MEMBERS);
    for (home, disk) in homes.iter_mut().zip(&disks) {
        home.directory.clone_from(&disk.folder);
    }
    let mut cluster = Cluster::start(program, places, &directory, homes, handle)?;

    let writers = Scope::root("writers");
    let gap = longest_gap(fault, &cluster, &disks, &writers);
    drop(handle.block_on(writers.close(SETTLE_DEADLINE)));
    cluster.members.iter_mut().try_for_each(|member| member.process.kill())?;
    drop(disks);

    let gap = gap?;
    std::fs::remove_dir_all(&directory)?;
    Ok(gap)
}

fn disks_for(fault: PartialFault, directory: &Path) -> Result<Vec<Disk>> {
    let count = if fault == PartialFault::HangDisk { MEMBERS } else { 0 };
    (0..count).map(|index| Disk::create(directory, &format!("m{index}"))).collect()
}

fn longest_gap(fault: PartialFault, cluster: &Cluster, disks: &[Disk], writers: &Scope) -> Result<Duration> {
    let clock = Clock::real();
    let _context = cluster.handle.enter();
    let writes_flow = |pulses: &[Pulse], limit| {
        let acknowledged = join_all(pulses.iter().map(|pulse| pulse.reached(SETTLED_WRITES)));
        cluster.handle.block_on(clock.timeout(limit, acknowledged))
    };

    let mut pulses = Vec::new();
    for contact in &cluster.contacts.0 {
        let pulse = Pulse::new(clock.clone());
        let writer = Writers { contact: contact.clone(), pulse: pulse.clone(), clock: clock.clone() };
        writer.start_padded(writers, &liveness::padding(fault));
        pulses.push(pulse);
    }
    cluster.handle.block_on(clock.sleep(WARM_UP));
    writes_flow(&pulses, SETTLE_DEADLINE).context("no writes before the fault")?;

    let leader = cluster.leader()?.index;
    pulses.remove(leader);
    pulses.iter().for_each(Pulse::mark);
    let injected = cluster.impair(leader, fault, disks.get(leader))?;

    cluster.handle.block_on(clock.sleep(MIN_HOLD));
    let resumed = writes_flow(&pulses, EXTRA_HOLD).is_ok();
    let gap = pulses.iter().map(Pulse::longest).max().filter(|_| resumed);

    let evidence = injected.heal()?.context("the fault had no effect")?;
    tracing::info!(%fault, ?gap, evidence, "measured");
    Ok(gap.unwrap_or(NEVER))
}
