//! One volume's objects in the bucket.
//!
//! ```text
//! VOLUME/KEY-N/       a restic repository; KEY identifies the recovery key, and N grows when one is abandoned
//! VOLUME/catalog/     an object for each finished backup, all in its name: SEQUENCE_SECONDS_REPOSITORY_SNAPSHOT_BYTES
//! VOLUME/locks/       the names of the restic locks that went through a member
//! VOLUME/uploads/     the names of the recent snapshots that went through a member
//! VOLUME/generation   the highest generation that a node has restored or backed up, unless that is 0
//! VOLUME/owner        the UID of the cluster's kube-system namespace, which a restore keeps
//! VOLUME/deleted      when the PersistentVolume was found to be gone
//! ```

use anyhow::{Context, bail};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use quorate_backup::{VolumeBucket, VolumeObject};
use quorate_restic::protocol::Access;
use quorate_restic::record::Backup;

pub(crate) const OWNER: &str = "owner";
pub(crate) const DELETED: &str = "deleted";
pub(crate) const GENERATION: &str = "generation";
pub(crate) const CONFIG: &str = "config";
pub(crate) const KEYS: &str = "keys";
pub(crate) const LOCKS: &str = "locks";
pub(crate) const SNAPSHOTS: &str = "snapshots";
const UPLOADS: &str = "uploads";
const DATA: &str = "data";
const CATALOG: &str = "catalog";
/// The folders of a repository, in the order of their removal.
pub(crate) const KINDS: [&str; 5] = [SNAPSHOTS, "index", DATA, LOCKS, KEYS];

/// restic's own rule: it stops before its lock gets this old.
const STALE_LOCK_AGE: SignedDuration = SignedDuration::from_mins(30);
/// Unusable repositories in a row that a backup passes over.
const MAX_ABANDONED: u64 = 100;
/// Not every server stores an empty object as a file.
pub(crate) const MARKER: Bytes = Bytes::from_static(b"\n");

/// A backup in the catalog. Its order and time come from the leader, since a node could forge those within a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) sequence: u64,
    pub(crate) backup: Backup,
}

impl Entry {
    pub(crate) fn name(&self) -> String {
        let Backup { time, repository, snapshot, bytes, .. } = &self.backup;
        format!("{:08}_{}_{repository}_{snapshot}_{bytes}", self.sequence, time.as_second())
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [sequence, seconds, repository, snapshot, bytes] = name.split('_').collect::<Vec<_>>().try_into().ok()?;
        parse_repository(repository).filter(|_| is_id(snapshot))?;

        let backup = Backup {
            time: Timestamp::from_second(seconds.parse().ok()?).ok()?,
            repository: repository.to_owned(),
            snapshot: snapshot.to_owned(),
            bytes: bytes.parse().ok()?,
            ..Backup::default()
        };
        Some(Self { sequence: sequence.parse().ok()?, backup })
    }
}

/// restic names an object by the SHA-256 of its content.
pub(crate) fn is_id(name: &str) -> bool {
    name.len() == 64 && is_hex(name)
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// The key's id and the number.
pub(crate) fn parse_repository(name: &str) -> Option<(&str, u32)> {
    let (key, number) = name.split_once('-').filter(|(key, _)| is_hex(key))?;
    Some((key, number.parse().ok()?))
}

#[derive(Clone, Debug)]
pub(crate) struct Folder {
    pub(crate) bucket: VolumeBucket,
    pub(crate) volume: String,
}

impl Folder {
    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.volume)
    }

    /// Where restic's S3 backend expects the object. `id` must satisfy [`is_id`].
    pub(crate) fn object(&self, repository: &str, kind: &str, id: &str) -> String {
        match kind {
            DATA => self.path(&format!("{repository}/{kind}/{}/{id}", &id[..2])),
            _ => self.path(&format!("{repository}/{kind}/{id}")),
        }
    }

    pub(crate) fn config(&self, repository: &str) -> String {
        self.path(&format!("{repository}/{CONFIG}"))
    }

    pub(crate) fn lock_marker(&self, id: &str) -> String {
        self.path(&format!("{LOCKS}/{id}"))
    }

    pub(crate) fn upload_marker(&self, id: &str) -> String {
        self.path(&format!("{UPLOADS}/{id}"))
    }

    pub(crate) async fn upload_markers(&self) -> anyhow::Result<Vec<VolumeObject>> {
        self.bucket.list(&self.path(UPLOADS)).await
    }

    pub(crate) async fn objects(&self, repository: &str, kind: &str) -> anyhow::Result<Vec<VolumeObject>> {
        let mut objects = self.bucket.list(&self.path(&format!("{repository}/{kind}"))).await?;
        objects.retain(|object| is_id(&object.name));
        Ok(objects)
    }

    pub(crate) async fn repositories(&self) -> anyhow::Result<Vec<String>> {
        let mut folders = self.bucket.folders(&self.volume).await?;
        folders.retain(|name| parse_repository(name).is_some());
        Ok(folders)
    }

    pub(crate) async fn is_initialized(&self, repository: &str) -> anyhow::Result<bool> {
        Ok(self.bucket.size(&self.config(repository)).await?.is_some())
    }

    pub(crate) fn access(&self, repository: &str) -> anyhow::Result<Access> {
        let (key, _) = parse_repository(repository).with_context(|| format!("invalid repository {repository:?}"))?;
        Ok(Access { repository: repository.to_owned(), password: self.bucket.password(key, &self.volume)? })
    }

    pub(crate) async fn generation(&self) -> anyhow::Result<u64> {
        let stored = self.bucket.get(&self.path(GENERATION), None).await?;
        Ok(stored.and_then(|text| String::from_utf8_lossy(&text).trim().parse().ok()).unwrap_or(0))
    }

    /// Lets a restored store find out that the volume has changed nodes, even while those nodes are down.
    pub(crate) async fn raise_generation(&self, generation: u64) -> anyhow::Result<()> {
        if generation == 0 || self.bucket.is_read_only || generation <= self.generation().await? {
            return Ok(());
        }
        self.bucket.put(&self.path(GENERATION), generation.to_string().into()).await
    }

    /// The oldest first.
    pub(crate) async fn catalog(&self) -> anyhow::Result<Vec<Entry>> {
        let objects = self.bucket.list(&self.path(CATALOG)).await?;
        let mut entries: Vec<Entry> = objects.iter().filter_map(|object| Entry::parse(&object.name)).collect();
        entries.sort_by_key(|entry| (entry.sequence, entry.backup.time));
        Ok(entries)
    }

    /// Can be repeated.
    pub(crate) async fn add(&self, backup: &Backup) -> anyhow::Result<()> {
        let catalog = self.catalog().await?;
        if catalog.iter().any(|entry| entry.backup.snapshot == backup.snapshot) {
            return Ok(());
        }

        let sequence = catalog.last().map_or(1, |last| last.sequence.saturating_add(1));
        let entry = Entry { sequence, backup: backup.clone() };
        self.bucket.put(&self.path(&format!("{CATALOG}/{}", entry.name())), MARKER).await
    }

    /// The entry goes first, so the catalog never names a missing snapshot.
    pub(crate) async fn forget(&self, entry: &Entry) -> anyhow::Result<()> {
        self.bucket.delete(&self.path(&format!("{CATALOG}/{}", entry.name()))).await?;
        self.bucket.delete(&self.object(&entry.backup.repository, SNAPSHOTS, &entry.backup.snapshot)).await
    }

    /// The repository for the next backup: that of the last one, unless it is unusable or has an earlier key.
    pub(crate) async fn writable_repository(&self, damaged: Option<&str>) -> anyhow::Result<String> {
        let key = self.bucket.key_id();
        let catalog = self.catalog().await?;
        let used = catalog.iter().filter_map(|entry| parse_repository(&entry.backup.repository));
        let first = used.filter(|(id, _)| *id == key).map(|(_, number)| u64::from(number)).max().unwrap_or(0);

        for repository in (first..first + MAX_ABANDONED).map(|number| format!("{key}-{number}")) {
            // An interrupted `restic init` leaves a key without a config, and cannot be repeated.
            let has_keys = !self.objects(&repository, KEYS).await?.is_empty();
            if damaged != Some(&repository) && has_keys == self.is_initialized(&repository).await? {
                return Ok(repository);
            }
        }
        bail!("{MAX_ABANDONED} repositories of {} are incomplete; check the bucket, and remove them", self.volume)
    }

    /// The caller must have revoked every earlier writer. The lock of a restic that reaches the bucket directly stays while
    /// it is refreshed.
    pub(crate) async fn remove_stale_locks(&self, repository: &str, now: Timestamp) -> anyhow::Result<()> {
        let markers = self.bucket.list(&self.path(LOCKS)).await?;

        for lock in self.objects(repository, LOCKS).await? {
            let is_revoked = markers.iter().any(|marker| marker.name == lock.name);
            if is_revoked || now.duration_since(lock.modified) > STALE_LOCK_AGE {
                self.bucket.delete(&self.object(repository, LOCKS, &lock.name)).await?;
            }
        }

        for marker in markers {
            self.bucket.delete(&self.lock_marker(&marker.name)).await?;
        }
        Ok(())
    }

    /// Without its config, a partly removed repository is never written to again.
    pub(crate) async fn remove_repository(&self, repository: &str) -> anyhow::Result<()> {
        self.bucket.delete(&self.config(repository)).await?;

        for kind in KINDS {
            for object in self.objects(repository, kind).await? {
                self.bucket.delete(&self.object(repository, kind, &object.name)).await?;
            }
        }
        Ok(())
    }
}
