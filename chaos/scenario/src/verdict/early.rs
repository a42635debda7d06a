//! Expectations that have failed before the run is over, whatever happens from now on.

use super::failover::{self, Failover};
use super::{Counterexample, check};
use crate::recording::Recording;
use crate::spec::Scenario;
use crate::spec::expectation::Expectation;

/// The first such expectation, without its counterexample: only the whole recording gives the final one. The requests must be in the order of their starts, and
/// `recording.duration` is the present. The run is expected to last for at most `seconds_left` more.
pub(crate) fn failure(scenario: &Scenario, recording: &Recording, seconds_left: f64) -> Option<String> {
    let failovers = failover::measure(recording);
    scenario.expect.iter().map(|at| &at.value).find_map(|expectation| {
        let rate = scenario.load.iter().find(|load| Some(&*load.name) == expectation.load()).map(|load| load.rate);
        if !is_lost(expectation, recording, &failovers, rate.unwrap_or_default() * seconds_left) {
            return None;
        }
        let Counterexample(at, _) = check(expectation, recording, &failovers).err()?;
        // Without a time, nothing has been checked so far.
        at.map(|_| format!("\"{expectation}\" has failed"))
    })
}

/// Whether a failure of the check at this moment is final, even if `more` good requests follow.
#[expect(clippy::cast_precision_loss, reason = "counts of requests are far below 2^52")]
fn is_lost(expectation: &Expectation, recording: &Recording, failovers: &[Failover], more: f64) -> bool {
    let load = recording.loads.iter().find(|load| Some(load.name.as_str()) == expectation.load());
    let requests = load.map_or(&[][..], |load| &load.requests);
    let good = || requests.iter().filter(|request| request.error.is_none());
    match expectation {
        Expectation::NoAcknowledgedWriteLost | Expectation::OneLeaderPerTerm => true,
        Expectation::ReadyReplicas { always, .. } => *always,
        Expectation::Recovery { load, within } => failovers
            .iter()
            .filter(|failover| failover.load == *load)
            .any(|failover| failover.seconds.unwrap_or(recording.duration - failover.at) > within.as_secs_f64()),
        Expectation::ErrorRate { at_most, .. } => {
            (requests.len() - good().count()) as f64 > at_most * (requests.len() as f64 + more)
        }
        Expectation::Latency { percentile, at_most, .. } => {
            let slow = good().filter(|request| request.latency > at_most.as_secs_f64()).count();
            slow as f64 > (1.0 - percentile / 100.0) * (good().count() as f64 + more)
        }
    }
}
