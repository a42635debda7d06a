//! A plan: moves in waves, and what it leaves undone.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::cluster::{Budget, Facts, owner_of};
use crate::pod::{PodInfo, PodKey};

/// Pods that are named as not moved.
const SHOWN: usize = 20;

#[derive(Clone, Debug)]
pub(super) struct Move {
    /// On the node that it leaves.
    pub(super) pod: PodInfo,
    pub(super) to: String,
    pub(super) reason: String,
    /// The disruption budget that it spends.
    pub(super) budget: Option<PodKey>,
    /// Whether the move is complete only once the replacement is ready.
    pub(super) awaits_ready: bool,
}

impl Move {
    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.pod.key.0, self.pod.key.1)
    }
}

/// `Display` gives the text of `quorate reschedule`.
#[derive(Debug, Default)]
pub struct Plan {
    pub(super) waves: Vec<Vec<Move>>,
    /// Pods that a goal would have moved, and why they stay.
    pub(super) skipped: BTreeMap<PodKey, String>,
    /// Goals that the moves do not reach.
    pub(super) unmet: Vec<String>,
    /// Budgets that allow nothing and have kept a pod from moving.
    pub(super) blocking: BTreeMap<PodKey, Budget>,
}

impl Plan {
    pub(crate) fn moves(&self) -> usize {
        self.waves.iter().map(Vec::len).sum()
    }

    /// Whether the moves reach every goal that names a node, a pod or a shape.
    pub fn is_complete(&self) -> bool {
        self.unmet.is_empty()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.waves.is_empty() {
            writeln!(f, "No moves.")?;
        }
        for (at, wave) in self.waves.iter().enumerate() {
            writeln!(f, "Wave {}:", at + 1)?;
            for own in wave {
                writeln!(f, "  {}: {} -> {} ({})", own.name(), own.pod.node_name, own.to, own.reason)?;
            }
        }
        if !self.skipped.is_empty() {
            writeln!(f, "Not moved:")?;
        }
        for ((namespace, name), why) in self.skipped.iter().take(SHOWN) {
            writeln!(f, "  {namespace}/{name}: {why}")?;
        }
        if self.skipped.len() > SHOWN {
            writeln!(f, "  and {} more", self.skipped.len() - SHOWN)?;
        }
        self.unmet.iter().try_for_each(|goal| writeln!(f, "Not reached: {goal}"))
    }
}

/// Cuts the moves, in their order, into waves whose moves do not depend on each other.
pub(super) fn waves(moves: Vec<Move>, size: usize, facts: &Facts) -> Vec<Vec<Move>> {
    let mut waves: Vec<Vec<Move>> = Vec::new();
    for next in moves {
        match waves.last_mut().filter(|wave| wave.len() < size && can_join(wave, &next, facts)) {
            Some(wave) => wave.push(next),
            None => waves.push(vec![next]),
        }
    }
    waves
}

fn can_join(wave: &[Move], next: &Move, facts: &Facts) -> bool {
    // A target is reserved while the wave's pods still stand, so it cannot count on the room that they free.
    let sources: BTreeSet<&String> = wave.iter().map(|own| &own.pod.node_name).collect();
    let spent = wave.iter().filter(|own| own.budget == next.budget).count();
    let allowed = next.budget.as_ref().and_then(|key| facts.budgets.get(key)).map_or(i64::MAX, |budget| budget.allowed);
    // Where such a pod fits depends on its siblings, whose replacements would come in any order.
    let pod = &next.pod;
    let minds_siblings = !pod.affinity.required.is_empty()
        || !pod.affinity.required_anti.is_empty()
        || pod.spread.iter().any(|own| own.hard);
    let has_sibling = || wave.iter().any(|own| owner_of(&own.pod) == owner_of(pod));
    !sources.contains(&next.to)
        && i64::try_from(spent).is_ok_and(|spent| spent < allowed)
        && !(minds_siblings && has_sibling())
}
