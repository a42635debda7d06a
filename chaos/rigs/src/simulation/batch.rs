//! Many seeds, each in a process of its own, so that it runs as it does alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt;
use quorate_env::Clock;

/// With so many seeds every kind of fault must have hit.
const ENOUGH_SEEDS: u64 = 200;
/// What a run says last.
pub(super) const VERDICT: &str = "violations: ";
/// What a run says of its faults.
pub(super) const HIT: &str = "hit: ";

/// One of the simulations.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    /// The words before a seed's number on the command line.
    pub(super) command: &'static [&'static str],
    /// A run that takes longer stands still.
    pub(super) limit: Duration,
    pub(super) fault_kinds: Vec<String>,
    /// How many faults a seed has.
    pub(super) fault_count: fn(u64) -> usize,
}

/// What to run.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) subject: Subject,
    /// The program that runs one seed.
    pub(super) program: PathBuf,
    pub(super) first: u64,
    /// So many, and as many more as there is time for.
    pub(super) seeds: u64,
    pub(super) time: Duration,
    pub(super) jobs: usize,
}

/// What the runs came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Total {
    pub(super) seeds: u64,
    pub(super) violations: usize,
    /// How many faults of each kind hit.
    pub(super) faults: BTreeMap<String, usize>,
    /// What was broken, with the command that repeats it.
    pub(super) failures: Vec<String>,
}

/// One run of a seed.
#[derive(Debug)]
struct Seen {
    violations: usize,
    faults: BTreeMap<String, usize>,
    said: String,
}

impl Batch {
    /// `failed` hears of a seed at once, because finding its fewest faults and ending the batch can take long.
    pub(super) async fn run(&self, mut failed: impl FnMut(u64)) -> Total {
        let clock = Clock::real();
        let deadline = clock.now() + self.time;
        let last = self.first + self.seeds;
        let seeds = (self.first..).take_while(|seed| *seed < last || clock.now() < deadline);
        let mut runs = futures::stream::iter(seeds)
            .map(|seed| async move { (seed, self.seed(seed, &BTreeSet::new()).await) })
            .buffer_unordered(self.jobs);
        let mut total = Total::default();
        while let Some((seed, seen)) = runs.next().await {
            total.seeds += 1;
            total.violations += seen.violations;
            for (kind, hit) in seen.faults {
                *total.faults.entry(kind).or_default() += hit;
            }
            if seen.violations > 0 {
                failed(seed);
                total.failures.push(self.fewer_faults(seed, seen.said).await);
            }
        }
        let missing: Vec<&String> =
            self.subject.fault_kinds.iter().filter(|kind| !total.faults.contains_key(*kind)).collect();
        if total.seeds >= ENOUGH_SEEDS && !missing.is_empty() {
            total.violations += 1;
            total
                .failures
                .push(format!("vacuous: in {} seeds these faults or cases never occurred: {missing:?}", total.seeds));
        }
        total
    }

    /// What the seed shows still when as many faults as possible are left out, and how to see it again.
    async fn fewer_faults(&self, seed: u64, mut said: String) -> String {
        let mut without = BTreeSet::new();
        for number in 0..(self.subject.fault_count)(seed) {
            without.insert(number);
            let seen = self.seed(seed, &without).await;
            if seen.violations > 0 {
                said = seen.said;
            } else {
                without.remove(&number);
            }
        }
        let arguments = self.arguments(seed, &without).join(" ");
        format!("{said}\nrepeat it: {} {arguments}", self.program.display())
    }

    fn arguments(&self, seed: u64, without: &BTreeSet<usize>) -> Vec<String> {
        let mut arguments: Vec<String> = self.subject.command.iter().map(ToString::to_string).collect();
        arguments.push(seed.to_string());
        if !without.is_empty() {
            let numbers: Vec<String> = without.iter().map(ToString::to_string).collect();
            arguments.extend(["--without".to_owned(), numbers.join(",")]);
        }
        arguments
    }

    async fn seed(&self, seed: u64, without: &BTreeSet<usize>) -> Seen {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(self.arguments(seed, without)).stdin(Stdio::null()).kill_on_drop(true);
        let output = match Clock::real().timeout(self.subject.limit, command.output()).await {
            Ok(Ok(output)) => output,
            Ok(Err(error)) => return Seen::broken(format!("seed {seed} cannot be run: {error}")),
            Err(elapsed) => return Seen::broken(format!("seed {seed} stands still: {elapsed}")),
        };
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let verdict =
            said.lines().last().and_then(|line| line.strip_prefix(VERDICT)).and_then(|count| count.parse().ok());
        let Some(violations) = verdict else {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Seen::broken(format!("seed {seed} exited with {}: {errors}", output.status));
        };
        let hits = said.lines().filter_map(|line| line.strip_prefix(HIT));
        let kinds = hits.flat_map(|kinds| kinds.split(", ")).filter_map(|hit| {
            let (kind, count) = hit.split_once(' ')?;
            Some((kind.to_owned(), count.parse().ok()?))
        });
        Seen { violations, faults: kinds.collect(), said }
    }
}

impl Seen {
    fn broken(said: String) -> Self {
        Self { violations: 1, faults: BTreeMap::new(), said }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::simulation::{Plan, subject};

    /// A program whose every seed breaks a promise as long as its fault 1 happens.
    const PROGRAM: &str = r#"#!/bin/sh
echo "$*"
echo "hit: Isolate 2, Loss 1"
case ",$4," in *,1,*) echo "violations: 0" ;; *) echo "violations: 3" ;; esac
"#;

    #[tokio::test]
    async fn a_seed_that_fails_prints_the_command_that_repeats_it() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("chaos");
        std::fs::write(&program, PROGRAM).unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        let batch =
            Batch { subject: subject(), program: program.clone(), first: 7, seeds: 1, time: Duration::ZERO, jobs: 2 };
        let mut failed = Vec::new();
        let total = batch.run(|seed| failed.push(seed)).await;
        assert_eq!(failed, [7]);

        let others = (0..Plan::of(7).faults.len()).filter(|number| *number != 1).map(|number| number.to_string());
        let arguments = format!("seed 7 --without {}", others.collect::<Vec<_>>().join(","));
        let said = format!("{arguments}\nhit: Isolate 2, Loss 1\nviolations: 3\n");
        let failure = format!("{said}\nrepeat it: {} {arguments}", program.display());
        let faults = BTreeMap::from([("Isolate".to_owned(), 2), ("Loss".to_owned(), 1)]);
        assert_eq!(total, Total { seeds: 1, violations: 3, faults, failures: vec![failure.clone()] });

        let command = failure.split("repeat it: ").nth(1).unwrap();
        let repeated = tokio::process::Command::new("sh").args(["-c", command]).output().await.unwrap();
        assert_eq!(String::from_utf8(repeated.stdout).unwrap(), said);
    }
}
