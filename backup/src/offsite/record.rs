//! The store's record of the cluster's bucket. Its secrets are encrypted with keys of the PKI, so that a snapshot or a disk
//! alone reveals none of them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use quorate_env::Random;
use quorate_raft_store::{MemberId, Revision, Store};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::{Freshness, OwnBucket};
use crate::bucket::{Connection, Credentials};
use crate::keys::{Keys, Secret};
use crate::retention::Retention;

pub(super) const KEY: &str = "local/-/backup/bucket";
/// Beyond two intervals, in which four verifications are due.
const AGE_ALLOWANCE: Duration = Duration::from_secs(30);

/// All that an upload needs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Settings {
    pub(super) connection: Connection,
    pub(super) credentials: Credentials,
    pub(super) recovery_keys: Vec<Secret>,
    pub(super) retention: Retention,
    pub(super) upload_interval: Duration,
    pub(super) flags: BTreeMap<String, String>,
}

impl Settings {
    pub(super) fn read(own: &OwnBucket, random: &Random) -> anyhow::Result<Self> {
        let path = &own.recovery_key_file;
        let keys = Keys::read(path, random).with_context(|| format!("--recovery-key-file {}", path.display()))?;

        Ok(Self {
            connection: Connection::read(&own.settings)?,
            credentials: Credentials::read(own.settings.credentials_file.as_deref())?,
            recovery_keys: keys.secrets,
            retention: own.retention,
            upload_interval: own.upload_interval,
            flags: own.flags.clone(),
        })
    }

    pub(super) fn max_age(&self) -> Duration {
        (self.retention.interval + self.upload_interval) * 2 + AGE_ALLOWANCE
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    /// A restored cluster has another id, and so inherits no bucket.
    pub(super) cluster: String,
    pub(super) publisher: MemberId,
    pub(super) url: String,
    /// The id of the first recovery key.
    pub(super) key_id: u64,
    /// The Unix time of the last verified upload; before the first, when the bucket was configured.
    pub(super) proven_at: i64,
    pub(super) max_age_seconds: u64,
    /// The [`Settings`] under each wrapping key, in base64.
    pub(super) envelopes: Vec<String>,
}

impl Record {
    /// By this member's copy, so also without a quorum. The revision is that of the key, even if it cannot be decoded.
    pub(super) async fn load(store: &Store) -> anyhow::Result<(Option<Self>, Option<Revision>)> {
        let found = store.get_unconfirmed(KEY.into()).await?;
        let record = found.as_ref().and_then(|found| serde_json::from_slice(&found.value).ok());

        Ok((record, found.map(|found| found.mod_revision)))
    }

    pub(super) fn freshness(&self, now: Timestamp) -> Freshness {
        let since = Timestamp::from_second(self.proven_at).unwrap_or_default();
        let age = now.duration_since(since).try_into().unwrap_or_default();

        Freshness { age, max_age: Duration::from_secs(self.max_age_seconds), since }
    }
}

/// Whether the store holds a recovery key that `keys` lack. Nothing may then be uploaded with `keys`: they open the PKI in
/// the bucket, and so would reveal their successor.
pub(crate) async fn has_newer_key(store: &Store, keys: &Keys) -> anyhow::Result<bool> {
    let foreign = Record::load(store).await?.0.filter(|record| keys.ids().all(|id| id != record.key_id));
    Ok(foreign.is_some_and(|record| store.status().cluster_id == Some(record.cluster)))
}

/// Whether this cluster has published a bucket.
pub(super) async fn exists(store: &Store) -> anyhow::Result<bool> {
    Ok(Record::load(store).await?.0.is_some_and(|record| store.status().cluster_id == Some(record.cluster)))
}

/// This member's wrapping keys.
pub(super) struct Wrapping(Vec<Keys>);

impl Wrapping {
    pub(super) fn derive<'a>(pems: impl Iterator<Item = &'a str>, random: &Random) -> anyhow::Result<Self> {
        let derive = |pem: &str| {
            // Copies of a file may differ in their line ends.
            let material: String = pem.split_whitespace().collect();
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY.as_bytes()), material.as_bytes());
            Keys::new(vec![tag.as_ref().try_into()?], random)
        };
        pems.map(derive).collect::<anyhow::Result<_>>().map(Self)
    }

    pub(super) fn wrap(&self, settings: &Settings) -> anyhow::Result<Vec<String>> {
        let clear = serde_json::to_vec(settings)?;
        self.0.iter().map(|key| Ok(STANDARD.encode(key.seal(KEY, &clear)?))).collect()
    }

    pub(super) fn open(&self, record: &Record) -> Option<Settings> {
        self.0.iter().find_map(|key| open_with(key, record))
    }

    /// False once a rotation of the CAs has added a key.
    pub(super) fn covers(&self, record: &Record) -> bool {
        self.0.iter().all(|key| open_with(key, record).is_some())
    }
}

fn open_with(key: &Keys, record: &Record) -> Option<Settings> {
    let clear = record.envelopes.iter().find_map(|text| key.open(KEY, &STANDARD.decode(text).ok()?).ok())?;
    serde_json::from_slice(&clear).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapping(pems: &[&str]) -> Wrapping {
        Wrapping::derive(pems.iter().copied(), &Random::seeded(1)).unwrap()
    }

    #[test]
    fn the_golden_record_opens_in_each_step_of_a_rotation() {
        let settings: Settings = serde_json::from_str(include_str!("../../golden/bucket-settings-1.json")).unwrap();
        let mut record: Record = serde_json::from_str(include_str!("../../golden/bucket-record-1.json")).unwrap();
        let opens = |pems: &[&str], record: &Record| wrapping(pems).open(record).as_ref() == Some(&settings);
        assert!(opens(&["old\r\n"], &record) && !opens(&["new"], &record));

        let both = wrapping(&["old", "new"]);
        assert!(!both.covers(&record));
        record.envelopes = both.wrap(&both.open(&record).unwrap()).unwrap();
        assert!(both.covers(&record) && opens(&["old"], &record) && opens(&["new"], &record));
    }
}
