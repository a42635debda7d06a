//! Three members of the store in one process, on simulated disks, network and time, under faults that a seed chooses.
//!
//! Whatever happens follows from the seed, down to the order of messages, if nothing but this runs in the process:
//! libraries keep randomness of their own, which `entropy` feeds.

mod batch;
mod bugs;
pub mod command;
pub mod control_plane;
mod door;
mod host;
mod late_answers;
mod nemesis;
mod partial;
mod plan;
mod swap;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::{Clock, Random, Scope};

use crate::check::{self, Promise, Report};
use crate::client::Client;
use crate::history::{Demands, FaultKind, History};
use crate::recorder::{Hits, Recorder};
use crate::workload::{self, Workload};
use batch::Subject;
use host::Group;
use partial::PartialNemesis;
use plan::Extra;
pub use plan::Plan;

/// The kinds of faults that plans have.
const FAULTS: [FaultKind; 16] = [
    FaultKind::Kill,
    FaultKind::PowerCut,
    FaultKind::Restart,
    FaultKind::Pause,
    FaultKind::Isolate,
    FaultKind::OneWayCut,
    FaultKind::Partition,
    FaultKind::Delay,
    FaultKind::Loss,
    FaultKind::Duplication,
    FaultKind::ClockOffset,
    FaultKind::SlowDisk,
    FaultKind::DiskFull,
    FaultKind::Corruption,
    FaultKind::Compaction,
    FaultKind::LeaderTransfer,
];
/// The wall clock at the beginning of every run.
const BEGINNING: i64 = 1_800_000_000;
/// What must have happened by then, once faults have ended.
const RECOVERY: Duration = Duration::from_secs(5);
/// The members must have come together by then.
const BIRTH: Duration = Duration::from_secs(20);
/// A client that stops has its last answer by then.
const LAST_ANSWERS: Duration = Duration::from_secs(10);
/// Clients of distant members wait so many round trips longer for an answer, and work so many longer after the faults.
const TRIPS_PER_REQUEST: u32 = 4;
const TRIPS_OF_WORK: u32 = 60;
/// Where the faults left clients too little time for the checks, they work on for at most so many seconds.
const SECONDS_OF_EXTRA_WORK: u32 = 10;

/// Only catches a run that hangs. The longest need 3 s of CPU, of which a low priority on a busy machine gets little.
const SEED_LIMIT: Duration = Duration::from_mins(5);

fn subject() -> Subject {
    let partial = partial::FAULTS.map(|(fault, _)| fault.to_string());
    let fault_kinds =
        FAULTS.iter().map(ToString::to_string).chain(partial).chain([late_answers::NAME.to_owned()]).collect();
    Subject { command: &["seed"], limit: SEED_LIMIT, fault_kinds, fault_count: |seed| Plan::of(seed).faults.len() }
}

/// One run and what it showed.
#[derive(Debug)]
pub struct Run {
    pub history: History,
    pub report: Report,
    /// Equal for equal runs: of all that was recorded, and of every message between members.
    pub trace: u64,
}

/// Run a plan from its seed.
pub fn run(plan: &Plan) -> std::io::Result<Run> {
    run_counting_faults(plan).map(|(run, _hits)| run)
}

fn run_counting_faults(plan: &Plan) -> std::io::Result<(Run, Hits)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    Ok(runtime.block_on(simulate(plan)))
}

async fn simulate(plan: &Plan) -> (Run, Hits) {
    let start = Timestamp::from_second(BEGINNING).unwrap_or_default();
    let clock = Clock::simulated(start);
    // Each part draws from a stream of its own, so that leaving one fault out changes as little as possible.
    let random = |part: &str| {
        let mut hasher = DefaultHasher::new();
        (plan.seed, part).hash(&mut hasher);
        Random::seeded(hasher.finish())
    };
    let group = Arc::new(Group::new(plan, &clock, &random));
    let demands = Demands { recovery: RECOVERY, ..Demands::default() };
    let members = group.names();
    // An empty etcd is at revision 1.
    let recorder = Recorder::new(clock.clone(), History { members, began_at: 1, demands, ..History::default() });
    let mut troubles = Vec::new();
    match clock.timeout(BIRTH, group.start_all()).await {
        Ok(Ok(())) => troubles.extend(under_faults(plan, &group, &recorder, &random).await),
        Ok(Err(error)) => troubles.push(format!("the members do not start: {error}")),
        Err(elapsed) => troubles.push(format!("the members do not come together: {elapsed}")),
    }
    troubles.extend(group.stop_all().await);
    let history = recorder.history();
    let mut report = check::check(&history);
    for trouble in troubles {
        report.add(Promise::Recovery, trouble);
    }
    let panics = quorate_env::scope::panics();
    if panics > 0 {
        report.add(Promise::Recovery, format!("{panics} tasks panicked"));
    }
    let mut hasher = DefaultHasher::new();
    (format!("{history:?}"), group.network.trace()).hash(&mut hasher);
    (Run { history, report, trace: hasher.finish() }, recorder.hits())
}

/// Clients and watchers work while the nemesis does; then all is healed, and must be well. Returns what went wrong beside.
async fn under_faults(
    plan: &Plan,
    group: &Arc<Group>,
    recorder: &Recorder,
    random: &impl Fn(&str) -> Random,
) -> Vec<String> {
    if plan.extra() == Some(Extra::LateAnswers) {
        late_answers::run(plan, group, recorder, &random("late answers")).await;
    }

    let members = group.members();
    let scope = Scope::root("clients");
    let workload = Workload { members: members.clone(), mix: plan.mix, keys: plan.keys, pause: plan.pause };
    let stop = scope.child("stop");
    for number in 0..plan.clients {
        let client = Client {
            number,
            patience: plan.patience + plan.round_trip() * TRIPS_PER_REQUEST,
            recorder: recorder.clone(),
        };
        let work = workload::work(workload.clone(), client, random(&format!("client {number}")), stop.token());
        scope.spawn(&format!("client-{number}"), work);
    }
    let watching = Scope::root("watchers");
    for number in 0..plan.watchers {
        let watcher = workload::watcher(number, &workload, recorder, random(&format!("watcher {number}")));
        watching.spawn_until_cancelled(&format!("watcher-{number}"), watcher.run());
    }
    let mut troubles = inject_faults(plan, group, recorder, random).await;
    let clock = recorder.clock();
    workload::prove_recovery(&members, plan.clients, recorder, RECOVERY).await;
    clock.sleep(plan.round_trip() * TRIPS_OF_WORK).await;
    await_enough_work(recorder).await;
    stop.cancel();
    let working = scope.close(LAST_ANSWERS).await;
    troubles.extend(working.into_iter().map(|task| format!("{task} did not end")));
    if plan.mix.leases > 0 {
        // Every lease that is left runs out meanwhile.
        clock.sleep(workload::LONGEST_TTL + RECOVERY + Duration::from_secs(1)).await;
    }
    workload::look_at_the_end(&members, plan.clients, recorder, RECOVERY).await;
    watching.close(LAST_ANSWERS).await;
    troubles
}

/// Returns the failures that the history does not show.
async fn inject_faults(
    plan: &Plan,
    group: &Arc<Group>,
    recorder: &Recorder,
    random: &impl Fn(&str) -> Random,
) -> Vec<String> {
    let partial = PartialNemesis { plan, group, recorder, random: random("partial") };
    let overlapping = async {
        if plan.extra() == Some(Extra::PartialFaults) {
            partial.overlap().await;
        }
    };
    let (mut failures, ()) = tokio::join!(nemesis::run(plan, group, recorder), overlapping);
    group.network.heal();

    match plan.extra().filter(|_| failures.is_empty()) {
        Some(Extra::SwappedDisk) => failures.extend(swap::run(group, recorder, &random("swap")).await.err()),
        Some(Extra::Liveness) => failures.extend(partial.check_liveness().await.err()),
        Some(Extra::LateAnswers | Extra::PartialFaults) | None => {}
    }

    failures
}

async fn await_enough_work(recorder: &Recorder) {
    for _ in 0..SECONDS_OF_EXTRA_WORK {
        let history = recorder.history();
        if check::work_done(&history).iter().all(|(_, done)| *done >= history.demands.acknowledged) {
            return;
        }
        recorder.clock().sleep(Duration::from_secs(1)).await;
    }
}
