//! What the clean runs showed after each step, by which a trial can tell that the operator is done without waiting for it
//! to be quiet.
//!
//! The steps of the fault and the last one get the whole wait, and so does every step of a run that confirms a finding.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::compare;
use super::runner::Run;
use super::trial::{Position, Trial};
use crate::trace::State;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Baseline {
    /// By the line of the step in the trial's scenario.
    steps: BTreeMap<usize, Expected>,
    /// Those of the clean runs. A fault may keep the operator from ever touching one, and so leak its objects.
    pub(crate) collections: BTreeMap<String, String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Expected {
    /// Of the operator during the step. One that came later would be counted as a write of the next step.
    pub(crate) writes: usize,
    states: [State; 2],
}

impl Baseline {
    pub(super) fn of(trial: &Trial, lines: &BTreeMap<usize, Position>, clean: [&Run; 2]) -> Self {
        let faulted = trial.faulted_steps();
        let expected = |(line, position): (&usize, &Position)| {
            let Position::Step(step) = *position else { return None };
            let checkpoints = clean.map(|run| &run.checkpoints[step].1);
            let writes = checkpoints[0].writes.len().max(checkpoints[1].writes.len());

            let needs_wait = faulted.contains(&step) || trial.steps.last() == Some(&step);
            (!needs_wait).then(|| (*line, Expected { writes, states: checkpoints.map(|it| it.state.clone()) }))
        };
        let last = clean.into_iter().filter_map(|run| run.checkpoints.last());
        let collections = last.flat_map(|(_, checkpoint)| checkpoint.state.collections.clone()).collect();
        Self { steps: lines.iter().filter_map(expected).collect(), collections }
    }

    pub(crate) fn after(&self, line: usize) -> Option<&Expected> {
        self.steps.get(&line)
    }
}

impl Expected {
    pub(crate) fn matches(&self, state: &State) -> bool {
        compare::differences(self.states.each_ref(), state, &[]).is_empty()
    }
}
