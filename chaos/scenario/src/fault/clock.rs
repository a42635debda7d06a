//! Jumps of the wall clock of members and node agents. The machine's clock, and the containers', stay as they are.

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_env::Clock;
use quorate_lab::await_until::await_true;

use super::{Injection, on_each};
use crate::spec::topology::Role;
use crate::world::World;

/// A node shows its clock only when it renews its Lease, every 10 s.
const EVIDENCE_DEADLINE: Duration = Duration::from_secs(30);
const TOLERANCE_SECONDS: i64 = 2;

pub(super) fn jump(injection: &Injection<'_>, seconds: i64) -> Result<String> {
    let (world, testbed) = (injection.world, injection.world.testbed()?);
    let machines = injection.resolve(&injection.fault.target)?;
    let set = |seconds| {
        machines
            .iter()
            .try_for_each(|index| testbed.machines[*index].clock.as_ref().context("no clock of its own")?.set(seconds))
    };
    injection.begin(testbed.topology.names(&machines));
    set(seconds)?;
    let shown = on_each(&machines, |index| {
        // An old timestamp would look like a clock that is behind.
        let before = shown_time(world, *index).ok();
        await_true(&format!("{} to show the new time", testbed.machines[*index].name), EVIDENCE_DEADLINE, || {
            let shown = shown_time(world, *index)?;
            Ok(Some(shown) != before && (shown - Clock::real().wall().as_second() - seconds).abs() <= TOLERANCE_SECONDS)
        })
    });
    injection.hold();
    set(0)?;
    shown.map(|_| format!("its timestamps were {seconds:+} s from this machine's clock"))
}

/// Seconds since the epoch: a member's `Date` header, or the last renewal of a node's Lease.
fn shown_time(world: &World<'_>, index: usize) -> Result<i64> {
    let testbed = world.testbed()?;
    if testbed.topology.machines[index].role == Role::Node {
        return Ok(testbed.lease_renewal(index, world.apis)?.as_second());
    }
    let response = testbed.status(index, world.apis)?;
    let date = response.headers().get(http::header::DATE).context("no Date header")?;
    Ok(jiff::fmt::rfc2822::parse(date.to_str()?)?.timestamp().as_second())
}
