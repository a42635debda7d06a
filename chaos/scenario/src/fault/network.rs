//! Partitions, one-way cuts, delay and loss between machines. The router counts the packets that they hit.

use anyhow::{Result, ensure};
use quorate_lab::router::Impairment;

use super::Injection;
use crate::spec::step::Action;

pub(super) fn impair(injection: &Injection<'_>) -> Result<String> {
    let (fault, testbed) = (injection.fault, injection.world.testbed()?);
    let side = injection.resolve(&fault.target)?;
    let mut peers =
        fault.peer.as_ref().map_or_else(|| Ok(testbed.topology.select(|_| true)), |peer| injection.resolve(peer))?;
    peers.retain(|peer| fault.impairs_all_links() || !side.contains(peer));
    let mut impairment = Impairment::default();
    impairment.ports.clone_from(&fault.ports);
    for (from, to) in
        side.iter().flat_map(|from| peers.iter().map(move |to| (*from, *to))).filter(|(from, to)| from != to)
    {
        let (from, to) = (testbed.machines[from].address, testbed.machines[to].address);
        impairment.links.insert((from, to));
        impairment.links.extend((fault.action != Action::Cut).then_some((to, from)));
    }
    match fault.action {
        Action::Delay { by, jitter } => (impairment.delay, impairment.jitter) = (by, jitter),
        Action::Loss(rate) => impairment.loss = rate,
        _ => impairment.loss = 1.0,
    }
    // The clients are on the larger side of a cut.
    let smaller = if side.len() <= peers.len() { &side } else { &peers };
    let is_cut = matches!(fault.action, Action::Partition | Action::Cut) && fault.ports.is_empty();
    let _avoided: Vec<_> = smaller.iter().filter(|_| is_cut).map(|index| testbed.machines[*index].avoid()).collect();
    injection.begin(testbed.topology.names(&side));
    let id = testbed.router.impair(impairment);
    injection.hold();
    let hits = testbed.router.heal(id);
    let (count, verb) = if matches!(fault.action, Action::Delay { .. }) {
        (hits.packets, "delayed")
    } else {
        (hits.dropped, "dropped")
    };
    ensure!(count > 0, "no packet was {verb}, of {} on these links; hold the fault longer", hits.packets);
    Ok(format!("{count} of {} packets were {verb}", hits.packets))
}
