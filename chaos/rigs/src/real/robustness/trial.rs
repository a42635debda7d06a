//! One run: new members, traffic before, during and after the faults, and then the validation.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_env::{Clock, Random, Scope};
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::interrupt;
use quorate_lab::lab::Lab;
use quorate_lab::partial::PartialFault;
use quorate_lab::process::Process;
use quorate_terminal::answer;
use tokio::runtime::{Handle, Runtime};

use super::faults::{self, Fault};
use super::persisted;
use super::verdict::Verdict;
use crate::history::{FaultKind, History};
use crate::real::clock::ProcessClock;
use crate::real::cluster::{Cluster, Home, Places, Program, SERVE_DEADLINE};
use crate::real::failover::MEMBERS;
use crate::real::nemesis;
use crate::real::network::Network;
use crate::real::run::{ended_badly, panics};
use crate::recorder::Recorder;
use quorate_lab::disk::{self, Disk};

/// Revisions that the traffic must write before the first fault, and again after the last.
const QUIET_REVISIONS: i64 = 120;
/// No further fault begins after this, once one has taken effect.
const FAULT_PERIOD: Duration = Duration::from_millis(2500);
/// Long enough for the leader to be replaced, and for its clients to see stale data if it served any.
const PARTIAL_HOLD: Duration = Duration::from_secs(4);
/// Longer than the checker's own limit on its search, which it reports as a timeout.
const VALIDATION_DEADLINE: Duration = Duration::from_mins(5);
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

pub(super) struct Trial {
    pub(super) program: Program,
    pub(super) checker: PathBuf,
    pub(super) faults: Vec<Fault>,
    pub(super) seed: u64,
    pub(super) expect_failure: Option<String>,
}

impl Trial {
    /// Prints the result, and returns whether it is a pass. Must be called before any thread is started.
    pub(super) fn run(&self) -> Result<bool> {
        disk::keep_mounts_private()?;
        let lab = Lab::enter(std::env::var_os("QUORATE_KEEP").is_some())?;
        interrupt::watch()?;
        let runtime = Runtime::new()?;
        let mut places = Places::new(lab, MEMBERS)?;

        let scope = Scope::root("network");
        let network =
            runtime.block_on(async { Network::new(&places.addresses, &Random::seeded(self.seed), &scope) })?;
        let passed = self.record_and_validate(&places, &network, runtime.handle())?;
        drop(runtime.block_on(scope.close(CLOSE_DEADLINE)));

        if !passed {
            places.lab.keep_files();
        }
        places.lab.ended_in_order();
        Ok(passed)
    }

    fn record_and_validate(&self, places: &Places, network: &Network, handle: &Handle) -> Result<bool> {
        let directory = &places.lab.dir;
        let random = Random::seeded(self.seed);
        let mut testbed = self.start_members(places, handle)?;

        let mut command = Command::new(&self.checker);
        command.arg("record").arg(directory).arg(self.seed.to_string()).args((0..MEMBERS).map(Lab::namespace));
        let mut traffic = Process::spawn("record", directory, command)?;

        testbed.await_writes(&mut traffic).context("before the faults")?;
        let hits = testbed.inject(&faults::order(&self.faults, self.seed, &random)?, network, &random)?;
        testbed.await_writes(&mut traffic).with_context(|| format!("after the faults {hits:?}"))?;
        traffic.stop_well()?;
        let statuses = testbed.cluster.stop()?;

        let verdict = self.validate(&testbed.cluster, directory, &random)?;
        let mut problems = verdict.problems(hits.len(), self.expect_failure.as_deref());
        problems.extend(panics(directory)?);
        // etcd exits by raising SIGTERM again.
        if self.program == Program::Quorate {
            problems.extend(ended_badly(&statuses));
        }

        let result = match &self.expect_failure {
            _ if !problems.is_empty() => format!("FAILED: {}", problems.join("; ")),
            Some(check) => format!("rejected as expected: {check}: {}", verdict.result(check)),
            None => "passed".to_owned(),
        };
        answer::say(format_args!("seed {}: {}; {}; {result}", self.seed, hits.join(", "), verdict.traffic()))?;
        Ok(problems.is_empty())
    }

    fn start_members(&self, places: &Places, handle: &Handle) -> Result<Testbed> {
        let directory = &places.lab.dir;
        let sets_clocks = self.faults.contains(&Fault::Total(FaultKind::ClockOffset));

        let mut disks = Vec::new();
        let mut homes = Vec::new();
        for index in 0..MEMBERS {
            let disk = Disk::create(directory, &format!("m{index}"))?;
            let clock = sets_clocks.then(|| ProcessClock::new(&directory.join(format!("m{index}.clock"))));
            homes.push(Home { directory: disk.folder.clone(), clock: clock.transpose()? });
            disks.push(disk);
        }

        let cluster = Cluster::start(&self.program, places, directory, homes, handle)?;
        Ok(Testbed { cluster, disks })
    }

    fn validate(&self, stopped: &Cluster, directory: &Path, random: &Random) -> Result<Verdict> {
        let mut command = Command::new(&self.checker);
        command.arg("validate").arg(directory);
        if self.program == Program::Quorate {
            persisted::export(&stopped.members, &directory.join("persisted.json"), random)?;
        } else {
            command.args(stopped.members.iter().map(|member| member.home.join("data")));
        }

        let mut validation = Process::spawn("validate", directory, command)?;
        await_until("the validation", VALIDATION_DEADLINE, || validation.ended())?;
        validation.stop_well()?;

        let text = std::fs::read(directory.join("verdict.json")).context("the checker wrote no verdict.json")?;
        Ok(Verdict(serde_json::from_slice(&text)?))
    }
}

/// The members are dropped before their disks.
struct Testbed {
    cluster: Cluster,
    disks: Vec<Disk>,
}

impl Testbed {
    fn await_writes(&self, traffic: &mut Process) -> Result<()> {
        let mut first = None;
        await_true(&format!("{QUIET_REVISIONS} writes"), SERVE_DEADLINE, || {
            let revision = self.cluster.handle.block_on(self.cluster.contacts.0[0].head())?;
            Ok(revision >= *first.get_or_insert(revision) + QUIET_REVISIONS || !traffic.is_running())
        })?;

        ensure!(traffic.is_running(), "the traffic ended early:\n{}", traffic.log_tail());
        Ok(())
    }

    /// Injects as many of `order` as there is time for, and returns the names of those that took effect.
    fn inject(&mut self, mut order: &[Fault], network: &Network, random: &Random) -> Result<Vec<String>> {
        let recorder = Recorder::new(Clock::real(), History::default());
        let mut partial_hits = Vec::new();

        while recorder.now() < FAULT_PERIOD || (recorder.hits().is_empty() && partial_hits.is_empty()) {
            let kinds = match *order {
                [] => break,
                // They overlap if they are in different lanes of the nemesis.
                [Fault::Total(first), Fault::Total(second), ..] => vec![first, second],
                [Fault::Total(kind), ..] => vec![kind],
                [Fault::Partial(fault), ..] => {
                    if self.impair_leader(fault).with_context(|| format!("{fault} of the leader"))? {
                        partial_hits.push(fault.to_string());
                    }
                    order = &order[1..];
                    continue;
                }
            };

            // With no time left, the nemesis injects each kind until it has taken effect once.
            nemesis::strike(&kinds, Duration::ZERO, (&mut self.cluster, &self.disks), network, (&recorder, random))?;
            order = &order[kinds.len()..];
        }

        Ok(recorder.hits().into_keys().chain(partial_hits).collect())
    }

    /// Returns whether the fault took effect. It comes without the nemesis's liveness probes, whose writes the model would miss.
    fn impair_leader(&mut self, fault: PartialFault) -> Result<bool> {
        let leader = self.cluster.leader()?.index;
        let injected = self.cluster.impair(leader, fault, self.disks.get(leader))?;
        self.cluster.handle.block_on(async { Clock::real().sleep(PARTIAL_HOLD).await });
        let evidence = injected.heal()?;
        tracing::info!(kind = %fault, member = leader, evidence, "healed");

        // A member that cannot open a file of its database may exit.
        if fault == PartialFault::ExhaustFiles && !self.cluster.members[leader].process.is_running() {
            self.cluster.launch(leader)?;
        }
        self.cluster.await_serving(leader)?;

        Ok(evidence.is_some())
    }
}
