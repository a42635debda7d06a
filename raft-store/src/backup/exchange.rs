//! Keys from and for other stores: a new member filled by its caller, and the contents of a snapshot read out.

use std::path::Path;

use bytes::Bytes;
use quorate_env::Random;
use sha2::{Digest, Sha256};

use super::file::Reader;
use super::proto::Record;
use super::restore::{self, Restore, Restored};
use super::{BackupError, FindKey};
use crate::disk::record::{Current, counter_key, expiry_key};
use crate::disk::{Batch, DiskError, Family, StateDisk, envelope};
use crate::model::{KeyValue, Revision};
use crate::proto::etcd::mvccpb;
use crate::state::apply::Scalars;
use crate::state::encryption::Sealing;
use crate::state::etcd::records::{self, Lease};
use crate::state::etcd::{access, keys};
use crate::state::mvcc::SCALARS_KEY;

/// One write of the state has about so many bytes.
const BATCH_BYTES: usize = 4 << 20;

/// The state of a new member while [`import`] fills it.
pub struct Import<'a> {
    wanted: &'a Restore,
    state: &'a dyn StateDisk,
    /// What is added to every revision.
    bump: u64,
    batch: Batch,
    bytes: usize,
    /// Members that imported differently must not form a cluster.
    hash: Sha256,
}

impl std::fmt::Debug for Import<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Import").field("wanted", self.wanted).finish_non_exhaustive()
    }
}

/// Make a member of a new cluster from what `fill` writes, which is a store at `revision`. Revisions are bumped as in a
/// restore; `snapshot` and `replay` of `wanted` are not used. After an error nothing is left behind.
pub fn import<E: From<BackupError>>(
    wanted: &Restore,
    revision: Revision,
    sealing: &Sealing,
    random: &Random,
    fill: &mut dyn FnMut(&mut Import<'_>) -> Result<(), E>,
) -> Result<Restored, E> {
    restore::create(wanted, sealing, random, &mut |state| {
        let bump = wanted.bump_revision.amount(revision.0);
        let mut import = Import { wanted, state, bump, batch: Batch::default(), bytes: 0, hash: Sha256::new() };
        fill(&mut import)?;
        let scalars = Scalars { revision: revision.0, ..Scalars::default() };
        import.batch.put(Family::Meta, SCALARS_KEY, envelope::seal(&scalars));
        import.write()?;
        Ok(import.hash.finalize().into())
    })
}

impl Import<'_> {
    /// A key of the store's own API. `expires_ms` counts from 1970.
    pub fn key(&mut self, kv: KeyValue, expires_ms: Option<u64>) -> Result<(), BackupError> {
        let bump = self.bump;
        let (create, modified) = (Revision(kv.create_revision.0 + bump), Revision(kv.mod_revision.0 + bump));
        let expires = expires_ms.unwrap_or(0);
        if expires > 0 {
            self.put(Family::Expiry, expiry_key(expires, &kv.key), modified.0.to_be_bytes().to_vec())?;
        }
        let record = Current { create, modified, version: kv.version, expires, value: kv.value };
        self.put(Family::Current, kv.key, record.encode())
    }

    /// The value of one counter.
    pub fn counter(&mut self, key: &[u8], name: &str, value: i64) -> Result<(), BackupError> {
        if value == 0 {
            return Ok(());
        }
        self.put(Family::Counters, counter_key(key, name), value.to_be_bytes().to_vec())
    }

    /// A key of the etcd API. Its lease, if it has one, must be imported too.
    pub fn etcd_key(&mut self, kv: &mvccpb::KeyValue) -> Result<(), BackupError> {
        if kv.lease != 0 {
            self.put(Family::Meta, records::attached_key(kv.lease, &kv.key), Bytes::new())?;
        }
        let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
        let stored = KeyValue {
            key: keys::stored(&kv.key),
            value: [keys::lease_part(kv.lease), kv.value.clone()].concat().into(),
            create_revision: Revision(unsigned(kv.create_revision)),
            mod_revision: Revision(unsigned(kv.mod_revision)),
            version: unsigned(kv.version),
        };
        self.key(stored, None)
    }

    /// A lease of the etcd API.
    pub fn etcd_lease(&mut self, id: i64, seconds: i64) -> Result<(), BackupError> {
        self.put(Family::Meta, records::lease_key(id), records::encode_lease(Lease { seconds, granted: 0 }))
    }

    fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), BackupError> {
        let (key, value) = (key.into(), value.into());
        for part in [&key, &value] {
            self.hash.update((part.len() as u64).to_be_bytes());
            self.hash.update(part);
            self.bytes += part.len();
        }
        self.batch.put(family, key, value);
        if self.bytes < BATCH_BYTES { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> Result<(), BackupError> {
        self.bytes = 0;
        self.state.write(&std::mem::take(&mut self.batch)).map_err(BackupError::disk(&self.wanted.data_dir))
    }
}

/// One item of a snapshot. Users and leases come before keys.
#[derive(Clone, Debug, PartialEq)]
pub enum Exported {
    /// The name of a user of the etcd API.
    EtcdUser(String),
    EtcdLease {
        id: i64,
        seconds: i64,
    },
    EtcdKey(mvccpb::KeyValue),
    /// A key of the store's own API.
    Key(KeyValue),
}

/// Show `visit` the contents of a snapshot. The file's checksum is verified at its end.
pub fn export<E: From<BackupError>>(
    path: &Path,
    find: FindKey<'_>,
    visit: &mut dyn FnMut(Exported) -> Result<(), E>,
) -> Result<(), E> {
    let mut file = Reader::open(path)?;
    let (found, supported) = (file.header.feature_level, crate::FEATURE_LEVEL);
    if found > supported {
        return Err(BackupError::NewerLevel { path: path.to_owned(), found, supported }.into());
    }
    let damaged = |error: DiskError| BackupError::Damaged { path: path.to_owned(), detail: error.to_string() };
    while let Some((family, records)) = file.records(find)? {
        for record in records {
            if let Some(item) = item_of(family, record).map_err(damaged)? {
                visit(item)?;
            }
        }
    }
    Ok(())
}

fn item_of(family: Family, Record { key, value }: Record) -> Result<Option<Exported>, DiskError> {
    if family == Family::Current {
        let kv = Current::decode(value)?.into_key_value(key);
        return Ok(Some(if kv.key.starts_with(keys::PREFIX) {
            Exported::EtcdKey(keys::pair(kv)?)
        } else {
            Exported::Key(kv)
        }));
    }
    if family != Family::Meta {
        return Ok(None);
    }
    if let Some(name) = key.strip_prefix(&access::user_key("")[..]) {
        return Ok(Some(Exported::EtcdUser(String::from_utf8_lossy(name).into_owned())));
    }
    let id = key.last_chunk::<8>().map(|id| i64::from_be_bytes(*id)).filter(|id| key == records::lease_key(*id));
    id.map(|id| Ok(Exported::EtcdLease { id, seconds: records::decode_lease(&value)?.seconds })).transpose()
}
