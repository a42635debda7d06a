//! Failover times: one for each outage of a load, however many faults began or ended during it.

use serde::Serialize;

use crate::recording::{LoadRecord, Recording, Request};

/// Faults that begin this close together are one event. A load that was good for this long has recovered from one event
/// before the next.
const SAME_MOMENT: f64 = 1.0;
/// Without an event between them, two failures are of different outages only after this many seconds and good requests.
const STABLE_SECONDS: f64 = 10.0;
const STABLE_REQUESTS: usize = 20;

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

/// The start of faults, or the end of one.
struct Event {
    at: f64,
    title: String,
    is_start: bool,
}

struct Outage {
    at: f64,
    title: String,
    /// The index of its last failed request, and that of the event before this.
    last_failure: usize,
    last_event: usize,
}

/// For each load, one for each outage, and one for each fault that caused none. In the order of time.
pub(crate) fn measure(recording: &Recording) -> Vec<Failover> {
    let events = events(recording);
    let mut failovers: Vec<Failover> = recording.loads.iter().flat_map(|load| of_load(load, &events)).collect();

    failovers.sort_by(|one, other| one.at.total_cmp(&other.at));
    failovers
}

fn events(recording: &Recording) -> Vec<Event> {
    let mut events = Vec::new();
    for (fault, number) in recording.faults.iter().zip(1..) {
        events.push(Event { at: fault.start, title: format!("fault {number} ({})", fault.title), is_start: true });
        if fault.end > fault.start + SAME_MOMENT {
            events.push(Event { at: fault.end, title: format!("the end of fault {number}"), is_start: false });
        }
    }

    events.sort_by(|one, other| one.at.total_cmp(&other.at));
    events.dedup_by(|later, first| {
        let is_same = later.is_start == first.is_start && later.at <= first.at + SAME_MOMENT;
        if is_same {
            first.title = format!("{} and {}", first.title, later.title);
        }
        is_same
    });
    events
}

fn of_load(load: &LoadRecord, events: &[Event]) -> Vec<Failover> {
    let requests = &load.requests;
    let failover = |at: f64, title: &str, last_failure: Option<usize>| {
        let from = requests.partition_point(|request| request.start < at).max(last_failure.unwrap_or(0));
        let good = requests[from..].iter().find(|request| request.error.is_none());

        Failover {
            load: load.name.clone(),
            event: title.to_owned(),
            at,
            seconds: good.map(|request| request.start + request.latency - at),
            last_failure: last_failure.map(|index| requests[index].clone()),
        }
    };

    let outages = outages(requests, events);
    let is_in_outage = |at: f64| outages.iter().any(|outage| (outage.at..=events[outage.last_event].at).contains(&at));
    let harmless = events.iter().filter(|event| event.is_start && !is_in_outage(event.at));

    let of_outages = outages.iter().map(|outage| failover(outage.at, &outage.title, Some(outage.last_failure)));
    of_outages.chain(harmless.map(|event| failover(event.at, &event.title, None))).collect()
}

fn outages(requests: &[Request], events: &[Event]) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();

    for (index, failed) in requests.iter().enumerate().filter(|(_, request)| request.error.is_some()) {
        // A fault also breaks the requests that are in flight when it begins.
        let is_cause = |event: &Event| event.at <= failed.start + if event.is_start { failed.latency } else { 0.0 };
        let Some(cause) = events.iter().rposition(is_cause) else { continue };
        let event = &events[cause];

        let good = &requests[outages.last().map_or(0, |outage| outage.last_failure + 1)..index];
        let lasted = |good: &[Request]| good.first().map_or(0.0, |first| failed.start - first.start);
        let since_event = &good[good.partition_point(|request| request.start < event.at)..];
        let was_stable = since_event.len() >= STABLE_REQUESTS && lasted(since_event) >= STABLE_SECONDS;

        // A request that times out began long before the next fault, so the time up to that fault counts too.
        let had_recovered = good.first().is_some_and(|first| failed.start.max(event.at) - first.start >= SAME_MOMENT);
        let new = |at, title| Outage { at, title, last_failure: index, last_event: cause };

        match outages.last_mut() {
            _ if was_stable => outages.push(new(failed.start, format!("{}, in a separate outage", event.title))),
            Some(outage) if cause <= outage.last_event || !had_recovered => {
                outage.last_failure = index;
                outage.last_event = outage.last_event.max(cause);
            }
            _ => outages.push(new(event.at, event.title.clone())),
        }
    }

    outages
}
