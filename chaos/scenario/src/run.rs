//! The phases of a run: deploy, warm up, inject the faults, read the writes back, clean up.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_lab::await_until::await_until;
use quorate_lab::interrupt;
use quorate_reflector::client::{items, text};
use tokio::runtime::Runtime;

use crate::existing::{self, Leftovers};
use crate::explore::baseline::Baseline;
use crate::halt::Guard;
use crate::heartbeat::{Heartbeat, doing};
use crate::local::{self, Scratch};
use crate::manifests::{self, Manifest};
use crate::operator::Operator;
use crate::recording::Recording;
use crate::spec::Scenario;
use crate::spec::load::Probe;
use crate::spec::step::{Action, Step, faults};
use crate::spec::target::Target;
use crate::spec::topology::Topology;
use crate::testbed::{self, Programs, Testbed};
use crate::trace::Checkpoint;
use crate::verdict::Verdict;
use crate::workspace::Workspace;
use crate::world::{World, say};
use crate::{fault, load, observe, task, validate};

/// For this long the number of a copy's ready pods must not change.
const STEADY: Duration = Duration::from_secs(5);
const MAX_PODS_EXPLAINED: usize = 5;
/// Before the first fault, so that the report has a healthy stretch to compare with.
const BASELINE: Duration = Duration::from_secs(1);

/// What was recorded, and what went wrong beside the faults and expectations.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) recording: Recording,
    pub(crate) errors: Vec<String>,
    /// Beside those that follow from the recording.
    pub(crate) verdicts: Vec<Verdict>,
    pub(crate) checkpoints: Vec<Checkpoint>,
}

impl Outcome {
    pub(crate) fn failed(error: &anyhow::Error) -> Self {
        Self { errors: vec![format!("{error:#}")], ..Self::default() }
    }
}

/// A run that builds its cluster, and removes it again.
pub(crate) struct Own<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) plan: &'a [Step],
    pub(crate) run_id: &'a str,
    pub(crate) folder: PathBuf,
    pub(crate) manifests: Vec<Manifest>,
    pub(crate) programs: Programs,
    pub(crate) keep: bool,
    pub(crate) is_trial: bool,
    pub(crate) baseline: Option<Baseline>,
}

impl Own<'_> {
    /// Must be called before any thread is started.
    pub(crate) fn run(&self) -> Outcome {
        let outcome = match &self.scenario.topology {
            Some(topology) => self.in_topology(&topology.value),
            None => self.on_loopback(),
        };

        outcome.unwrap_or_else(|error| Outcome::failed(&error))
    }

    fn in_topology(&self, topology: &Topology) -> anyhow::Result<Outcome> {
        let lab = testbed::enter(self.keep)?;
        interrupt::watch()?;
        let _heartbeat = Heartbeat::start("building the topology");
        let runtime = Runtime::new()?;
        let testbed = Testbed::new(lab, self.scenario, topology, self.programs.clone())?;
        say(format_args!("logs and data are in {} while the scenario runs", testbed.directory().display()));

        let apis = testbed.start(&self.scenario.namespace_names(), runtime.handle())?;
        let world = World::new(self.scenario, self.run_id, &apis, Some(&testbed));
        if testbed.is_copy() {
            await_copy(&world)?;
        }

        let workspace = Workspace {
            folder: self.folder.clone(),
            scratch: testbed.directory().to_owned(),
            kubeconfig: testbed.file(0, "kubeconfig"),
            pki: testbed.file(0, "pki"),
            is_isolated: true,
        };
        let mut outcome = self.deploy_and_exercise(world, &workspace)?;
        outcome.errors.extend(testbed.crashes());
        say("cleaning up");
        doing("cleaning up");
        Ok(outcome)
    }

    fn on_loopback(&self) -> anyhow::Result<Outcome> {
        interrupt::watch()?;
        let _heartbeat = Heartbeat::start("starting the cluster");
        let scratch = Scratch::create(self.keep)?;
        let runtime = Runtime::new()?;
        say(format_args!("logs and data are in {} while the scenario runs", scratch.path.display()));

        let data = scratch.path.join("data");
        let (_cluster, api) =
            local::start_cluster(&self.programs.binary, &data, &self.scenario.namespace_names(), runtime.handle())?;

        let workspace = Workspace {
            folder: self.folder.clone(),
            scratch: scratch.path.clone(),
            kubeconfig: data.join("kubeconfig"),
            pki: data.join("pki"),
            is_isolated: false,
        };
        self.deploy_and_exercise(World::new(self.scenario, self.run_id, &[api], None), &workspace)
    }

    fn deploy_and_exercise(&self, world: World<'_>, workspace: &Workspace) -> anyhow::Result<Outcome> {
        let prepare = |spec| Operator::prepare(spec, self.scenario.namespace(), workspace, &world.apis[0]);
        let operator = self.scenario.operator.as_ref().map(prepare).transpose()?;

        let mut world = world;
        world.workspace = Some(workspace);
        world.operator = operator.as_ref();
        world.baseline = self.baseline.as_ref();
        world.checkpoints = self.is_trial.then(Mutex::default);

        set_up(&world, self.manifests.clone()).map_err(|error| anyhow::anyhow!("{error:#}{}", explain_pods(&world)))?;
        Ok(exercise(&world, self.plan))
    }
}

fn set_up(world: &World<'_>, mut manifests: Vec<Manifest>) -> anyhow::Result<()> {
    let scenario = world.scenario;
    say(format_args!("applying objects: {}", manifests.len()));
    doing("waiting for the manifests' workloads");
    let webhook_dependents = world.operator.and_then(|operator| operator.adopt_webhooks(&mut manifests));
    manifests::deploy(&manifests, &world.apis[0], scenario.namespace(), scenario.settle_timeout)?;

    for step in &scenario.setup {
        say(format_args!("setup: {step}"));
        doing(format_args!("in the step on line {}", step.line));
        task::perform(world, step).with_context(|| format!("setup: `{step}`"))?;
    }

    doing("waiting for the operator to start");
    world.operator.map_or(Ok(()), |operator| operator.start(world, webhook_dependents))
}

/// Simulated nodes start every pod anew, and until they have, the pods' statuses are those of the snapshot.
fn await_copy(world: &World<'_>) -> anyhow::Result<()> {
    for (line, selector) in validate::selectors::selectors(world.scenario) {
        fault::pods::matching(world, &Target::Pods(selector.clone())).with_context(|| format!("line {line}"))?;
    }
    let (clock, mut last) = (Clock::real(), (0, Clock::real().now()));
    await_until("the copy's pods to be steady", world.scenario.settle_timeout, || {
        observe::sample_pods(world, 0);
        let ready = fault::lasting_pods(world);
        if ready != last.0 {
            last = (ready, clock.now());
        }
        Ok((clock.now() >= last.1 + STEADY).then(|| say(format_args!("ready pods: {ready}{}", explain_pods(world)))))
    })
}

pub(crate) fn existing(world: &World<'_>, plan: &[Step]) -> Outcome {
    let _heartbeat = Heartbeat::start("starting the load");
    let mut outcome = exercise(world, plan);

    doing("cleaning up");
    // Only what the run can have made is looked for: the user may have no rights to the rest.
    let has = |action| faults(plan).iter().any(|fault| fault.action == action);
    let writes = world.scenario.load.iter().any(|load| matches!(load.probe, Probe::ApiWrites { .. }));
    let wanted = Leftovers { cordons: has(Action::Drain), policies: has(Action::Isolate), writes };
    match existing::clean(&world.apis[0], Some(&world.run_id), &world.scenario.namespace_names(), wanted) {
        Ok(removed) => removed.into_iter().for_each(say),
        Err(error) => outcome.errors.push(format!(
            "cannot clean up: {error:#}; run `quorate-chaos clean --kubeconfig FILE --run-id {}`",
            world.run_id
        )),
    }
    outcome
}

/// Ends loads and observers when dropped, so that a panic, too, reaches the cleanup.
struct Finish<'a>(&'a World<'a>);

impl Drop for Finish<'_> {
    fn drop(&mut self) {
        self.0.finish();
    }
}

fn exercise(world: &World<'_>, plan: &[Step]) -> Outcome {
    let sample_pods = || world.workload_clusters().for_each(|cluster| observe::sample_pods(world, cluster));
    let phases = std::thread::scope(|scope| {
        let _finish = Finish(world);
        // A trial has no timeline to report.
        if world.checkpoints.is_none() {
            observe::start(world, scope);
        }
        load::start(world, scope).and_then(|()| {
            if !world.scenario.load.is_empty() {
                say("waiting for the load to succeed");
            }
            fault::settle(world, 0).context("no fault was injected; check the load, or raise `settleTimeout`")?;
            sample_pods();
            world.start_clock();
            if !world.scenario.load.is_empty() {
                world.sleep(BASELINE);
            }
            let pods = fault::lasting_pods(world);
            let guard = Arc::new(Guard::new(world, plan));
            let watcher = Arc::clone(&guard);
            scope.spawn(move || watcher.watch());
            fault::run(world, &guard, plan, Some(pods));
            interrupt::check()
        })
    });
    let duration = world.now();
    let writes = phases.and_then(|()| {
        sample_pods();
        load::read_back::all(world)
    });
    let mut recording = std::mem::take(&mut *world.recording.lock());
    recording.duration = duration;
    recording.loads.iter_mut().for_each(|load| load.requests.sort_by(|one, other| one.start.total_cmp(&other.start)));
    let mut errors = std::mem::take(&mut *world.errors.lock());
    errors.extend(writes.as_ref().err().map(|error| format!("{error:#}")));
    recording.writes = writes.ok();
    let full = recording.loads.iter().filter(|load| load.requests.len() >= load::MAX_REQUESTS);
    errors.extend(
        full.map(|load| format!("{} stopped after {} requests; lower its rate", load.name, load::MAX_REQUESTS)),
    );

    let checkpoints = world.checkpoints.as_ref().map_or_default(|all| std::mem::take(&mut *all.lock()));
    Outcome { recording, errors, verdicts: std::mem::take(&mut *world.verdicts.lock()), checkpoints }
}

/// Why pods are not ready, a line for each.
fn explain_pods(world: &World<'_>) -> String {
    let lists = world.workload_clusters().filter_map(|cluster| world.apis[cluster].get("/api/v1/pods").ok());
    let pods: Vec<_> = lists.flat_map(|list| items(&list, "/items").to_vec()).collect();
    let lines = pods.iter().filter_map(|pod| {
        let waiting =
            items(pod, "/status/containerStatuses").iter().filter_map(|status| status.pointer("/state/waiting"));
        let unmet = items(pod, "/status/conditions").iter().filter(|condition| condition["status"] == "False");
        let cause = waiting.chain(unmet).next()?;
        Some(format!("\npod {}: {} {}", text(pod, "/metadata/name"), text(cause, "/reason"), text(cause, "/message")))
    });
    lines.take(MAX_PODS_EXPLAINED).collect()
}
