//! Where tasks, an operator and its API faults can be used.

use super::Mode;
use crate::spec::Scenario;
use crate::spec::expectation::Expectation;
use crate::spec::load::Probe;
use crate::spec::step::{Action, Step, faults};
use crate::spec::task::Work;
use crate::yaml::{Checked, refuse};

pub(super) fn check(scenario: &Scenario, mode: Mode) -> Checked<()> {
    let api_fault = first_api_fault(&scenario.faults)?;
    let tasks = scenario.tasks();

    if matches!(mode, Mode::Existing { .. }) {
        let change = tasks.iter().copied().find(|task| !task.is_expectation()).or(scenario.setup.first());
        let operator = scenario.operator.as_ref().map(|operator| operator.line);
        if let Some(line) = operator.or(api_fault).or(change.map(|task| task.line)) {
            return refuse(line, "this needs a cluster of the scenario's own; remove it, or --kubeconfig");
        }
    }

    let Some(operator) = &scenario.operator else {
        let counting =
            tasks.iter().find(|task| matches!(&task.work, Work::Expect(_, it) if it.deleted_at_most.is_some()));
        let line = api_fault.or(counting.map(|task| task.line));
        return line
            .map_or(Ok(()), |line| refuse(line, "this needs an operator, as in `operator: {command: [./manager]}`"));
    };
    if operator.command.is_none() && scenario.topology.is_none() {
        return refuse(operator.line, "an operator in pods needs a `topology`; add one, or give its `command`");
    }
    if scenario.topology.as_ref().is_some_and(|topology| topology.value.is_federation()) {
        return refuse(operator.line, "an operator is tested in one cluster; remove `hub` and `clusters`");
    }
    if operator.quiet_period * 2 > scenario.settle_timeout {
        return refuse(operator.line, "`settleTimeout` must be at least twice `quietPeriod`; raise it");
    }

    Ok(())
}

/// The cluster of a scenario without a topology is one process, whose pods are simulated.
pub(super) fn check_local(scenario: &Scenario) -> Checked<()> {
    let fault = faults(&scenario.faults)
        .into_iter()
        .find(|fault| fault.target.selector().is_none() || !matches!(fault.action, Action::Kill | Action::Stop));
    let load = scenario.load.iter().find(|load| !matches!(load.probe, Probe::ApiWrites { each_member: false }));
    let expectation = scenario.expect.iter().find(|at| at.value == Expectation::OneLeaderPerTerm);

    let lines = [
        fault.map(|fault| fault.line),
        load.map(|load| load.line),
        expectation.map(|at| at.line),
        scenario.images.first().map(|at| at.line),
    ];
    match lines.into_iter().flatten().min() {
        Some(line) => refuse(line, "this needs real machines; add `topology: {members: 1, nodes: 1}`, or remove it"),
        None => Ok(()),
    }
}

/// Its line. Refuses API faults that would be active together.
fn first_api_fault(steps: &[Step]) -> Checked<Option<usize>> {
    let mut first = None;
    for step in steps {
        let simultaneous = match step {
            Step::Fault(_) | Step::Wait(_) | Step::Task(_) => Vec::new(),
            Step::ApiFault(fault, steps) => vec![Some(fault.line), first_api_fault(steps)?],
            Step::Sequence(steps) | Step::Random { choices: steps, .. } => vec![first_api_fault(steps)?],
            Step::Parallel(steps) => steps.chunks(1).map(first_api_fault).collect::<Checked<_>>()?,
        };

        let mut lines = simultaneous.into_iter().flatten();
        first = first.or(lines.next());
        if let Some(line) = lines.next() {
            return refuse(line, "one API fault is active at a time; put this one after the other");
        }
    }

    Ok(first)
}
