//! A snapshot of etcd 3.4 to 3.7: a bbolt file and its SHA-256.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, ensure};
use prost::Message;
use quorate_raft_store::etcd::proto::mvccpb::KeyValue;
use ring::digest;

use super::bolt::{self, Bolt};

const HASH_BYTES: u64 = 32;
const SECTOR_BYTES: u64 = 512;
const READ_BYTES: u64 = 1 << 20;
/// A revision as a key: main revision, `_`, sub-revision. A tombstone has one byte more.
const REVISION_BYTES: usize = 17;

#[derive(Message)]
struct Lease {
    #[prost(int64, tag = 1)]
    id: i64,
    #[prost(int64, tag = 2)]
    seconds: i64,
}

pub(super) struct EtcdSnapshot {
    bolt: Bolt,
    pub(super) revision: u64,
    /// Each key that exists, and the revision of its last put.
    pub(super) live: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Seconds by id.
    pub(super) leases: BTreeMap<i64, i64>,
    pub(super) has_auth: bool,
}

pub fn is_one(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| bolt::has_magic(&file))
}

fn main_revision(key: &[u8]) -> anyhow::Result<u64> {
    let main = key.first_chunk().map(|main| u64::from_be_bytes(*main));
    main.filter(|main| i64::try_from(*main).is_ok()).context("an invalid revision")
}

fn verify(file: &File) -> anyhow::Result<()> {
    let length = file.metadata()?.len();
    ensure!(
        length % SECTOR_BYTES == HASH_BYTES,
        "no hash at its end; a copy of member/snap/db needs --skip-hash-check"
    );
    let read = |at: u64, bytes: u64| {
        let mut piece = vec![0; usize::try_from(bytes)?];
        file.read_exact_at(&mut piece, at)?;
        anyhow::Ok(piece)
    };
    let (mut hash, end) = (digest::Context::new(&digest::SHA256), length - HASH_BYTES);
    for at in (0..end.div_ceil(READ_BYTES)).map(|piece| piece * READ_BYTES) {
        hash.update(&read(at, READ_BYTES.min(end - at))?);
    }
    ensure!(hash.finish().as_ref() == read(end, HASH_BYTES)?, "it fails its checksum");
    Ok(())
}

impl EtcdSnapshot {
    pub(super) fn open(path: &Path, checks_hash: bool) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| path.display().to_string())?;
        let verified = if checks_hash { verify(&file) } else { Ok(()) };
        verified.and_then(|()| Self::index(Bolt::open(&file)?)).map_err(|why| {
            anyhow::anyhow!("{} is truncated or damaged ({why:#}): copy it again, or use another one", path.display())
        })
    }

    fn index(bolt: Bolt) -> anyhow::Result<Self> {
        let (mut revision, mut live, mut leases, mut has_auth) = (1, BTreeMap::new(), BTreeMap::new(), false);
        bolt.bucket("key", &mut |at, value| {
            revision = main_revision(at)?.max(revision);
            let key = KeyValue::decode(value)?.key.to_vec();
            if at.len() == REVISION_BYTES {
                live.insert(key, at.to_vec());
            } else {
                live.remove(&key);
            }
            Ok(())
        })?;
        // A compaction may have removed the last revision, if that was a deletion.
        bolt.bucket("meta", &mut |name, value| {
            if name.ends_with(b"CompactRev") {
                revision = main_revision(value)?.max(revision);
            }
            Ok(())
        })?;
        bolt.bucket("lease", &mut |_id, value| {
            let Lease { id, seconds } = Lease::decode(value)?;
            leases.insert(id, seconds);
            Ok(())
        })?;
        bolt.bucket("auth", &mut |name, value| {
            has_auth |= name == b"authEnabled" && value == [1];
            Ok(())
        })?;
        Ok(Self { bolt, revision, live, leases, has_auth })
    }

    /// Visits the keys that exist, oldest write first.
    pub(super) fn keys(&self, visit: &mut dyn FnMut(KeyValue) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.bolt.bucket("key", &mut |at, value| {
            let kv = KeyValue::decode(value)?;
            if self.live.get(&kv.key[..]).is_some_and(|last| last == at) { visit(kv) } else { Ok(()) }
        })
    }
}
