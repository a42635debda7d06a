//! From steps and a seed to the steps that will run: every random choice is made here, so a seed repeats them.

use quorate_env::Random;

use crate::recording::PlannedFault;
use crate::spec::step::{Fault, Step};
use crate::yaml::{Checked, refuse};

const MAX_STEPS: usize = 10_000;

/// The result has no [`Step::Random`].
pub(crate) fn draw(steps: &[Step], seed: u64) -> Checked<Vec<Step>> {
    let mut planner = Planner { random: Random::seeded(seed), steps: 0 };
    steps.iter().map(|step| planner.draw(step)).collect()
}

/// One of `choices`, or none of none.
pub(crate) fn choose<'a, T>(choices: &'a [T], random: &Random) -> Option<&'a T> {
    choices.get(usize::try_from(random.below(choices.len().max(1) as u64)).ok()?)
}

struct Planner {
    random: Random,
    steps: usize,
}

impl Planner {
    fn draw(&mut self, step: &Step) -> Checked<Step> {
        self.steps += 1;
        Ok(match step {
            Step::Fault(fault) => Step::Fault(Box::new(Fault { seed: self.random.u64(), ..(**fault).clone() })),
            Step::Wait(_) | Step::Task(_) => step.clone(),
            Step::ApiFault(fault, steps) => {
                Step::ApiFault(fault.clone(), steps.iter().map(|step| self.draw(step)).collect::<Checked<_>>()?)
            }
            Step::Sequence(steps) => Step::Sequence(steps.iter().map(|step| self.draw(step)).collect::<Checked<_>>()?),
            Step::Parallel(steps) => Step::Parallel(steps.iter().map(|step| self.draw(step)).collect::<Checked<_>>()?),
            Step::Random { line, count, choices } => {
                let mut drawn = Vec::new();
                while let Some(choice) = choose(choices, &self.random).filter(|_| drawn.len() < *count) {
                    if self.steps > MAX_STEPS {
                        return refuse(*line, format!("this draws more than {MAX_STEPS} steps; lower `count`"));
                    }
                    drawn.push(self.draw(choice)?);
                }
                Step::Sequence(drawn)
            }
        })
    }
}

/// The faults of a drawn plan in its order, those of the API included.
pub(crate) fn faults(steps: &[Step]) -> Vec<PlannedFault> {
    let planned = steps.iter().flat_map(|step| match step {
        Step::Fault(fault) => vec![PlannedFault { title: fault.to_string(), line: fault.line }],
        Step::ApiFault(fault, steps) => {
            [vec![PlannedFault { title: fault.to_string(), line: fault.line }], faults(steps)].concat()
        }
        Step::Wait(_) | Step::Task(_) => Vec::new(),
        Step::Sequence(steps) | Step::Parallel(steps) | Step::Random { choices: steps, .. } => faults(steps),
    });
    planned.collect()
}

/// One line for each step, indented by its depth.
pub(crate) fn outline(steps: &[Step]) -> Vec<String> {
    let group = |title: &str, steps: &[Step]| {
        [title.to_owned()].into_iter().chain(outline(steps).into_iter().map(|line| format!("  {line}"))).collect()
    };
    let lines = steps.iter().flat_map(|step| match step {
        Step::Fault(fault) => vec![fault.to_string()],
        Step::Task(task) => vec![task.to_string()],
        Step::ApiFault(fault, steps) => group(&format!("{fault} during:"), steps),
        Step::Wait(duration) => vec![format!("wait {duration:?}")],
        Step::Sequence(steps) | Step::Random { choices: steps, .. } => group("in sequence:", steps),
        Step::Parallel(steps) => group("in parallel:", steps),
    });
    lines.collect()
}
