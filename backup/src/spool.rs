//! A temporary file for values that do not fit in memory together.
//!
//! Its key is random and is never stored, so what a killed process leaves on the disk cannot be read. A record is its length
//! and its ciphertext. Its offset identifies it, and is its nonce. Every function blocks its thread.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, anyhow, ensure};
use quorate_env::Random;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::directory;
use crate::keys::Secret;

const LENGTH_BYTES: u64 = 4;
/// The free space is measured again after so many bytes.
const MEASURE_BYTES: u64 = 16 << 20;
/// The disk may be a store's, which refuses writes at half of this.
const RESERVE_BYTES: u64 = directory::FLOOR_BYTES / 4;

#[derive(Debug)]
pub struct Spool {
    file: File,
    /// For messages and for the free space; the file may have been unlinked.
    path: PathBuf,
    key: LessSafeKey,
    end: AtomicU64,
}

impl Spool {
    /// A file in `folder` that has no name, and so ends with the process.
    pub fn temporary(folder: &Path, random: &Random) -> anyhow::Result<Self> {
        let path = folder.join(format!("quorate-{}", random.uuid()));
        let (spool, _secret) = Self::create(&path, random)?;
        directory::remove(&path)?;
        Ok(spool)
    }

    /// Also returns the key, with which another process can [open](Self::open) it.
    pub(crate) fn create(path: &Path, random: &Random) -> anyhow::Result<(Self, Secret)> {
        let mut secret = Secret::default();
        random.fill(&mut secret);

        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(path);
        Ok((Self::new(file, path, &secret)?, secret))
    }

    /// For reading only.
    pub(crate) fn open(path: &Path, secret: &Secret) -> anyhow::Result<Self> {
        Self::new(File::open(path), path, secret)
    }

    fn new(file: std::io::Result<File>, path: &Path, secret: &Secret) -> anyhow::Result<Self> {
        let file = file.with_context(|| path.display().to_string())?;
        let key = UnboundKey::new(&AES_256_GCM, secret).map_err(|_| anyhow!("invalid key for a temporary file"))?;
        Ok(Self { file, path: path.to_owned(), key: LessSafeKey::new(key), end: AtomicU64::new(0) })
    }

    /// Returns the offset of the record.
    pub fn put(&self, value: &[u8]) -> anyhow::Result<u64> {
        let length = u32::try_from(value.len() + AES_256_GCM.tag_len())?;
        let size = LENGTH_BYTES + u64::from(length);
        let offset = self.end.fetch_add(size, Ordering::Relaxed);
        if offset / MEASURE_BYTES != (offset + size) / MEASURE_BYTES {
            let (_size, free) = directory::disk(&self.path)?;
            ensure!(free >= RESERVE_BYTES, "the disk of {} is nearly full; free some space", self.path.display());
        }

        let mut record = [&length.to_be_bytes(), value].concat();
        let tag = self.key.seal_in_place_separate_tag(nonce(offset), Aad::empty(), &mut record[size_of::<u32>()..]);
        record.extend_from_slice(tag.map_err(|_| anyhow!("cannot encrypt a value"))?.as_ref());
        self.file.write_all_at(&record, offset).with_context(|| format!("cannot write {}", self.path.display()))?;
        Ok(offset)
    }

    pub fn get(&self, offset: u64) -> anyhow::Result<Vec<u8>> {
        let read = || {
            let mut length = [0; size_of::<u32>()];
            self.file.read_exact_at(&mut length, offset)?;
            let mut record = vec![0; usize::try_from(u32::from_be_bytes(length))?];
            self.file.read_exact_at(&mut record, offset + LENGTH_BYTES)?;

            let clear = self.key.open_in_place(nonce(offset), Aad::empty(), &mut record);
            let length = clear.map_err(|_| anyhow!("it is damaged"))?.len();
            record.truncate(length);
            anyhow::Ok(record)
        };
        read().with_context(|| format!("cannot read {}", self.path.display()))
    }
}

fn nonce(offset: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..size_of::<u64>()].copy_from_slice(&offset.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_back_only_with_the_key() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("spool");
        let (spool, secret) = Spool::create(&path, &Random::seeded(1)).unwrap();
        let values = [&b"password"[..], b"", b"password"];
        let offsets = values.map(|value| spool.put(value).unwrap());

        let reader = Spool::open(&path, &secret).unwrap();
        assert_eq!(offsets.map(|offset| reader.get(offset).unwrap()), values);
        assert!(!String::from_utf8_lossy(&std::fs::read(&path).unwrap()).contains("password"));
        Spool::open(&path, &Secret::default()).unwrap().get(0).unwrap_err();

        let _unnamed = Spool::temporary(folder.path(), &Random::seeded(2)).unwrap();
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
