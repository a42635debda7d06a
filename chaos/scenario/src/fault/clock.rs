//! Jumps of the wall clock of members and node agents. The machine's clock, and the containers', stay as they are.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_env::Clock;
use quorate_lab::await_until::await_until;
use quorate_reflector::client::Request;
use serde_json::Value;

use super::{Injection, VERIFY_PERIOD, on_each};
use crate::api::Failure;
use crate::spec::topology::Role;
use crate::world::World;

/// A node shows its clock only when it renews its Lease, every 10 s.
const EVIDENCE_DEADLINE: Duration = Duration::from_secs(30);
const TOLERANCE_SECONDS: i64 = 2;

pub(super) fn jump(injection: &Injection<'_>, seconds: i64) -> Result<String> {
    let (world, testbed) = (injection.world, injection.world.testbed()?);
    let machines = injection.resolve(&injection.fault.target)?;
    let set = |seconds| machines.iter().try_for_each(|index| testbed.machines[*index].set_clock_offset(seconds));
    injection.begin(testbed.topology.names(&machines));
    set(seconds)?;
    let evidence = on_each(&machines, |index| await_jump(world, *index, seconds));
    let held = injection.hold_verified(VERIFY_PERIOD, || {
        for machine in machines.iter().map(|index| &testbed.machines[*index]) {
            ensure!(machine.clock_offset() == seconds, "another fault has set the clock of {}", machine.name);
        }
        Ok(())
    });
    set(0)?;
    let mut evidence = held.and(evidence)?;
    evidence.dedup();
    Ok(evidence.join("; "))
}

fn await_jump(world: &World<'_>, index: usize, seconds: i64) -> Result<String> {
    // An old timestamp would look like a clock that is behind.
    let before = shown_time(world, index).ok();
    let what = format!("{} to show the new time", world.testbed()?.machines[index].name);
    await_until(&what, EVIDENCE_DEADLINE, || match shown_time(world, index) {
        Err(error) if error.downcast_ref::<Failure>().is_some_and(|failure| failure.code() == Some(401)) => {
            Ok(Some("it rejected a valid client certificate".to_owned()))
        }
        shown => {
            let shown = shown?;
            let has_jumped = (shown - Clock::real().wall().as_second() - seconds).abs() <= TOLERANCE_SECONDS;
            Ok((has_jumped && Some(shown) != before)
                .then(|| format!("its clock was {seconds:+} s from this machine's clock")))
        }
    })
}

/// Seconds since the epoch: the time of a member's machine, or the last renewal of a node's Lease.
fn shown_time(world: &World<'_>, index: usize) -> Result<i64> {
    let testbed = world.testbed()?;
    if testbed.topology.machines[index].role == Role::Node {
        return Ok(testbed.lease_renewal(index, world.apis)?.as_second());
    }
    // Not an object's timestamp, which has the majority's time. Nor the Date header, which never moves backwards.
    let api = &world.apis[testbed.topology.machines[index].cluster];
    let status: Value = serde_json::from_str(&api.exchange(testbed.position(index), &Request::get(STATUS_PATH))?)?;
    Ok(status["own"]["timeMs"].as_i64().context("the member reports no time")? / 1000)
}
