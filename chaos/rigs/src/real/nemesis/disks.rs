//! Faults of members' disks.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::process::run_words;
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;

use super::processes::stop;
use super::{Hit, Scene};
use crate::real::cluster::Cluster;
use quorate_lab::disk::Disk;

const REFUSAL_DEADLINE: Duration = Duration::from_secs(20);
/// For a log to grow under the clients' writes.
const LOG_DEADLINE: Duration = Duration::from_secs(30);
const ALARM_DEADLINE: Duration = Duration::from_secs(5);
const ALARM_LIMIT: Duration = Duration::from_millis(500);
/// Around and beyond the time after which a leader lets another member lead.
const STALL_SECONDS: [u64; 3] = [1, 3, 6];
const FULL_MS: [u64; 3] = [500, 2000, 4000];
/// So many bytes in a row are changed.
const DAMAGE_BYTES: usize = 8;
/// A log's records stand in blocks of 32 KiB; the damage is not to be in the last one.
const WORTH_DAMAGING: usize = 48 << 10;
/// What a member says of damage that it finds.
const DAMAGE_TOLD: &str = "damage";
/// How long a member is left alone with a damaged state.
const DAMAGED_MS: [u64; 3] = [500, 1500, 4000];
const PROGRESS_ROUNDS: usize = 3;
/// Clients write so many in a few heartbeats.
const PROGRESS_REVISIONS: i64 = 20;

impl Scene {
    /// What was not synced at this moment is gone: of one member, and every other time of all.
    pub(super) fn cut_power(&self, cluster: &mut Cluster, target: usize, disks: &[Disk], role: &str) -> Result<Hit> {
        let is_common = self.random.below(2) == 0;
        let struck = if is_common { (0..cluster.members.len()).collect() } else { vec![target] };
        // Nobody syncs it: it shows whether anything can be lost here.
        let unsynced = |member: usize| disks[member].folder.join("unsynced");
        struck.iter().try_for_each(|member| std::fs::write(unsynced(*member), "written"))?;
        struck.iter().try_for_each(|member| stop(&cluster.members[*member].process))?;
        let photographs: Vec<_> = struck.iter().map(|member| disks[*member].photograph()).collect();
        // Killed as they stand: after the picture they must not say a word.
        struck.iter().try_for_each(|member| cluster.members[*member].process.kill())?;
        let mut are_lost = true;
        for (member, photograph) in struck.iter().zip(photographs) {
            disks[*member].return_to(photograph?)?;
            are_lost &= std::fs::read(unsynced(*member)).map_or(true, |text| text.is_empty());
        }
        self.come_back_together(cluster, &struck)?;
        let whom = if is_common { "all members" } else { role };
        Ok(Hit { members: struck, evidence: are_lost.then(|| format!("what was not synced was lost, {whom}")) })
    }

    /// No room for what adds to the store, and every other time none at all; afterwards the member goes on by itself.
    pub(super) fn fill_disk(
        &self,
        cluster: &mut Cluster,
        target: usize,
        disk: &Disk,
        role: &str,
    ) -> Result<Option<String>> {
        let mut ballast = vec![disk.fill("ballast")?];
        let noticed = await_true("an alarm for low disk space", ALARM_DEADLINE, || self.has_alarm(target)).is_ok();
        if self.random.below(2) == 0 {
            // The member has let go of its reserve by now.
            ballast.push(disk.fill("rest")?);
        }
        self.pause(Duration::from_millis(self.one_of(&FULL_MS)?));
        let taken: Vec<u64> = ballast.iter().map(|ballast| ballast.bytes >> 20).collect();
        drop(ballast);
        cluster.await_serving(target)?;
        Ok(noticed.then(|| format!("the last {taken:?} MiB were taken, {role}")))
    }

    /// Whether a member says that its disk is full.
    fn has_alarm(&self, target: usize) -> Result<bool> {
        let mut client = MaintenanceClient::new(self.contacts.0[target].channel.clone());
        let asked = client.alarm(pb::AlarmRequest::default());
        let told = self.handle.block_on(self.recorder.clock().timeout(ALARM_LIMIT, asked))??.into_inner();
        let own = told.header.context("an answer without a header")?.member_id;
        let mut alarms = told.alarms.iter();
        Ok(alarms.any(|raised| raised.member_id == own && raised.alarm() == pb::AlarmType::Nospace))
    }

    /// Nothing that is written comes to an end, for a while.
    pub(super) fn stall_disk(&self, target: usize, disk: &Disk, role: &str) -> Result<Option<String>> {
        let duration = Duration::from_secs(self.one_of(&STALL_SECONDS)?);
        let probe = disk.stall(duration)?;
        let took = probe.wait()?;
        let name = &self.contacts.0[target].name;
        Ok((took * 2 > duration).then(|| format!("a write on the disk of {name} took {took:.1?}, {role}")))
    }

    /// Stored bytes change while nobody looks.
    pub(super) fn corrupt(&self, cluster: &mut Cluster, target: usize, role: &str) -> Result<Option<String>> {
        match self.random.below(3) {
            0 => self.corrupt_log(cluster, target, role),
            1 => self.corrupt_state(cluster, target, role),
            _ => self.swap_directory(cluster, target, role),
        }
    }

    /// A member that is started on an older copy of its directory, on an empty one or on etcd's must say so and end.
    fn swap_directory(&self, cluster: &mut Cluster, target: usize, role: &str) -> Result<Option<String>> {
        let [data, other, current] = ["data", "other", "current"].map(|name| cluster.members[target].home.join(name));
        let expected = match self.random.below(4) {
            0 => std::fs::create_dir(&other).map(|()| "is not the one that member")?,
            1 => std::fs::create_dir_all(other.join("member/wal")).map(|()| "holds etcd's data")?,
            _ => {
                cluster.members[target].process.kill()?;
                run_words(&["cp", "-a", &data.to_string_lossy(), &other.to_string_lossy()])?;
                cluster.relaunch(target)?;
                self.await_progress(cluster)?;
                "it is an older copy"
            }
        };
        cluster.members[target].process.kill()?;
        std::fs::rename(&data, &current)?;
        std::fs::rename(&other, &data)?;
        let told = refusal(cluster, target, expected);
        cluster.members[target].process.kill()?;
        std::fs::remove_dir_all(&data)?;
        std::fs::rename(&current, &data)?;
        let told = told?;
        self.come_back(cluster, target)?;
        Ok(Some(format!("{told}; {role}")))
    }

    /// Until every member has heard that the others have acknowledged more: only such a member can expose an older copy.
    fn await_progress(&self, cluster: &Cluster) -> Result<()> {
        let mut seen = 0;
        for contact in cluster.contacts.0.iter().cycle().take(PROGRESS_ROUNDS * cluster.members.len()) {
            seen = await_until("a new revision", LOG_DEADLINE, || {
                Ok(Some(self.handle.block_on(contact.head())?).filter(|head| *head > seen + PROGRESS_REVISIONS))
            })?;
        }
        Ok(())
    }

    /// A member with a damaged log must say so and end; then its log is put back, as from a copy.
    fn corrupt_log(&self, cluster: &mut Cluster, target: usize, role: &str) -> Result<Option<String>> {
        let member = &mut cluster.members[target];
        let folder = member.home.join("data/store/raft");
        let log = || longest(&folder, "log")?.context("there is no log");
        await_true("a log that is worth damaging", LOG_DEADLINE, || {
            Ok(log()?.metadata()?.len() > 2 * WORTH_DAMAGING as u64)
        })?;
        member.process.kill()?;
        let path = log()?;
        let sound = std::fs::read(&path)?;
        std::fs::write(&path, damaged(&sound))?;
        let told = refusal(cluster, target, DAMAGE_TOLD);
        // Whatever it did with them.
        cluster.members[target].process.kill()?;
        std::fs::write(&path, sound)?;
        let told = told?;
        self.come_back(cluster, target)?;
        Ok(Some(format!("{}: {told}; {role}", path.display())))
    }

    /// A member with a damaged state serves nothing wrong, if it serves at all; then it takes its state anew from the others.
    fn corrupt_state(&self, cluster: &mut Cluster, target: usize, role: &str) -> Result<Option<String>> {
        let member = &mut cluster.members[target];
        let state = member.home.join("data/store/state");
        // In order, so that all of the state is in its tables.
        member.process.stop_well()?;
        let path = longest(&state, "sst")?.context("the state has no table")?;
        std::fs::write(&path, damaged(&std::fs::read(&path)?))?;
        cluster.launch(target)?;
        self.pause(Duration::from_millis(self.one_of(&DAMAGED_MS)?));
        let process = &mut cluster.members[target].process;
        let how = process.ended()?.map_or("it went on".to_owned(), |status| format!("it exited with {status}"));
        process.kill()?;
        std::fs::remove_dir_all(&state)?;
        self.come_back(cluster, target)?;
        Ok(Some(format!("{}: {how}; {role}", path.display())))
    }
}

/// Start a member on damaged files; it must end, and tell of them in its own words.
fn refusal(cluster: &mut Cluster, target: usize, expected: &str) -> Result<String> {
    let log = cluster.members[target].process.log.clone();
    let before = std::fs::read(&log)?.len();
    cluster.launch(target)?;
    let process = &mut cluster.members[target].process;
    let what = format!("{} to refuse damaged files", process.name);
    let status = await_until(&what, REFUSAL_DEADLINE, || process.ended())?;
    ensure!(!status.success(), "{} exited successfully on damaged files", process.name);
    let said = String::from_utf8_lossy(&std::fs::read(&log)?[before..]).into_owned();
    let line = said.lines().find(|line| line.contains(expected)).map(str::to_owned);
    line.with_context(|| format!("{} exited without logging {expected:?}:\n{said}", process.name))
}

/// The longest file in or below `folder` that ends so.
fn longest(folder: &Path, extension: &str) -> Result<Option<PathBuf>> {
    let mut found: Option<(u64, PathBuf)> = None;
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).with_context(|| format!("{}", folder.display()))? {
            let path = entry?.path();
            // One that is gone meanwhile was not what is looked for.
            let Ok(metadata) = path.metadata() else { continue };
            if metadata.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|own| own == extension) {
                found = found.max(Some((metadata.len(), path)));
            }
        }
    }
    Ok(found.map(|(_, path)| path))
}

/// Some bytes of the middle turned over: the tail may be torn by any crash, and proves nothing.
fn damaged(sound: &[u8]) -> Vec<u8> {
    let middle = sound.len() / 2;
    let is_hit = |at: usize| (middle..middle + DAMAGE_BYTES).contains(&at);
    sound.iter().enumerate().map(|(at, byte)| if is_hit(at) { !*byte } else { *byte }).collect()
}
