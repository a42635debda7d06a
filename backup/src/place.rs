//! Where backups are kept. A directory has files that the store reads in place; a bucket has objects that are downloaded.

use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use jiff::Timestamp;
use quorate_env::blocking;
use quorate_raft_store::backup::segment_start;

use crate::bucket::{Bucket, PARALLEL_REQUESTS, PART_BYTES};
use crate::catalog::{self, Backup, Chunk, File, MANIFEST, SNAPSHOT, Series};
use crate::keys::Keys;
use crate::manifest::Manifest;
use crate::{Damaged, directory, heartbeat};

/// Parts of a snapshot that are downloaded at a time.
const PARALLEL_PARTS: usize = 3;

#[derive(Clone, Debug)]
pub(crate) enum Place {
    Directory(PathBuf),
    Bucket(Bucket),
}

/// How far the log after a snapshot goes in a bucket.
pub(crate) struct LogReach {
    /// Up to the next snapshot; for the latest, without a gap.
    pub(crate) is_complete: bool,
    /// The storage's time of the last object before a gap.
    pub(crate) written_at: Option<Timestamp>,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(root) => root.display().fmt(f),
            Self::Bucket(bucket) => bucket.url.fmt(f),
        }
    }
}

impl Place {
    pub(crate) async fn get(&self, name: &str) -> anyhow::Result<Bytes> {
        match self {
            Self::Directory(root) => {
                let path = root.join(name);
                blocking(move || Ok(std::fs::read(&path).with_context(|| path.display().to_string())?.into())).await
            }
            Self::Bucket(bucket) => bucket.get(name).await,
        }
    }

    pub(crate) async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        match self {
            Self::Directory(root) => {
                let path = root.join(name);
                blocking(move || directory::write_whole(&path, &content)).await
            }
            Self::Bucket(bucket) => bucket.put(name, content).await,
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self {
            Self::Directory(root) => {
                let path = root.join(name);
                blocking(move || directory::remove(&path)).await
            }
            Self::Bucket(bucket) => bucket.delete(name).await,
        }
    }

    /// The same without the objects behind delete markers.
    pub(crate) fn current(&self) -> Self {
        match self {
            Self::Directory(_) => self.clone(),
            Self::Bucket(bucket) => Self::Bucket(bucket.without_deleted()),
        }
    }

    pub(crate) async fn list(&self, folder: &str) -> anyhow::Result<Vec<File>> {
        match self {
            Self::Directory(root) => {
                let path = root.join(folder);
                blocking(move || directory::list(&path)).await
            }
            Self::Bucket(bucket) => bucket.list(folder, None).try_collect().await,
        }
    }

    /// The oldest first.
    pub(crate) async fn series(&self) -> anyhow::Result<Vec<Series>> {
        let names = match self {
            Self::Directory(_) => self.list("").await?.into_iter().map(|folder| folder.name).collect(),
            Self::Bucket(bucket) => bucket.folders().await?,
        };
        let mut series: Vec<Series> = names.iter().filter_map(|name| Series::parse(name)).collect();
        series.sort();
        Ok(series)
    }

    /// The snapshots of a series, complete or not, the oldest first.
    pub(crate) async fn backups(&self, series: &Series) -> anyhow::Result<Vec<Backup>> {
        Ok(catalog::backups(series, self.list(&series.snapshots()).await?))
    }

    pub(crate) async fn complete(&self, series: &Series) -> anyhow::Result<Vec<Backup>> {
        Ok(self.backups(series).await?.into_iter().filter(|backup| backup.completed_at.is_some()).collect())
    }

    /// Also returns whether it is encrypted with the first of the keys.
    pub(crate) async fn manifest(&self, backup: &Backup, keys: &Keys) -> anyhow::Result<(Manifest, bool)> {
        let name = backup.file(MANIFEST);
        let envelope = self.get(&name).await?;
        let manifest = serde_json::from_slice(&keys.open(&name, &envelope)?).with_context(|| name.clone())?;
        Ok((manifest, keys.is_current(&envelope)))
    }

    /// The files of the log that may hold the entry `index` or later ones, in order.
    pub(crate) async fn log_from(&self, series: &Series, index: u64) -> anyhow::Result<Vec<File>> {
        match self {
            Self::Directory(root) => {
                let folder = root.join(series.log());
                let segments = blocking(move || directory::segments(&folder)).await?;
                Ok(segments[directory::before(&segments, index)..].iter().map(|(_, file)| file.clone()).collect())
            }
            Self::Bucket(bucket) => {
                let mut files: Vec<File> =
                    bucket.list(&series.log(), Some(&format!("{index:020}"))).try_collect().await?;
                files.retain(|file| Chunk::parse(&file.name).is_some());
                files.sort_by(|one, other| one.name.cmp(&other.name));
                Ok(files)
            }
        }
    }

    /// The last entry that the names of a series' log show from `index` on, and the storage's time of that file.
    pub(crate) async fn log_tail(&self, series: &Series, index: u64) -> anyhow::Result<Option<(u64, Timestamp)>> {
        Ok(match self {
            Self::Directory(root) => {
                let folder = root.join(series.log());
                let last = blocking(move || directory::segments(&folder)).await?.pop();
                // A crash can leave the last segment empty.
                last.map(|(first, file)| (first.saturating_sub(1), file.modified))
            }
            Self::Bucket(_) => {
                let last = self.log_from(series, index).await?.pop();
                last.and_then(|file| Some((Chunk::parse(&file.name)?.last.index, file.modified)))
            }
        })
    }

    /// For each of the snapshots of one series in a bucket, by the names of the log's objects.
    pub(crate) async fn log_reaches(&self, backups: &[Backup]) -> anyhow::Result<Vec<LogReach>> {
        let Some(first) = backups.first() else { return Ok(Vec::new()) };
        let files = self.log_from(&first.series, first.position.index).await?;
        let chunks: Vec<Chunk> = files.iter().filter_map(|file| Chunk::parse(&file.name)).collect();

        let reach = |(number, backup): (usize, &Backup)| {
            let through = backups.get(number + 1).map(|next| next.position.index);
            let (taken, gap) = catalog::contiguous(&chunks, backup.position.index + 1, through.unwrap_or(u64::MAX));
            let end = taken.last().map_or(backup.position.index, |chunk| chunk.last.index);
            let last_file = chunks.iter().zip(&files).find(|(chunk, _)| Some(*chunk) == taken.last());

            LogReach {
                is_complete: through.map_or(gap.is_none(), |through| end >= through),
                written_at: last_file.map(|(_, file)| file.modified),
            }
        };
        Ok(backups.iter().enumerate().map(reach).collect())
    }

    /// The manifest goes first, so that what an interruption leaves is not taken for a backup.
    pub(crate) async fn remove(&self, backup: &Backup) -> anyhow::Result<()> {
        self.delete(&backup.file(MANIFEST)).await?;
        for file in backup.files.iter().filter(|file| !file.ends_with(MANIFEST)) {
            self.delete(&format!("{}/{file}", backup.series.snapshots())).await?;
        }
        Ok(())
    }

    /// Removes the log before the entry `index`; without one, all that is left of the series.
    pub(crate) async fn remove_log(&self, series: &Series, index: Option<u64>) -> anyhow::Result<()> {
        let folder = series.log();
        match (self, index) {
            (Self::Directory(_), None) => self.delete(&series.to_string()).await,
            (Self::Directory(root), Some(index)) => {
                let folder = root.join(folder);
                blocking(move || {
                    let segments = directory::segments(&folder)?;
                    let old = &segments[..directory::before(&segments, index)];
                    old.iter().try_for_each(|(_, file)| directory::remove(&folder.join(&file.name)))
                })
                .await
            }
            (Self::Bucket(bucket), _) => {
                let chunks = bucket.list(&folder, None).try_filter_map(|file| future::ok(Chunk::parse(&file.name)));
                let old =
                    chunks.try_filter(move |chunk| future::ready(index.is_none_or(|kept| chunk.last.index < kept)));
                let delete = |chunk| {
                    let name = format!("{folder}/{chunk}");
                    async move { bucket.delete(&name).await }
                };
                old.try_for_each_concurrent(PARALLEL_REQUESTS, delete).await?;
                if index.is_none() { heartbeat::remove(self, series, None).await } else { Ok(()) }
            }
        }
    }

    /// The snapshot as a file, which is in `scratch` if it had to be downloaded.
    pub(crate) async fn fetch_snapshot(&self, backup: &Backup, bytes: u64, scratch: &Path) -> anyhow::Result<PathBuf> {
        let name = backup.file(SNAPSHOT);
        let bucket = match self {
            Self::Directory(root) => return Ok(root.join(name)),
            Self::Bucket(bucket) => bucket,
        };
        let path = scratch.join(SNAPSHOT);
        let mut file = Download::begin(path.clone()).await?;
        let get = |part: u64| {
            let (bucket, name) = (bucket.clone(), format!("{name}.{part}"));
            async move { bucket.get(&name).await }
        };
        let mut parts = stream::iter(0..bytes.div_ceil(PART_BYTES as u64)).map(get).buffered(PARALLEL_PARTS).boxed();
        while let Some(part) = parts.try_next().await? {
            file = file.append(part).await?;
        }
        Ok(path)
    }

    /// A folder of segments with the log after `backup`, up to `through`; and why it ends early, if that shows here.
    pub(crate) async fn fetch_log(
        &self,
        backup: &Backup,
        through: u64,
        keys: &Keys,
        scratch: &Path,
    ) -> anyhow::Result<(PathBuf, Option<String>)> {
        let (series, next) = (&backup.series, backup.position.index + 1);
        let bucket = match self {
            Self::Directory(root) => return Ok((root.join(series.log()), None)),
            Self::Bucket(bucket) => bucket,
        };
        let chunks: Vec<Chunk> =
            self.log_from(series, next).await?.iter().filter_map(|file| Chunk::parse(&file.name)).collect();
        let (chunks, gap) = catalog::contiguous(&chunks, next, through);
        let get = |chunk: Chunk| {
            let (bucket, keys, name) = (bucket.clone(), keys.clone(), format!("{}/{chunk}", series.log()));
            async move { keys.open(&name, &bucket.get(&name).await?) }
        };
        let mut chunks = stream::iter(chunks).map(get).buffered(PARALLEL_REQUESTS).boxed();
        let folder = scratch.join("log");
        let file = Download::begin(directory::segment(&folder, next)).await?;
        let mut file = file.append(segment_start(&series.cluster, backup.position.taken_at)).await?;
        while let Some(chunk) = chunks.next().await {
            match chunk {
                Ok(blocks) => file = file.append(blocks.into()).await?,
                Err(error) if error.is::<Damaged>() => return Ok((folder, Some(format!("{error:#}")))),
                Err(error) => return Err(error),
            }
        }
        Ok((folder, gap.map(|missing| format!("entry {missing} is missing from {}", series.log()))))
    }
}

struct Download {
    file: std::fs::File,
    path: PathBuf,
}

impl Download {
    async fn begin(path: PathBuf) -> anyhow::Result<Self> {
        blocking(move || Ok(Self { file: directory::create(&path)?, path })).await
    }

    async fn append(mut self, bytes: Bytes) -> anyhow::Result<Self> {
        blocking(move || self.file.write_all(&bytes).with_context(|| self.path.display().to_string()).map(|()| self))
            .await
    }
}
