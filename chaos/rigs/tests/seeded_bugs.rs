//! The checks catch what they are for: a store with a bug on purpose breaks the promise that the bug is about within some
//! seeds, and without it the same seeds break none.
#![expect(clippy::unwrap_used, clippy::panic, reason = "test helpers fail by panicking")]

use std::collections::BTreeSet;
use std::process::Command;

use quorate_control_plane_sim::{Check, Plan, Workload};
use quorate_raft_store::bugs::Bug;
use quorate_rigs::check::Promise;

/// A bug that shows itself in none of so many seeds goes unnoticed.
const SEEDS: u64 = 60;

/// What a run said: how often the bug happened, and the promises that were broken.
struct Said {
    fired: u64,
    broken: BTreeSet<String>,
    text: String,
}

fn run(seed: u64, bug: Option<&str>) -> Said {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-rigs"));
    command.args(["seed", &seed.to_string()]);
    command.args(bug.into_iter().flat_map(|bug| ["--bug", bug]));
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    let fired = text.lines().find_map(|line| line.strip_prefix("fired: ")).map_or(0, |fired| fired.parse().unwrap());
    let after = text.lines().skip_while(|line| !line.starts_with("fired: ")).skip(1);
    let named = after.filter_map(|line| line.split_once(": ")).filter(|(promise, _)| *promise != "violations");
    let broken = named.map(|(promise, _)| promise.to_owned()).collect();
    Said { fired, broken, text }
}

/// Each promise, with a bug that must break it.
const OF_THE_STORE: [(Promise, Bug); 17] = [
    (Promise::Agreement, Bug::DisorderedApply),
    (Promise::Linearizable, Bug::StaleRead),
    (Promise::Linearizable, Bug::NoQuorum),
    (Promise::Register, Bug::StaleRead),
    (Promise::Sessions, Bug::SkippedSync),
    (Promise::Writes, Bug::MangledValue),
    (Promise::Transactions, Bug::IgnoredCompare),
    (Promise::WatchOrder, Bug::ReversedEvents),
    (Promise::WatchUnique, Bug::DoubledEvent),
    (Promise::WatchReliable, Bug::DroppedEvent),
    (Promise::WatchAtomic, Bug::SplitRevision),
    (Promise::WatchResumable, Bug::EarlyResume),
    (Promise::WatchBookmarks, Bug::EarlyProgress),
    (Promise::WatchFilter, Bug::UnfilteredEvents),
    (Promise::LeaseEarly, Bug::LostLease),
    (Promise::LeaseLate, Bug::EndlessLease),
    (Promise::SameState, Bug::DisorderedApply),
];

fn caught(bug: &str, shows_it: impl Fn(&Said) -> bool) -> Result<(), String> {
    let mut fired = 0;
    for seed in 0..SEEDS {
        let with = run(seed, Some(bug));
        fired += with.fired;
        if with.fired > 0 && shows_it(&with) {
            let without = run(seed, None);
            return if without.broken.is_empty() && without.text.contains("violations: 0") {
                Ok(())
            } else {
                Err(format!("{bug}: seed {seed} fails without it, too:\n{}", without.text))
            };
        }
    }
    Err(format!("{bug} was not caught in {SEEDS} seeds, in which it happened {fired} times"))
}

#[test]
fn every_bug_on_purpose_is_caught() {
    assert!(Bug::ALL.iter().all(|bug| OF_THE_STORE.iter().any(|(_, listed)| listed == bug)));

    let missed = |(promise, bug): (Promise, Bug)| {
        let outcome = caught(&format!("{bug:?}"), |run| run.broken.contains(&promise.to_string()));
        outcome.err().map(|why| format!("{promise}: {why}"))
    };
    let missed: Vec<String> = OF_THE_STORE.into_iter().filter_map(missed).collect();
    if !missed.is_empty() {
        panic!("{}", missed.join("\n\n"));
    }
}

#[test]
fn a_stalled_leader_that_stays_fails_the_liveness_check() {
    caught("StalledLeaderStays", |run| run.text.contains("\nrecovery: liveness: ")).unwrap();
}

/// This switch skips the store's own confirmation of a read, and so shows whether openraft's suffices (decision 0077).
#[test]
fn late_answers_confirm_no_read_in_openraft() {
    let runs: Vec<Said> = (4..SEEDS).step_by(5).map(|seed| run(seed, Some("EarlyConfirmation"))).collect();
    assert!(runs.iter().any(|run| run.fired > 0 && run.text.contains("LateAnswers 1")));
    for run in runs {
        assert!(run.text.contains("violations: 0"), "{}", run.text);
    }
}

/// Bugs of the control plane, the workload that each needs, and the check that must fail.
const OF_THE_CONTROL_PLANE: [(&str, Workload, Check); 29] = [
    ("force-delete", Workload::StatefulSet, Check::Ordinal),
    ("unbounded-ledger", Workload::Packing, Check::Capacity),
    ("unready-pods", Workload::Rollout, Check::Converged),
    ("stale-cache", Workload::Rollout, Check::Surge),
    ("unguarded-eviction", Workload::Evictions, Check::Budget),
    ("owner-by-name", Workload::Owners, Check::Owners),
    ("early-lease", Workload::Federation, Check::AtMostOne),
    ("move-deletes-claim-owner", Workload::Claims, Check::Claims),
    ("move-empties-before-ready", Workload::Moves, Check::Moves),
    ("adoption-ignores-data", Workload::Adoption, Check::Data),
    ("move-reuses-outdated-claim", Workload::Adoption, Check::Data),
    ("stage-starts-early", Workload::Stages, Check::Stages),
    ("job-starts-beside-old", Workload::Tenants, Check::RunsOnce),
    ("workload-precedes-quota", Workload::Tenants, Check::Quota),
    ("rollback-restores-secret", Workload::Stages, Check::Rights),
    ("stall-counts-against-nodes", Workload::Registers, Check::LiveNodes),
    ("StalledLeaderStays", Workload::Registers, Check::Liveness),
    ("StaleRead", Workload::Registers, Check::Linearizable),
    ("DroppedEvent", Workload::Registers, Check::Watch),
    ("restart-despite-never", Workload::Job, Check::Binding),
    ("rollout-ignores-availability", Workload::Rollout, Check::Availability),
    ("gang-of-one", Workload::Gang, Check::Gang),
    ("job-counts-twice", Workload::Job, Check::JobCounts),
    ("cron-forgets-slot", Workload::CronJob, Check::CronSlot),
    ("task-panics", Workload::Registers, Check::Failure),
    ("restore-needs-no-confirmation", Workload::Moves, Check::Restore),
    ("reclaim-without-nomination", Workload::Reclaims, Check::Reclaim),
    ("namespace-keeps-secrets", Workload::Administrator, Check::Failure),
    ("unguarded-device", Workload::Devices, Check::Devices),
];
/// Those of them that lack the bug's workload are not run.
const CONTROL_PLANE_SEEDS: u64 = 100;

fn control_plane(seed: u64, flags: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-rigs"));
    String::from_utf8(command.args(["control-plane", "seed", &seed.to_string()]).args(flags).output().unwrap().stdout)
        .unwrap()
}

#[test]
fn every_seeded_bug_of_the_control_plane_is_caught() {
    let lacks_bug = |check: &Check| OF_THE_CONTROL_PLANE.iter().all(|(.., listed)| listed != check);
    assert_eq!(Check::all().filter(lacks_bug).collect::<Vec<_>>(), []);

    for (bug, workload, check) in OF_THE_CONTROL_PLANE {
        let is_caught = |seed: &u64| {
            let said = control_plane(*seed, &["--bug", bug]);
            said.contains(&format!("\n{check:?}: ")) && !said.contains("\nfired: 0\n")
        };
        let mut seeds = (0..CONTROL_PLANE_SEEDS).filter(|seed| Plan::of(*seed).workloads.contains(&workload));
        let Some(seed) = seeds.find(is_caught) else { panic!("{bug} was not caught in {CONTROL_PLANE_SEEDS} seeds") };
        let without = control_plane(seed, &[]);
        assert!(without.ends_with("violations: 0\n"), "seed {seed} fails without {bug}, too:\n{without}");
        println!("{bug} is caught by seed {seed}");
    }
}
