//! The one key of the cluster that encrypts snapshots and the archive (docs/decisions/0113-one-key-for-all-copies.md).
//!
//! A member that the user has given a key publishes its public half in a record of the store. Every member encrypts for
//! that record, so the copies of all members need the same key, and no member learns another's secret.

use prost::Message;
use quorate_env::Random;

use super::proto::{self, CopyKey};
use super::sealed::{self, BackupKey};
use crate::disk::{DiskError, View};
use crate::state::encryption::{KeyId, KeySource, Sealer, Seals};
use crate::state::mvcc;

pub(crate) const RECORD_KEY: &str = "local/-/backup/copy-key";
/// Below it, copies stay readable for a release that the cluster may be rolled back to.
pub(crate) const LEVEL: u32 = 10;

impl CopyKey {
    /// The record for `key`, without a publisher. None unless the user holds the key.
    pub(crate) fn of(key: &dyn Sealer) -> Option<Self> {
        let source = match key.source()? {
            KeySource::KeyFile => proto::KeySource::KeyFile,
            KeySource::RecoveryKey => proto::KeySource::RecoveryKey,
            KeySource::Configuration => proto::KeySource::Configuration,
        };
        let public_key = sealed::public_key(key)?.to_bytes().to_vec().into();

        Some(Self { key_id: key.id().0, public_key, source: source.into(), ..Self::default() })
    }

    pub(crate) fn flag(&self) -> &'static str {
        match self.source() {
            proto::KeySource::KeyFile => "--seal-key-file",
            proto::KeySource::RecoveryKey => "--recovery-key-file",
            proto::KeySource::Configuration => "--encryption-provider-config",
        }
    }

    /// How sure it is that the user keeps the key. The file of a member that joined later may have been generated for it.
    pub(crate) fn rank(&self) -> (i32, bool) {
        (self.source, self.is_founder)
    }
}

/// The member that wrote the record, as this one sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Publisher {
    ThisMember,
    Other,
    /// It was removed, or belonged to the cluster that this one was restored from.
    Gone,
}

/// The record as it should be, given this member's `offer`. Members with keys of equal rank do not take turns.
pub(crate) fn next_record<'a>(
    current: Option<(&'a CopyKey, Publisher)>,
    offer: Option<&'a CopyKey>,
) -> Option<&'a CopyKey> {
    match current {
        None | Some((_, Publisher::ThisMember)) => offer,
        Some((record, Publisher::Gone)) => offer.or(Some(record)),
        Some((record, Publisher::Other)) => offer.filter(|offer| offer.rank() > record.rank()).or(Some(record)),
    }
}

/// Whether a KMS wraps the key. Its key is the cluster's already, and each copy carries the wrapped data key.
pub(crate) fn is_of_service(key: &dyn Sealer) -> bool {
    key.for_backups().is_some_and(|wrapped| !wrapped.is_empty())
}

/// The key for a copy of the state in `view`; none if the copy is clear.
pub(crate) fn choose(view: &dyn View, seals: Option<&Seals>, random: &Random) -> Result<Option<BackupKey>, DiskError> {
    let Some(own) = seals.and_then(Seals::first) else { return Ok(None) };
    if mvcc::scalars(view)?.feature_level < LEVEL || is_of_service(&*own) {
        return Ok(BackupKey::direct(own, random));
    }

    // An unreadable record must not make the copy clear.
    let damaged = || DiskError::Corrupt("the record of the key for snapshots".to_owned());
    let published = mvcc::get(view, &RECORD_KEY.into())?.map(|found| CopyKey::decode(found.value));
    let Some(record) = published.transpose().map_err(|_invalid| damaged())?.or_else(|| CopyKey::of(&*own)) else {
        return Ok(BackupKey::direct(own, random));
    };

    let recipient = sealed::parse_public_key(&record.public_key).ok_or_else(damaged)?;
    BackupKey::for_recipient(KeyId(record.key_id), recipient, random).map(Some).ok_or_else(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_stays_unless_its_publisher_changes_it_leaves_or_is_outranked() {
        let key = |key_id, source: proto::KeySource, is_founder| CopyKey {
            key_id,
            source: source.into(),
            is_founder,
            ..CopyKey::default()
        };
        let joined = key(1, proto::KeySource::KeyFile, false);
        let [founder, peer] = [2, 3].map(|id| key(id, proto::KeySource::KeyFile, true));
        let recovery = key(4, proto::KeySource::RecoveryKey, false);
        let offers = [None, Some(&joined), Some(&peer), Some(&recovery)];
        let after = |current| offers.map(|offer| next_record(current, offer).map_or(0, |record| record.key_id));

        assert_eq!(after(None), [0, 1, 3, 4]);
        assert_eq!(after(Some((&founder, Publisher::ThisMember))), [0, 1, 3, 4]);
        assert_eq!(after(Some((&founder, Publisher::Gone))), [2, 1, 3, 4]);
        assert_eq!(after(Some((&founder, Publisher::Other))), [2, 2, 2, 4]);
        assert_eq!(after(Some((&joined, Publisher::Other))), [1, 1, 3, 4]);
    }
}
