//! What a scenario may ask of a copy whose nodes are simulated.

use crate::spec::Scenario;
use crate::spec::load::Probe;
use crate::spec::step::{Action, faults};
use crate::spec::target::Target;
use crate::yaml::{Checked, refuse};

pub(crate) fn check(scenario: &Scenario) -> Checked<()> {
    if let Some(topology) = scenario.topology.as_ref().filter(|topology| topology.value.is_federation()) {
        return refuse(topology.line, "a snapshot holds one cluster; remove `hub` and `clusters`, or --from-snapshot");
    }
    if let Some(host) = scenario.topology.iter().find_map(|topology| topology.value.hosts().next()) {
        return refuse(host.line, "the pods of a copy are simulated and call no host; remove `hosts`");
    }
    if let Some(operator) = &scenario.operator {
        return refuse(operator.line, "an operator is not tested on a copy; remove `operator`, or --from-snapshot");
    }
    if let Some(file) = scenario.manifests.first().or(scenario.images.first()) {
        return refuse(file.line, "the snapshot has the application; remove `manifests` and `images`");
    }
    if let Some(load) = scenario.load.iter().find(|load| !matches!(load.probe, Probe::ApiWrites { .. })) {
        return refuse(
            load.line,
            "the pods of a copy are simulated and answer nothing; use `apiWrites` and `readyReplicas`",
        );
    }
    for fault in faults(&scenario.faults) {
        let is_possible = match fault.action {
            action if fault.target.selector().is_some() => action == Action::Stop,
            Action::Drain => matches!(fault.target, Target::Zone(_)),
            Action::Kill | Action::Stop | Action::Pause | Action::Upgrade | Action::MoveLeader | Action::Partial(_) => {
                true
            }
            action => action.is_network(),
        };
        if !is_possible {
            let next = "kill, stop, pause, upgrade or cut off machines, drain a zone, or stop pods";
            return refuse(fault.line, format!("`{fault}` cannot be simulated in a copy; {next}"));
        }
    }
    Ok(())
}
