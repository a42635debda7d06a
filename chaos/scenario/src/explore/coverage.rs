//! Which trials a run takes on, and the verdict on how many of all have run.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};

use super::journal::Results;
use super::trial::Trial;
use crate::verdict::{Kind, Skipped, Verdict};

/// One of the shares into which `--part` divides the trials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Part {
    number: u16,
    of: u16,
}

impl Part {
    /// By the trial's name, not its rank: the clean runs of two jobs may differ in a write.
    pub(super) fn has(self, trial: &Trial) -> bool {
        let digest = Sha256::digest(trial.name());
        u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]) % u32::from(self.of) + 1
            == u32::from(self.number)
    }

    pub(super) fn journal(self) -> String {
        if self.of == 1 {
            "progress.jsonl".to_owned()
        } else {
            format!("progress-{}-of-{}.jsonl", self.number, self.of)
        }
    }
}

impl FromStr for Part {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = || {
            let (number, of) = text.split_once('/')?;
            Some(Self { number: number.trim().parse().ok()?, of: of.trim().parse().ok()? })
        };
        read().filter(|part| (1..=part.of).contains(&part.number)).ok_or("the parts of three are 1/3, 2/3 and 3/3")
    }
}

impl fmt::Display for Part {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.number, self.of)
    }
}

/// `trials` are those of all parts.
pub(super) fn verdict(trials: &[Trial], part: Part, results: &Results) -> Verdict {
    let outcomes: Vec<bool> = trials.iter().filter_map(|trial| results.trials.get(&trial.name()).copied()).collect();
    let effective = outcomes.iter().filter(|took_effect| **took_effect).count();
    let own = trials.iter().filter(|trial| part.has(trial)).count();

    let mut notes =
        vec![format!("{} of {} trials ran, and the fault took effect in {effective}", outcomes.len(), trials.len())];
    notes.extend((part.of > 1).then(|| format!("part {part} has {own} of them")));
    if outcomes.len() < own {
        notes.push("go on with --continue, or raise --budget".to_owned());
    } else if part.of > 1 {
        notes.push("this part is complete".to_owned());
    }
    let is_useless = effective == 0 && !outcomes.is_empty();
    notes.extend(is_useless.then(|| "a run in which no fault takes effect fails".to_owned()));
    notes.extend(results.notes.iter().cloned());

    let verdict = Verdict::new(Kind::Expectation, "faults are explored".to_owned(), effective > 0, notes.join("; "));
    if outcomes.len() < trials.len() && !is_useless { verdict.skip(Skipped::Incomplete) } else { verdict }
}
