//! What a scenario must satisfy beyond its syntax: names exist, and the faults suit the cluster that it runs on.

pub(crate) mod copy;
mod operator;
mod quorum;
pub(crate) mod selectors;

use crate::spec::Scenario;
use crate::spec::expectation::Expectation;
use crate::spec::load::Probe;
use crate::spec::step::{Action, Fault, faults};
use crate::spec::target::Target;
use crate::spec::topology::{Role, Topology};
use crate::yaml::{Checked, refuse};

/// What the command line asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Mode {
    Own { has_upgrade_binary: bool },
    Existing { allow_cluster_faults: bool },
}

pub(crate) fn check(scenario: &Scenario, mode: Mode) -> Checked<()> {
    check_names(scenario)?;
    operator::check(scenario, mode)?;
    match (mode, &scenario.topology) {
        (Mode::Own { has_upgrade_binary }, Some(topology)) => check_own(scenario, &topology.value, has_upgrade_binary),
        (Mode::Own { .. }, None) if scenario.operator.is_some() => operator::check_local(scenario),
        (Mode::Own { .. }, None) => {
            refuse(1, "the scenario has no `topology`; add one, or name an existing cluster with --kubeconfig")
        }
        (Mode::Existing { .. }, Some(topology)) => {
            refuse(topology.line, "an existing cluster has its own topology; remove `topology`, or --kubeconfig")
        }
        (Mode::Existing { allow_cluster_faults }, None) => check_existing(scenario, allow_cluster_faults),
    }
}

fn check_names(scenario: &Scenario) -> Checked<()> {
    let names: Vec<&str> = scenario.load.iter().map(|load| load.name.as_str()).collect();
    for (index, load) in scenario.load.iter().enumerate() {
        if names[..index].contains(&load.name.as_str()) {
            return refuse(load.line, format!("two loads are named {:?}; give each its own `name`", load.name));
        }
    }
    for (index, namespace) in scenario.namespaces.iter().enumerate() {
        if scenario.namespace_names()[..index].contains(&namespace.value.as_str()) {
            return refuse(namespace.line, format!("namespace {} is named twice; remove one", namespace.value));
        }
    }
    let has_writes =
        scenario.load.iter().any(|load| matches!(load.probe, Probe::ApiWrites { .. }) || load.read_back.is_some());
    for expectation in &scenario.expect {
        if let Some(name) = expectation.value.load().filter(|name| !names.contains(name)) {
            let next = if names.is_empty() {
                "add it under `load`".to_owned()
            } else {
                format!("use one of: {}", names.join(", "))
            };
            return refuse(expectation.line, format!("unknown load {name:?}; {next}"));
        }
        if expectation.value == Expectation::NoAcknowledgedWriteLost && !has_writes {
            return refuse(
                expectation.line,
                "nothing writes; add the load `- apiWrites: failover`, or `readBack` to a load",
            );
        }
    }
    Ok(())
}

fn check_own(scenario: &Scenario, topology: &Topology, has_upgrade_binary: bool) -> Checked<()> {
    for fault in faults(&scenario.faults) {
        let candidates = |target: &Target| target.candidates(topology).or_else(|message| refuse(fault.line, message));
        match fault.action {
            Action::Upgrade if !has_upgrade_binary => {
                return refuse(fault.line, "upgrade needs the new binary; name it with --upgrade-to FILE");
            }
            _ if fault.target.selector().is_some() => continue,
            _ => {}
        }
        let targets = candidates(&fault.target)?;
        let peers = fault.peer.as_ref().map_or_else(|| Ok(vec![topology.select(|_| true)]), candidates)?;
        let machines = targets.concat();
        let has_node = machines.iter().any(|index| topology.machines[*index].role == Role::Node);
        if fault.action == Action::Drain && !has_node {
            return refuse(fault.line, format!("`{fault}` has no node to drain; choose a zone with a node"));
        }
        if fault.action == Action::MoveLeader && !machines.iter().any(|index| topology.members(0).contains(index)) {
            return refuse(fault.line, "moveLeader moves the hub's leadership only; name a member of the hub");
        }
        let has_link =
            |one: &Vec<usize>| fault.impairs_all_links() || peers.iter().flatten().any(|peer| !one.contains(peer));
        if fault.action.is_network() && !targets.iter().any(has_link) {
            return refuse(
                fault.line,
                format!("`{fault}` leaves no machine on the other side; choose a smaller target"),
            );
        }
    }
    for load in scenario.load.iter().filter(|load| matches!(load.probe, Probe::Http(_) | Probe::Tcp(_))) {
        match sources(topology, load.from.as_ref()) {
            Ok(nodes) if nodes.is_empty() => {
                return refuse(load.line, "no node can send this load; add one, or change `from`");
            }
            Ok(_) => {}
            Err(message) => return refuse(load.line, message),
        }
    }
    if scenario.allow_quorum_loss { Ok(()) } else { quorum::check(&scenario.faults, topology) }
}

/// The nodes that send a load.
pub(crate) fn sources(topology: &Topology, from: Option<&Target>) -> Result<Vec<usize>, String> {
    let target = from.unwrap_or(&Target::All);
    if !matches!(target, Target::All | Target::Node(_) | Target::Zone(_) | Target::Cluster(_)) {
        return Err(format!("a load cannot come from {target}; use node/NAME, zone/NAME or cluster/NAME"));
    }
    let machines = target.candidates(topology)?.concat();
    Ok(machines.into_iter().filter(|index| topology.machines[*index].role == Role::Node).collect())
}

fn check_existing(scenario: &Scenario, allow_cluster_faults: bool) -> Checked<()> {
    if let Some(file) = scenario.manifests.first().or(scenario.images.first()) {
        return refuse(
            file.line,
            "nothing is installed in an existing cluster; deploy first, and remove `manifests` and `images`",
        );
    }
    if scenario.namespaces.is_empty() {
        return refuse(1, "name the namespaces whose pods may be disrupted, as in `namespaces: [shop]`");
    }
    for load in &scenario.load {
        let problem = match &load.probe {
            _ if load.from.is_some() => "with --kubeconfig requests come from this machine; remove `from`",
            Probe::Tcp(to) if to.service("").is_some() => {
                "this machine cannot connect to a Service by name; use its external address, or an http or exec load"
            }
            Probe::Http(http) if http.to.service("").is_some() && !http.is_plain_get() => {
                "the API's proxy to a Service takes only a GET without headers here; use its external address"
            }
            Probe::ApiWrites { each_member: true } => "a kubeconfig names one server; use `apiWrites: failover`",
            _ => continue,
        };
        return refuse(load.line, problem);
    }
    if let Some(at) = scenario.expect.iter().find(|at| at.value == Expectation::OneLeaderPerTerm) {
        return refuse(
            at.line,
            "oneLeaderPerTerm needs every member's own view, which a kubeconfig does not give; remove it",
        );
    }
    faults(&scenario.faults).into_iter().try_for_each(|fault| check_api_fault(fault, allow_cluster_faults))
}

fn check_api_fault(fault: &Fault, allow_cluster_faults: bool) -> Checked<()> {
    match fault.action {
        Action::Kill | Action::Stop | Action::Isolate if fault.target.selector().is_some() => Ok(()),
        Action::Drain | Action::MoveLeader if allow_cluster_faults => Ok(()),
        Action::Drain | Action::MoveLeader => {
            refuse(fault.line, format!("`{fault}` affects the whole cluster; permit it with --allow-cluster-faults"))
        }
        _ => refuse(
            fault.line,
            format!(
                "the API cannot cause `{fault}`; with --kubeconfig, kill, stop or isolate pods, drain, or moveLeader"
            ),
        ),
    }
}
