//! Slows down the replacement of pods that their node rejects.
//!
//! A pod that is pinned to a node under pressure fails at once, and so does its replacement. The failed pods themselves
//! are the record of this, so the delay survives a change of leader, and deleting them ends it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::objects::Pod;

/// The delay starts at one second and doubles with each round of rejections, up to this.
const DELAY_MAX_SECONDS: i64 = 300;

/// How long the creation of pods must still wait.
pub(super) fn remaining(pods: &[Arc<Pod>], now: Timestamp) -> Option<Duration> {
    let created = |pod: &Arc<Pod>| {
        let second = pod.metadata.creation_timestamp.as_ref()?.0.as_second();
        // A pod from a clock that was ahead would hold up all replacements until that date.
        (second <= now.as_second() + DELAY_MAX_SECONDS).then_some(second)
    };
    let was_admitted = |pod: &Arc<Pod>| !pod.status.container_statuses.is_empty();
    let last_admitted = pods.iter().filter(|pod| was_admitted(pod)).filter_map(created).max();
    let rejected =
        pods.iter().filter(|pod| pod.status.phase == "Failed" && !pod.status.reason.is_empty() && !was_admitted(pod));
    // Pods of one second are one round, so that a large set does not start with the longest delay.
    let rounds: BTreeSet<i64> = rejected.filter_map(created).filter(|second| Some(*second) > last_admitted).collect();
    let doublings = u32::try_from(rounds.len().checked_sub(1)?).unwrap_or(u32::MAX);
    let delay = 2_i64.saturating_pow(doublings).min(DELAY_MAX_SECONDS);
    let left = (rounds.last()? + delay - now.as_second()).min(delay);
    u64::try_from(left).ok().filter(|left| *left > 0).map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(second: i64, status: Value) -> Arc<Pod> {
        let created = Timestamp::from_second(second).unwrap().to_string();
        Arc::new(serde_json::from_value(json!({"metadata": {"creationTimestamp": created}, "status": status})).unwrap())
    }

    #[test]
    fn a_pod_that_is_always_rejected_is_replaced_nine_times_in_five_minutes() {
        let (mut pods, mut created) = (Vec::new(), Vec::new());
        let wait = |pods: &[Arc<Pod>], second| remaining(pods, Timestamp::from_second(second).unwrap());
        for second in 0..900 {
            if wait(&pods, second).is_none() {
                pods.push(pod(second, json!({"phase": "Failed", "reason": "Evicted"})));
                created.push(second);
            }
        }
        assert_eq!(created, [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 811]);
        pods.push(pod(900, json!({"phase": "Running", "containerStatuses": [{}]})));
        assert_eq!(wait(&pods, 901), None, "a pod that was admitted ends the back-off");
        assert_eq!(wait(&[pod(90_000, json!({"phase": "Failed", "reason": "Evicted"}))], 0), None, "a wrong clock");
    }
}
