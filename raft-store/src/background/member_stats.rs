//! The statistics that members exchange about themselves.

use std::sync::Arc;
use std::time::Duration;

use quorate_env::Clock;

use crate::cluster::members::Members;
use crate::cluster::peer::proto;
use crate::metrics::{Metrics, counts};

/// Figures are of so long a time.
const WINDOW: Duration = Duration::from_secs(10);
/// So many of a hundred were quicker.
const PERCENT: u64 = 99;

/// How often something took at most so many seconds.
type Counts = Vec<(f64, u64)>;

/// Tell anew after each window.
pub(crate) async fn run(members: Arc<Members>, metrics: Arc<Metrics>, clock: Clock) {
    let look = || metrics.latencies.all().map(counts);
    let mut before = look();
    loop {
        clock.sleep(WINDOW).await;
        let now = look();
        let [propose, fsync, apply, read_index, watch_lag] =
            std::array::from_fn(|index| percentile(&before[index], &now[index]));
        let bytes = u64::try_from(metrics.size.get()).unwrap_or_default();
        let figures = proto::Figures { propose, fsync, apply, read_index, watch_lag, bytes };
        members.update_own(|own| own.figures = Some(figures));
        before = now;
    }
}

/// In microseconds, the least bound that covered nearly all that was counted since `before`; 0 if that was nothing.
fn percentile(before: &Counts, now: &Counts) -> u64 {
    let since = || now.iter().zip(before).map(|((bound, now), (_, before))| (bound, now - before));
    let all = since().next_back().map_or(0, |(_, count)| count);
    let bound = since().find(|(_, count)| all > 0 && count * 100 >= all * PERCENT);
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "bounds are a few positive seconds")]
    bound.map_or(0, |(bound, _)| (bound * 1e6).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_happened_lately_counts() {
        let before = vec![(0.001, 500), (0.002, 900), (0.004, 1000)];
        let after = |counts: [u64; 3]| before.iter().zip(counts).map(|((bound, n), more)| (*bound, n + more)).collect();
        assert_eq!(percentile(&before, &after([99, 100, 100])), 1000);
        assert_eq!(percentile(&before, &after([98, 99, 100])), 2000);
        assert_eq!(percentile(&before, &before), 0);
    }
}
