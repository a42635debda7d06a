//! The body of a log entry, and its bytes.

use bincode::{BorrowDecode, Encode};
use bytes::Bytes;
use prost::Message;

use crate::disk::{DiskError, envelope};
use crate::model::{Compare, Delta, Numbering, Op, Revision, Seconds, Transaction};
use crate::proto::etcd::quorate::etcd::v1 as etcd;
use crate::proto::peer::MemberEvent;
use crate::state::etcd::check;

/// Who asked first, and their how-manieth request it was.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, bincode::Decode)]
pub(crate) struct RequestId {
    /// Drawn at random at each start of a member.
    pub(crate) origin: u64,
    pub(crate) sequence: u64,
}

/// A command and the proposer's wall clock, the only way by which time enters the state.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) at_ms: u64,
    pub(crate) command: Command,
}

/// All that can happen to the state.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Command {
    Transact {
        id: RequestId,
        known: u64,
        transaction: Transaction,
    },
    Etcd {
        id: RequestId,
        known: u64,
        command: etcd::Command,
    },
    Compact {
        revision: Revision,
    },
    Expire {
        keys: Vec<(Bytes, Revision)>,
    },
    Found {
        cluster: u128,
    },
    RaiseFeatureLevel {
        level: u32,
    },
    /// Put on record which data directory a member has.
    Enrol {
        name: String,
        incarnation: u64,
    },
    Member(MemberEvent),
    /// What was proposed while other entries were on their way: each as if it stood alone.
    Several {
        entries: Vec<Entry>,
    },
    /// A transaction or a command of the etcd API that was proposed while space was short.
    Frugal {
        entry: Box<Entry>,
    },
}

/// The transaction's bytes, made once where the request arrives and carried as they are to the log.
pub(crate) fn encode_transaction(transaction: &Transaction) -> Bytes {
    envelope::seal(&WireTransaction {
        per_transaction: transaction.numbering == Numbering::PerTransaction,
        compares: transaction.compares.iter().map(wire_compare).collect(),
        then: transaction.then.iter().map(wire_op).collect(),
    })
}

pub(crate) fn decode_transaction(sealed: &Bytes) -> Result<Transaction, DiskError> {
    let wire: WireTransaction<'_> = envelope::open(sealed)?;
    Ok(Transaction {
        compares: wire.compares.into_iter().map(|compare| read_compare(compare, sealed)).collect(),
        then: wire.then.into_iter().map(|op| read_op(op, sealed)).collect(),
        numbering: if wire.per_transaction { Numbering::PerTransaction } else { Numbering::PerObject },
    })
}

/// What a member asks the leader to put into the log.
#[derive(Clone, Debug)]
pub(crate) enum Proposal {
    /// As [`encode_transaction`] made it.
    Transaction(Bytes),
    /// A command of the etcd API.
    Etcd(Bytes),
}

/// Updates of more than this count as additions while space is short.
const SMALL_UPDATE_BYTES: usize = 256 << 10;

impl Proposal {
    fn bytes(&self) -> &Bytes {
        match self {
            Self::Transaction(bytes) | Self::Etcd(bytes) => bytes,
        }
    }

    /// Whether it deletes, or replaces what it knows to be there: what is accepted while space is short. The state is not
    /// asked, so a put must come with a compare that no absent key meets.
    pub(crate) fn adds_nothing(&self) -> bool {
        match self {
            Self::Transaction(sealed) if sealed.len() <= SMALL_UPDATE_BYTES => {
                decode_transaction(sealed).is_ok_and(|transaction| replaces_only(&transaction))
            }
            Self::Etcd(command) if command.len() <= SMALL_UPDATE_BYTES => {
                decode_etcd(command.clone()).is_ok_and(|command| check::adds_nothing(&command))
            }
            Self::Transaction(_) | Self::Etcd(_) => false,
        }
    }
}

fn replaces_only(transaction: &Transaction) -> bool {
    let is_there = |key: &Bytes| {
        transaction.compares.iter().any(|compare| match compare {
            Compare::Absent { .. } => false,
            Compare::ModRevision { revision: Revision(0), .. } => false,
            present => present.key() == key,
        })
    };
    transaction.then.iter().all(|op| !matches!(op, Op::Put { key, .. } if !is_there(key)))
}

/// A proposal on its way to the log.
#[derive(Clone, Debug)]
pub(crate) struct Submission {
    pub(crate) id: RequestId,
    /// The log index that the sender had applied when it first sent this.
    pub(crate) known: u64,
    pub(crate) proposal: Proposal,
}

impl Submission {
    pub(crate) fn encode(&self, at_ms: u64) -> Bytes {
        let Self { id, known, ref proposal } = *self;
        let command = match proposal {
            Proposal::Transaction(transaction) => WireCommand::Transact { id, known, transaction },
            Proposal::Etcd(command) => WireCommand::Etcd { id, known, command },
        };
        envelope::seal_sized(&WireEntry { at_ms, command }, ID_BYTES + proposal.bytes().len())
    }
}

/// Of a request's number and what its sender had applied, at most.
const ID_BYTES: usize = 64;

/// Keys and values of the result are slices of `command`.
pub(crate) fn decode_etcd(command: Bytes) -> Result<etcd::Command, DiskError> {
    etcd::Command::decode(command).map_err(|error| DiskError::Corrupt(format!("a command of the etcd API: {error}")))
}

pub(crate) fn encode_compact(at_ms: u64, revision: Revision) -> Bytes {
    envelope::seal(&WireEntry { at_ms, command: WireCommand::Compact { revision: revision.0 } })
}

pub(crate) fn encode_expire(at_ms: u64, keys: &[(Bytes, Revision)]) -> Bytes {
    let keys = keys.iter().map(|(key, revision)| (&key[..], revision.0)).collect();
    envelope::seal(&WireEntry { at_ms, command: WireCommand::Expire { keys } })
}

pub(crate) fn encode_found(at_ms: u64, cluster: u128) -> Bytes {
    envelope::seal(&WireEntry { at_ms, command: WireCommand::Found { cluster } })
}

pub(crate) fn encode_feature_level(at_ms: u64, level: u32) -> Bytes {
    envelope::seal(&WireEntry { at_ms, command: WireCommand::RaiseFeatureLevel { level } })
}

pub(crate) fn encode_member(at_ms: u64, event: &MemberEvent) -> Bytes {
    envelope::seal(&WireEntry { at_ms, command: WireCommand::Member { event: &event.encode_to_vec() } })
}

/// All as one entry.
pub(crate) fn encode_several(at_ms: u64, entries: &[Bytes]) -> Bytes {
    let length = entries.iter().map(|entry| entry.len() + LENGTH_BYTES).sum::<usize>();
    let entries = entries.iter().map(|entry| &entry[..]).collect();
    envelope::seal_sized(&WireEntry { at_ms, command: WireCommand::Several { entries } }, length)
}

/// The same, applied so that it takes little room: no large value that it replaces is kept for history.
pub(crate) fn encode_frugal(at_ms: u64, entry: &Bytes) -> Bytes {
    let command = WireCommand::Frugal { entry };
    envelope::seal_sized(&WireEntry { at_ms, command }, entry.len() + LENGTH_BYTES)
}

/// Entries that come to the same one after another: for points between them.
pub(crate) fn split(sealed: &Bytes) -> Result<Vec<Bytes>, DiskError> {
    let WireEntry { at_ms, command } = envelope::open(sealed)?;
    Ok(match command {
        WireCommand::Several { entries } => {
            entries.into_iter().map(|entry| encode_several(at_ms, &[sealed.slice_ref(entry)])).collect()
        }
        _alone => vec![sealed.clone()],
    })
}

/// What bincode puts before bytes, at most.
const LENGTH_BYTES: usize = 9;

/// Keys and values of the result are slices of `sealed`.
pub(crate) fn decode(sealed: &Bytes) -> Result<Entry, DiskError> {
    let WireEntry { at_ms, command } = envelope::open(sealed)?;
    let command = match command {
        WireCommand::Transact { id, known, transaction } => {
            let transaction = decode_transaction(&sealed.slice_ref(transaction))?;
            Command::Transact { id, known, transaction }
        }
        WireCommand::Etcd { id, known, command } => {
            Command::Etcd { id, known, command: decode_etcd(sealed.slice_ref(command))? }
        }
        WireCommand::Compact { revision } => Command::Compact { revision: Revision(revision) },
        WireCommand::Expire { keys } => {
            let keys = keys.into_iter().map(|(key, revision)| (sealed.slice_ref(key), Revision(revision)));
            Command::Expire { keys: keys.collect() }
        }
        WireCommand::Found { cluster } => Command::Found { cluster },
        WireCommand::RaiseFeatureLevel { level } => Command::RaiseFeatureLevel { level },
        WireCommand::Enrol { name, incarnation } => Command::Enrol { name: name.to_owned(), incarnation },
        WireCommand::Member { event } => {
            let damaged = |error| DiskError::Corrupt(format!("what happened to a member: {error}"));
            Command::Member(MemberEvent::decode(event).map_err(damaged)?)
        }
        WireCommand::Several { entries } => {
            let entries = entries.into_iter().map(|entry| match decode(&sealed.slice_ref(entry))? {
                Entry { command: Command::Several { .. }, .. } => Err(nested()),
                entry => Ok(entry),
            });
            Command::Several { entries: entries.collect::<Result<_, _>>()? }
        }
        WireCommand::Frugal { entry } => match decode(&sealed.slice_ref(entry))? {
            entry @ Entry { command: Command::Transact { .. } | Command::Etcd { .. }, .. } => {
                Command::Frugal { entry: Box::new(entry) }
            }
            _other => return Err(nested()),
        },
    };
    Ok(Entry { at_ms, command })
}

fn nested() -> DiskError {
    DiskError::Corrupt("entries within entries".to_owned())
}

// The wire forms borrow, so that encoding copies once and decoding not at all. Variants are positional: append only.

#[derive(Encode, BorrowDecode)]
struct WireEntry<'a> {
    at_ms: u64,
    command: WireCommand<'a>,
}

#[derive(Encode, BorrowDecode)]
enum WireCommand<'a> {
    Transact {
        id: RequestId,
        known: u64,
        transaction: &'a [u8],
    },
    Compact {
        revision: u64,
    },
    Expire {
        keys: Vec<(&'a [u8], u64)>,
    },
    Found {
        cluster: u128,
    },
    RaiseFeatureLevel {
        level: u32,
    },
    Enrol {
        name: &'a str,
        incarnation: u64,
    },
    /// From feature level 2 on.
    Etcd {
        id: RequestId,
        known: u64,
        command: &'a [u8],
    },
    /// From feature level 4 on.
    Member {
        event: &'a [u8],
    },
    /// From feature level 4 on.
    Several {
        entries: Vec<&'a [u8]>,
    },
    /// From feature level 5 on.
    Frugal {
        entry: &'a [u8],
    },
}

#[derive(Encode, BorrowDecode)]
struct WireTransaction<'a> {
    per_transaction: bool,
    compares: Vec<WireCompare<'a>>,
    then: Vec<WireOp<'a>>,
}

#[derive(Encode, BorrowDecode)]
enum WireCompare<'a> {
    Absent(&'a [u8]),
    Present(&'a [u8]),
    ModRevision(&'a [u8], u64),
    Value(&'a [u8], &'a [u8]),
}

#[derive(Encode, BorrowDecode)]
enum WireOp<'a> {
    Put(&'a [u8], &'a [u8], Option<u32>),
    Delete(&'a [u8]),
    Add(&'a [u8], Vec<WireDelta<'a>>),
}

#[derive(Encode, BorrowDecode)]
struct WireDelta<'a> {
    name: &'a str,
    by: i64,
    min: Option<i64>,
    max: Option<i64>,
}

fn wire_compare(compare: &Compare) -> WireCompare<'_> {
    match compare {
        Compare::Absent { key } => WireCompare::Absent(key),
        Compare::Present { key } => WireCompare::Present(key),
        Compare::ModRevision { key, revision } => WireCompare::ModRevision(key, revision.0),
        Compare::Value { key, value } => WireCompare::Value(key, value),
    }
}

fn read_compare(compare: WireCompare<'_>, sealed: &Bytes) -> Compare {
    match compare {
        WireCompare::Absent(key) => Compare::Absent { key: sealed.slice_ref(key) },
        WireCompare::Present(key) => Compare::Present { key: sealed.slice_ref(key) },
        WireCompare::ModRevision(key, revision) => {
            Compare::ModRevision { key: sealed.slice_ref(key), revision: Revision(revision) }
        }
        WireCompare::Value(key, value) => Compare::Value { key: sealed.slice_ref(key), value: sealed.slice_ref(value) },
    }
}

fn wire_op(op: &Op) -> WireOp<'_> {
    match op {
        Op::Put { key, value, ttl } => WireOp::Put(key, value, ttl.map(|ttl| ttl.0)),
        Op::Delete { key } => WireOp::Delete(key),
        Op::Add { key, deltas } => WireOp::Add(key, deltas.iter().map(wire_delta).collect()),
    }
}

fn wire_delta(delta: &Delta) -> WireDelta<'_> {
    WireDelta { name: &delta.name, by: delta.by, min: delta.min, max: delta.max }
}

fn read_op(op: WireOp<'_>, sealed: &Bytes) -> Op {
    match op {
        WireOp::Put(key, value, ttl) => {
            Op::Put { key: sealed.slice_ref(key), value: sealed.slice_ref(value), ttl: ttl.map(Seconds) }
        }
        WireOp::Delete(key) => Op::Delete { key: sealed.slice_ref(key) },
        WireOp::Add(key, deltas) => {
            let read = |delta: WireDelta<'_>| {
                let WireDelta { name, by, min, max } = delta;
                Delta { name: name.to_owned(), by, min, max }
            };
            Op::Add { key: sealed.slice_ref(key), deltas: deltas.into_iter().map(read).collect() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_known_to_be_there_may_be_replaced_while_space_is_short() {
        let key = Bytes::from_static(b"k");
        let put = Op::Put { key: key.clone(), value: "v".into(), ttl: None };
        let adds_nothing = |compares: Vec<Compare>, then: Vec<Op>| {
            let transaction = Transaction { compares, then, ..Transaction::default() };
            Proposal::Transaction(encode_transaction(&transaction)).adds_nothing()
        };
        let at = |revision| Compare::ModRevision { key: key.clone(), revision: Revision(revision) };
        assert!(adds_nothing(vec![at(3)], vec![put.clone()]));
        assert!(adds_nothing(vec![], vec![Op::Delete { key: key.clone() }]));
        assert!(!adds_nothing(vec![], vec![put.clone()]) && !adds_nothing(vec![at(0)], vec![put.clone()]));
        assert!(!adds_nothing(vec![Compare::Absent { key: key.clone() }], vec![put.clone()]));
        let large = Op::Put { key: key.clone(), value: vec![0; SMALL_UPDATE_BYTES].into(), ttl: None };
        assert!(!adds_nothing(vec![at(3)], vec![large]));
    }

    #[test]
    fn a_frugal_entry_holds_one_request_and_nothing_else() {
        let transaction = encode_transaction(&Transaction::default());
        let request = Submission { id: RequestId::default(), known: 0, proposal: Proposal::Transaction(transaction) };
        let request = request.encode(7);
        let frugal = encode_frugal(8, &request);
        let entry = Box::new(decode(&request).unwrap());
        assert_eq!(decode(&frugal).unwrap(), Entry { at_ms: 8, command: Command::Frugal { entry } });
        decode(&encode_several(9, &[frugal.clone(), request])).unwrap();
        for other in [frugal, encode_compact(7, Revision(1))] {
            assert_eq!(decode(&encode_frugal(8, &other)), Err(nested()));
        }
    }

    #[test]
    fn round_trip_without_copies() {
        let transaction = Transaction {
            compares: vec![Compare::ModRevision { key: "a".into(), revision: Revision(3) }],
            then: vec![
                Op::Put { key: "a".into(), value: "value".into(), ttl: Some(Seconds(4)) },
                Op::Delete { key: "".into() },
                Op::Add {
                    key: "node".into(),
                    deltas: vec![Delta { name: "cpu".into(), by: -3, min: Some(0), max: None }],
                },
            ],
            numbering: Numbering::PerTransaction,
        };
        let id = RequestId { origin: 1, sequence: 2 };
        let proposal = Proposal::Transaction(encode_transaction(&transaction));
        let submission = Submission { id, known: 9, proposal };
        let sealed = submission.encode(77);
        let entry = decode(&sealed).unwrap();
        assert_eq!(entry, Entry { at_ms: 77, command: Command::Transact { id, known: 9, transaction } });
        let several = encode_several(78, &[sealed, encode_found(3, 4)]);
        let found = Entry { at_ms: 3, command: Command::Found { cluster: 4 } };
        let entries = vec![entry, found];
        let together = Entry { at_ms: 78, command: Command::Several { entries: entries.clone() } };
        assert_eq!(decode(&several).unwrap(), together);
        let apart: Vec<Entry> = split(&several).unwrap().iter().map(|entry| decode(entry).unwrap()).collect();
        let alone = |entry: &Entry| Entry { at_ms: 78, command: Command::Several { entries: vec![entry.clone()] } };
        assert_eq!(apart, entries.iter().map(alone).collect::<Vec<_>>());
        assert!(decode(&encode_several(79, &[several])).is_err());
    }
}
