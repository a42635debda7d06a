//! Which scheduled snapshots and which segments of the archive may be removed. Both are ordered by their place in the log;
//! a wall clock, which may have been wrong, orders nothing.

/// The positions in `applied` of the snapshots to remove, once one has been taken at the log index `latest`. `applied` has
/// the indexes of the cluster's other snapshots, which stay in their order where they are equal.
pub(super) fn surplus_snapshots(applied: &[u64], latest: u64, keep: usize) -> Vec<usize> {
    // A later index is of a history that this store lost when its directory was put back. It may be the only copy.
    let mut earlier: Vec<usize> = (0..applied.len()).filter(|at| applied[*at] <= latest).collect();
    earlier.sort_by_key(|at| applied[*at]);
    earlier.truncate(earlier.len().saturating_sub(keep.saturating_sub(1)));
    earlier
}

/// How many segments at the start of the archive are older than the retention. `begun_ms` has, in log order, when each
/// was begun; the last one was begun just now.
pub(super) fn expired_segments(begun_ms: &[Option<u64>], retention_ms: u64) -> usize {
    let Some(&Some(now)) = begun_ms.last() else { return 0 };
    let (mut later, mut longest_gap) = (now, 0);
    for (at, begun) in begun_ms.iter().enumerate().rev() {
        let Some(begun) = *begun else { continue };
        // The longest gap may be a step of the clock, or a machine's sleep, so it adds no age.
        longest_gap = longest_gap.max(later.saturating_sub(begun));
        later = begun;
        if now.saturating_sub(begun).saturating_sub(longest_gap) > retention_ms {
            // All that precedes this segment was written before it was begun.
            return at;
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_snapshots_go_and_those_of_a_lost_history_stay() {
        assert_eq!(surplus_snapshots(&[30, 10, 20], 40, 2), [1, 2]);
        assert_eq!(surplus_snapshots(&[30, 10, 20], 40, 4), [0; 0]);
        assert_eq!(surplus_snapshots(&[7, 7, 7], 7, 2), [0, 1]);
        assert_eq!(surplus_snapshots(&[10, 90, 99, 20], 25, 1), [0, 3]);
    }

    #[test]
    fn a_wrong_clock_ages_no_segment() {
        const FAR: u64 = 1_000_000;
        let expired = |begun: &[u64]| expired_segments(&begun.iter().copied().map(Some).collect::<Vec<_>>(), 250);
        assert_eq!(expired(&[100, 200, 300, 400]), 0);
        assert_eq!(expired(&[100, 200, 300, 400, 500, 600, 700]), 2);
        // Ahead now; ahead at each of two boots; behind once.
        assert_eq!(expired(&[100, 200, 300, FAR]), 0);
        assert_eq!(expired(&[100, 200, FAR, 220, FAR + 30]), 0);
        assert_eq!(expired(&[FAR, FAR + 100, 0, FAR + 200]), 0);
        // What precedes a segment that is old enough goes, whatever its own time says.
        assert_eq!(expired(&[100, FAR, 300, 400, 500, 600, 700]), 2);
        assert_eq!(expired_segments(&[Some(0), None, Some(300), Some(600), None], 1), 0);
    }
}
