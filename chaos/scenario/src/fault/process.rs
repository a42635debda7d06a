//! Machines that are killed, stopped, paused or upgraded.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_lab::await_until::await_uninterrupted;
use quorate_lab::disk::power::{self, Unpowered};
use quorate_lab::interrupt;

use super::{Injection, VERIFY_PERIOD, drain, freeze, lasting_pods, on_each, settle};
use crate::spec::step::Action;
use crate::spec::topology::Role;
use crate::testbed::Testbed;

pub(super) const SIGNAL_DEADLINE: Duration = Duration::from_secs(10);
/// Before a restarted node sends load again: it is Ready a moment before it has its routes to other nodes' pods.
const NODE_WARM_UP: Duration = Duration::from_secs(1);

/// Fails if a machine of the target is up again.
type Verify<'a> = &'a dyn Fn() -> Result<()>;

pub(super) fn take_down(injection: &Injection<'_>) -> Result<String> {
    let testbed = injection.world.testbed()?;
    let target = injection.resolve(&injection.fault.target)?;
    let mut machines = target.clone();
    // What a parallel fault has taken down is that fault's to bring back.
    machines.retain(|index| !testbed.machines[*index].set_down(true));
    let _avoided: Vec<_> = machines.iter().map(|index| testbed.machines[*index].avoid()).collect();
    let verify = || match target.iter().find(|index| !testbed.machines[**index].is_down()) {
        Some(index) => bail!("a parallel fault has brought {} back", testbed.machines[*index].name),
        None => Ok(()),
    };
    let outcome = match injection.fault.action {
        _ if machines.is_empty() => bail!("{} is down already", injection.fault.target),
        Action::Pause => pause(injection, testbed, &machines, &verify),
        action => {
            let evidence = if action == Action::Kill {
                crash(injection, testbed, &machines, &verify)
            } else {
                stop(injection, testbed, &machines, &verify)
            };
            restart(injection, testbed, &machines).and(evidence)
        }
    };
    for index in machines {
        testbed.machines[index].set_down(false);
    }
    outcome
}

fn processes(testbed: &Testbed, machines: &[usize]) -> Result<Vec<i32>> {
    machines.iter().try_for_each(|index| testbed.machines[*index].pid().map(drop))?;
    Ok(machines.iter().map(|index| testbed.processes(*index)).collect::<Result<Vec<_>>>()?.concat())
}

/// A machine that loses power falls silent, its containers die, and its disks keep only what was synced.
fn crash(injection: &Injection<'_>, testbed: &Testbed, machines: &[usize], verify: Verify<'_>) -> Result<String> {
    let silenced = if injection.fault.cuts_power() { machines } else { &[] };
    let victims = processes(testbed, machines)?;
    injection.begin(testbed.topology.names(machines));
    on_each(silenced, |index| testbed.machines[*index].set_silent(true))?;

    // Stopped first, so that no process sees its disk fail.
    signal(&victims, Signal::SIGSTOP);
    let disks = silenced.iter().flat_map(|index| testbed.machines[*index].disks.volatile());
    let unpowered: Vec<_> = disks.map(power::cut).collect();
    signal(&victims, Signal::SIGKILL);

    let killed = machines.iter().try_for_each(|index| testbed.machines[*index].kill()).and_then(|()| {
        // A process may have forked since it was listed.
        await_uninterrupted("every process to die", SIGNAL_DEADLINE, || {
            let left = machines.iter().map(|index| testbed.processes(*index)).collect::<Result<Vec<_>>>()?.concat();
            signal(&left, Signal::SIGKILL);
            Ok(left.iter().all(|pid| state(*pid).is_none_or(|state| state == 'Z')).then_some(()))
        })
    });

    let dropped = if unpowered.is_empty() { "" } else { "; unsynced writes were dropped" };
    let restored: Vec<_> = unpowered.into_iter().map(|disk| disk.and_then(Unpowered::restore)).collect();
    let held = injection.hold_verified(VERIFY_PERIOD, verify);
    on_each(silenced, |index| testbed.machines[*index].set_silent(false))?;

    [killed, held].into_iter().chain(restored).collect::<Result<()>>()?;
    Ok(format!("processes that died of SIGKILL: {}{dropped}", victims.len()))
}

fn stop(injection: &Injection<'_>, testbed: &Testbed, machines: &[usize], verify: Verify<'_>) -> Result<String> {
    injection.begin(testbed.topology.names(machines));
    let stopped = shut_down(testbed, machines);
    let held = injection.hold_verified(VERIFY_PERIOD, verify);
    stopped.and(held).map(|()| "exited with status 0 after SIGTERM".to_owned())
}

/// Nodes first: they remove their pods through the API.
fn shut_down(testbed: &Testbed, machines: &[usize]) -> Result<()> {
    for role in [Role::Node, Role::Member, Role::Host] {
        let own: Vec<usize> =
            machines.iter().copied().filter(|index| testbed.topology.machines[*index].role == role).collect();
        on_each(&own, |index| {
            let status = testbed.machines[*index].stop()?;
            ensure!(status.success(), "{} exited with {status} after SIGTERM", testbed.machines[*index].name);
            Ok(())
        })?;
    }
    Ok(())
}

fn restart(injection: &Injection<'_>, testbed: &Testbed, machines: &[usize]) -> Result<()> {
    if interrupt::check().is_err() {
        return Ok(());
    }
    machines
        .iter()
        .filter(|index| !testbed.machines[**index].is_running())
        .try_for_each(|index| testbed.launch(*index))?;
    let ready = machines.iter().try_for_each(|index| testbed.await_ready(*index, injection.world.apis));
    ready.context("it did not come back")?;
    if machines.iter().any(|index| testbed.topology.machines[*index].role == Role::Node) {
        injection.world.sleep(NODE_WARM_UP);
    }
    Ok(())
}

fn pause(injection: &Injection<'_>, testbed: &Testbed, machines: &[usize], verify: Verify<'_>) -> Result<String> {
    let victims = processes(testbed, machines)?;
    injection.begin(testbed.topology.names(machines));
    freeze::hold(injection, || verify().map(|()| victims.clone()))
}

pub(super) fn signal(processes: &[i32], signal: Signal) {
    for pid in processes {
        let _already_gone = kill(Pid::from_raw(*pid), signal);
    }
}

/// The letter that `ps` shows; none for a process that is gone.
fn state(pid: i32) -> Option<char> {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?.rsplit_once(") ")?.1.chars().next()
}

/// As in `docs/operations/upgrading.md`: members one at a time and the leader last, then the nodes, each drained first.
pub(super) fn upgrade(injection: &Injection<'_>) -> Result<String> {
    let (world, testbed) = (injection.world, injection.world.testbed()?);
    let mut machines = injection.resolve(&injection.fault.target)?;
    let leaders =
        (0..world.apis.len()).map(|cluster| testbed.leader(cluster, world.apis)).collect::<Result<Vec<_>>>()?;
    machines.sort_by_key(|index| (testbed.topology.machines[*index].role == Role::Node, leaders.contains(index)));
    let (last, others) = machines.split_last().context("no machine")?;
    let pods = lasting_pods(world);
    // Each machine is a band of its own in the report, with its own failover time.
    for index in others {
        let evidence = upgrade_one(injection, testbed, *index)?;
        injection.conclude(Ok(evidence));
        settle(world, pods).context("the upgrade was abandoned")?;
        ensure!(!world.is_halted(), "the upgrade was abandoned");
    }
    upgrade_one(injection, testbed, *last)
}

fn upgrade_one(injection: &Injection<'_>, testbed: &Testbed, index: usize) -> Result<String> {
    let (machine, spec) = (&testbed.machines[index], &testbed.topology.machines[index]);
    let binary = testbed.programs.upgrade_to.as_ref().context("no --upgrade-to")?;
    let _avoided = machine.avoid();
    injection.begin(vec![machine.name.clone()]);
    if spec.role == Role::Node && testbed.is_copy() {
        let (nodes, pods) = (machine.nodes.lock().clone(), lasting_pods(injection.world));
        for node in &nodes {
            drain::while_drained(injection.world, &[(spec.cluster, node.clone())], || Ok(()))?;
            settle(injection.world, pods).with_context(|| format!("after the drain of {node}"))?;
        }
        return Ok(format!("simulated nodes that were drained in turn: {}", nodes.len()));
    }
    let replace = || {
        ensure!(!machine.set_down(true), "{} is down already", machine.name);
        let stopped = shut_down(testbed, &[index]);
        machine.binary.lock().clone_from(binary);
        let restarted = restart(injection, testbed, &[index]);
        machine.set_down(false);
        stopped.and(restarted)
    };
    match spec.role {
        Role::Member | Role::Host => replace()?,
        Role::Node => drain::while_drained(injection.world, &[(spec.cluster, spec.name.clone())], replace).map(drop)?,
    }
    let running = std::fs::read_link(format!("/proc/{}/exe", machine.pid()?))?;
    ensure!(running == *binary, "{} runs {}", machine.name, running.display());
    Ok(format!("{} is ready and runs {}", machine.name, binary.display()))
}
