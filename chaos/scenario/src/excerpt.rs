//! The application's events and logs around a fault, for the report.

use jiff::{SignedDuration, Timestamp};
use quorate_env::Clock;
use quorate_reflector::client::{Request, escape, items, text};
use serde_json::Value;

use crate::api::Api;
use crate::world::World;

/// Of the time before the fault.
const LEAD: SignedDuration = SignedDuration::from_secs(2);
const MAX_EVENTS: usize = 50;
const MAX_PODS: usize = 8;
const LOG_LIMITS: &str = "tailLines=20&limitBytes=8192&timestamps=true";

/// For the faults that have none yet. Parallel faults share the excerpt of the first.
pub(crate) fn collect(world: &World<'_>, first_fault: usize) {
    let Some(fault) = world.recording.lock().faults.get(first_fault).cloned() else { return };
    let since = Clock::real().wall() - SignedDuration::from_secs_f64((world.now() - fault.start).max(0.0)) - LEAD;
    let mut lines = Vec::new();
    for cluster in world.workload_clusters() {
        let api = &world.apis[cluster];
        for namespace in world.scenario.namespace_names() {
            lines.extend(events(api, namespace, since));
        }
        let mut pods = world.pods.lock()[cluster].clone();
        pods.sort_by_key(|pod| !fault.targets.iter().any(|target| target.contains(text(pod, "/metadata/name"))));
        lines.extend(pods.iter().take(MAX_PODS).map_while(|pod| logs(api, pod, since)).flatten());
    }
    world.recording.lock().faults[first_fault].excerpt = lines;
}

fn events(api: &Api, namespace: &str, since: Timestamp) -> Vec<String> {
    let listed = match api.get(&format!("/api/v1/namespaces/{namespace}/events?limit=2000")) {
        Ok(listed) => listed,
        Err(failure) => return vec![format!("no events of {namespace}: {failure}")],
    };
    let line = |event: &Value| {
        let times = ["/series/lastObservedTime", "/lastTimestamp", "/eventTime"];
        let at: Timestamp =
            times.into_iter().find_map(|field| text(event, field).parse().ok()).filter(|at| *at >= since)?;
        let [kind, name, reason, message] =
            ["/involvedObject/kind", "/involvedObject/name", "/reason", "/message"].map(|field| text(event, field));
        Some(format!("{at:.0} event {kind}/{name}: {reason}: {message}"))
    };
    let mut lines: Vec<String> = items(&listed, "/items").iter().filter_map(line).collect();
    lines.sort();
    lines.truncate(MAX_EVENTS);
    lines
}

/// None if the cluster does not answer, so that no other pod is asked.
fn logs(api: &Api, pod: &Value, since: Timestamp) -> Option<Vec<String>> {
    let [namespace, name] = ["/metadata/namespace", "/metadata/name"].map(|field| text(pod, field));
    let mut lines = Vec::new();
    for status in items(pod, "/status/containerStatuses") {
        let container = text(status, "/name");
        let has_exited =
            text(status, "/lastState/terminated/finishedAt").parse().is_ok_and(|at: Timestamp| at >= since);
        for previous in [true, false].into_iter().filter(|previous| has_exited || !previous) {
            let query =
                format!("container={}&previous={previous}&sinceTime={since:.0}&{LOG_LIMITS}", escape(container));
            match api.send(
                &Request::get(&format!("/api/v1/namespaces/{namespace}/pods/{name}/log?{query}")).accepting_anything(),
            ) {
                Ok(log) => lines.extend(log.lines().map(|line| format!("{name}/{container}: {line}"))),
                Err(failure) if failure.is_outage() => return None,
                Err(failure) => lines.push(format!("{name}/{container}: no log: {failure}")),
            }
        }
    }
    Some(lines)
}
