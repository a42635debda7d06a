//! Finds a time in the archived log. Entries carry the leader's wall clock, so after a step of that clock the log can
//! cross one time more than once.

/// Entries on both sides of a time that are this close were written by a clock that ran through it.
const CONTINUOUS_MS: u64 = 60_000;

/// A search through the entries' times, in log order.
pub(super) struct Search {
    wanted_ms: u64,
    previous_ms: u64,
    seen: u64,
    /// The gap of the closest crossing so far, and the number of entries before it.
    best: Option<(u64, u64)>,
}

impl Search {
    /// `begin_ms` is the time of the state before the first entry.
    pub(super) fn new(wanted_ms: u64, begin_ms: u64) -> Self {
        Self { wanted_ms, previous_ms: begin_ms, seen: 0, best: None }
    }

    /// Takes the next entry, which may have no time.
    pub(super) fn visit(&mut self, at_ms: Option<u64>) {
        if let Some(at_ms) = at_ms.filter(|_| !self.is_certain()) {
            if at_ms > self.wanted_ms {
                self.cross(at_ms);
            }
            self.previous_ms = at_ms;
        }
        self.seen += 1;
    }

    /// The archive has no more entries: a later time has the same state as its end.
    pub(super) fn end(&mut self) {
        if !self.is_certain() {
            self.cross(self.wanted_ms);
        }
    }

    fn cross(&mut self, at_ms: u64) {
        if self.previous_ms <= self.wanted_ms {
            let crossing = (at_ms - self.previous_ms, self.seen);
            self.best = Some(self.best.map_or(crossing, |best| best.min(crossing)));
        }
    }

    /// Whether later entries cannot change the result.
    pub(super) fn is_certain(&self) -> bool {
        self.best.is_some_and(|(gap, _)| gap <= CONTINUOUS_MS)
    }

    /// How many entries precede the time, if the log has crossed it.
    pub(super) fn entries(&self) -> Option<u64> {
        self.best.map(|(_, entries)| entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(wanted: u64, begin: u64, hours: &[u64]) -> Option<u64> {
        const HOUR_MS: u64 = 3_600_000;
        let mut search = Search::new(wanted * HOUR_MS, begin * HOUR_MS);
        for hour in hours {
            search.visit(Some(hour * HOUR_MS));
        }
        search.end();
        search.entries()
    }

    #[test]
    fn a_steady_clock_crosses_once() {
        assert_eq!(
            [9, 10, 12, 13, 99].map(|wanted| entries(wanted, 10, &[11, 12, 14])),
            [None, Some(0), Some(2), Some(2), Some(3)]
        );
    }

    #[test]
    fn a_step_of_the_clock_is_not_taken_for_the_time() {
        assert_eq!(entries(113, 100, &[111, 900, 901, 112, 113, 114]), Some(5));
        assert_eq!(entries(115, 100, &[111, 900, 901, 112, 113, 114]), Some(6));
        assert_eq!(entries(112, 100, &[111, 112, 113, 0, 1, 115]), Some(2));
        assert_eq!(entries(112, 900, &[901, 111, 112, 113]), Some(3));
    }
}
