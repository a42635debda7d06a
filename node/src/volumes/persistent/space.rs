//! The disk space that the trash and temporary copies may take. Neither may cause an eviction.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_env::durable::{self, Access};

use crate::host::thresholds::{Signal, Thresholds};
use crate::volumes::remove;

const SCRATCH: &str = "volumes/.scratch";
/// What stays free above the eviction thresholds, up to [`MARGIN_BYTES_MAX`].
const MARGIN_PERCENT: i64 = 2;
const MARGIN_BYTES_MAX: i64 = 512 << 20;
/// What is left to the volumes on a disk of their own, where a write that fails is the first sign of shortage.
const OWN_DISK_PERCENT: i64 = 10;

#[derive(Clone, Debug)]
pub(super) struct Space {
    pub(super) root: PathBuf,
    pub(super) hard: Thresholds,
    pub(super) soft: Option<Thresholds>,
}

impl Space {
    /// The free bytes above the reserve; 0 also if inodes are short.
    pub(super) fn spare_bytes(&self) -> io::Result<u64> {
        let volumes = self.root.join("volumes");
        let found = nix::sys::statvfs::statvfs(&volumes)?;
        let is_own_disk = volumes.metadata()?.dev() != self.root.metadata()?.dev();

        let spare = |free: u64, whole: u64, signals: [Signal; 2]| {
            let whole = i64::try_from(whole).unwrap_or(i64::MAX);
            let all = self.soft.iter().chain([&self.hard]);
            let threshold = all.flat_map(|own| signals.map(|signal| own.least(signal, whole))).max().unwrap_or(0);
            let margin = (whole / 100 * MARGIN_PERCENT).min(MARGIN_BYTES_MAX);
            let reserve = if is_own_disk { whole / 100 * OWN_DISK_PERCENT } else { threshold.saturating_add(margin) };
            free.saturating_sub(reserve.unsigned_abs())
        };

        // Some file systems do not count inodes.
        let inodes =
            spare(found.files_available(), found.files(), [Signal::NodefsInodesFree, Signal::ImagefsInodesFree]);
        if found.files() > 0 && inodes == 0 {
            return Ok(0);
        }

        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        Ok(spare(
            bytes(found.blocks_available()),
            bytes(found.blocks()),
            [Signal::NodefsAvailable, Signal::ImagefsAvailable],
        ))
    }

    pub(super) fn is_short(&self) -> bool {
        self.spare_bytes().is_ok_and(|spare| spare == 0)
    }
}

/// A private directory on the volumes' file system, which is removed in the background when it is dropped.
#[derive(Debug)]
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub(super) fn create(root: &Path, name: &str) -> io::Result<Self> {
        let path = root.join(SCRATCH).join(name);
        durable::create_dir_all(&root.join("volumes"), Access::Default)?;
        durable::create_dir_all(&path, Access::Private)?;
        Ok(Self(path))
    }

    /// Removes those of earlier agents, whose names lack this prefix.
    pub(super) fn remove_leftovers(root: &Path, own_prefix: &str) {
        let entries = std::fs::read_dir(root.join(SCRATCH)).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with(own_prefix)) {
            remove_scratch(&entry.path());
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let path = self.0.clone();
        if std::thread::Builder::new().name("volume".to_owned()).spawn(move || remove_scratch(&path)).is_err() {
            remove_scratch(&self.0);
        }
    }
}

/// The first attempt can fail because a restic that was just killed still adds a file.
fn remove_scratch(path: &Path) {
    if let Err(error) = remove::tree(path).or_else(|_| remove::tree(path)) {
        tracing::warn!(%error, path = %path.display(), "cannot remove a temporary copy of a volume; delete it");
    }
}
