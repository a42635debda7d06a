//! Weighted max-min fairness over one resource, with floors.

/// Fractional bits of the water level: enough that rounding loses less than a unit per tenant at any allowed weight.
const PRECISION: u32 = 20;

#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) demand: i64,
    pub(super) guarantee: i64,
    pub(super) weight: i64,
}

/// Each gets `min(demand, max(guarantee, level × weight))`, at the highest level that the capacity allows. The guarantees
/// must not exceed the capacity.
pub(super) fn divide(capacity: i64, claims: &[Claim]) -> Vec<i64> {
    let share = |claim: &Claim, level: i128| {
        let weighted = i64::try_from(level.saturating_mul(claim.weight.into()) >> PRECISION).unwrap_or(i64::MAX);
        weighted.max(claim.guarantee).min(claim.demand)
    };
    let (mut low, mut high) = (0, i128::from(capacity) << PRECISION);
    while low < high {
        let level = low + (high - low + 1) / 2;
        if claims.iter().map(|claim| i128::from(share(claim, level))).sum::<i128>() <= i128::from(capacity) {
            low = level;
        } else {
            high = level - 1;
        }
    }
    claims.iter().map(|claim| share(claim, low)).collect()
}
