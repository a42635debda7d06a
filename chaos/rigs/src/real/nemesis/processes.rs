//! Faults of members' processes and of their clocks.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use quorate_lab::await_until::await_true;
use quorate_lab::lab::Lab;
use quorate_lab::process::{Process, run_words};
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;

use super::{Hit, Scene};
use crate::history::FaultKind;
use crate::real::cluster::Cluster;
use quorate_lab::disk::Disk;

/// Below a heartbeat, around an election, beyond every lease of leadership, beyond a watcher's patience.
const STANDSTILL_MS: [u64; 5] = [20, 150, 400, 1500, 6000];
/// How long a member stays away.
const AWAY_MS: [u64; 3] = [0, 300, 3000];
const CLOCK_JUMPS: [i64; 6] = [-3600, -30, -5, 5, 30, 3600];
const STATUS_LIMIT: Duration = Duration::from_millis(500);
const STOP_DEADLINE: Duration = Duration::from_secs(10);
/// The process looks at its clock's setting every other second.
const CLOCK_DEADLINE: Duration = Duration::from_secs(10);

/// Stands still until this is dropped: nothing that is stopped could be ended in order.
struct Standstill<'a>(&'a Process);

impl Drop for Standstill<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.signal(Signal::SIGCONT) {
            tracing::warn!(%error, "a process stands still");
        }
    }
}

/// SIGSTOP, and wait until none of its threads moves.
pub(super) fn stop(process: &Process) -> Result<()> {
    process.signal(Signal::SIGSTOP)?;
    await_true(&format!("{} to stand still", process.name), STOP_DEADLINE, || {
        for thread in std::fs::read_dir(format!("/proc/{}/task", process.id()))? {
            let stat = std::fs::read_to_string(thread?.path().join("stat"))?;
            // Behind the command's name stands the state: T for stopped.
            if !stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T')) {
                return Ok(false);
            }
        }
        Ok(true)
    })
}

/// Start all of them before any is waited for: one alone may be no majority.
fn start_together(cluster: &mut Cluster, members: &[usize]) -> Result<()> {
    members.iter().try_for_each(|member| cluster.launch(*member))?;
    members.iter().try_for_each(|member| cluster.await_serving(*member))
}

impl Scene {
    pub(super) fn process_fault(&self, kind: FaultKind, cluster: &mut Cluster, disks: &[Disk]) -> Result<Hit> {
        let (target, role) = self.target()?;
        let process = &mut cluster.members[target].process;
        ensure!(process.is_running(), "{} has exited unexpectedly:\n{}", process.name, process.log_tail());
        let evidence = match kind {
            FaultKind::Kill => {
                process.kill()?;
                self.come_back(cluster, target)?;
                Some(format!("SIGKILL, {role}"))
            }
            FaultKind::KillAll => return self.kill_all(cluster),
            FaultKind::Restart => {
                process.stop_well()?;
                self.come_back(cluster, target)?;
                Some(format!("ended in order, {role}"))
            }
            FaultKind::Pause => Some(self.stand_still(process, &role)?),
            FaultKind::ZoneLoss => return self.lose_zone(cluster, target, &role),
            FaultKind::ClockOffset => self.set_clock(cluster, target, &role)?,
            FaultKind::PowerCut => return self.cut_power(cluster, target, disks, &role),
            FaultKind::DiskFull => self.fill_disk(cluster, target, &disks[target], &role)?,
            FaultKind::SlowDisk => self.stall_disk(target, &disks[target], &role)?,
            FaultKind::Corruption => self.corrupt(cluster, target, &role)?,
            FaultKind::MemberChange => self.replace(cluster, target, &role)?,
            other => bail!("{other} is not a process fault"),
        };
        Ok(Hit { members: vec![target], evidence })
    }

    /// Start it again after some time away.
    pub(super) fn come_back(&self, cluster: &mut Cluster, target: usize) -> Result<()> {
        self.pause(Duration::from_millis(self.one_of(&AWAY_MS)?));
        cluster.relaunch(target)
    }

    /// The same of several.
    pub(super) fn come_back_together(&self, cluster: &mut Cluster, members: &[usize]) -> Result<()> {
        self.pause(Duration::from_millis(self.one_of(&AWAY_MS)?));
        start_together(cluster, members)
    }

    fn kill_all(&self, cluster: &mut Cluster) -> Result<Hit> {
        let members: Vec<usize> = (0..cluster.members.len()).collect();
        // None is waited for before all are struck.
        cluster.members.iter().try_for_each(|member| member.process.signal(Signal::SIGKILL))?;
        for member in &mut cluster.members {
            member.process.kill()?;
        }
        self.come_back_together(cluster, &members)?;
        Ok(Hit { evidence: Some(format!("SIGKILL to all {}", members.len())), members })
    }

    fn stand_still(&self, process: &Process, role: &str) -> Result<String> {
        let duration = Duration::from_millis(self.one_of(&STANDSTILL_MS)?);
        let standstill = Standstill(process);
        stop(process)?;
        self.pause(duration);
        drop(standstill);
        Ok(format!("stood still for {duration:?}, {role}"))
    }

    /// Members whose number leaves the same rest stand in the same zone. All of them go at once, and nobody is told: their
    /// connections are not closed, they fall silent.
    fn lose_zone(&self, cluster: &mut Cluster, target: usize, role: &str) -> Result<Hit> {
        const ZONES: usize = 3;
        let members: Vec<usize> = (target % ZONES..cluster.members.len()).step_by(ZONES).collect();
        let link = |state: &str| -> Result<()> {
            members.iter().try_for_each(|m| run_words(&["ip", "link", "set", &Lab::port(*m), state]).map(drop))
        };
        link("down")?;
        for member in &members {
            cluster.members[*member].process.kill()?;
        }
        self.pause(Duration::from_millis(self.one_of(&AWAY_MS)?));
        link("up")?;
        start_together(cluster, &members)?;
        Ok(Hit { evidence: Some(format!("{} fell silent, {role}", members.len())), members })
    }

    fn set_clock(&self, cluster: &Cluster, target: usize, role: &str) -> Result<Option<String>> {
        let clock = cluster.members[target].clock.as_ref().context("the member has the machine's clock")?;
        let jump = self.one_of(&CLOCK_JUMPS)?;
        clock.set(jump)?;
        // An answer tells whole seconds, and may have been on its way for one.
        let shown = await_true("a clock to be what it was set to", CLOCK_DEADLINE, || {
            Ok((self.shown_time(target)? - jump).abs() <= 1)
        });
        clock.set(0)?;
        Ok(shown.is_ok().then(|| format!("{jump:+} s from the machine's clock, {role}")))
    }

    /// By how many seconds the time that a member's answers show is ahead of the machine's.
    fn shown_time(&self, target: usize) -> Result<i64> {
        let mut client = MaintenanceClient::new(self.contacts.0[target].channel.clone());
        let answer = self
            .handle
            .block_on(self.recorder.clock().timeout(STATUS_LIMIT, client.status(pb::StatusRequest {})))??;
        let date = answer.metadata().get("date").context("an answer without a date")?.to_str()?;
        let shown = jiff::fmt::rfc2822::parse(date)?.timestamp();
        Ok(shown.as_second() - self.recorder.clock().wall().as_second())
    }
}
