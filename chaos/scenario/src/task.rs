//! Runs the steps that do the user's own work. Each ends once the operator, if there is one, has settled.

mod objects;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_lab::await_until::await_until;

use self::objects::Objects;
use crate::local::ProcessGroup;
use crate::spec::step::faults;
use crate::spec::task::{Task, Work};
use crate::trace::Checkpoint;
use crate::verdict::{Kind, Verdict};
use crate::world::World;
use crate::{fault, heartbeat, manifests, observe};

pub(crate) fn run(world: &World<'_>, task: &Task) {
    world.progress(task);
    heartbeat::doing(format_args!("in the step on line {}", task.line));
    let outcome = perform(world, task).and_then(|detail| {
        let expected = world.baseline.and_then(|baseline| baseline.after(task.line));
        world.operator.map_or(Ok(()), |operator| operator.settle(world, expected))?;
        Ok(detail)
    });

    // The task may have changed how many pods a later fault has to recover.
    if !task.is_expectation() && !faults(&world.scenario.faults).is_empty() {
        world.workload_clusters().for_each(|cluster| observe::sample_pods(world, cluster));
        *world.pods_after_task.lock() = Some(fault::lasting_pods(world));
    }

    record(world, task.line, &task.to_string(), outcome);
}

/// Adds a verdict, and for `explore` a checkpoint. A failure halts the run.
pub(crate) fn record(world: &World<'_>, line: usize, title: &str, outcome: Result<String>) {
    let passed = outcome.is_ok();
    let detail = outcome.unwrap_or_else(|error| format!("{error:#}"));

    if let Some((operator, checkpoints)) = world.operator.zip(world.checkpoints.as_ref()) {
        let error = (!passed).then(|| detail.clone());
        match operator.state(world) {
            Ok(state) => checkpoints.lock().push(Checkpoint { line, error, writes: operator.take_writes(), state }),
            Err(error) => world.halt(format_args!("the objects cannot be listed: {error:#}")),
        }
    }

    let title = format!("line {line}: {title}");
    let at = (!passed).then(|| world.now());
    let verdict = Verdict { line: Some(line), at, ..Verdict::new(Kind::Expectation, title, passed, detail) };
    world.verdicts.lock().push(verdict);
    if !passed {
        world.halt(format_args!("the step on line {line} has failed"));
    }
}

/// Returns what was done.
pub(crate) fn perform(world: &World<'_>, task: &Task) -> Result<String> {
    let timeout = task.timeout.unwrap_or(world.scenario.settle_timeout);
    let namespace = task.namespace.as_deref().unwrap_or(world.scenario.namespace());
    let select = |selection| Objects::resolve(world, selection, namespace, timeout);

    match &task.work {
        Work::Apply(path) => {
            let objects = manifests::read(&world.workspace()?.folder.join(path))?;
            ensure!(!objects.is_empty(), "{path} holds no object");
            manifests::deploy(&objects, &world.apis[0], namespace, timeout)?;
            Ok(format!("objects applied: {}", objects.len()))
        }
        Work::Patch(selection, patch) => select(selection)?.patch(patch),
        Work::Delete(selection) => select(selection)?.delete(),
        Work::Expect(selection, expected) => select(selection)?.expect(expected),
        Work::Run(words) => execute(world, task.line, words, timeout),
        Work::Chart { path, release, values } => {
            let mut words =
                Vec::from(["helm", "upgrade", "--install", "--wait", "--create-namespace"].map(str::to_owned));
            words.extend([format!("--namespace={namespace}"), format!("--timeout={}ms", timeout.as_millis())]);
            words.extend(values.iter().map(|file| format!("--values={file}")));
            words.extend(["--".to_owned(), release.clone(), path.clone()]);
            execute(world, task.line, &words, timeout)
        }
    }
}

fn execute(world: &World<'_>, line: usize, words: &[String], timeout: Duration) -> Result<String> {
    let workspace = world.workspace()?;
    let mut group = ProcessGroup::spawn(&format!("step-{line}"), &workspace.scratch, workspace.command(words))?;

    let status = poll(world, "the command's exit", timeout, || {
        group.leader.ended()?.context("it was killed; raise `timeout` if it needs longer")
    });
    let failure = match status {
        Ok(status) if status.success() => return Ok("the command succeeded".to_owned()),
        Ok(status) => format!("the command failed ({status})"),
        Err(error) => format!("{error:#}"),
    };

    Err(anyhow!(format!("{failure}\n{}", group.leader.log_tail()).trim_end().to_owned()))
}

/// Repeats `probe` until it succeeds. Gives up early if the operator has exited or the run is halted.
fn poll<T>(world: &World<'_>, what: &str, timeout: Duration, mut probe: impl FnMut() -> Result<T>) -> Result<T> {
    await_until(what, timeout, || match world.operator.map_or(Ok(()), |operator| operator.keep_running(world)) {
        Err(error) => Ok(Some(Err(error))),
        Ok(()) if world.is_halted() => Ok(Some(Err(anyhow!("the run was stopped first")))),
        Ok(()) => Ok(Some(Ok(probe()?))),
    })?
}
