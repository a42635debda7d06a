//! The files that RocksDB appends to, read through before RocksDB reads them. A power cut can leave the last write torn: cut
//! off, or with sectors that never reached the disk, which read as zeros. Nobody was told of it, so it goes, as a whole.
//! Anything else that does not fit its checksum is damage, and is told: a single flipped bit in a length looks like an end that
//! was cut off, and would silently shorten what was written.

use std::fs::{File, OpenOptions};
use std::io::Read;
use std::path::Path;

use super::rocks_state::io_error;
use super::{DiskError, synced};

/// Records never cross blocks of this size; longer ones are written in parts.
const BLOCK_BYTES: usize = 32 << 10;
/// Checksum, length, kind.
const HEADER: usize = 4 + 2 + 1;
/// The kinds of parts.
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// What a disk writes as a whole.
const SECTOR_BYTES: usize = 512;
/// CRC32C's polynomial, its lowest power first.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// One flush of several families writes at most so many records to the manifest before it waits for the disk.
const MANIFEST_AT_ONCE: usize = 8;

/// Check all such files of a database, and cut off what is torn.
pub(super) fn check(directory: &Path) -> Result<(), DiskError> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error(error)),
    };
    let synced = synced::check(directory)?;
    // Others are left from before, and not read.
    let manifest = std::fs::read_to_string(directory.join("CURRENT")).unwrap_or_default();
    for entry in entries {
        let path = entry.map_err(io_error)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let at_once = match () {
            () if name == manifest.trim_end() => MANIFEST_AT_ONCE,
            () if name.ends_with(".log") => 1,
            () => continue,
        };
        if let Some(whole) = torn_at(&path, at_once)? {
            if synced.as_ref().is_some_and(|(synced, length)| *synced == path && whole < *length) {
                return Err(damaged(&path, whole));
            }
            tracing::warn!(path = %path.display(), at = whole, "the last write was torn, before it was acknowledged");
            let file = OpenOptions::new().write(true).open(&path).map_err(io_error)?;
            file.set_len(whole).and_then(|()| file.sync_all()).map_err(io_error)?;
        }
    }
    Ok(())
}

fn damaged(path: &Path, at: u64) -> DiskError {
    DiskError::Corrupt(format!("{} has a damaged record at byte {at}", path.display()))
}

/// Where the first write begins that is torn, if it was among the last `at_once`.
fn torn_at(path: &Path, at_once: usize) -> Result<Option<u64>, DiskError> {
    let mut file = File::open(path).map_err(io_error)?;
    let length = file.metadata().map_err(io_error)?.len();
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    let (mut read, mut whole, mut torn, mut writes) = (0, 0, None, 0);
    while read < length {
        block.clear();
        file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block).map_err(io_error)?;
        let is_last = read + BLOCK_BYTES as u64 >= length;
        let damaged = |at: u64| damaged(path, at);
        if torn.is_some() {
            writes += writes_in(&block);
        } else {
            let checked = check_block(&block, is_last).map_err(|at| damaged(read + at as u64))?;
            whole = checked.whole.map_or(whole, |end| read + end as u64);
            if let Some(later) = checked.torn {
                torn = Some(whole);
                writes = 1 + later;
            }
        }
        if let Some(torn) = torn.filter(|_| writes > at_once) {
            return Err(damaged(torn));
        }
        read += BLOCK_BYTES as u64;
    }
    Ok(torn)
}

/// What stands in a block that is not damaged.
#[derive(Debug, Default, PartialEq, Eq)]
struct Checked {
    /// Where the last record ends that ends here.
    whole: Option<usize>,
    /// What follows was not written as a whole; so many writes that begin after it were.
    torn: Option<usize>,
}

/// Tells where the first record is that is damaged.
fn check_block(block: &[u8], is_last: bool) -> Result<Checked, usize> {
    let mut checked = Checked::default();
    let mut at = 0;
    while let Some(record) = Record::at(&block[at..]) {
        if record.is_sound() {
            at += HEADER + usize::from(record.length);
            if ![FIRST, MIDDLE].contains(&record.kind) {
                checked.whole = Some(at);
            }
            continue;
        }
        let ends_early = is_last && usize::from(record.length) > record.rest.len();
        let is_torn = (ends_early || lacks_a_sector(block, at)) && !record.has_a_flipped_bit();
        return if is_torn { Ok(Checked { torn: Some(writes_in(&block[at + 1..])), ..checked }) } else { Err(at) };
    }
    // What is left is too little for a record; in the last block it can be the beginning of one.
    let is_unfinished = checked.whole.unwrap_or_default() < at || block[at..].iter().any(|byte| *byte != 0);
    Ok(Checked { torn: (is_last && is_unfinished).then_some(0), ..checked })
}

/// Whether a sector that was begun after `at`, or what `at` is in, is empty.
fn lacks_a_sector(block: &[u8], at: usize) -> bool {
    let (begun, others) = block[at..].split_at((SECTOR_BYTES - at % SECTOR_BYTES).min(block.len() - at));
    std::iter::once(begun).chain(others.chunks(SECTOR_BYTES)).any(|sector| sector.iter().all(|byte| *byte == 0))
}

/// How many records stand there that are no later parts of another. Lengths before them cannot be trusted, so they can be
/// anywhere.
fn writes_in(block: &[u8]) -> usize {
    let begins = |at: &usize| {
        let record = Record::at(&block[*at..]);
        record.is_some_and(|record| record.kind != 0 && ![MIDDLE, LAST].contains(&record.kind) && record.is_sound())
    };
    (0..block.len()).filter(begins).count()
}

/// As it may stand at some place of a block.
struct Record<'a> {
    checksum: u32,
    length: u16,
    kind: u8,
    /// What follows the header, to the end of the block.
    rest: &'a [u8],
}

impl<'a> Record<'a> {
    fn at(block: &'a [u8]) -> Option<Self> {
        let (&[c0, c1, c2, c3, l0, l1, kind], rest) = block.split_first_chunk::<HEADER>()?;
        Some(Self { checksum: u32::from_le_bytes([c0, c1, c2, c3]), length: u16::from_le_bytes([l0, l1]), kind, rest })
    }

    fn body(&self, length: u16) -> Option<&'a [u8]> {
        self.rest.get(..usize::from(length))
    }

    fn fits(&self, length: u16) -> bool {
        self.body(length).is_some_and(|body| masked(sum(self.kind, body)) == self.checksum)
    }

    fn is_sound(&self) -> bool {
        self.fits(self.length)
    }

    /// Whether it would be sound if a single bit were another.
    fn has_a_flipped_bit(&self) -> bool {
        if (0..u16::BITS).any(|bit| self.fits(self.length ^ (1 << bit))) {
            return true;
        }
        let Some(body) = self.body(self.length) else { return false };
        let found = sum(self.kind, body);
        if (masked(found) ^ self.checksum).is_power_of_two() {
            return true;
        }
        // What a flipped bit changes in the sum depends on nothing but how many bits follow it.
        let (difference, mut change) = (found ^ unmasked(self.checksum), 1);
        (0..(body.len() + 1) * 8).any(|_| {
            change = (change >> 1) ^ if change & 1 == 1 { POLYNOMIAL } else { 0 };
            change == difference
        })
    }
}

fn sum(kind: u8, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&[kind]), body)
}

const MASK: u32 = 0xa282_ead8;

/// The checksum as it is stored: changed, so that a checksum of data that holds checksums is none of them.
fn masked(sum: u32) -> u32 {
    sum.rotate_right(15).wrapping_add(MASK)
}

fn unmasked(stored: u32) -> u32 {
    stored.wrapping_sub(MASK).rotate_left(15)
}

#[cfg(test)]
mod tests {
    use rocksdb::{DB, Options, WriteOptions};

    use super::*;

    /// What RocksDB itself writes: a log whose records fill more than a block, and a manifest. Returns how long the log was
    /// before the last write.
    fn written(directory: &Path, last: usize) -> u64 {
        let mut options = Options::default();
        options.create_if_missing(true);
        let db = DB::open(&options, directory).unwrap();
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        for number in 0..60u8 {
            db.put_opt([number], vec![number; 1001], &synced).unwrap();
        }
        let before = log_of(directory).metadata().unwrap().len();
        db.put_opt("last", vec![7; last], &synced).unwrap();
        before
    }

    fn log_of(directory: &Path) -> std::path::PathBuf {
        let mut files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        files.find(|path| path.extension().is_some_and(|extension| extension == "log")).unwrap()
    }

    #[test]
    fn every_flipped_bit_is_found_and_a_cut_off_end_is_none() {
        let directory = tempfile::tempdir().unwrap();
        written(directory.path(), 1000);
        check(directory.path()).unwrap();
        let mut checked = 0;
        for entry in std::fs::read_dir(directory.path()).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if !(name.starts_with("MANIFEST-") || name.ends_with(".log")) {
                continue;
            }
            let content = std::fs::read(entry.path()).unwrap();
            let blocks = content.chunks(BLOCK_BYTES).count();
            for (number, block) in content.chunks(BLOCK_BYTES).enumerate() {
                let is_last = number + 1 == blocks;
                // All of the last block, where an end could be, and some of the others.
                for at in (0..block.len()).step_by(if is_last { 1 } else { 37 }) {
                    let mut flipped = block.to_vec();
                    flipped[at] ^= 1 << (at % 8);
                    // What is left of a block is too small for a record, and is not read.
                    let is_filler = !is_last && at >= BLOCK_BYTES - HEADER;
                    assert!(is_filler || check_block(&flipped, is_last).is_err(), "{name}, block {number}, byte {at}");
                    checked += 1;
                }
                for end in (0..block.len()).step_by(7).filter(|_| is_last) {
                    assert!(check_block(&block[..end], true).is_ok(), "{name} cut off at {end}");
                }
            }
        }
        assert!(checked > 10_000, "{checked} bits");
    }

    /// Opens what is left of `content`, if it may be opened.
    fn keys_left(directory: &Path, content: &[u8]) -> Option<usize> {
        std::fs::write(log_of(directory), content).unwrap();
        check(directory).ok()?;
        let db = DB::open_for_read_only(&Options::default(), directory, false).unwrap();
        Some(db.iterator(rocksdb::IteratorMode::Start).map(Result::unwrap).count())
    }

    #[test]
    fn a_manifest_may_lack_the_first_of_the_writes_that_were_made_at_once() {
        let directory = tempfile::tempdir().unwrap();
        written(directory.path(), 300);
        let name = std::fs::read_to_string(directory.path().join("CURRENT")).unwrap();
        let manifest = directory.path().join(name.trim_end());
        let record = |number: u8| {
            let body = vec![number; 700];
            let header = [&masked(sum(1, &body)).to_le_bytes()[..], &700_u16.to_le_bytes(), &[1]].concat();
            [header, body].concat()
        };
        let before = std::fs::read(&manifest).unwrap();
        for (writes, is_sound) in [(8, true), (9, false)] {
            let mut content = before.clone();
            (1..=writes).for_each(|number| content.extend(record(number)));
            content[before.len()..before.len() + 707].fill(0);
            std::fs::write(&manifest, &content).unwrap();
            assert_eq!(check(directory.path()).is_ok(), is_sound, "{writes} writes");
        }
        // One that is not read any more is let be.
        std::fs::write(&manifest, &before).unwrap();
        std::fs::write(directory.path().join("MANIFEST-000001"), b"damaged beyond repair").unwrap();
        check(directory.path()).unwrap();
    }

    #[test]
    fn a_torn_last_write_goes_as_a_whole_and_none_before_it() {
        for last in [300, 5_000, 80_000] {
            let directory = tempfile::tempdir().unwrap();
            let before = usize::try_from(written(directory.path(), last)).unwrap();
            let sound = std::fs::read(log_of(directory.path())).unwrap();
            assert_eq!(keys_left(directory.path(), &sound), Some(61));
            let cuts = (before + 1..sound.len()).step_by(last / 20);
            for cut in cuts {
                assert_eq!(keys_left(directory.path(), &sound[..cut]), Some(60), "{last}: cut off at {cut}");
            }
            // Each sector that the last write has begun or filled; of that in which it began, what was there before stays.
            let sectors = (before / SECTOR_BYTES..sound.len().div_ceil(SECTOR_BYTES)).map(|number| {
                let from = (number * SECTOR_BYTES).max(before);
                from..((number + 1) * SECTOR_BYTES).min(sound.len())
            });
            for lost in sectors.step_by(if last > 10_000 { 10 } else { 1 }) {
                let mut torn = sound.clone();
                torn[lost.clone()].fill(0);
                assert_eq!(keys_left(directory.path(), &torn), Some(60), "{last}: {lost:?} is lost");
                torn[before..].fill(0);
                assert_eq!(keys_left(directory.path(), &torn), Some(60), "{last}: all is lost");
            }
            // Where another write follows, the one before it was acknowledged.
            let mut damaged = sound.clone();
            damaged[before - 700..before].fill(0);
            assert_eq!(keys_left(directory.path(), &damaged), None, "{last}: a write before the last one is lost");
        }
    }
}
