//! Decides which claims are held back, and how much of a shortage is theirs. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::clock::Instant;

use crate::volumes::persistent::space::{Amounts, BYTES, Capacity, INODES, RESOURCES};

/// What a pod that cleans a claim may add to it.
const CLEAN_UP_ALLOWANCE: Amounts = [1 << 20, 256];
/// A measurement that took longer is not repeated before the node acts on it.
const QUICK_WALK: Duration = Duration::from_secs(1);
/// Once a loss of free space has proved to be no claim's, eviction need not wait for further surveys for this long.
const TRUST_PERIOD: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub(super) struct Claim {
    /// `NAMESPACE/NAME`.
    pub(super) name: String,
    pub(super) size: u64,
    pub(super) is_saved: bool,
    /// No measurement of it has begun.
    pub(super) is_new: bool,
    pub(super) used: Option<Amounts>,
    pub(super) walk_time: Duration,
    /// A pod has had it since its last measurement began.
    pub(super) may_have_changed: bool,
    /// When its last warning was sent, and whether it was held back then.
    pub(super) warned: Option<(Instant, bool)>,
    /// Up to where pods that clean it may fill it.
    pub(super) ceiling: Option<Amounts>,
}

impl Claim {
    pub(super) fn stored(name: String, size: u64) -> Self {
        Self { name, size, is_saved: true, ..Self::default() }
    }

    /// The record of a mount may be older than an expansion, and a claim cannot shrink.
    pub(super) fn grow(&mut self, size: u64) {
        if size > self.size {
            *self = Self { size, is_saved: false, warned: None, ceiling: None, ..self.clone() };
        }
    }
}

/// The state of the disk when a measurement of all claims began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Survey {
    free: Amounts,
    short: [bool; 2],
    /// It began because free space fell on a disk that was short already.
    follows_loss: bool,
}

#[derive(Debug, Default)]
pub(in crate::volumes::persistent) struct Ledger {
    /// By volume name.
    pub(super) claims: BTreeMap<String, Claim>,
    /// `None` if the disk cannot be measured.
    disk: Option<Capacity>,
    short: [bool; 2],
    /// The last survey that left no container to stop, and its end.
    settled: Option<(Survey, Instant)>,
    /// The most that was free on the short disk since a container was last stopped.
    most_free: Amounts,
}

/// The file that the node gives up once the writers of a full disk are stopped.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ballast {
    pub(super) size: u64,
    pub(super) held: u64,
}

impl Ledger {
    pub(super) fn add_mounted(&mut self, volume: &str, name: &str, size: u64) {
        let claim = self.claims.entry(volume.to_owned()).or_default();
        if claim.name != name {
            *claim = Claim { name: name.to_owned(), is_new: true, ..Claim::default() };
        }

        claim.may_have_changed = true;
        claim.grow(size);
    }

    /// Returns how many bytes may be written before the disk is short.
    pub(super) fn observe(&mut self, disk: Option<Capacity>, ballast: Ballast) -> u64 {
        let before = std::mem::take(&mut self.short);
        self.disk = disk;
        let Some(disk) = disk else { return u64::MAX };

        // Giving up the ballast must not end the shortage, and claims are stopped a margin before the trash is purged.
        let free = [disk.free[BYTES].saturating_sub(ballast.size.saturating_sub(ballast.held)), disk.free[INODES]];
        let least = [disk.reserve[BYTES].max(ballast.size / 2), disk.reserve[INODES]];
        let line = RESOURCES.map(|at| least[at].saturating_add(disk.margin[at] * if before[at] { 2 } else { 1 }));
        self.short = RESOURCES.map(|at| disk.whole[at] > 0 && free[at] < line[at]);

        if self.is_short() && before == [false; 2] {
            self.settled = None;
            let is_quick = |claim: &&mut Claim| claim.may_have_changed && claim.walk_time < QUICK_WALK;
            self.claims.values_mut().filter(is_quick).for_each(|claim| claim.used = None);
        } else if !self.is_short() {
            self.most_free = [0; 2];
            self.claims.values_mut().for_each(|claim| claim.ceiling = None);
        }
        free[BYTES].saturating_sub(line[BYTES])
    }

    pub(super) fn is_short(&self) -> bool {
        self.short != [false; 2]
    }

    /// A claim may have the inodes of a file system of its size.
    pub(super) fn excess(&self, size: u64, used: Amounts) -> Amounts {
        let whole = self.disk.map(|disk| disk.whole).filter(|whole| !whole.contains(&0));
        let inodes = whole.map(|whole| u128::from(size) * u128::from(whole[INODES]) / u128::from(whole[BYTES]));
        let inodes = inodes.and_then(|inodes| u64::try_from(inodes).ok()).unwrap_or(u64::MAX);
        [used[BYTES].saturating_sub(size), used[INODES].saturating_sub(inodes.max(1))]
    }

    fn excess_of(&self, claim: &Claim) -> Amounts {
        self.excess(claim.size, claim.used.unwrap_or_default())
    }

    pub(super) fn is_over(&self, claim: &Claim) -> bool {
        self.excess_of(claim) != [0; 2]
    }

    /// Whether the claim has too much of what the disk is short of.
    pub(super) fn is_held(&self, claim: &Claim) -> bool {
        let excess = self.excess_of(claim);
        RESOURCES.iter().any(|&at| self.short[at] && excess[at] > 0)
    }

    /// Whether a pod that cleans up may write to this claim, which is held back. The first such pod fixes its ceiling.
    pub(super) fn may_clean(&mut self, volume: &str) -> bool {
        let Some(Claim { used: Some(used), ceiling, .. }) = self.claims.get_mut(volume) else { return false };
        let ceiling = ceiling.get_or_insert(RESOURCES.map(|at| used[at].saturating_add(CLEAN_UP_ALLOWANCE[at])));
        RESOURCES.iter().all(|&at| used[at] <= ceiling[at])
    }

    /// Whether the disk is short, and has lost more than this part of its margin since the survey.
    fn has_outdated(&self, survey: &Survey, free: Amounts, part: u64) -> bool {
        let Some(disk) = self.disk else { return false };
        RESOURCES.iter().any(|&at| {
            let is_short = self.short[at] || (disk.whole[at] > 0 && free[at] <= disk.reserve[at]);
            is_short && (!survey.short[at] || free[at].saturating_add(disk.margin[at] / part) < survey.free[at])
        })
    }

    /// A survey begins before [`Self::credit`] has to wait for one, so a slow loss never suspends eviction.
    pub(super) fn needs_survey(&self) -> bool {
        let Some(disk) = self.disk else { return false };
        self.settled.is_none_or(|(survey, _)| self.has_outdated(&survey, disk.free, 8))
    }

    pub(super) fn begin_survey(&self) -> Survey {
        let was_short = self.settled.is_some_and(|(survey, _)| survey.short == self.short);
        let free = self.disk.unwrap_or_default().free;
        Survey { free, short: self.short, follows_loss: was_short && self.needs_survey() }
    }

    pub(super) fn settle(&mut self, survey: Survey, now: Instant) {
        self.settled = Some((survey, now));
        if survey.short != [false; 2] {
            self.most_free = RESOURCES.map(|at| self.most_free[at].max(survey.free[at]));
        }
    }

    /// A container was stopped. It may have written on after its claim was measured.
    pub(super) fn unsettle(&mut self) {
        self.settled = None;
        self.most_free = [0; 2];
    }

    /// What eviction and the trash count as free beside `free`, so that no other tenant pays for the claims' excess. `None`
    /// while the cause of a shortage is unknown.
    ///
    /// The excess does take space, so the credit ends when others have used half of what the stopped claims left.
    pub(in crate::volumes::persistent) fn credit(&self, free: Amounts, now: Instant) -> Option<Amounts> {
        let Some(disk) = self.disk.filter(|_| !self.claims.is_empty()) else { return Some([0; 2]) };

        let unsurveyed = Survey { free, short: [false; 2], follows_loss: false };
        let (survey, ended) = self.settled.unwrap_or((unsurveyed, now));
        let is_trusted = survey.follows_loss && now - ended < TRUST_PERIOD;
        if !is_trusted && self.has_outdated(&survey, free, 4) {
            return None;
        }

        Some(RESOURCES.map(|at| {
            let excess = self.claims.values().map(|claim| self.excess_of(claim)[at]).fold(0, u64::saturating_add);
            excess.min(disk.reserve[at].saturating_add(1).saturating_sub(self.most_free[at] / 2))
        }))
    }

    /// The bytes that the ballast is to have. It is given up only when no claim can take them.
    pub(super) fn ballast(&self, ballast: Ballast, now: Instant) -> u64 {
        let Some(disk) = self.disk.filter(|_| !self.claims.is_empty()) else { return 0 };

        let free = disk.free[BYTES];
        if !self.short[BYTES] || free >= 2 * ballast.size + disk.margin[BYTES] {
            ballast.size
        } else if free < ballast.size && self.credit(disk.free, now).is_some() {
            0
        } else {
            ballast.held
        }
    }

    pub(super) fn is_on_node_disk(&self) -> bool {
        self.disk.is_some_and(|disk| !disk.is_own_disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_BALLAST: Ballast = Ballast { size: 0, held: 0 };

    fn disk(free: Amounts) -> Capacity {
        Capacity { whole: [10_000, 1000], free, reserve: [1600, 50], margin: [200, 20], is_own_disk: false }
    }

    /// With the claim `v` of 1000 bytes.
    fn ledger() -> (Ledger, Instant) {
        let mut ledger = Ledger::default();
        ledger.add_mounted("v", "shop/db", 1000);
        (ledger, quorate_env::Clock::real().now())
    }

    fn survey(ledger: &mut Ledger, free: Amounts, used: Amounts, now: Instant) {
        ledger.observe(Some(disk(free)), NO_BALLAST);
        let survey = ledger.begin_survey();
        ledger.claims.get_mut("v").unwrap().used = Some(used);
        ledger.settle(survey, now);
    }

    #[test]
    fn a_claim_is_held_only_for_an_excess_of_what_is_short() {
        let (mut ledger, now) = ledger();

        for (free, used, expected) in [
            ([1800, 900], [5000, 1], false),
            ([1799, 900], [1000, 500], false),
            ([1799, 900], [1001, 1], true),
            ([1999, 900], [1001, 1], true),
            ([2000, 900], [1001, 1], false),
            ([9000, 60], [5000, 100], false),
            ([9000, 60], [0, 101], true),
        ] {
            survey(&mut ledger, free, used, now);
            assert_eq!(ledger.is_held(&ledger.claims["v"]), expected, "{free:?} {used:?}");
        }
    }

    #[test]
    fn others_wait_for_a_survey_and_then_have_half_of_what_the_claims_left() {
        let (mut ledger, now) = ledger();
        survey(&mut ledger, [9000, 900], [0, 1], now);
        assert_eq!(ledger.credit([5000, 900], now), Some([0, 0]));
        assert_eq!(ledger.credit([1000, 900], now), None);

        survey(&mut ledger, [1000, 900], [8000, 1], now);
        assert_eq!(ledger.credit([1000, 900], now), Some([1101, 0]));
        assert_eq!(ledger.credit([900, 900], now), None, "another claim may have grown");

        survey(&mut ledger, [900, 900], [8000, 1], now);
        assert_eq!(ledger.credit([400, 900], now), Some([1101, 0]), "a fast writer elsewhere is evicted");
        assert_eq!(ledger.credit([400, 900], now + TRUST_PERIOD), None);

        survey(&mut ledger, [900, 900], [1010, 1], now);
        assert_eq!(ledger.credit([900, 900], now), Some([10, 0]), "a small excess excuses no more than itself");
    }

    #[test]
    fn the_ballast_goes_once_the_writers_are_stopped_and_does_not_end_the_shortage() {
        let (mut ledger, now) = ledger();
        let held = Ballast { size: 3000, held: 3000 };
        let released = Ballast { held: 0, ..held };

        ledger.observe(Some(disk([0, 900])), held);
        assert_eq!(ledger.ballast(held, now), 3000);
        ledger.settle(ledger.begin_survey(), now);
        assert_eq!(ledger.ballast(held, now), 0);

        for (free, expected) in [(3000, (true, 0)), (4999, (true, 0)), (5000, (false, 3000))] {
            ledger.observe(Some(disk([free, 900])), released);
            assert_eq!((ledger.is_short(), ledger.ballast(released, now)), expected, "{free}");
        }
    }

    #[test]
    fn cleaning_up_cannot_grow_a_claim_in_steps() {
        let (mut ledger, now) = ledger();

        let allowed = [0, 1 << 20, 2 << 20, 2 << 20, 0].map(|more| {
            survey(&mut ledger, [100, 900], [5000 + more, 1], now);
            ledger.may_clean("v")
        });
        assert_eq!(allowed, [true, true, false, false, true]);
    }
}
