//! One run: members, clients and watchers under a nemesis, then quiet, a last look at every member, and the judgement.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_env::{Clock, Random, Scope};
use quorate_lab::interrupt;
use quorate_lab::lab::Lab;
use quorate_lab::partial::PartialFault;
use tokio::runtime::{Handle, Runtime};
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use super::clock::ProcessClock;
use super::cluster::{Cluster, Home, Places, Program};
use super::contact::Contacts;
use super::nemesis::partial::PartialNemesis;
use super::nemesis::{self, NETWORK_FAULTS, PROCESS_FAULTS};
use super::network::Network;
use crate::Report;
use crate::check::{Promise, check, told};
use crate::client::{Client, Member, TransportError};
use crate::history::{Demands, FaultKind, History, Received, Revision, Time};
use crate::recorder::{Hits, Recorder};
use crate::workload::{self, Mix, Workload};
use quorate_lab::disk::{self, Disk};

/// Clients that stay with one member, and those that go to another when it fails them.
const FAITHFUL: usize = 2;
const ROAMING: usize = 2;
const WATCHERS: usize = 4;
const KEYS: u64 = 8;
/// Between two operations of a client, at most.
const PAUSE: Duration = Duration::from_millis(30);
const MIX: Mix = Mix {
    reads: 20,
    lists: 4,
    stale_reads: 8,
    past_reads: 3,
    puts: 20,
    deletes: 5,
    swaps: 20,
    transactions: 10,
    leases: 10,
};
/// Shorter than the store's own deadlines, so that many a fate is unknown.
const PATIENCE: Duration = Duration::from_millis(1500);
/// Of acknowledged writes and answered reads, in a second of a run, however busy the machine.
const LEAST_A_SECOND: usize = 10;
/// After the last fault every member serves within this.
const RECOVERY: Duration = Duration::from_secs(15);
/// The store looks for ended leases once a second, and a new leader lets each have its whole time again.
const LEASE_SLACK: Duration = Duration::from_secs(6);
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);
/// All that is recorded of a round is kept in memory, and judged at its end.
const LONGEST_ROUND: Duration = Duration::from_mins(10);
/// Partial faults get one part in this many of a round that has other faults too.
const PARTIAL_SHARE: u32 = 5;
/// With fewer members, those beside a faulty one are no majority.
const PARTIAL_MIN_MEMBERS: usize = 3;

/// What a run is to be.
#[derive(Clone, Debug)]
pub struct Plan {
    pub duration: Duration,
    pub seed: u64,
    pub members: usize,
    pub faults: Vec<FaultKind>,
}

/// Faults by their names; all of them where none is named.
pub(crate) fn faults_named(names: &[String]) -> Result<Vec<FaultKind>> {
    let all: Vec<FaultKind> = PROCESS_FAULTS.into_iter().chain(NETWORK_FAULTS).collect();
    if names.is_empty() {
        return Ok(all);
    }
    let find = |name: &String| {
        let known = || all.iter().map(FaultKind::to_string).collect::<Vec<_>>().join(", ");
        let kind = all.iter().copied().find(|kind| kind.to_string().eq_ignore_ascii_case(name));
        kind.with_context(|| format!("--faults {name}: expected one of {}", known()))
    };
    names.iter().map(find).collect()
}

/// The total and the partial faults of these names. Without a name, all that a cluster of `members` can have.
pub(super) fn select_faults(names: &[String], members: usize) -> Result<(Vec<FaultKind>, Vec<PartialFault>)> {
    let tolerates_one = members >= PARTIAL_MIN_MEMBERS;
    if names.is_empty() {
        return Ok((faults_named(names)?, PartialFault::ALL.into_iter().filter(|_| tolerates_one).collect()));
    }

    let mut total = Vec::new();
    let mut partial = Vec::new();
    for name in names {
        if let Some(fault) = PartialFault::named(name) {
            ensure!(tolerates_one, "--faults {name} needs --members {PARTIAL_MIN_MEMBERS} or more");
            partial.push(fault);
        } else {
            let others = PartialFault::ALL.map(|fault| fault.to_string()).join(", ");
            total.extend(faults_named(std::slice::from_ref(name)).map_err(|error| anyhow!("{error}, {others}"))?);
        }
    }

    Ok((total, partial))
}

/// Round after round, each with members of its own, until one shows a broken promise: what it left is to be looked into.
/// Must be called before any thread is started: see [`Lab::enter`].
pub(crate) fn run(plan: &Plan, partial: &[PartialFault], keep: bool) -> Result<Report> {
    disk::keep_mounts_private()?;
    let lab = Lab::enter(keep)?;
    interrupt::watch()?;
    let runtime = Runtime::new()?;
    let mut places = Places::new(lab, plan.members)?;
    let rounds = plan.duration.as_secs().div_ceil(LONGEST_ROUND.as_secs()).max(1);
    let random = Random::seeded(plan.seed);
    let (scope, network) = {
        let (_context, scope) = (runtime.enter(), Scope::root("network"));
        let network = Network::new(&places.addresses, &random, &scope)?;
        (scope, network)
    };
    let mut report = Report::default();
    for number in 1..=rounds {
        let directory = places.lab.dir.join(format!("round-{number}"));
        std::fs::create_dir(&directory)?;
        let plan = Plan { duration: plan.duration / u32::try_from(rounds)?, seed: random.u64(), ..plan.clone() };
        tracing::info!("round {number} of {rounds}");
        report = Stage::set(&plan, &places, &network, &directory, runtime.handle())?.play(&plan, partial)?;
        if report.count > 0 {
            places.lab.keep_files();
            break;
        }
        if !keep {
            std::fs::remove_dir_all(&directory)?;
        }
    }
    drop(runtime.block_on(scope.close(CLOSE_DEADLINE)));
    places.lab.ended_in_order();
    Ok(report)
}

/// Everything that runs in a round. Dropped in this order: processes before what they stand on.
struct Stage<'a> {
    scope: Scope,
    cluster: Cluster,
    disks: Vec<Disk>,
    network: &'a Network,
    random: Random,
    /// Where members write what they say.
    directory: PathBuf,
}

impl<'a> Stage<'a> {
    fn set(plan: &Plan, places: &Places, network: &'a Network, directory: &Path, handle: &Handle) -> Result<Self> {
        let disk = |index: usize| Disk::create(directory, &format!("m{index}"));
        let disks: Vec<Disk> = (0..plan.members).map(disk).collect::<Result<_>>()?;
        let sets_clocks = plan.faults.contains(&FaultKind::ClockOffset);
        let home = |(index, disk): (usize, &Disk)| -> Result<Home> {
            let setting = directory.join(format!("m{index}.clock"));
            let clock = sets_clocks.then(|| ProcessClock::new(&setting)).transpose()?;
            Ok(Home { directory: disk.folder.clone(), clock })
        };
        let homes = disks.iter().enumerate().map(home).collect::<Result<Vec<_>>>()?;
        let cluster = Cluster::start(&Program::Quorate, places, directory, homes, handle)?;
        let (scope, random) = (Scope::root("run"), Random::seeded(plan.seed));
        Ok(Self { scope, cluster, disks, network, random, directory: directory.to_owned() })
    }

    fn play(mut self, plan: &Plan, partial: &[PartialFault]) -> Result<Report> {
        let handle = self.cluster.handle.clone();
        let members = members(&self.cluster.contacts);
        let recorder = self.recorder(plan)?;
        let clients = self.scope.child("clients");
        handle.block_on(async { self.let_loose(&members, &recorder, &clients) });
        let disturbed = self.inject_faults(plan, partial, &members, &recorder);
        interrupt::check()?;
        // A member that does not come back is no failure of this program.
        let mut troubles: Vec<String> = disturbed.err().map(|error| format!("{error:#}")).into_iter().collect();
        let unfinished = handle.block_on(clients.close(CLOSE_DEADLINE));
        ensure!(unfinished.is_empty(), "clients do not end: {unfinished:?}");
        handle.block_on(last_look(&members, &recorder));
        drop(handle.block_on(self.scope.close(CLOSE_DEADLINE)));
        troubles.extend(ended_badly(&self.cluster.stop()?));
        troubles.extend(panics(&self.directory)?);
        let history = recorder.history();
        let mut report = check(&history);
        for trouble in troubles {
            report.add(Promise::Recovery, trouble);
        }
        tell(&history, &recorder.hits(), &plan.faults, &mut report);
        if report.count > 0 {
            write_down(&history, &self.directory.join("history"))?;
        }
        Ok(report)
    }

    fn inject_faults(
        &mut self,
        plan: &Plan,
        partial: &[PartialFault],
        members: &[Member],
        recorder: &Recorder,
    ) -> Result<()> {
        let until = if plan.faults.is_empty() { plan.duration } else { plan.duration / PARTIAL_SHARE };
        let mut alone = PartialNemesis { cluster: &mut self.cluster, disks: &self.disks, members, recorder };
        alone.run(partial, until, &Random::seeded(plan.seed))?;

        let stage = (&mut self.cluster, &self.disks[..]);
        nemesis::strike(&plan.faults, plan.duration, stage, self.network, (recorder, &self.random))
    }

    fn recorder(&self, plan: &Plan) -> Result<Recorder> {
        let contacts = &self.cluster.contacts.0;
        let acknowledged = usize::try_from(plan.duration.as_secs())? * LEAST_A_SECOND;
        let history = History {
            members: contacts.iter().map(|contact| contact.name.clone()).collect(),
            began_at: Revision::try_from(self.cluster.handle.block_on(contacts[0].head())?)?,
            demands: Demands { acknowledged, faults: plan.faults.len(), recovery: RECOVERY },
            ..History::default()
        };
        Ok(Recorder::new(Clock::real(), history))
    }

    /// Clients that stay with their member, others that go from one to another, and watchers.
    fn let_loose(&self, members: &[Member], recorder: &Recorder, clients: &Scope) {
        let seeded = || Random::seeded(self.random.u64());
        let workload = |members: Vec<Member>| Workload { members, mix: MIX, keys: KEYS, pause: PAUSE };
        let faithful = members.iter().flat_map(|member| std::iter::repeat_n(vec![member.clone()], FAITHFUL));
        let roaming = std::iter::repeat_n(members.to_vec(), ROAMING);
        for (number, known) in faithful.chain(roaming).enumerate() {
            let client = Client { number, patience: PATIENCE, recorder: recorder.clone() };
            clients.spawn("client", workload::work(workload(known), client, seeded(), clients.token()));
        }
        for number in 0..WATCHERS {
            let watcher = workload::watcher(number, &workload(members.to_vec()), recorder, seeded());
            // They go on after the clients, to see everything.
            self.scope.spawn_until_cancelled("watcher", watcher.run());
        }
    }
}

/// Members as clients reach them.
fn members(contacts: &Contacts) -> Vec<Member> {
    let member = |contact: &super::contact::Contact| Member {
        name: contact.name.clone(),
        transport: BoxCloneSyncService::new(contact.channel.clone().map_err(|error| TransportError(error.into()))),
    };
    contacts.0.iter().map(member).collect()
}

/// Everyone serves again; then leases end, and everyone holds and has seen the same.
async fn last_look(members: &[Member], recorder: &Recorder) {
    let free = members.len() * FAITHFUL + ROAMING;
    workload::prove_recovery(members, free, recorder, RECOVERY).await;
    recorder.clock().sleep(workload::LONGEST_TTL + LEASE_SLACK).await;
    workload::look_at_the_end(members, free, recorder, RECOVERY).await;
}

pub(super) fn ended_badly(statuses: &[ExitStatus]) -> Option<String> {
    // The nemesis is done: nobody was killed last.
    let bad = statuses.iter().any(|status| !status.success());
    bad.then(|| format!("members exited with {statuses:?}"))
}

/// What members say of panics: that of a task may end nobody, and break no promise.
pub(super) fn panics(logs: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(logs)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let said = std::fs::read_to_string(&path)?;
            let lines = said.lines().filter(|line| line.contains("panicked"));
            found.extend(lines.map(|line| format!("{}: {line}", path.display())));
        }
    }
    Ok(found)
}

/// All that was recorded, in the order in which it began, for whoever looks into what went wrong.
fn write_down(history: &History, path: &Path) -> Result<()> {
    let mut lines: Vec<(Time, String)> = Vec::new();
    lines.extend(history.faults.iter().map(|fault| (fault.start, format!("{fault:?}"))));
    lines.extend(history.operations.iter().map(|operation| (operation.invoked, told(operation))));
    for watch in &history.watches {
        for stream in &watch.streams {
            let (watcher, member, after) = (&watch.watcher, &stream.member, stream.after);
            let about = format!("watcher {watcher} at {member}");
            lines.push((
                stream.opened,
                format!("{about} asks for {:?} after {after}, until {:?}", watch.range, stream.end),
            ));
            for received in &stream.received {
                let (Received::Events { at, .. } | Received::Progress { at, .. }) = received;
                lines.push((*at, format!("{about} received {received:?}")));
            }
        }
    }
    lines.sort();
    let text: String = lines.iter().map(|(at, line)| format!("{at:.6?} {line}\n")).collect::<Vec<_>>().concat();
    std::fs::write(path, text).with_context(|| format!("{}", path.display()))?;
    tracing::info!(history = %path.display(), "written down");
    Ok(())
}

/// How often each fault hit, on standard error; one that never did makes the run vacuous.
fn tell(history: &History, hits: &Hits, wanted: &[FaultKind], report: &mut Report) {
    tracing::info!(operations = history.operations.len(), faults = history.faults.len(), "hits: {hits:?}");

    for kind in wanted.iter().filter(|kind| !hits.contains_key(&kind.to_string())) {
        report.add(Promise::Vacuous, format!("{kind} never hit"));
    }
}
