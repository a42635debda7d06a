//! A leader whose disk is far slower than another's lets another member lead. The others' disks would carry writes on for a
//! while, but what it holds for its own grows. A disk that completes nothing is left to `succession`.

use std::sync::Arc;
use std::time::Duration;

use quorate_env::clock::Instant;

use crate::cluster::group::Group;
use crate::cluster::leader::LeaderLink;
use crate::cluster::progress::Progress;
use crate::metrics::Metrics;
use crate::raft::log::Writer;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Whoever took over keeps leadership for so long: where members share one bad disk it would go round and round.
const SHORTEST_REIGN: Duration = Duration::from_secs(10);

/// A disk is slow that usually takes so many times as long as another member's …
const SLOW_FACTOR: u32 = 8;
/// … and so long at least: less is not worth a change of leaders.
const SHORTEST_SLOW: Duration = Duration::from_millis(50);

/// Whether a disk that usually takes `own` is slow beside those of others; none of them is known where nothing is written.
fn is_slow<I: Iterator<Item = Duration>>(own: Duration, others: impl FnOnce() -> I) -> bool {
    own >= SHORTEST_SLOW && others().any(|other| !other.is_zero() && other * SLOW_FACTOR <= own)
}

/// Tell the others how this member's disk is, and let go of leadership in time.
pub(crate) async fn watch(
    leader: LeaderLink,
    group: Group,
    writer: Writer,
    progress: Arc<Progress>,
    metrics: Arc<Metrics>,
) {
    let clock = leader.clock().clone();
    let mut leads_since: Option<Instant> = None;
    loop {
        clock.sleep(LOOK_EVERY).await;
        let now = clock.now();
        leads_since = leader.is_self().then(|| leads_since.unwrap_or(now));
        let usual = writer.usual_sync();
        // A witness cannot lead instead, however quick it is.
        let others = || {
            let able = group.members.alive().into_iter().filter(|member| !member.witness);
            able.map(|member| Duration::from_micros(member.usual_sync))
        };
        let slowest = group.members.alive().iter().map(|member| Duration::from_micros(member.usual_sync)).max();
        group.members.timing.set_sync(writer.recent_sync().max(slowest.unwrap_or_default()));
        let lags = is_slow(usual, others);
        if lags {
            progress.note_failure();
        }
        group.members.update_own(|own| own.usual_sync = u64::try_from(usual.as_micros()).unwrap_or(u64::MAX));
        if !lags || leads_since.is_none_or(|since| now < since + SHORTEST_REIGN) {
            continue;
        }
        tracing::warn!(?usual, "the disk is persistently slow; transferring leadership");
        if leader.hand_over_to_a_quick_disk(&group).await {
            metrics.hand_overs.inc();
        }
        // Where there was nobody to take it, the next try is as far away.
        leads_since = Some(clock.now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_only_beside_a_quick_one() {
        let judged = |own, others: [u64; 2]| {
            is_slow(Duration::from_millis(own), || others.into_iter().map(Duration::from_millis))
        };
        assert!(judged(400, [1, 390]) && judged(400, [50, 50]));
        assert!(!judged(400, [60, 390]), "no other is much better");
        assert!(!judged(400, [0, 0]), "nothing is known of them");
        assert!(!judged(49, [1, 1]), "that is good enough");
    }
}
