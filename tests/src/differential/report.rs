//! What a run found: a line per subject, and the unexplained differences in groups, so that one fault shows once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use anyhow::{Result, ensure};
use regex::Regex;

use super::difference::{Difference, NOTHING};
use super::known::Known;
use super::normal::pattern;
use quorate_env::answer;

const SHOWN_CHARACTERS: usize = 330;
/// Of a long text that both values begin with.
const SHOWN_IN_COMMON: usize = 110;
const SHOWN_SUBJECTS: usize = 6;

/// Requests, by the worst of their differences.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Tally {
    pub(super) requests: usize,
    pub(super) known: usize,
    pub(super) unexplained: usize,
}

/// Differences that look alike, shown by the first.
struct Group {
    number: usize,
    case: String,
    first: Difference,
    times: usize,
    subjects: BTreeSet<String>,
}

pub(super) struct Report {
    /// With how many differences each has explained.
    pub(super) known: Vec<(Known, usize)>,
    pub(super) tallies: BTreeMap<String, Tally>,
    groups: BTreeMap<String, Group>,
    faults: BTreeSet<String>,
}

impl Report {
    pub(super) fn new(known: Vec<Known>) -> Self {
        let known = known.into_iter().map(|known| (known, 0)).collect();
        Self { known, tallies: BTreeMap::new(), groups: BTreeMap::new(), faults: BTreeSet::new() }
    }

    /// A mistake in the tester's data.
    pub(super) fn fault(&mut self, fault: String) {
        self.faults.insert(fault);
    }

    pub(super) fn explains(&self, case: &str, found: &[Difference]) -> bool {
        found.iter().all(|difference| self.known.iter().any(|(known, _)| known.explains(case, difference)))
    }

    /// Counts one request; true if nothing is left unexplained.
    pub(super) fn record(&mut self, subject: &str, case: &str, found: Vec<Difference>) -> bool {
        let (differs, mut is_explained) = (!found.is_empty(), true);
        for first in found {
            if let Some((_, times)) = self.known.iter_mut().find(|(known, _)| known.explains(case, &first)) {
                *times += 1;
                continue;
            }
            is_explained = false;
            let new =
                Group { number: self.groups.len(), case: case.into(), first, times: 0, subjects: BTreeSet::new() };
            let group = self.groups.entry(signature(&new.first)).or_insert(new);
            group.times += 1;
            group.subjects.insert(subject.to_owned());
        }
        let tally = self.tallies.entry(subject.to_owned()).or_default();
        tally.requests += 1;
        tally.known += usize::from(differs && is_explained);
        tally.unexplained += usize::from(!is_explained);
        is_explained
    }

    pub(super) fn summarize(&self, subject: &str) -> Result<()> {
        if let Some(Tally { requests, known, unexplained }) = self.tallies.get(subject) {
            answer::say(format_args!(
                "{subject:<56} {requests:>5} requests {known:>4} known {unexplained:>4} unexplained"
            ))?;
        }
        Ok(())
    }

    /// Only a complete run can tell that a known difference is gone.
    pub(super) fn conclude(mut self, is_complete: bool) -> Result<()> {
        let mut groups: Vec<&Group> = self.groups.values().collect();
        groups.sort_by_key(|group| group.number);
        let mut last_case = "";
        for group in &groups {
            if group.case != last_case {
                answer::say(format_args!("\n{}", shown(&group.case, 0)))?;
                last_case = &group.case;
            }
            answer::say(group.describe())?;
        }
        for (known, _) in self.known.iter().filter(|(_, times)| is_complete && *times == 0) {
            self.faults.insert(format!("known.yaml: no longer differs, remove it: {}", known.what));
        }
        for fault in &self.faults {
            answer::say(format_args!("FAULT {fault}"))?;
        }
        let requests: usize = self.tallies.values().map(|tally| tally.requests).sum();
        let (differences, faults) = (groups.len(), self.faults.len());
        let total = format!("{requests} requests, {differences} unexplained differences, {faults} faults in the data");
        ensure!(requests > 0 && differences == 0 && faults == 0, total);
        Ok(answer::say(total)?)
    }
}

impl Group {
    fn describe(&self) -> String {
        let Difference { at, theirs, ours } = &self.first;
        let (theirs, ours) = (abridged(theirs), abridged(ours));
        let common = theirs.chars().zip(ours.chars()).take_while(|(a, b)| a == b).count();
        let [theirs, ours] = [theirs, ours].map(|text| shown(&text, common.saturating_sub(SHOWN_IN_COMMON)));
        let named = self.subjects.iter().take(SHOWN_SUBJECTS).filter_map(|subject| subject.rsplit('/').next());
        let spread = match self.subjects.len() {
            1 => String::new(),
            count => format!(" in {count}: {}", named.collect::<Vec<_>>().join(" ")),
        };
        format!("  {at} (×{}{spread})\n    theirs {theirs}\n    ours   {ours}", self.times)
    }
}

fn abridged(text: &str) -> String {
    static FILLER: LazyLock<Regex> = LazyLock::new(|| pattern("(xxx)x{20,}|(nnn)n{20,}"));
    FILLER.replace_all(text, "$1$2…").replace('\n', "\\n")
}

fn shown(text: &str, skipped: usize) -> String {
    let text = abridged(text);
    let mut rest = text.chars().skip(skipped);
    let part: String = rest.by_ref().take(SHOWN_CHARACTERS).collect();
    format!("{}{part}{}", if skipped > 0 { "…" } else { "" }, if rest.next().is_some() { "…" } else { "" })
}

/// A difference without what varies with the request: values, indexes, managers, the list or event around an object.
fn signature(difference: &Difference) -> String {
    static AROUND: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"/items/\d+|(/rows)?/\d+/object|/\d+|/[^/]*,(Apply|Update)[^/]*"));
    static VALUES: LazyLock<Regex> = LazyLock::new(|| {
        pattern(r#"(?s)^299 - "|\n.*|\{.*\}|[\w.]* ?\\?"[^"]*"|\[[^\] ]*\]|-?\d+|(\w+(\[\d+\])?\.){3,}"#)
    });
    let Difference { at, theirs, ours } = difference;
    let is_prose = !at.starts_with("/body/") || at.ends_with("/message");
    let [theirs, ours] =
        [theirs, ours].map(|text| if is_prose || text == NOTHING { VALUES.replace_all(text, "") } else { "".into() });
    if at.contains("/cells/") || at.contains("/columnDefinitions/") {
        return format!("{at}|{}", difference.theirs);
    }
    format!("{}|{theirs}|{ours}", AROUND.replace_all(at, ""))
}
