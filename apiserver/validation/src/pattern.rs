//! The keyword `pattern`. Matching never backtracks: its worst case is the text's length times the pattern's size, and both
//! that product and the sum of sizes in a schema are bounded.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use quorate_api::structural::Structural;
use quorate_cel::{Pattern, Search};

use crate::work::Work;

/// Of all different patterns of a schema: some thousand of the usual ones.
const MAX_TOTAL_SIZE: usize = 500_000;
/// What even the smallest takes, in the same unit.
const OVERHEAD: usize = 100;
/// How much faster a pattern is found by its text than a text is read.
const COMPARED_AT_ONCE: usize = 16;

/// Those of a schema, each compiled when a value first meets it.
#[derive(Debug, Default)]
pub(crate) struct Patterns(BTreeMap<Box<str>, OnceLock<Option<Pattern>>>);

impl Patterns {
    pub(crate) fn of(schema: &Structural) -> Self {
        let (mut all, mut waiting) = (Self::default(), vec![schema]);
        while let Some(node) = waiting.pop() {
            waiting.extend(node.children());
            if let Some(limits) = &node.limits {
                waiting.extend(limits.all_of.iter().chain(&limits.any_of).chain(&limits.one_of));
                waiting.extend(limits.not.as_deref());
                all.0.entry(limits.pattern.clone()).or_default();
            }
        }
        all
    }

    /// One that does not compile refuses everything. What is too much work is refused by `work`.
    pub(crate) fn refuses(&self, pattern: &str, text: &str, work: &Work) -> bool {
        if !work.read(pattern.len() / COMPARED_AT_ONCE) {
            return false;
        }
        let compiled = self.0.get(pattern).and_then(|cell| cell.get_or_init(|| Pattern::parse(pattern).ok()).as_ref());
        compiled.is_none_or(|it| {
            work.read(it.states.saturating_mul(text.len() + 1)) && {
                let (search, compiled) = it.search(text);
                (compiled == 0 || work.read(compiled)) && !search.is_ok_and(Search::finds_any)
            }
        })
    }
}

/// Judges the patterns of one schema, one after the other.
#[derive(Debug, Default)]
pub struct PatternCheck<'a> {
    faults: BTreeMap<&'a str, Option<String>>,
    total: usize,
}

impl<'a> PatternCheck<'a> {
    /// Beyond the one that makes them too large together, none is looked at.
    pub fn fault(&mut self, pattern: &'a str) -> Option<String> {
        if self.total > MAX_TOTAL_SIZE {
            return None;
        }
        let judge = || {
            let compiled = Pattern::parse(pattern).and_then(|it| it.check().map(|()| it.weight()));
            // A failure may have taken as long as the largest success.
            self.total += compiled.as_ref().map_or(MAX_TOTAL_SIZE / 100, |weight| weight + OVERHEAD);
            match compiled {
                Err(why) => Some(format!("must be a valid regular expression, but isn't: {why}")),
                Ok(_) => {
                    (self.total > MAX_TOTAL_SIZE).then(|| "the patterns of the schema are too large together".into())
                }
            }
        };
        self.faults.entry(pattern).or_insert_with(judge).clone()
    }
}
