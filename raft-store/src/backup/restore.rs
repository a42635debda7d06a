//! A store's directory, made of a snapshot.
//!
//! The new store has all keys, counters, leases, users and roles. It is another cluster, though: its members are new ones,
//! which meet and put each other on record as those of any new group do, and its first leader gives it its number. Its log
//! goes on behind the old one's last entry, in a later term, so that what was written in the name of a term stays in order.
//!
//! Every revision moves on by the same number, also those at which keys were written: whoever holds something newer than
//! the snapshot finds no revision again that means something else now. What was before is compacted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_env::{Random, durable};
use sha2::{Digest, Sha256};

use super::bump::{Bump, read, shift_keys, shifted};
use super::digest::{self, StateDigest};
use super::error::BackupError;
use super::file::{CHECKSUM_BYTES, Reader};
use super::proto::Record;
use super::replay::{self, LogSpan, Observer, Replay, Version};
use super::save;
use super::sealed::FindKey;
use crate::cluster::bootstrap::member_id;
use crate::disk::directory::RestoreMark;
use crate::disk::log::{LogDisk, RocksLog};
use crate::disk::record::Current;
use crate::disk::rocks_state::RocksState;
use crate::disk::{Batch, Disk, DiskError, Family, StateDisk, directory, envelope};
use crate::model::{Revision, key_after, prefix_end};
use crate::raft::machine::{self, APPLIED_KEY, Applied};
use crate::raft::sealed_disks::SealedDisks;
use crate::raft::{LeaderId, LogId, Membership, Peer, StoredMembership, log};
use crate::state::apply::{Scalars, enrolment_key, registry};
use crate::state::encryption::Sealing;
use crate::state::mvcc::{self, SCALARS_KEY};

/// Nobody's number: the entry behind which the new log begins was written by no leader.
const NO_LEADER: u64 = 0;

/// What to make of which snapshot.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The present time, if the result replaces the old cluster, which it then fences. `None` for a rehearsal or a trial.
    pub replaces_at: Option<jiff::Timestamp>,
    pub snapshot: PathBuf,
    /// The store's directory; there must be none yet, or an empty one.
    pub data_dir: PathBuf,
    pub disk: Disk,
    pub name: String,
    /// Name → `host:port` of all members, the same on each; this one included.
    pub members: BTreeMap<String, String>,
    pub bump_revision: Bump,
    pub replay: Option<Replay>,
}

/// What was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Up to which revision of the old store it has everything.
    pub from: Revision,
    /// When that was written last.
    pub as_of: jiff::Timestamp,
    /// Where the new store begins.
    pub revision: Revision,
}

/// Make a member's store; after an error nothing is there that was not before. Blocks its thread. `find` gives the keys
/// of sealed backups; with `sealing`, the directory is sealed from its first byte.
pub fn restore(
    restore: &Restore,
    find: FindKey<'_>,
    sealing: &Sealing,
    random: &Random,
) -> Result<Restored, BackupError> {
    let mut file = open(&restore.snapshot, restore.replay.is_some())?;
    let bump = restore.bump_revision;
    create(restore, sealing, random, &mut |state| {
        match &restore.replay {
            None => {
                let amount = bump.amount(file.header.revision);
                load(restore, &mut file, state, Some(amount), find)?;
            }
            Some(replay) => {
                load(restore, &mut file, state, None, find)?;
                replay.run(&restore.snapshot, &file.header, state, find)?;
                shift_keys(state, bump).map_err(BackupError::disk(&restore.data_dir))?;
            }
        }
        Ok(file.checksum)
    })
}

/// As [`restore`], with the log of `span` in the place of `restore.replay`. Also returns the digest of the state that
/// was reached, before its revisions were raised.
pub fn restore_span(
    restore: &Restore,
    span: &LogSpan,
    mut observer: Option<Observer<'_>>,
    find: FindKey<'_>,
    sealing: &Sealing,
    random: &Random,
) -> Result<(Restored, StateDigest), BackupError> {
    let (mut file, disk) = (open(&restore.snapshot, true)?, BackupError::disk(&restore.data_dir));
    let mut reached = StateDigest { index: 0, hash: [0; CHECKSUM_BYTES] };
    let restored = create::<BackupError>(restore, sealing, random, &mut |state| {
        load(restore, &mut file, state, None, find)?;
        if let Some(observer) = &mut observer {
            show_keys(state, *observer).map_err(&disk)?;
        }
        replay::run(span, &file.header, state, find, observer.take())?;
        reached = read(state, |view| digest::of(view, &|| false)).map_err(&disk)?;
        shift_keys(state, restore.bump_revision).map_err(&disk)?;
        Ok(file.checksum)
    })?;
    Ok((restored, reached))
}

fn open(snapshot: &Path, replays: bool) -> Result<Reader, BackupError> {
    let file = Reader::open(snapshot)?;
    let (found, supported) = (file.header.feature_level, crate::FEATURE_LEVEL);
    if found > supported {
        return Err(BackupError::NewerLevel { path: snapshot.to_owned(), found, supported });
    }
    if file.header.etcd_only && replays {
        return Err(BackupError::NotWhole { path: snapshot.to_owned() });
    }
    Ok(file)
}

fn show_keys(state: &dyn StateDisk, observer: Observer<'_>) -> Result<(), DiskError> {
    let mut from = Bytes::new();
    loop {
        let records = read(state, |view| save::block(&mut *view.sweep(Family::Current, &from, &[])?))?;
        let Some(last) = records.last() else { return Ok(()) };
        from = key_after(&last.key);
        for Record { key, value } in records {
            let Current { modified, value, .. } = Current::decode(value)?;
            observer(Version { key, value: Some(value), revision: modified, at: None });
        }
    }
}

/// Fills an empty state, with the keys' revisions bumped. Returns a value that is equal on members that loaded the same.
pub(super) type Load<'a, E> = &'a mut dyn FnMut(&dyn StateDisk) -> Result<[u8; CHECKSUM_BYTES], E>;

/// Make a member of a new cluster whose state comes from `load`.
pub(super) fn create<E: From<BackupError>>(
    restore: &Restore,
    sealing: &Sealing,
    random: &Random,
    load: Load<'_, E>,
) -> Result<Restored, E> {
    if !restore.members.contains_key(&restore.name) {
        let members = restore.members.keys().cloned().collect::<Vec<_>>().join(", ");
        return Err(BackupError::NotAMember { name: restore.name.clone(), members }.into());
    }
    match &restore.disk {
        Disk::Simulated(disk) => Ok(finish(restore, &load(&*disk.state)?, (&*disk.state, &*disk.log), random)?),
        Disk::RocksDb => in_directory(restore, sealing, random, load),
    }
}

/// Made aside, and put in its place once it is whole.
fn in_directory<E: From<BackupError>>(
    restore: &Restore,
    sealing: &Sealing,
    random: &Random,
    load: Load<'_, E>,
) -> Result<Restored, E> {
    let path = &restore.data_dir;
    match fs::read_dir(path).map(|mut entries| entries.next().is_some()) {
        Ok(true) => return Err(BackupError::Occupied { path: path.clone() }.into()),
        Ok(false) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(BackupError::io(path)(error).into()),
    }
    let aside = directory::restoring(path);
    // Of a restore that was killed.
    remove(&aside)?;
    let made = fill_directory(&aside, restore, sealing, random, load).and_then(|restored| {
        durable::rename(&aside, path).map_err(BackupError::io(path))?;
        Ok(restored)
    });
    if made.is_err() {
        remove(&aside)?;
    }
    made
}

pub(super) fn remove(path: &Path) -> Result<(), BackupError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(BackupError::io(path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn fill_directory<E: From<BackupError>>(
    path: &Path,
    restore: &Restore,
    sealing: &Sealing,
    random: &Random,
    load: Load<'_, E>,
) -> Result<Restored, E> {
    let _lock = directory::lock(path).map_err(BackupError::from)?;
    let disk = BackupError::disk(path);
    let state = RocksState::open(&path.join(directory::STATE), true).map_err(&disk)?;
    let log = RocksLog::open(&path.join(directory::LOG), true).map_err(&disk)?;
    let clear: (Arc<dyn StateDisk>, Arc<dyn LogDisk>) = (Arc::new(state), Arc::new(log));
    let sealed = SealedDisks::open(path, clear.clone(), sealing, random).map_err(BackupError::from)?;
    let disks: Disks<'_> = match &sealed {
        Some(sealed) => (&*sealed.state, &*sealed.log),
        None => (&*clear.0, &*clear.1),
    };
    let restored = finish(restore, &load(disks.0)?, disks, random)?;
    directory::sync(path).map_err(&disk)?;
    Ok(restored)
}

type Disks<'a> = (&'a dyn StateDisk, &'a dyn LogDisk);

/// Give a loaded state its new cluster, identity and log.
fn finish(restore: &Restore, origin: &[u8], (state, log): Disks<'_>, random: &Random) -> Result<Restored, BackupError> {
    let disk = BackupError::disk(&restore.data_dir);
    super::successor::note(state, log, restore.replaces_at).map_err(&disk)?;
    let (position, restored) = begin_anew(state, restore).map_err(&disk)?;
    directory::identify(log, &restore.data_dir, &restore.name, random)?;
    let mark = RestoreMark::new(mark(origin, position, restored.from), restored.revision.0);
    log.write(&mark.operations()).map_err(&disk)?;
    log::begin_behind(log, position).map_err(&disk)?;
    Ok(restored)
}

/// All records of the file, with revisions that are later by `bump`. Without one they stay as they are, for a replay:
/// archived entries compare with the revisions that there were.
fn load(
    restore: &Restore,
    file: &mut Reader,
    state: &dyn StateDisk,
    bump: Option<u64>,
    find: FindKey<'_>,
) -> Result<(), BackupError> {
    loop {
        let Some((family, records)) = file.records(find)? else { return Ok(()) };
        // Answers to requests of the old cluster: only its own log asks for them.
        if family == Family::Dedup && bump.is_some() {
            continue;
        }
        let batch = shifted(family, records, bump.unwrap_or(0))
            .map_err(|error| BackupError::Damaged { path: restore.snapshot.clone(), detail: error.to_string() })?;
        state.write(&batch).map_err(BackupError::disk(&restore.data_dir))?;
    }
}

/// Make another cluster of the state; returns the position in the log that it is then the result of.
fn begin_anew(state: &dyn StateDisk, restore: &Restore) -> Result<(LogId, Restored), DiskError> {
    let old = read(state, mvcc::scalars)?;
    let revision = old.revision + restore.bump_revision.amount(old.revision);
    let applied = machine::load_applied(state)?.log_id;
    let (term, index) = applied.map_or((0, 0), |id| (id.leader_id.term, id.index));
    let position = LogId { leader_id: LeaderId { term: term + 1, node_id: NO_LEADER }, index: index + 1 };
    let membership = StoredMembership::new(Some(position), membership(&restore.members)?);
    let mut batch = Batch::default();
    batch.put(Family::Meta, APPLIED_KEY, Applied { log_id: Some(position), membership }.seal());
    // Its first leader draws its number.
    let new = Scalars { revision, compacted: revision, cluster: None, ..old.clone() };
    batch.put(Family::Meta, SCALARS_KEY, envelope::seal(&new));
    for members in [&enrolment_key("")[..], registry::PREFIX] {
        batch.removed_ranges.push((Family::Meta, Bytes::copy_from_slice(members), prefix_end(members)));
    }
    batch.removed_ranges.push((Family::Dedup, Bytes::new(), Bytes::copy_from_slice(&(index + 1).to_be_bytes())));
    state.write(&batch)?;
    state.flush()?;
    let as_of = super::time_of(old.clock);
    Ok((position, Restored { from: Revision(old.revision), as_of, revision: Revision(revision) }))
}

fn membership(members: &BTreeMap<String, String>) -> Result<Membership, DiskError> {
    let peer =
        |(name, address): (&String, &String)| (member_id(name), Peer { name: name.clone(), address: address.clone() });
    let peers: BTreeMap<u64, Peer> = members.iter().map(peer).collect();
    let voters: BTreeSet<u64> = peers.keys().copied().collect();
    Membership::new(vec![voters], peers).map_err(|error| DiskError::Corrupt(error.to_string()))
}

/// Members of one group must have been restored from the same state; this tells whether they were.
fn mark(checksum: &[u8], position: LogId, revision: Revision) -> u64 {
    let mut hash = Sha256::new();
    hash.update(checksum);
    for number in [position.leader_id.term, position.index, revision.0] {
        hash.update(number.to_be_bytes());
    }
    u64::from_be_bytes(hash.finalize().first_chunk().copied().unwrap_or_default())
}
