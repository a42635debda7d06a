//! The recent past of the quorum, kept here so that a page that opens after a failover still shows it. Pure.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

use crate::quorum::View;

/// One sample a second.
const SAMPLES_MAX: usize = 120;
const CHANGES_MAX: usize = 50;

#[derive(Default, Serialize)]
pub(crate) struct Timeline {
    samples: VecDeque<Sample>,
    /// Newest first.
    changes: VecDeque<Change>,
    #[serde(skip)]
    last: Option<(u64, BTreeMap<String, &'static str>)>,
}

#[derive(Serialize)]
struct Sample {
    second: i64,
    revision: u64,
    states: BTreeMap<String, &'static str>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Change {
    /// Milliseconds since 1970.
    time: i64,
    member: String,
    state: &'static str,
    term: u64,
}

impl Timeline {
    /// Whether anything was added.
    pub(crate) fn observe(&mut self, view: &View, time: i64) -> bool {
        let states: BTreeMap<_, _> = view.members.iter().map(|member| (member.name.clone(), member.state)).collect();
        let mut is_changed = false;
        if let Some((term, before)) = self.last.replace((view.term, states.clone())) {
            for (member, &state) in &states {
                if before.get(member) != Some(&state) || (state == "leader" && term != view.term) {
                    self.changes.push_front(Change { time, member: member.clone(), state, term: view.term });
                    is_changed = true;
                }
            }
            self.changes.truncate(CHANGES_MAX);
        }
        let second = time / 1000;
        if self.samples.back().is_none_or(|last| last.second != second) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(Sample { second, revision: view.revision, states });
            is_changed = true;
        }
        is_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::Member;

    fn view(term: u64, state: &'static str) -> View {
        View { term, members: vec![Member { name: "a".to_owned(), state, ..Member::default() }], ..View::default() }
    }

    #[test]
    fn changes_of_state_and_reelections_are_recorded_within_bounds() {
        let mut timeline = Timeline::default();
        assert!(timeline.observe(&view(1, "leader"), 0));
        assert!(!timeline.observe(&view(1, "leader"), 50));
        assert!(timeline.observe(&view(2, "leader"), 100) && timeline.observe(&view(2, "dead"), 150));
        let change = |time, state| Change { time, member: "a".to_owned(), state, term: 2 };
        assert_eq!(timeline.changes, [change(150, "dead"), change(100, "leader")]);
        for second in 1..1000_u32 {
            timeline.observe(&view(second.into(), "leader"), i64::from(second) * 1000);
        }
        assert_eq!((timeline.samples.len(), timeline.changes.len()), (SAMPLES_MAX, CHANGES_MAX));
    }
}
