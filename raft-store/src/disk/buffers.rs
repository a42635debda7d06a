//! How much memory RocksDB gets for the state. It grows with the state and with a lasting load, up to a share of what the process may use.

/// Blocks of the state that stay in memory. Index and filter blocks are outside it: in a small cache they thrash.
const CACHE_MIN: usize = 16 << 20;
/// What is not yet flushed, over all families.
const MEMTABLES_MIN: usize = 12 << 20;
/// A checkpoint of the log flushes them at about this anyway.
const MEMTABLES_MAX: usize = 96 << 20;
/// One family is flushed at this, whatever the others have. RocksDB wants as much room before it goes on after a flush has
/// found none.
const MEMTABLE_MIN: usize = 16 << 20;
/// The cache and the memtables each take at most this part of the process's memory.
const SHARE: usize = 32;
/// The disk is looked at ten times a second, so this is about half a minute.
const LOOKS_IN_PERIOD: u32 = 300;
/// A load is lasting after so many periods. A burst must not leave the process larger.
const LASTING_PERIODS: usize = 4;

/// The bytes that were written in each of the last periods.
#[derive(Debug, Default)]
pub(super) struct Load {
    looks: u32,
    current: usize,
    past: [usize; LASTING_PERIODS],
}

impl Load {
    /// Takes what was written since the last look, and returns the least that a recent period has had.
    pub(super) fn look(&mut self, written: usize) -> usize {
        (self.looks, self.current) = ((self.looks + 1) % LOOKS_IN_PERIOD, self.current.saturating_add(written));
        if self.looks == 0 {
            self.past.rotate_left(1);
            self.past[LASTING_PERIODS - 1] = std::mem::take(&mut self.current);
        }
        self.past.into_iter().min().unwrap_or(0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Buffers {
    pub(super) cache: usize,
    pub(super) memtables: usize,
    pub(super) memtable: usize,
}

impl Buffers {
    pub(super) const LEAST: Self = Self { cache: CACHE_MIN, memtables: MEMTABLES_MIN, memtable: MEMTABLE_MIN };

    /// Each merge of flushed files rewrites most of the state, so a larger one must be flushed less often.
    /// The memtables also hold a period of the [`Load`], in which heartbeats overwrite each other.
    pub(super) fn of(table_bytes: usize, load: usize, memory_limit: usize) -> Self {
        // In steps, so that they seldom change.
        let wanted = ((table_bytes / 2).next_power_of_two() / 2).min(memory_limit / SHARE);
        let loaded = if load > MEMTABLES_MIN { load.min(MEMTABLES_MAX).next_power_of_two() } else { 0 };
        let memtables = wanted.max(loaded.min(memory_limit / SHARE)).clamp(MEMTABLES_MIN, MEMTABLES_MAX);
        Self { cache: wanted.max(CACHE_MIN), memtables, memtable: (memtables / 2).max(MEMTABLE_MIN) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_grow_with_the_state_within_the_memory_limit() {
        let mebibytes = |tables: usize, limit: usize| {
            let Buffers { cache, memtables, memtable } = Buffers::of(tables << 20, 0, limit << 20);
            [cache, memtables, memtable].map(|bytes| bytes >> 20)
        };
        assert_eq!([mebibytes(0, 8192), mebibytes(30, 8192), mebibytes(4000, 0)], [[16, 12, 16]; 3]);
        assert_eq!(
            [mebibytes(200, 8192), mebibytes(4000, 8192), mebibytes(4000, 1024)],
            [[64, 64, 32], [256, 96, 48], [32, 32, 16]]
        );
    }

    #[test]
    fn the_memtables_grow_with_a_lasting_load_but_not_with_a_burst() {
        let mut load = Load::default();
        let mut after = |seconds: u32, kibibytes_per_look: usize, limit: usize| {
            let lasting = (0..seconds * 10).map(|_| load.look(kibibytes_per_look << 10)).last().unwrap();
            Buffers::of(0, lasting, limit << 20).memtables >> 20
        };
        assert_eq!([after(90, 5000, 8192), after(30, 1, 8192)], [12, 12]);
        assert_eq!([after(120, 140, 8192), after(30, 140, 1024), after(30, 1, 8192)], [64, 32, 12]);
    }
}
