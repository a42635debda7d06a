//! Who may do what: users, roles and the ranges of keys that roles give. Pure; judged where a request is applied, on the
//! state that it meets, so that what was taken away is gone at once on every member.

use bytes::Bytes;
use prost::Message;

use super::keys::bounds;
use super::records;
use crate::disk::{DiskError, Family, View};
use crate::model::{WatchRange, prefix_end};
use crate::proto::etcd::authpb::Permission;
use crate::proto::etcd::authpb::permission::Type;
use crate::proto::etcd::etcdserverpb::request_op::Request as Op;
use crate::proto::etcd::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use crate::proto::etcd::quorate::etcd::v1::{AccessState, Refusal, Role, User};
use crate::state::apply::etcd::Failure;

/// The user and the role that may do everything.
pub(crate) const ROOT: &str = "root";
pub(crate) const STATE_KEY: &[u8] = b"etcd-access";
const USERS: &[u8] = b"etcd-user/";
const ROLES: &[u8] = b"etcd-role/";
/// The first byte of each record.
const FORMAT: u8 = 1;
/// As etcd counts: what nobody has changed yet is at 1.
pub(crate) const FIRST_REVISION: u64 = 1;

pub(crate) fn user_key(name: &str) -> Vec<u8> {
    [USERS, name.as_bytes()].concat()
}

/// Whether a record of family `meta` holds passwords' hashes, or the secret that tokens are signed with.
pub(crate) fn is_secret(key: &[u8]) -> bool {
    key == STATE_KEY || key.starts_with(USERS)
}

pub(crate) fn role_key(name: &str) -> Vec<u8> {
    [ROLES, name.as_bytes()].concat()
}

pub(crate) fn encode(record: &impl Message) -> Vec<u8> {
    let mut out = vec![FORMAT];
    out.extend(record.encode_to_vec());
    out
}

fn decode<T: Message + Default>(record: &[u8]) -> Result<T, DiskError> {
    let damaged = || DiskError::Corrupt("a record of users, roles or alarms".to_owned());
    match record.split_first() {
        Some((&FORMAT, message)) => T::decode(message).map_err(|_malformed| damaged()),
        Some(_) | None => Err(damaged()),
    }
}

pub(crate) fn read<T: Message + Default>(view: &dyn View, key: &[u8]) -> Result<Option<T>, DiskError> {
    view.get(Family::Meta, key)?.map(|record| decode(&record)).transpose()
}

pub(crate) fn state(view: &dyn View) -> Result<AccessState, DiskError> {
    let first = AccessState { revision: FIRST_REVISION, ..AccessState::default() };
    Ok(read(view, STATE_KEY)?.unwrap_or(first))
}

pub(crate) fn user(view: &dyn View, name: &str) -> Result<Option<User>, DiskError> {
    read(view, &user_key(name))
}

pub(crate) fn role(view: &dyn View, name: &str) -> Result<Option<Role>, DiskError> {
    read(view, &role_key(name))
}

fn all<T: Message + Default>(view: &dyn View, prefix: &[u8]) -> Result<Vec<(String, T)>, DiskError> {
    let mut found = Vec::new();
    let mut cursor = view.cursor(Family::Meta, prefix, &prefix_end(prefix))?;
    while let Some((key, record)) = cursor.entry() {
        found.push((String::from_utf8_lossy(&key[prefix.len()..]).into_owned(), decode(record)?));
        cursor.advance()?;
    }
    Ok(found)
}

/// All users, by name.
pub(crate) fn users(view: &dyn View) -> Result<Vec<(String, User)>, DiskError> {
    all(view, USERS)
}

/// All roles, by name.
pub(crate) fn roles(view: &dyn View) -> Result<Vec<(String, Role)>, DiskError> {
    all(view, ROLES)
}

pub(crate) fn is_root(user: &User) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

/// What one asker may do.
#[derive(Debug)]
pub(crate) enum Rights {
    /// Nobody is asked who they are, or it is one of root's.
    All,
    Some {
        reads: Vec<WatchRange>,
        writes: Vec<WatchRange>,
    },
    /// For this reason.
    None(Refusal),
}

impl Rights {
    /// Those of `asker`, who is nobody where the name is empty.
    pub(crate) fn of(view: &dyn View, asker: &str) -> Result<Self, DiskError> {
        if !state(view)?.enabled {
            return Ok(Self::All);
        }
        if asker.is_empty() {
            return Ok(Self::None(Refusal::UserEmpty));
        }
        let Some(user) = user(view, asker)? else { return Ok(Self::None(Refusal::PermissionDenied)) };
        if is_root(&user) {
            return Ok(Self::All);
        }
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        for name in &user.roles {
            for permission in role(view, name)?.unwrap_or_default().permissions {
                let range = bounds(&permission.key, &permission.range_end);
                match permission.perm_type() {
                    Type::Read => reads.push(range),
                    Type::Write => writes.push(range),
                    Type::Readwrite => {
                        reads.push(range.clone());
                        writes.push(range);
                    }
                }
            }
        }
        for ranges in [&mut reads, &mut writes] {
            ranges.sort_by(|a, b| a.start.cmp(&b.start));
        }
        Ok(Self::Some { reads, writes })
    }

    pub(crate) fn admin(&self) -> Result<(), Refusal> {
        match self {
            Self::All => Ok(()),
            Self::Some { .. } => Err(Refusal::PermissionDenied),
            Self::None(refusal) => Err(*refusal),
        }
    }

    /// Somebody, whoever it is.
    pub(crate) fn anybody(&self) -> Result<(), Refusal> {
        match self {
            Self::All | Self::Some { .. } => Ok(()),
            Self::None(refusal) => Err(*refusal),
        }
    }

    pub(crate) fn read(&self, key: &[u8], range_end: &[u8]) -> Result<(), Refusal> {
        match self {
            Self::All => Ok(()),
            Self::Some { reads, .. } => covered(reads, bounds(key, range_end)),
            Self::None(refusal) => Err(*refusal),
        }
    }

    pub(crate) fn write(&self, key: &[u8], range_end: &[u8]) -> Result<(), Refusal> {
        match self {
            Self::All => Ok(()),
            Self::Some { writes, .. } => covered(writes, bounds(key, range_end)),
            Self::None(refusal) => Err(*refusal),
        }
    }

    /// A transaction as a whole, whichever branches are taken.
    pub(crate) fn txn(&self, view: &dyn View, request: &TxnRequest) -> Result<(), Failure> {
        if matches!(self, Self::All) {
            return Ok(());
        }
        self.anybody()?;
        for compare in &request.compare {
            self.read(&compare.key, &compare.range_end)?;
        }
        for op in request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref()) {
            match op {
                Op::RequestRange(request) => self.read(&request.key, &request.range_end)?,
                Op::RequestPut(request) => self.put(view, request)?,
                Op::RequestDeleteRange(request) => self.delete(request)?,
                Op::RequestTxn(inner) => self.txn(view, inner)?,
            }
        }
        Ok(())
    }

    fn put(&self, view: &dyn View, request: &PutRequest) -> Result<(), Failure> {
        self.write(&request.key, &[])?;
        if request.lease != 0 {
            self.lease(view, request.lease)?;
        }
        if request.prev_kv {
            self.read(&request.key, &[])?;
        }
        Ok(())
    }

    fn delete(&self, request: &DeleteRangeRequest) -> Result<(), Refusal> {
        if request.prev_kv {
            self.read(&request.key, &request.range_end)?;
        }
        self.write(&request.key, &request.range_end)
    }

    /// Whoever may end a lease may write all keys that end with it.
    pub(crate) fn lease(&self, view: &dyn View, id: i64) -> Result<(), Failure> {
        self.anybody()?;
        if !matches!(self, Self::All) {
            for key in records::attached(view, id)? {
                self.write(&key, &[])?;
            }
        }
        Ok(())
    }

    /// Whoever may look at a lease may read all its keys.
    pub(crate) fn look_at_lease(&self, view: &dyn View, id: i64) -> Result<(), Failure> {
        self.anybody()?;
        if !matches!(self, Self::All) {
            for key in records::attached(view, id)? {
                self.read(&key, &[])?;
            }
        }
        Ok(())
    }
}

/// Whether the given ranges, sorted by their starts, cover the wanted one together.
fn covered(given: &[WatchRange], wanted: WatchRange) -> Result<(), Refusal> {
    // An empty range still names a key.
    let end = if wanted.end <= wanted.start { crate::model::key_after(&wanted.start) } else { wanted.end };
    let mut reached: Bytes = wanted.start;
    for range in given {
        if range.start > reached || reached >= end {
            break;
        }
        reached = reached.max(range.end.clone());
    }
    if reached >= end { Ok(()) } else { Err(Refusal::PermissionDenied) }
}

/// Whether a permission names a range at all.
pub(crate) fn is_range(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    !key.is_empty() && (range_end.is_empty() || range_end[..] == [0] || key < range_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_together() {
        let mut given: Vec<WatchRange> =
            [("m", "p"), ("a", "c"), ("c", "e"), ("b", ""), ("x", "\0")].map(|(key, end)| range(key, end)).into();
        given.sort_by(|a, b| a.start.cmp(&b.start));
        let covers = |key: &str, end: &str| covered(&given, range(key, end)).is_ok();
        assert!(covers("a", "") && covers("b", "d") && covers("a", "e") && covers("z", "\0") && covers("mm", ""));
        assert!(!covers("a", "f") && !covers("e", "") && !covers("l", "n") && !covers("a", "\0") && !covers("0", ""));
        assert!(covers("c", "b") && !covers("f", "e"));
    }

    fn range(key: &str, end: &str) -> WatchRange {
        bounds(key.as_bytes(), end.as_bytes())
    }
}
