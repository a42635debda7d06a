//! Nearest first: which tiers of clusters get traffic. Pure.

use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    Cluster,
    Region,
    Anywhere,
}

/// The number of ready endpoints below which the next tier is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpillOver {
    /// A share of the endpoints, ready or not, of the nearest tier that has any.
    Percent(u8),
    Endpoints(usize),
}

impl Default for SpillOver {
    fn default() -> Self {
        Self::Percent(70)
    }
}

impl FromStr for SpillOver {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().filter(|percent| (1..=100).contains(percent)).map(Self::Percent),
            None => text.parse().ok().filter(|endpoints| *endpoints > 0).map(Self::Endpoints),
        };
        parsed.ok_or_else(|| {
            format!("invalid threshold {text:?}: give a share from 1% to 100%, or a number of endpoints such as 3")
        })
    }
}

/// What one export contributes to one port.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    pub tier: Tier,
    /// Endpoints that are ready and reachable.
    pub ready: usize,
    pub total: usize,
}

/// The farthest tier that gets traffic.
pub(super) fn farthest(capacities: &[Capacity], spill_over: SpillOver) -> Tier {
    let (mut ready, mut nearest_total) = (0_usize, 0_usize);
    for tier in [Tier::Cluster, Tier::Region] {
        let of_tier = capacities.iter().filter(|capacity| capacity.tier == tier);
        ready = of_tier.clone().fold(ready, |sum, capacity| sum.saturating_add(capacity.ready));
        if nearest_total == 0 {
            nearest_total = of_tier.fold(0, |sum, capacity| sum.saturating_add(capacity.total));
        }
        let wanted = match spill_over {
            SpillOver::Percent(percent) => nearest_total.saturating_mul(percent.into()).div_ceil(100),
            SpillOver::Endpoints(endpoints) => endpoints,
        };
        if ready >= wanted.max(1) {
            return tier;
        }
    }
    Tier::Anywhere
}
