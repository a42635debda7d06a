//! What happened in a run. Times are seconds since the application was first seen healthy.

use std::collections::BTreeMap;

use serde::Serialize;

#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Recording {
    pub(crate) duration: f64,
    pub(crate) faults: Vec<FaultRecord>,
    /// The planned faults that never began.
    pub(crate) not_injected: Vec<PlannedFault>,
    pub(crate) loads: Vec<LoadRecord>,
    pub(crate) lanes: Vec<Lane>,
    /// By label selector: each change of the number of ready pods.
    pub(crate) ready_replicas: BTreeMap<String, Vec<(f64, usize)>>,
    /// Each member that reported itself as leader, once for each term.
    pub(crate) leaders: Vec<Leadership>,
    /// None if the run ended before the writes were read back.
    pub(crate) writes: Option<Writes>,
}

#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FaultRecord {
    pub(crate) title: String,
    pub(crate) line: usize,
    /// The members, nodes or pods that the target turned out to be.
    pub(crate) targets: Vec<String>,
    pub(crate) start: f64,
    pub(crate) end: f64,
    pub(crate) took_effect: bool,
    /// It was healed early, because the run was stopped.
    pub(crate) cut_short: bool,
    /// The evidence, or why there is none.
    pub(crate) evidence: String,
    /// Seconds from its start until the application was healthy again.
    pub(crate) recovery: Option<f64>,
    /// The application's events and log lines from that time.
    pub(crate) excerpt: Vec<String>,
    /// Only for `explore`; the evidence says it too.
    #[serde(skip)]
    pub(crate) injection_error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct PlannedFault {
    pub(crate) title: String,
    pub(crate) line: usize,
}

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct LoadRecord {
    pub(crate) name: String,
    /// In the order of their starts, once the run is over.
    pub(crate) requests: Vec<Request>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Request {
    pub(crate) start: f64,
    pub(crate) latency: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Lane {
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) states: Vec<(f64, State)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum State {
    Leader,
    Follower,
    NoLeader,
    Down,
    Ready,
    Cordoned,
    NotReady,
    /// A node without power, whatever its condition in the API.
    Killed,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Leadership {
    pub(crate) cluster: usize,
    pub(crate) term: u64,
    pub(crate) member: String,
    pub(crate) seen: f64,
}

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Writes {
    pub(crate) acknowledged: usize,
    /// How many members were asked for them.
    pub(crate) members: usize,
    pub(crate) lost: Vec<LostWrite>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct LostWrite {
    pub(crate) name: String,
    pub(crate) acknowledged: f64,
    /// Empty for a write to the application.
    pub(crate) member: String,
}

/// Appends to a series that holds only changes.
pub(crate) fn note_change<T: PartialEq>(series: &mut Vec<(f64, T)>, time: f64, value: T) {
    if series.last().is_none_or(|(_, last)| *last != value) {
        series.push((time, value));
    }
}

impl Recording {
    pub(crate) fn note_state(&mut self, name: &str, zone: &str, time: f64, state: State) {
        match self.lanes.iter_mut().find(|lane| lane.name == name) {
            Some(lane) => note_change(&mut lane.states, time, state),
            None => self.lanes.push(Lane { name: name.to_owned(), zone: zone.to_owned(), states: vec![(time, state)] }),
        }
    }

    pub(crate) fn note_not_injected(&mut self, mut planned: Vec<PlannedFault>) {
        let mut begun = BTreeMap::new();
        for FaultRecord { title, line, .. } in &self.faults {
            *begun.entry(PlannedFault { title: title.clone(), line: *line }).or_insert(0_isize) += 1;
        }

        planned.retain(|fault| {
            let left = begun.entry(fault.clone()).or_default();
            *left -= 1;
            *left < 0
        });
        self.not_injected = planned;
    }

    /// Forgets the warm-up, but for the states in which it ended.
    pub(crate) fn restart(&mut self) {
        fn keep_last<T>(series: &mut Vec<(f64, T)>) {
            *series = series.pop().map(|(_, last)| (0.0, last)).into_iter().collect();
        }
        self.lanes.iter_mut().for_each(|lane| keep_last(&mut lane.states));
        self.ready_replicas.values_mut().for_each(keep_last);
        self.loads.iter_mut().for_each(|load| load.requests.clear());
        self.leaders.clear();
    }
}
