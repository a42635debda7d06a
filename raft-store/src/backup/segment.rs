//! The archived log: a folder for each cluster, with segments named by the index of their first entry and the term of the
//! leader that wrote them.
//!
//! Only committed entries get there, so that segments of two leaders may overlap, and never differ. Each leader begins one
//! behind what the latest one holds: a torn end is made good by the next.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use jiff::Timestamp;

use super::error::BackupError;
use super::frame::{self, Broken};
use super::proto::segment_part::Part;
use super::proto::{ArchivedEntry, SealedBlock, SegmentBlock, SegmentHeader, SegmentPart};
use super::sealed::{BackupKey, FindKey, Opener};
use crate::disk::DiskError;
use crate::state::encryption::{self, KeyId};

const KIND: &str = "archive";
const FORMAT: u32 = 1;
const SUFFIX: &str = ".log";

/// The file of a segment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    /// The index of its first entry.
    pub first: u64,
    term: u64,
    pub path: PathBuf,
}

impl Segment {
    /// The term is 0 in a folder that has only one writer.
    pub fn new(folder: &Path, first: u64, term: u64) -> Self {
        let name = if term == 0 { format!("{first:020}-0{SUFFIX}") } else { format!("{first:020}-{term:010}{SUFFIX}") };
        Self { first, term, path: folder.join(name) }
    }

    /// By its header; none if that cannot be read.
    pub fn begun_at(&self) -> Option<Timestamp> {
        Reader::open(&self.path).ok().map(|(_reader, header)| super::time_of(header.begun_at_ms))
    }

    /// The key of each block that can be read; none for a clear one.
    pub fn keys(&self) -> impl Iterator<Item = Option<KeyId>> + use<> {
        let mut reader = Reader::open(&self.path).ok();
        std::iter::from_fn(move || match reader.as_mut()?.0.next().ok()?? {
            Block::Clear(_) => Some(None),
            Block::Sealed(block) => Some(encryption::id_of(&block.body)),
        })
    }
}

fn parse(path: PathBuf) -> Option<Segment> {
    let (first, term) = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?.split_once('-')?;
    Some(Segment { first: first.parse().ok()?, term: term.parse().ok()?, path })
}

/// In the order in which they are read; none where there is no folder.
pub fn list(folder: &Path) -> Result<Vec<Segment>, BackupError> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(BackupError::io(folder))?,
    };
    let mut segments = Vec::new();
    for entry in entries {
        segments.extend(parse(entry.map_err(BackupError::io(folder))?.path()));
    }
    segments.sort();
    Ok(segments)
}

fn index(entry: &ArchivedEntry) -> u64 {
    entry.position.map_or(0, |position| position.index)
}

enum Block {
    Clear(Vec<ArchivedEntry>),
    Sealed(SealedBlock),
}

/// Reads one segment.
struct Reader {
    input: BufReader<File>,
    path: PathBuf,
    /// A later segment replaces it, so damage in it loses nothing.
    is_spare: bool,
}

impl Reader {
    fn open(path: &Path) -> Result<(Self, SegmentHeader), Broken> {
        let mut input = BufReader::with_capacity(64 << 10, File::open(path)?);
        frame::take_line(&mut input, KIND, FORMAT)?;
        match frame::take(&mut input)? {
            Some(SegmentPart { part: Some(Part::Header(header)) }) => {
                Ok((Self { input, path: path.to_owned(), is_spare: false }, header))
            }
            Some(_) => Err(Broken::Damaged("it has no header".to_owned())),
            None => Err(Broken::CutOff),
        }
    }

    fn next(&mut self) -> Result<Option<Block>, Broken> {
        match frame::take(&mut self.input)? {
            Some(SegmentPart { part: Some(Part::Block(block)) }) => Ok(Some(Block::Clear(block.entries))),
            Some(SegmentPart { part: Some(Part::Sealed(block)) }) => Ok(Some(Block::Sealed(block))),
            Some(_) => Err(Broken::Damaged("a part of an unknown kind".to_owned())),
            None => Ok(None),
        }
    }
}

fn broken_at(path: &Path, broken: Broken) -> BackupError {
    BackupError::of(broken, path, "segment of an archived log", FORMAT)
}

/// The archived entries from one on, in order and without a gap.
pub(super) struct Log {
    folder: PathBuf,
    segments: VecDeque<Segment>,
    /// A segment that was passed over. Its leader may have written on after the next one began.
    overlapping: Option<Segment>,
    reader: Option<Reader>,
    opener: Opener,
    next: u64,
    through: u64,
}

impl Log {
    pub(super) fn open(folder: &Path, first: u64) -> Result<Self, BackupError> {
        Ok(Self {
            folder: folder.to_owned(),
            segments: list(folder)?.into(),
            overlapping: None,
            reader: None,
            opener: Opener::default(),
            next: first,
            through: u64::MAX,
        })
    }

    /// Ends behind this entry, whatever follows it.
    pub(super) fn through(self, through: u64) -> Self {
        Self { through, ..self }
    }

    /// `None` at the archive's end.
    pub(super) fn next(&mut self, find: FindKey<'_>) -> Result<Option<Vec<ArchivedEntry>>, BackupError> {
        while self.next <= self.through {
            let is_continued = self.is_continued();
            let Some(reader) = &mut self.reader else {
                if self.open_next()? {
                    continue;
                }
                return Ok(None);
            };
            match reader.next() {
                Ok(Some(block)) => {
                    let mut entries = match block {
                        Block::Clear(entries) => entries,
                        // Its key may be gone, and is not needed.
                        Block::Sealed(block) if block.last_index < self.next => continue,
                        Block::Sealed(block) => self.opener.open::<SegmentBlock>(&block, find, &reader.path)?.entries,
                    };
                    entries.retain(|entry| (self.next..=self.through).contains(&index(entry)));
                    if let (Some(first), Some(last)) = (entries.first().map(index), entries.last().map(index)) {
                        self.check(first)?;
                        self.next = last + 1;
                        return Ok(Some(entries));
                    }
                }
                Ok(None) | Err(Broken::CutOff) => self.reader = None,
                // What comes after the damage may be in the next segment.
                Err(Broken::Damaged(_)) if is_continued || reader.is_spare => self.reader = None,
                Err(broken) => return Err(broken_at(&reader.path, broken)),
            }
        }
        Ok(None)
    }

    fn is_continued(&self) -> bool {
        self.segments.front().is_some_and(|after| after.first <= self.next)
    }

    fn check(&self, found: u64) -> Result<(), BackupError> {
        if found <= self.next {
            return Ok(());
        }
        Err(BackupError::Gap { path: self.folder.clone(), from: self.next, to: found })
    }

    /// Go to the segment that has the next entry; returns whether there is one.
    fn open_next(&mut self) -> Result<bool, BackupError> {
        while let Some(segment) = self.segments.pop_front() {
            if self.is_continued() {
                self.overlapping = Some(segment).filter(|segment| segment.term > 0);
                continue;
            }
            if segment.first > self.next && self.open_overlapping() {
                self.segments.push_front(segment);
                return Ok(true);
            }
            self.check(segment.first)?;
            match Reader::open(&segment.path) {
                Ok((reader, _header)) => {
                    self.reader = Some(reader);
                    return Ok(true);
                }
                // Its leader died before it wrote anything.
                Err(Broken::CutOff) => {}
                Err(broken) => return Err(broken_at(&segment.path, broken)),
            }
        }
        Ok(self.open_overlapping())
    }

    fn open_overlapping(&mut self) -> bool {
        let opened = self.overlapping.take().and_then(|segment| Reader::open(&segment.path).ok());
        self.reader = opened.map(|(reader, _header)| Reader { is_spare: true, ..reader });
        self.reader.is_some()
    }
}

/// Behind which entry the next leader goes on; `None` for an empty archive.
pub fn end(folder: &Path) -> Result<Option<u64>, BackupError> {
    let Some(latest) = list(folder)?.pop() else { return Ok(None) };
    let mut end = latest.first.checked_sub(1);
    let mut reader = match Reader::open(&latest.path) {
        Ok((reader, _header)) => reader,
        // What is not as it was written is written again.
        Err(Broken::CutOff | Broken::Damaged(_) | Broken::Foreign) => return Ok(end),
        Err(broken) => return Err(broken_at(&latest.path, broken)),
    };
    loop {
        match reader.next() {
            Ok(Some(Block::Sealed(block))) => end = Some(block.last_index),
            Ok(Some(Block::Clear(entries))) => end = entries.last().map(index).or(end),
            Ok(None) | Err(Broken::CutOff | Broken::Damaged(_) | Broken::Foreign) => return Ok(end),
            Err(broken) => return Err(broken_at(&latest.path, broken)),
        }
    }
}

/// The first bytes of a segment.
pub(super) fn start(header: SegmentHeader) -> BytesMut {
    let mut out = BytesMut::new();
    frame::put_line(&mut out, KIND, FORMAT);
    frame::put(&mut out, &SegmentPart { part: Some(Part::Header(header)) });
    out
}

/// Consecutive entries, as a segment holds them.
pub(super) fn block(entries: Vec<ArchivedEntry>, key: Option<&BackupKey>) -> Result<BytesMut, DiskError> {
    let (last_index, block) = (entries.last().map_or(0, index), SegmentBlock { entries });
    let part = match key.map(|key| key.close(&block)).transpose()? {
        Some(sealed) => Part::Sealed(SealedBlock { last_index, ..sealed }),
        None => Part::Block(block),
    };
    let mut out = BytesMut::new();
    frame::put(&mut out, &SegmentPart { part: Some(part) });
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::proto::LogPosition;

    fn entries(indexes: std::ops::Range<u64>) -> Vec<ArchivedEntry> {
        let entry =
            |index| ArchivedEntry { position: Some(LogPosition { index, ..LogPosition::default() }), body: None };
        indexes.map(entry).collect()
    }

    /// A segment that begins at the first of these blocks.
    fn write(folder: &Path, term: u64, blocks: &[std::ops::Range<u64>]) -> PathBuf {
        let mut content = start(SegmentHeader::default());
        for indexes in blocks.iter().filter(|block| !block.is_empty()) {
            content.extend(block(entries(indexes.clone()), None).unwrap());
        }

        let path = Segment::new(folder, blocks[0].start, term).path;
        fs::write(&path, content).unwrap();
        path
    }

    fn read(folder: &Path, first: u64) -> Result<Vec<u64>, BackupError> {
        let mut log = Log::open(folder, first)?;
        let mut found = Vec::new();
        while let Some(entries) = log.next(&|_, _| Err("no keys were given".to_owned()))? {
            found.extend(entries.iter().map(index));
        }
        Ok(found)
    }

    fn cut(path: &Path, by: usize) {
        let content = fs::read(path).unwrap();
        fs::write(path, &content[..content.len() - by]).unwrap();
    }

    #[test]
    fn leaders_make_one_log_whatever_ends_they_leave() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        assert_eq!(end(folder).unwrap(), None);
        // A deposed leader wrote on for a while.
        write(folder, 1, &[0..10, 10..25]);
        let torn = write(folder, 2, &[20..30, 30..40]);
        cut(&torn, 3);
        assert_eq!(end(folder).unwrap(), Some(29));
        // One that died at once, and the next.
        let empty = write(folder, 3, std::slice::from_ref(&(30..30)));
        assert_eq!(end(folder).unwrap(), Some(29));
        cut(&empty, 3);
        assert_eq!(end(folder).unwrap(), Some(29));
        write(folder, 4, &[30..31, 31..50]);
        assert_eq!(end(folder).unwrap(), Some(49));
        for first in [0, 7, 20, 30, 49, 50] {
            assert_eq!(read(folder, first).unwrap(), (first..50).collect::<Vec<_>>());
        }
        write(folder, 5, std::slice::from_ref(&(52..60)));
        let gap = read(folder, 0).unwrap_err();
        assert!(matches!(gap, BackupError::Gap { from: 50, to: 52, .. }), "{gap}");
        assert_eq!(read(folder, 52).unwrap(), (52..60).collect::<Vec<_>>());
    }

    #[test]
    fn damage_is_told_unless_it_was_made_good() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let path = write(folder, 1, &[0..5, 5..10, 10..15]);
        let mut content = fs::read(&path).unwrap();
        let length = content.len();
        content[length - 1] ^= 1;
        fs::write(&path, &content).unwrap();
        let damaged = read(folder, 0).unwrap_err();
        assert!(matches!(damaged, BackupError::Damaged { .. }), "{damaged}");
        assert_eq!(end(folder).unwrap(), Some(9));
        write(folder, 2, std::slice::from_ref(&(10..20)));
        assert_eq!(read(folder, 0).unwrap(), (0..20).collect::<Vec<_>>());
    }

    #[test]
    fn a_deposed_leaders_segment_is_read_where_it_goes_further() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), 1, &[0..10, 10..30]);
        write(folder.path(), 2, &[10..15, 15..20]);

        assert_eq!(read(folder.path(), 12).unwrap(), (12..30).collect::<Vec<_>>());
    }
}
