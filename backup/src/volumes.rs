//! The bucket's folder for the backups of volumes, and the passwords of their repositories.

use std::ops::Range;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use futures::TryStreamExt;
use jiff::Timestamp;
use quorate_raft_store::KeyId;
use quorate_raft_store::backup::KeptKeys;
use ring::hmac;

use crate::Damaged;
use crate::bucket::Bucket;
use crate::keys::{Keys, Secret};
use crate::offsite::Offsite;
use crate::retention::Retention;

pub(crate) const FOLDER: &str = "volumes";
const KEY_ID_DIGITS: usize = 8;

/// Names are relative to the folder. The recovery keys cannot be read from it.
#[derive(Clone)]
pub struct VolumeBucket {
    bucket: Bucket,
    secrets: Vec<Secret>,
    pub retention: Retention,
    pub is_read_only: bool,
}

#[derive(Clone, Debug)]
pub struct VolumeObject {
    /// The last segment only.
    pub name: String,
    pub bytes: u64,
    pub modified: Timestamp,
}

impl std::fmt::Debug for VolumeBucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("VolumeBucket").field(&self.bucket.url).finish()
    }
}

impl VolumeBucket {
    pub fn of(offsite: &Offsite) -> anyhow::Result<Self> {
        let destination = offsite.current()?.context("the cluster has no bucket; start a member with --backup-url")?;

        Ok(Self {
            bucket: destination.bucket,
            secrets: destination.keys.secrets,
            retention: destination.retention,
            is_read_only: offsite.is_rehearsal(),
        })
    }

    /// For the tests of other crates.
    pub fn in_memory(secret: [u8; 32], retention: Retention) -> anyhow::Result<Self> {
        let url = "s3://memory".parse().map_err(anyhow::Error::msg)?;
        let bucket = Bucket::on(url, Arc::new(object_store::memory::InMemory::new()));
        Ok(Self { bucket, secrets: vec![secret], retention, is_read_only: false })
    }

    pub fn url(&self) -> String {
        self.bucket.url.to_string()
    }

    /// Identifies the recovery key that new backups use.
    pub fn key_id(&self) -> String {
        key_id(&self.secrets[0])
    }

    /// docs/operations/volume-backups.md repeats this derivation with `openssl`.
    pub fn password(&self, key: &str, volume: &str) -> anyhow::Result<String> {
        let secret = self.secrets.iter().find(|secret| key_id(secret) == key);
        let secret = secret.context("the backup needs an earlier recovery key; add it to the file of keys")?;
        Ok(derive(secret, &format!("quorate volume {volume}")))
    }

    /// None if there is no such object.
    pub async fn get(&self, name: &str, range: Option<Range<u64>>) -> anyhow::Result<Option<Bytes>> {
        let content = match range {
            Some(range) => self.bucket.get_range(&path(name), range).await,
            None => self.bucket.get(&path(name)).await,
        };

        match content {
            Err(error) if error.is::<Damaged>() => Ok(None),
            content => content.map(Some),
        }
    }

    pub async fn size(&self, name: &str) -> anyhow::Result<Option<u64>> {
        self.bucket.size(&path(name)).await
    }

    pub async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        self.bucket.put(&path(name), content).await
    }

    pub async fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.bucket.delete(&path(name)).await
    }

    /// The objects at any depth below `folder`, in no order.
    pub async fn list(&self, folder: &str) -> anyhow::Result<Vec<VolumeObject>> {
        let files = self.bucket.list(&path(folder), None);
        files
            .map_ok(|file| VolumeObject { name: file.name, bytes: file.bytes, modified: file.modified })
            .try_collect()
            .await
    }

    pub async fn folders(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        self.bucket.folders_in(&path(folder)).await
    }
}

/// Those of `keys` for which a volume has a repository, whose name is `KEY-NUMBER`.
pub(crate) async fn needed_keys(bucket: &Bucket, keys: &Keys) -> anyhow::Result<KeptKeys> {
    let known: Vec<(String, KeyId)> = keys.secrets.iter().map(key_id).zip(keys.ids().map(KeyId)).collect();
    let mut needed = KeptKeys::new();

    for volume in bucket.folders_in(&path("")).await? {
        for repository in bucket.folders_in(&path(&volume)).await? {
            let key = repository.split_once('-').and_then(|(key, _)| known.iter().find(|(name, _)| name == key));
            needed.extend(key.map(|(_, id)| Some(*id)));
        }
    }
    Ok(needed)
}

fn path(name: &str) -> String {
    format!("{FOLDER}/{name}")
}

fn key_id(secret: &Secret) -> String {
    derive(secret, "quorate key id")[..KEY_ID_DIGITS].to_owned()
}

fn derive(secret: &Secret, purpose: &str) -> String {
    hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes()))
}
