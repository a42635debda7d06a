//! Federations of real processes: the scripts in `tests/federation` and the scenarios below, each in a lab of its own.
//!
//! `make cluster-tests FILTER=NAME [FLAGS=--long | --peers | --bench]` runs the tests whose name contains
//! NAME, or the script at that path. A flag selects the folder of that name instead of the short forms.
//! `QUORATE_KEEP=1` keeps the logs.
//!
//! The short forms spend most of their time waiting for timeouts, so they run side by side. A process can hold only one
//! lab, so each runs as `--alone NAME` in a process of its own.

mod fencing;
mod outages;
mod placement_bench;
mod services_bench;
mod simulation;
mod wireguard_bench;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_demo::federation::Federation;
use quorate_demo::tools::{Client, Tools, repository};
use quorate_env::answer;
use quorate_lab::interrupt;
use quorate_lab::process::run;
use quorate_tests::runner::Runner;
use quorate_tests::script::{Script, shell};

/// The folders beside the short forms, each selected by a flag of its name.
const TIERS: [&str; 3] = ["long", "peers", "bench"];
/// Short forms that run at once.
const LABS_MAX: usize = 3;
const NEEDS_ROOT: Option<&str> = Some("needs root");

type Scenario = fn(&mut Federation) -> Result<()>;

/// Tier (empty for the short forms), name and body.
const SCENARIOS: &[(&str, &str, Scenario)] = &[
    ("", "at-most-one: cut and freeze", fencing::cut_and_freeze),
    ("long", "at-most-one: 20 partitions", fencing::twenty_partitions),
    ("long", "at-most-one: hub outages", fencing::hub_outages),
    ("long", "at-most-one: agent and watchdog killed", fencing::agent_and_watchdog_killed),
    ("long", "at-most-one: restore of the hub", fencing::restore),
    ("long", "at-most-one: drain", fencing::drain),
    ("long", "at-most-one: flapping link", fencing::flapping),
    ("long", "at-most-one: members behind agents", fencing::agents),
    ("long", "at-most-one: deposed leader", fencing::deposed_leader),
    ("long", "outages of ten minutes", outages::ten_minutes),
    ("bench", "placement-healing", placement_bench::healing),
    ("bench", "placement-routing", placement_bench::routing),
    ("bench", "placement-dead-nodes", placement_bench::dead_nodes),
    ("bench", "placement-autoscaled-drain", placement_bench::autoscaled_drain),
    ("bench", "placement-bad-image", placement_bench::bad_image),
    ("bench", "placement-scale", placement_bench::scale),
    ("bench", "placement-thousand", placement_bench::thousand),
    ("bench", "services", services_bench::figures),
    ("bench", "wireguard", wireguard_bench::figures),
    ("bench", "at-most-one: 20 partitions", fencing::twenty_partitions),
];

fn main() -> ExitCode {
    let mut runner = Runner::new("federation");
    if let Err(error) = test_all(&mut runner) {
        runner.fail("the tools and scripts are there", &error);
    }
    runner.conclude()
}

fn test_all(runner: &mut Runner) -> Result<()> {
    let is_given = |flag: &&str| std::env::args().any(|word| word.strip_prefix("--") == Some(flag));
    let (tier, is_alone) = (TIERS.into_iter().find(is_given).unwrap_or_default(), is_given(&"alone"));
    runner.set_ignore_reason(NEEDS_ROOT);
    interrupt::watch()?;
    let (scripts, scenarios) = (scripts(tier)?, SCENARIOS.iter().filter(|(of, ..)| *of == tier));
    if tier.is_empty() && !is_alone {
        let names = scenarios.map(|(_, name, _)| *name).chain(scripts.iter().rev().map(|(name, _)| name.as_str()));
        let names: Vec<_> = names.filter(|name| runner.select(name)).collect();
        side_by_side(runner, &names);
        return Ok(());
    }
    if !is_alone {
        simulate(runner, tier);
    }
    let is_wanted = |name: &str| !is_alone || std::env::args().any(|word| word == name);
    for (name, path) in scripts.iter().filter(|(name, _)| is_wanted(name)) {
        interrupt::check()?;
        runner.test(name, |directory| play(path, directory));
    }
    for (_, name, scenario) in scenarios.filter(|(_, name, _)| is_wanted(name)) {
        interrupt::check()?;
        runner.test(name, |directory| in_lab(directory, scenario));
    }
    Ok(())
}

fn simulate(runner: &mut Runner, tier: &str) {
    runner.set_ignore_reason(None);
    simulation::test(runner, tier);
    runner.set_ignore_reason(NEEDS_ROOT);
}

/// Runs each named short form in a process of its own, in this order, and the simulation meanwhile.
fn side_by_side(runner: &mut Runner, names: &[&str]) {
    let next = AtomicUsize::new(0);
    let alone = |name: &str| -> Result<()> {
        interrupt::check()?;
        let output = Command::new(std::env::current_exe()?).args(["--include-ignored", "--alone", name]).output()?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "{said}");
        said.lines()
            .filter(|line| line.starts_with("kept: "))
            .try_for_each(|line| answer::say(format_args!("{line}")))?;
        Ok(())
    };
    let (sender, outcomes) = std::sync::mpsc::sync_channel(names.len());
    std::thread::scope(|scope| {
        for sender in std::iter::repeat_n(sender, LABS_MAX) {
            let (next, alone) = (&next, &alone);
            scope.spawn(move || {
                while let Some(name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
                    #[expect(clippy::disallowed_methods, reason = "it reports real time")]
                    let started = Instant::now();
                    drop(sender.send((*name, alone(name), started)));
                }
            });
        }
        simulate(runner, "");
        for (name, outcome, started) in outcomes {
            runner.record(name, outcome, started);
        }
    });
}

/// Names and paths.
fn scripts(tier: &str) -> Result<Vec<(String, PathBuf)>> {
    if let Some(path) = std::env::args().skip(1).find(|word| word.ends_with(".txt")) {
        return Ok(vec![(path.clone(), path.into())]);
    }
    let folder = repository().join("tests/federation").join(tier);
    let mut scripts = Vec::new();
    if folder.is_dir() {
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if let Some(name) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".txt")) {
                scripts.push((name.to_owned(), path.clone()));
            }
        }
    }
    scripts.sort();
    Ok(scripts)
}

fn play(path: &Path, directory: &Path) -> Result<()> {
    let script = Script::read_with_directives(path)?;
    // Nothing can be fetched from inside a lab.
    let mut programs = Vec::new();
    if script.commands().any(|command| command.contains("helm")) {
        programs.push(Client::Helm4.program()?.parent().context("helm has no folder")?.to_owned());
    }
    for line in script.directives().filter_map(|line| line.strip_prefix("programs ")) {
        let mut words = line.split_whitespace();
        let mut build = Command::new(repository().join(words.next().context("`programs` needs a build script")?));
        build.args(words);
        programs.push(run(build)?.trim().into());
    }
    in_lab(directory, |federation| {
        programs.splice(0..0, federation.programs());
        shell::play_on(&script, federation, &programs, directory)
    })
}

fn in_lab(directory: &Path, body: impl FnOnce(&mut Federation) -> Result<()> + Send) -> Result<()> {
    let mut tools = Tools::prepare()?;
    tools.quorate = std::path::absolute(&tools.quorate)?;

    let test = || {
        let mut federation = Federation::enter(tools, directory)?;
        let outcome = body(&mut federation).map_err(|error| anyhow!("{error:#}\n{}", federation.log_tails()));
        outcome.and(federation.stop())
    };
    std::thread::scope(|scope| scope.spawn(test).join()).map_err(|_already_printed| anyhow!("the test panicked"))?
}
