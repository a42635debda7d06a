//! One API fault from start to end: it is armed, its steps run, it is healed, and its evidence is recorded.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_env::Clock;

use super::traffic::{Injection, Phase, Traffic};
use super::{Operator, TICK};
use crate::recording::FaultRecord;
use crate::spec::operator::{ApiFault, ApiFaultKind};
use crate::task;
use crate::world::World;

const MAX_RESTARTS: usize = 3;
/// For an operator that retries for as long as its cache is stale.
const DEFAULT_STALE_LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn run(world: &World<'_>, fault: &ApiFault, steps: &dyn Fn()) {
    let Some(operator) = world.operator else { return world.halt("an API fault needs an operator") };
    world.progress(fault);
    let start = world.now();

    let injected = inject(world, operator, fault, steps);
    operator.proxy.update(Traffic::heal);
    let end = world.now();
    let cut_short = world.is_halted();

    if !world.is_halted() {
        let settled = operator.settle(world, None).map(|()| "it is idle".to_owned());
        task::record(world, fault.line, &format!("the operator settles after {}", fault.kind.name()), settled);
    }

    let injection_error = injected.as_ref().err().map(|error| format!("{error:#}"));
    let evidence = injected.and(operator.proxy.update(conclude));
    let took_effect = evidence.is_ok();
    let evidence = evidence.unwrap_or_else(|error| format!("{error:#}"));
    world.progress(format_args!("{} {}: {evidence}", if took_effect { "done" } else { "FAILED" }, fault.kind.name()));

    let record = FaultRecord {
        title: fault.to_string(),
        line: fault.line,
        start,
        end,
        took_effect,
        cut_short,
        evidence,
        injection_error,
        ..FaultRecord::default()
    };
    world.recording.lock().faults.push(record);
    if !took_effect {
        world.halt(format_args!("`{fault}` on line {} has failed", fault.line));
    }
}

fn inject(world: &World<'_>, operator: &Operator, fault: &ApiFault, steps: &dyn Fn()) -> Result<()> {
    let revision = operator.proxy.revision()?;
    operator.restarts_left.store(MAX_RESTARTS, Ordering::SeqCst);
    operator.proxy.update(|traffic| traffic.arm(fault, revision));

    std::thread::scope(|scope| {
        let (running, finished) = sync_channel(0);
        let supervisor = scope.spawn(move || supervise(world, operator, fault, &finished));
        steps();

        // No write may trigger a kill once the supervisor has gone.
        if fault.kind != ApiFaultKind::StaleReads {
            operator.proxy.update(Traffic::heal);
        }
        drop(running);
        supervisor.join().map_err(|_| anyhow!("a thread panicked"))?
    })?;

    if fault.kind == ApiFaultKind::StaleReads && !world.is_halted() {
        serve_stale(world, operator, fault)?;
    }
    Ok(())
}

/// Kills the operator when its write has come, and ends a stall at its limit.
fn supervise(world: &World<'_>, operator: &Operator, fault: &ApiFault, finished: &Receiver<()>) -> Result<()> {
    let mut stalled_since = None;
    loop {
        let is_last = finished.recv_timeout(TICK) != Err(RecvTimeoutError::Timeout);
        if fault.kind == ApiFaultKind::KillOperator && operator.proxy.traffic.lock().is_fenced {
            return operator.restart(world);
        }
        if is_last {
            return Ok(());
        }

        let is_stalled = fault.kind.stalls() && operator.proxy.traffic.lock().phase() == Some(Phase::Active);
        let now = Clock::real().now();
        if is_stalled && fault.limit.is_some_and(|limit| now >= *stalled_since.get_or_insert(now) + limit) {
            operator.proxy.update(Traffic::heal);
        }
    }
}

/// Restarts the operator against the replica that has fallen behind, and lets it act on what it reads there.
fn serve_stale(world: &World<'_>, operator: &Operator, fault: &ApiFault) -> Result<()> {
    let frozen = operator.proxy.update(|traffic| {
        traffic.injection.as_mut().filter(|it| it.stale_revision.is_some())?.phase = Phase::ServingStale;
        traffic.is_fenced = true;
        Some(())
    });
    if frozen.is_none() {
        return Ok(());
    }

    operator.restart(world)?;

    // An operator that keeps exiting is a result of the fault, which the settling after it reports.
    let is_watching = || operator.proxy.traffic.lock().awaited_watches.is_empty();
    let _has_exited = operator
        .wait(world, world.scenario.settle_timeout, is_watching)
        .and_then(|_| operator.await_quiet(world, fault.limit.unwrap_or(DEFAULT_STALE_LIMIT), None));
    Ok(())
}

/// Disarms the fault, and returns its evidence.
fn conclude(traffic: &mut Traffic) -> Result<String> {
    let Injection { fault, writes, trigger, hits, .. } = traffic.disarm().context("the fault was not armed")?;
    let resources = traffic.resources.keys().cloned().collect::<Vec<_>>().join(", ");
    ensure!(
        fault.at_write.is_none() || trigger.is_some(),
        "its write never came (matching writes: {writes}); check `atWrite` and `to`; the operator uses {resources}"
    );

    let effect = match fault.kind {
        ApiFaultKind::KillOperator => "the operator was killed".to_owned(),
        ApiFaultKind::LoseReply => "the reply was lost".to_owned(),
        ApiFaultKind::Conflict => "the answer was 409".to_owned(),
        ApiFaultKind::Throttle => "the answer was 429".to_owned(),
        ApiFaultKind::BreakWatches => format!("watches ended: {hits}"),
        ApiFaultKind::StallWatches => format!("watches whose events were delayed: {hits}"),
        ApiFaultKind::Relist => format!("watches whose events were skipped: {hits}"),
        ApiFaultKind::StaleReads => format!("lists that permitted a stale answer and lacked a change: {hits}"),
    };
    ensure!(hits > 0, "{effect}; check `watches` and `during`; the operator uses {resources}");

    Ok(trigger.map_or_default(|write| format!("at `{write}`, ")) + &effect)
}
