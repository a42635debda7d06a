//! How many slow requests are logged. On a busy member all are slow, and their warnings would add to the load.

use parking_lot::Mutex;

const A_MINUTE_MAX: u32 = 60;

#[derive(Debug, Default)]
pub(crate) struct SlowRequests(Mutex<Minute>);

#[derive(Debug, Default)]
struct Minute {
    number: i64,
    logged: u32,
    /// Since the last one that was logged.
    left_out: u64,
}

impl SlowRequests {
    /// `None` if this one is left out, and else how many were left out before it.
    pub(crate) fn admit(&self, now: jiff::Timestamp) -> Option<u64> {
        let (mut minute, number) = (self.0.lock(), now.as_second() / 60);
        if std::mem::replace(&mut minute.number, number) != number {
            minute.logged = 0;
        }
        if minute.logged == A_MINUTE_MAX {
            minute.left_out += 1;
            return None;
        }
        minute.logged += 1;
        Some(std::mem::take(&mut minute.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_warning_counts_those_that_were_left_out() {
        let (slow, at) = (SlowRequests::default(), |second| jiff::Timestamp::from_second(second).unwrap());
        assert_eq!((0..1000).filter_map(|_| slow.admit(at(60))).count(), 60);
        assert_eq!([119, 120, 121].map(|second| slow.admit(at(second))), [None, Some(941), Some(0)]);
    }
}
