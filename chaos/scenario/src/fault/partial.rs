//! Partial faults of a member: its process stays alive, but some of its work cannot finish.

use anyhow::{Context, Result, ensure};
use quorate_lab::interrupt;
use quorate_lab::partial::PartialFault;

use super::{Injection, VERIFY_PERIOD};

pub(super) fn impair(injection: &Injection<'_>, fault: PartialFault) -> Result<String> {
    let testbed = injection.world.testbed()?;
    let index = *injection.resolve(&injection.fault.target)?.first().context("no member")?;
    let machine = &testbed.machines[index];

    injection.begin(vec![machine.name.clone()]);
    let injected = machine.impair(fault)?;
    let pid = machine.pid()?;

    // The firewall and the disk outlive the process.
    let is_in_process = fault.needs_quorate() || matches!(fault, PartialFault::StallLog | PartialFault::ExhaustFiles);
    let held = injection.hold_verified(VERIFY_PERIOD, || {
        ensure!(!is_in_process || machine.pid().is_ok_and(|now| now == pid), "{} has exited", machine.name);
        Ok(())
    });
    let evidence = held.and(injected.heal())?;

    // The next fault assumes that this member is sound. One that a parallel fault took down is that fault's to await.
    if interrupt::check().is_ok() && !machine.is_down() {
        testbed.await_ready(index, injection.world.apis).context("it did not recover")?;
    }

    evidence.with_context(|| format!("it had no effect on {}; hold it longer, under `apiWrites`", machine.name))
}
