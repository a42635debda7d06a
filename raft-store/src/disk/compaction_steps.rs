//! How much a compaction of the state rewrites at once. Pure.
//!
//! RocksDB frees a compaction's input only when its output is whole. So where a second copy of the state would not fit, it
//! compacts in small steps, which costs more writing and little space.

use rocksdb::LiveFile;

/// Of a table file. Half of the free space that a member requires, so that any one file can be rewritten.
pub(super) const FILE_BYTES: u64 = 32 << 20;
const SMALL_FILE_BYTES: u64 = 8 << 20;
/// For the log and for flushes.
const MARGIN_BYTES: u64 = 128 << 20;
/// RocksDB's defaults: the size of the base level, and the files that one compaction reads.
const BASE_LEVEL_BYTES: u64 = 256 << 20;
const COMPACTION_FILES: u64 = 25;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Steps {
    Large,
    Small,
}

impl Steps {
    /// It takes twice the space to return to large steps, since each compaction changes what is available.
    pub(super) fn next(self, table_bytes: u64, available: u64) -> Self {
        // RocksDB records a change in a file.
        if available < SMALL_FILE_BYTES {
            return self;
        }
        let copy = table_bytes + MARGIN_BYTES;
        let needed = if self == Self::Large { copy } else { 2 * copy };
        if table_bytes > FILE_BYTES && available < needed { Self::Small } else { Self::Large }
    }

    /// A compaction of level 0 cannot be split and rewrites the base level, so that level is kept small too.
    pub(super) fn options(self) -> [(&'static str, u64); 3] {
        let (file, base_level, compaction) = match self {
            Self::Large => (FILE_BYTES, BASE_LEVEL_BYTES, COMPACTION_FILES * FILE_BYTES),
            Self::Small => (SMALL_FILE_BYTES, 2 * SMALL_FILE_BYTES, 2 * SMALL_FILE_BYTES),
        };
        [
            ("target_file_size_base", file),
            ("max_bytes_for_level_base", base_level),
            ("max_compaction_bytes", compaction),
        ]
    }
}

/// The bytes that each compaction of one family reads at least: level 0 with the base level, or a file with those that it
/// overlaps in a lower level. A file from the time of large steps can overlap many.
pub(super) fn inputs(files: &[&LiveFile], base_level: i32) -> Vec<u64> {
    let sum = |is_read: &dyn Fn(&LiveFile) -> bool| -> u64 {
        files.iter().filter(|file| is_read(file)).map(|file| file.size as u64).sum()
    };
    let last_level = files.iter().map(|file| file.level).max().unwrap_or(0);
    let with_overlap = |upper: &&LiveFile| {
        let overlaps = |file: &LiveFile| file.start_key <= upper.end_key && upper.start_key <= file.end_key;
        let in_level = |level| sum(&|file| file.level == level && overlaps(file));
        upper.size as u64 + (upper.level + 1..=last_level).map(in_level).max().unwrap_or(0)
    };
    files
        .iter()
        .filter(|file| file.level > 0)
        .map(with_overlap)
        .chain([sum(&|file| file.level <= base_level)])
        .collect()
}

/// See [`super::StateDisk::compaction_debt`]. Running compactions have `written` a part already. One that no longer fits does
/// not count, because refusing writes would not make it fit.
pub(super) fn debt(inputs: impl IntoIterator<Item = u64>, written: u64, available: u64) -> u64 {
    let fitting = inputs.into_iter().map(|input| input.saturating_sub(written)).filter(|rest| *rest <= available);
    fitting.max().unwrap_or(0).saturating_sub(FILE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::Steps::{Large, Small};
    use super::*;

    #[test]
    fn the_debt_is_the_rest_of_the_largest_compaction_that_fits() {
        let files = [
            (0, "a", "z", 40),
            (4, "a", "b", 5),
            (5, "c", "m", 30),
            (6, "a", "d", 60),
            (6, "e", "n", 60),
            (6, "o", "z", 60),
        ];
        let files = files.map(|(level, start, end, mebibytes): (i32, &str, &str, usize)| LiveFile {
            column_family_name: String::new(),
            name: String::new(),
            size: mebibytes << 20,
            level,
            start_key: Some(start.into()),
            end_key: Some(end.into()),
            num_entries: 0,
            num_deletions: 0,
        });
        let inputs = inputs(&files.each_ref(), 4);
        assert_eq!(inputs, [65_u64, 150, 60, 60, 60, 45].map(|mebibytes| mebibytes << 20));
        let debt = |written: u64, available: u64| debt(inputs.clone(), written << 20, available << 20) >> 20;
        assert_eq!([debt(0, 200), debt(100, 100), debt(0, 100)], [118, 18, 33]);
    }

    #[test]
    fn steps_are_small_only_while_a_copy_of_a_large_state_might_not_fit() {
        assert_eq!(Large.next(20 << 20, 30 << 20), Large);
        assert_eq!([1200, 1100].map(|free: u64| Large.next(1000 << 20, free << 20)), [Large, Small]);
        assert_eq!([1200, 2300].map(|free: u64| Small.next(1000 << 20, free << 20)), [Small, Large]);
    }
}
