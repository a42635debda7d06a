//! The file of a snapshot: its first line, a header, blocks of records, an end; zeros up to a whole number of sectors; and
//! the SHA-256 of all that, where etcd's clients look for one.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Take};
use std::path::{Path, PathBuf};

use bytes::{BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};

use super::error::BackupError;
use super::frame::{self, Broken};
use super::proto::snapshot_part::Part;
use super::proto::{Record, SealedBlock, SnapshotBlock, SnapshotEnd, SnapshotHeader, SnapshotPart};
use super::sealed::{BackupKey, FindKey, Opener};
use crate::disk::{DiskError, Family};

const KIND: &str = "snapshot";
const FORMAT: u32 = 1;
const SECTOR_BYTES: u64 = 512;
pub(super) const CHECKSUM_BYTES: usize = 32;

/// Makes the bytes of a file, in order.
pub(super) struct Writer {
    hash: Sha256,
    length: u64,
}

impl Writer {
    /// Also the file's beginning.
    pub(super) fn begin(header: SnapshotHeader) -> (Self, Bytes) {
        let mut writer = Self { hash: Sha256::new(), length: 0 };
        let mut out = BytesMut::new();
        frame::put_line(&mut out, KIND, FORMAT);
        frame::put(&mut out, &SnapshotPart { part: Some(Part::Header(header)) });
        let begun = writer.note(out);
        (writer, begun)
    }

    pub(super) fn block(
        &mut self,
        family: Family,
        records: Vec<Record>,
        key: Option<&BackupKey>,
    ) -> Result<Bytes, DiskError> {
        let block = SnapshotBlock { family: family.name().to_owned(), records };
        let mut out = BytesMut::new();
        let part = key.map(|key| key.close(&block)).transpose()?.map_or(Part::Block(block), Part::Sealed);
        frame::put(&mut out, &SnapshotPart { part: Some(part) });
        Ok(self.note(out))
    }

    /// The rest of the file and, apart, its checksum.
    pub(super) fn end(mut self, keys: u64) -> (Bytes, Bytes) {
        let mut out = BytesMut::new();
        frame::put(&mut out, &SnapshotPart { part: Some(Part::End(SnapshotEnd { keys })) });
        let length = self.length + out.len() as u64;
        let padding = length.next_multiple_of(SECTOR_BYTES) - length;
        out.put_bytes(0, usize::try_from(padding).unwrap_or_default());
        let rest = self.note(out);
        (rest, Bytes::copy_from_slice(&self.hash.finalize()))
    }

    fn note(&mut self, out: BytesMut) -> Bytes {
        self.hash.update(&out);
        self.length += out.len() as u64;
        out.freeze()
    }
}

/// The header at the start of a file.
pub(super) fn header_in(mut start: &[u8]) -> Option<SnapshotHeader> {
    frame::take_line(&mut start, KIND, FORMAT).ok()?;
    match frame::take::<SnapshotPart>(&mut start).ok()??.part? {
        Part::Header(header) => Some(header),
        Part::Block(_) | Part::Sealed(_) | Part::End(_) => None,
    }
}

/// Reads a file block by block, and tells at its end whether all of it was as it was written.
pub(super) struct Reader {
    path: PathBuf,
    input: Hashing,
    opener: Opener,
    pub(super) checksum: [u8; CHECKSUM_BYTES],
    pub(super) bytes: u64,
    pub(super) header: SnapshotHeader,
}

/// What comes next of a file.
pub(super) enum Next {
    Block(SnapshotBlock),
    Sealed(SealedBlock),
    /// The file is whole.
    End(SnapshotEnd),
}

struct Hashing {
    /// Without the checksum.
    content: Take<BufReader<File>>,
    hash: Sha256,
}

impl Read for Hashing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.content.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

impl Reader {
    pub(super) fn open(path: &Path) -> Result<Self, BackupError> {
        Self::begin(path).map_err(|broken| broken_at(path, broken))
    }

    fn begin(path: &Path) -> Result<Self, Broken> {
        let mut file = File::open(path)?;
        // Told first, because whatever else is there has no length to speak of.
        frame::take_line(&mut BufReader::with_capacity(64, &file), KIND, FORMAT)?;
        let bytes = file.metadata()?.len();
        let content = bytes.saturating_sub(CHECKSUM_BYTES as u64);
        if content == 0 || !content.is_multiple_of(SECTOR_BYTES) {
            return Err(Broken::CutOff);
        }
        let mut checksum = [0; CHECKSUM_BYTES];
        file.seek(SeekFrom::Start(content))?;
        file.read_exact(&mut checksum)?;
        file.seek(SeekFrom::Start(0))?;
        let mut input = Hashing { content: BufReader::with_capacity(1 << 20, file).take(content), hash: Sha256::new() };
        frame::take_line(&mut input, KIND, FORMAT)?;
        match part(&mut input)? {
            Part::Header(header) => {
                Ok(Self { path: path.to_owned(), input, opener: Opener::default(), checksum, bytes, header })
            }
            Part::Block(_) | Part::Sealed(_) | Part::End(_) => Err(Broken::Damaged("it has no header".to_owned())),
        }
    }

    pub(super) fn next(&mut self) -> Result<Next, BackupError> {
        self.read_next().map_err(|broken| broken_at(&self.path, broken))
    }

    /// The next block's; none once the file is whole.
    pub(super) fn records(&mut self, find: FindKey<'_>) -> Result<Option<(Family, Vec<Record>)>, BackupError> {
        let SnapshotBlock { family, records } = match self.next()? {
            Next::Block(block) => block,
            Next::Sealed(block) => self.opener.open(&block, find, &self.path)?,
            Next::End(_) => return Ok(None),
        };
        let unknown = || broken_at(&self.path, Broken::Damaged(format!("records of a family {family:?}")));
        Ok(Some((Family::of_name(&family).ok_or_else(unknown)?, records)))
    }

    fn read_next(&mut self) -> Result<Next, Broken> {
        match part(&mut self.input)? {
            Part::Header(_) => Err(Broken::Damaged("it has two headers".to_owned())),
            Part::Block(block) => Ok(Next::Block(block)),
            Part::Sealed(block) => Ok(Next::Sealed(block)),
            Part::End(end) => {
                let mut rest = Vec::new();
                self.input.read_to_end(&mut rest)?;
                let hash = std::mem::take(&mut self.input.hash).finalize();
                if rest.len() as u64 >= SECTOR_BYTES || hash[..] != self.checksum {
                    return Err(Broken::Damaged("it fails its checksum".to_owned()));
                }
                Ok(Next::End(end))
            }
        }
    }
}

fn part(input: &mut Hashing) -> Result<Part, Broken> {
    let damaged = || Broken::Damaged("it ends too early".to_owned());
    match frame::take::<SnapshotPart>(input) {
        Ok(Some(SnapshotPart { part: Some(part) })) => Ok(part),
        // The length is that of a whole file, so that something within says what is not so.
        Ok(None) | Err(Broken::CutOff) => Err(damaged()),
        Ok(Some(SnapshotPart { part: None })) => Err(Broken::Damaged("a part of an unknown kind".to_owned())),
        Err(broken) => Err(broken),
    }
}

fn broken_at(path: &Path, broken: Broken) -> BackupError {
    BackupError::of(broken, path, KIND, FORMAT)
}
