//! Failover times: from a fault, or from its healing, until a load's requests are good again.

use serde::Serialize;

use crate::recording::{LoadRecord, Recording, Request};

/// Events this close together, such as the starts of parallel faults, share their failures.
const SAME_MOMENT: f64 = 1.0;

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Failover {
    pub(crate) load: String,
    pub(crate) event: String,
    pub(crate) at: f64,
    /// Until the first good answer to a request that began after the last failed one; none if there was none.
    pub(crate) seconds: Option<f64>,
    pub(crate) last_failure: Option<Request>,
}

/// One for each load and fault, and one for each healing that made requests fail. In the order of time.
pub(crate) fn measure(recording: &Recording) -> Vec<Failover> {
    let mut events = Vec::new();
    for (index, fault) in recording.faults.iter().enumerate() {
        events.push((fault.start, format!("fault {} ({})", index + 1, fault.title), true));
        if fault.end > fault.start + SAME_MOMENT {
            events.push((fault.end, format!("the end of fault {}", index + 1), false));
        }
    }
    events.sort_by(|one, other| one.0.total_cmp(&other.0));
    let mut failovers = Vec::new();
    for (at, event, is_start) in &events {
        let until =
            events.iter().map(|(time, ..)| *time).find(|time| *time > at + SAME_MOMENT).unwrap_or(f64::INFINITY);
        // A request that is in flight when the next fault begins has not failed because of the healing before it.
        let next_fault = events.iter().find(|(time, _, begins)| *begins && !*is_start && *time >= until);
        let failed_before = next_fault.map_or(f64::INFINITY, |(time, ..)| *time);

        let each = recording.loads.iter().map(|load| after(load, event, *at, until, failed_before));
        failovers.extend(each.filter(|failover| *is_start || failover.last_failure.is_some()));
    }
    failovers
}

/// Failures before `until` are this event's; the recovery from them may come later.
fn after(load: &LoadRecord, event: &str, at: f64, until: f64, failed_before: f64) -> Failover {
    let requests = &load.requests[load.requests.partition_point(|request| request.start < at)..];
    let own = &requests[..requests.partition_point(|request| request.start < until)];
    let last_failure =
        own.iter().rposition(|request| request.error.is_some() && request.start + request.latency < failed_before);
    let good = requests[last_failure.unwrap_or(0)..].iter().find(|request| request.error.is_none());
    Failover {
        load: load.name.clone(),
        event: event.to_owned(),
        at,
        seconds: good.map(|request| request.start + request.latency - at),
        last_failure: last_failure.map(|index| own[index].clone()),
    }
}
