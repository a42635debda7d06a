//! A hash over everything that was ever applied, one link for each entry of the log: two members whose states differ have
//! different hashes from the entry on that made them differ. It does not depend on compaction, checkpoints, or on how
//! entries are grouped into writes.

use std::collections::{BTreeMap, VecDeque};

use bincode::{Decode, Encode};

use crate::disk::{DiskError, Family, View, envelope};
use crate::model::Revision;

/// The chain begins with the entry by which the cluster reaches this level, the same on all members.
pub(crate) const FEATURE_LEVEL: u32 = 4;
/// Where family `meta` has the last link.
pub(crate) const KEY: &[u8] = b"chain";

/// Points are kept in rungs by how often two divides their index, so that they lie the denser the newer they are.
const RUNGS: usize = 32;
const POINTS_A_RUNG: usize = 128;

/// The chain after an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Point {
    pub(crate) index: u64,
    /// Of the store after the entry.
    pub(crate) revision: u64,
    pub(crate) hash: u64,
}

impl Point {
    /// The next link: the entry at `index` left the store at `revision` and wrote `effects`.
    pub(crate) fn next(self, index: u64, revision: u64, effects: Effects) -> Self {
        let hash = [index, revision, effects.0].into_iter().fold(self.hash, |hash, part| mix(hash ^ part));
        Self { index, revision, hash }
    }
}

/// Spreads each bit over all of them. Nothing is lost, so that chains that differ never meet by it.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// A hash of what an entry writes, in the order in which it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Effects(u64);

impl Effects {
    pub(crate) fn put(&mut self, family: Family, key: &[u8], value: &[u8]) {
        self.add(family, 1, u64::from(crc32c::crc32c(key)) << 32 | u64::from(crc32c::crc32c(value)));
    }

    pub(crate) fn delete(&mut self, family: Family, key: &[u8]) {
        self.add(family, 0, u64::from(crc32c::crc32c(key)) << 32);
    }

    fn add(&mut self, family: Family, change: u64, checksums: u64) {
        self.0 = mix(mix(self.0 ^ (family as u64) << 1 ^ change) ^ checksums);
    }
}

/// The last link on disk; none before the chain has begun.
pub(crate) fn load(view: &dyn View) -> Result<Option<Point>, DiskError> {
    view.get(Family::Meta, KEY)?.map(|record| envelope::open(&record)).transpose()
}

/// Links of the past to compare with those of other members: all of the latest, and ever fewer of older ones.
#[derive(Debug, Default)]
pub(crate) struct Points([VecDeque<Point>; RUNGS]);

fn rung(index: u64) -> usize {
    (index.trailing_zeros() as usize).min(RUNGS - 1)
}

impl Points {
    pub(crate) fn push(&mut self, point: Point) {
        let points = &mut self.0[rung(point.index)];
        if points.len() == POINTS_A_RUNG {
            points.pop_front();
        }
        points.push_back(point);
    }

    /// The state was replaced: what led to it is not this member's.
    pub(crate) fn restart(&mut self, at: Option<Point>) {
        *self = Self::default();
        if let Some(point) = at {
            self.push(point);
        }
    }

    pub(crate) fn get(&self, index: u64) -> Option<Point> {
        let points = &self.0[rung(index)];
        let at = points.binary_search_by_key(&index, |point| point.index).ok()?;
        points.get(at).copied()
    }

    /// A few, from the head far into the past.
    pub(crate) fn sample(&self) -> Vec<Point> {
        self.0.iter().filter_map(|points| points.back().copied()).collect()
    }

    pub(crate) fn all(&self) -> Vec<Point> {
        self.0.iter().flatten().copied().collect()
    }
}

/// What a comparison of all members found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// Members whose state is not that of most others.
    pub(crate) diverged: BTreeMap<u64, Divergence>,
    /// Some differ, and on neither side are most members.
    pub(crate) undecided: Option<Divergence>,
    /// At the newest point that all were asked for, all were equal.
    pub(crate) equal_through: Option<Revision>,
}

/// The changes after one revision and up to another made a state differ; where nobody knows any more when it was still
/// right, `after` is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Divergence {
    pub(crate) after: Revision,
    pub(crate) by: Revision,
}

impl std::fmt::Display for Divergence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.after.0, self.by.0) {
            (0, by) => write!(f, "at revision {by} or before it"),
            (after, by) if after + 1 >= by => write!(f, "at revision {by}"),
            (after, by) => write!(f, "between revision {after} and {by}"),
        }
    }
}

/// Compare the points that members gave, in a group of `size`.
pub(crate) fn compare(size: usize, points: &BTreeMap<u64, Vec<Point>>) -> Findings {
    let mut at: BTreeMap<u64, Vec<(u64, Point)>> = BTreeMap::new();
    for (member, point) in points.iter().flat_map(|(member, points)| points.iter().map(|point| (*member, *point))) {
        at.entry(point.index).or_default().push((member, point));
    }
    let mut findings = Findings::default();
    let mut right: BTreeMap<u64, Revision> = BTreeMap::new();
    let mut equal = Revision(0);
    for answers in at.values().filter(|answers| answers.len() > 1) {
        let votes = |hash: u64| answers.iter().filter(|(_, point)| point.hash == hash).count();
        let Some((_, most)) = answers.iter().max_by_key(|(_, point)| votes(point.hash)) else { continue };
        let by = Revision(most.revision);
        if votes(most.hash) == answers.len() {
            equal = by;
            findings.equal_through = (answers.len() == points.len()).then_some(by).or(findings.equal_through);
            right.extend(answers.iter().map(|(member, _)| (*member, by)));
        } else if votes(most.hash) * 2 > size {
            for (member, point) in answers {
                if point.hash == most.hash {
                    right.insert(*member, by);
                } else {
                    let after = right.get(member).copied().unwrap_or_default();
                    findings.diverged.entry(*member).or_insert(Divergence { after, by });
                }
            }
        } else {
            findings.undecided.get_or_insert(Divergence { after: equal, by });
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A chain of entries that each write their number, of which some write something else.
    fn chain(length: u64, wrong: &[u64]) -> Points {
        let mut points = Points::default();
        let mut last = Point::default();
        for index in 1..=length {
            let mut effects = Effects::default();
            effects.put(Family::Current, b"key", &(index + u64::from(wrong.contains(&index))).to_be_bytes());
            last = last.next(index, index, effects);
            points.push(last);
        }
        points
    }

    #[test]
    fn the_hash_is_frozen() {
        let mut effects = Effects::default();
        effects.put(Family::Current, b"key", b"value");
        effects.delete(Family::Expiry, b"key");
        let point = Point::default().next(7, 3, effects);
        assert_eq!(
            (effects.0, point.hash),
            (0x1b99_e64a_6598_ced7, 0x6da6_0dca_a30d_8ec3),
            "all versions must compute the same"
        );
    }

    #[test]
    fn keys_values_and_their_order_are_told_apart() {
        let effects = |parts: &[(&str, &str)]| {
            let mut effects = Effects::default();
            for (key, value) in parts {
                effects.put(Family::Current, key.as_bytes(), value.as_bytes());
            }
            effects
        };
        assert_ne!(effects(&[("a", "bc")]), effects(&[("ab", "c")]));
        assert_ne!(effects(&[("a", "b")]), effects(&[("b", "a")]));
        assert_ne!(effects(&[("a", "x"), ("b", "x")]), effects(&[("b", "x"), ("a", "x")]));
        let mut deleted = Effects::default();
        deleted.delete(Family::Current, b"a");
        assert_ne!(deleted, effects(&[("a", "")]));
    }

    #[test]
    fn points_are_bounded_and_lie_denser_near_the_head() {
        let points = chain(100_000, &[]);
        let mut kept: Vec<u64> = points.all().iter().map(|point| point.index).collect();
        kept.sort_unstable();
        assert!(kept.len() <= RUNGS * POINTS_A_RUNG);
        assert_eq!(kept[kept.len() - 200..], (99_801..=100_000).collect::<Vec<_>>());
        for pair in kept.windows(2) {
            let (gap, age) = (pair[1] - pair[0], 100_000 - pair[0]);
            assert!(gap <= 1 + age / (POINTS_A_RUNG as u64 / 2), "{pair:?}");
        }
        assert!(kept.iter().all(|index| points.get(*index).is_some_and(|point| point.index == *index)));
        assert!(points.get(100_001).is_none() && points.get(50_001).is_none());
    }

    proptest! {
        #[test]
        fn whoever_differs_from_most_is_named_with_the_revision(length in 2u64..4000, at in 1u64..4000, who in 0u64..3) {
            let wrong = [at.min(length)];
            let at = wrong[0];
            let points: BTreeMap<u64, Vec<Point>> =
                (0..3).map(|member| (member, chain(length, if member == who { &wrong } else { &[][..] }).all())).collect();
            let found = compare(3, &points);
            prop_assert_eq!(found.diverged.keys().copied().collect::<Vec<_>>(), [who]);
            let Divergence { after, by } = found.diverged[&who];
            prop_assert!(after.0 < at && at <= by.0, "{}..={} does not hold {}", after.0, by.0, at);
            prop_assert!(by.0 - after.0 <= 1 + (length - after.0) / (POINTS_A_RUNG as u64 / 2));
        }
    }

    #[test]
    fn without_most_members_on_one_side_nobody_is_named() {
        let two = |wrong: &[u64]| BTreeMap::from([(1, chain(9, &[]).all()), (2, chain(9, wrong).all())]);
        let undecided = Some(Divergence { after: Revision(4), by: Revision(5) });
        assert_eq!(
            compare(3, &two(&[5])),
            Findings { undecided, equal_through: Some(Revision(4)), ..Findings::default() }
        );
        assert_eq!(compare(3, &two(&[])), Findings { equal_through: Some(Revision(9)), ..Findings::default() });
        assert_eq!(compare(1, &BTreeMap::from([(1, chain(9, &[]).all())])), Findings::default());
    }

    #[test]
    fn revisions_are_told_as_narrow_as_they_are_known() {
        let told = |after, by| Divergence { after: Revision(after), by: Revision(by) }.to_string();
        assert_eq!(told(0, 9), "at revision 9 or before it");
        assert_eq!(told(8, 9), "at revision 9");
        assert_eq!(told(5, 9), "between revision 5 and 9");
    }
}
