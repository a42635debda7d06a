//! The consistent-hash ring that chooses the home clusters of a namespace.

use std::hash::{BuildHasherDefault, Hash, Hasher};

use hashring::HashRing;

use super::stable_hash;

const POINTS_PER_WEIGHT: u64 = 1024;
const WEIGHT_MAX: u32 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Point {
    position: u64,
    cluster: usize,
}

impl Hash for Point {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.position);
    }
}

/// Positions are hashes already. Passing them through keeps the ring independent of the standard library's hasher.
#[derive(Debug, Default)]
struct Position(u64);

impl Hasher for Position {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.try_into().map_or(0, u64::from_ne_bytes);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Debug)]
pub(crate) struct Ring {
    clusters: Vec<String>,
    lookup: HashRing<Point, BuildHasherDefault<Position>>,
    /// The same points in order. The crate's own walk returns points, not distinct clusters.
    points: Vec<Point>,
}

impl Ring {
    /// From names and weights.
    pub(crate) fn new(members: &[(&str, u32)]) -> Self {
        let mut points = Vec::new();
        for (cluster, (name, weight)) in members.iter().enumerate() {
            let (seed, count) = (stable_hash(&[name]), u64::from((*weight).clamp(1, WEIGHT_MAX)) * POINTS_PER_WEIGHT);
            points.extend((0..count).map(|index| Point { position: split_mix(seed, index), cluster }));
        }
        points.sort_unstable();
        points.dedup_by_key(|point| point.position);
        let mut lookup = HashRing::with_hasher(BuildHasherDefault::default());
        lookup.batch_add(points.clone());
        Self { clusters: members.iter().map(|(name, _)| (*name).to_owned()).collect(), lookup, points }
    }

    /// Every cluster once, in the order in which a walk from the key's position meets them.
    pub(crate) fn walk(&self, key: &str) -> Vec<&str> {
        let Some(first) = self.lookup.get(&stable_hash(&[key])) else { return Vec::new() };
        let (before, after) = self.points.split_at(self.points.partition_point(|point| point < first));
        let mut seen = vec![false; self.clusters.len()];
        let new = after.iter().chain(before).filter(|point| !std::mem::replace(&mut seen[point.cluster], true));
        new.take(self.clusters.len()).map(|point| self.clusters[point.cluster].as_str()).collect()
    }
}

/// The output of the SplitMix64 generator at `index`.
fn split_mix(seed: u64, index: u64) -> u64 {
    let state = seed.wrapping_add(index.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}
