//! A trial is a selection of the user's steps with one fault. This module lists the trials, and writes each as a scenario.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::spec::operator::{ApiFault, ApiFaultKind};
use crate::spec::task::{Task, Work};
use crate::trace::Write;

/// Steps are named by their indexes in the user's scenario.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Trial {
    pub(super) steps: Vec<usize>,
    /// Each with the steps during which it is active. Only a run that trials share has several.
    pub(super) faults: Vec<(ApiFault, RangeInclusive<usize>)>,
    /// A last step, which detects the finding.
    pub(super) assertion: Option<String>,
}

/// What a line of a trial's scenario holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    Step(usize),
    Fault,
    Assertion,
}

impl Trial {
    pub(super) fn clean(tasks: &[&Task]) -> Self {
        Self { steps: (0..tasks.len()).collect(), faults: Vec::new(), assertion: None }
    }

    /// The same in every run, unlike the limit of a stall.
    pub(super) fn name(&self) -> String {
        self.faults.first().map_or_default(|(fault, window)| {
            format!(
                "{} during steps {} to {}",
                ApiFault { limit: None, ..fault.clone() },
                window.start() + 1,
                window.end() + 1
            )
        })
    }

    pub(super) fn without_fault(&self) -> Self {
        Self { faults: Vec::new(), ..self.clone() }
    }

    pub(super) fn retaining(&self, keeps: impl Fn(usize) -> bool) -> Self {
        Self { steps: self.steps.iter().copied().filter(|step| keeps(*step)).collect(), ..self.clone() }
    }

    pub(super) fn faulted_steps(&self) -> Vec<usize> {
        self.steps.iter().copied().filter(|step| self.fault_during(*step).is_some()).collect()
    }

    pub(super) fn fault_during(&self, step: usize) -> Option<&(ApiFault, RangeInclusive<usize>)> {
        self.faults.iter().find(|(_, window)| window.contains(&step))
    }

    /// The scenario, which begins with the lines of `head`, and what its lines hold.
    pub(super) fn render(&self, head: &[String], tasks: &[&Task]) -> (String, BTreeMap<usize, Position>) {
        let mut lines = [head, &["steps:".to_owned()]].concat();
        let mut positions = BTreeMap::new();

        for step in &self.steps {
            let active = self.fault_during(*step);
            if let Some((fault, window)) = active
                && self.steps.iter().find(|it| window.contains(it)) == Some(step)
            {
                positions.insert(lines.len() + 1, Position::Fault);
                lines.extend([format!("- {fault}"), "  during:".to_owned()]);
            }
            lines.push(format!("{}- {}", if active.is_some() { "  " } else { "" }, tasks[*step].source));
            positions.insert(lines.len(), Position::Step(*step));
        }
        if let Some(assertion) = &self.assertion {
            lines.push(format!("- {assertion}"));
            positions.insert(lines.len(), Position::Assertion);
        }

        (lines.join("\n") + "\n", positions)
    }
}

/// Each step that changes something, together with the `expect` steps that follow it.
pub(super) fn stages(tasks: &[&Task]) -> Vec<RangeInclusive<usize>> {
    let indexes: Vec<usize> = (0..tasks.len()).collect();
    indexes.chunk_by(|_, next| tasks[*next].is_expectation()).map(|stage| stage[0]..=stage[stage.len() - 1]).collect()
}

/// Every fault at every write of a clean run, whose `writes` are given by step. A budget may not cover them all, so the
/// likeliest come first, and a fault is tried on each kind of write before it is repeated.
pub(super) fn candidates(tasks: &[&Task], writes: &[Vec<Write>], stall_limit: Duration) -> Vec<Trial> {
    let fault = |kind: ApiFaultKind| ApiFault {
        line: 0,
        kind,
        at_write: None,
        to: None,
        watches: None,
        limit: kind.stalls().then_some(stall_limit),
    };
    // Once events are withheld, after the step `trigger`, the operator cannot meet an expectation.
    let trial = |fault: ApiFault, window: RangeInclusive<usize>, trigger: usize| {
        let is_unmet =
            |step| fault.kind.stalls() && step > trigger && window.contains(&step) && tasks[step].is_expectation();
        let kept = Trial::clean(tasks).retaining(|step| !is_unmet(step));
        Trial { faults: vec![(fault, window)], ..kept }
    };

    let stages = stages(tasks);
    let mut repeats = BTreeMap::new();
    let mut ranked = Vec::new();
    for (index, stage) in stages.iter().enumerate() {
        let first = *stage.start();
        let next = stages.get(index + 1);
        // A command may check the operator's work, which cannot be done while its events are withheld.
        let skipped_change = next.map(|next| *next.start()).filter(|step| !matches!(tasks[*step].work, Work::Run(_)));
        if let Some(end) = skipped_change {
            ranked.push(((0, ApiFaultKind::Relist), trial(fault(ApiFaultKind::Relist), first..=end, first)));
        }

        // Writes are counted by resource, since concurrent controllers interleave theirs differently in each run.
        let mut counts = BTreeMap::new();
        for (step, write) in stage.clone().flat_map(|step| writes[step].iter().map(move |write| (step, write))) {
            let number = *counts.entry(&write.resource).and_modify(|count| *count += 1).or_insert(1);
            let repeat = *repeats.entry(write).and_modify(|count| *count += 1).or_insert(0);

            for kind in ApiFaultKind::ALL {
                let mut ends = match kind {
                    ApiFaultKind::Conflict if !matches!(write.verb.as_str(), "update" | "patch") => Vec::new(),
                    ApiFaultKind::StallWatches => vec![step],
                    ApiFaultKind::Relist => vec![skipped_change.unwrap_or(step)],
                    ApiFaultKind::StaleReads => vec![*next.unwrap_or(stage).end(), tasks.len() - 1],
                    _ => vec![*stage.end()],
                };
                ends.dedup();

                let watches = (kind == ApiFaultKind::StallWatches).then(|| write.resource.clone());
                let fault =
                    ApiFault { at_write: Some(number), to: Some(write.resource.clone()), watches, ..fault(kind) };
                let rank = (repeat + penalty(kind, write), kind);
                ranked.extend(ends.into_iter().map(|end| (rank, trial(fault.clone(), first..=end, step))));
            }
        }
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, trial)| trial).collect()
}

/// Crashes and replayed deletions expose the most. Client libraries handle a 429 or a broken watch by themselves.
fn penalty(kind: ApiFaultKind, write: &Write) -> usize {
    match kind {
        ApiFaultKind::KillOperator => 0,
        ApiFaultKind::StaleReads if write.verb.starts_with("delete") => 0,
        ApiFaultKind::Throttle | ApiFaultKind::BreakWatches => 4,
        _ => 2,
    }
}
