//! The disk space that the trash and temporary copies may take. Neither may cause an eviction.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_env::durable::{self, Access};

use crate::host::thresholds::{Signal, Thresholds};
use crate::volumes::remove;

const SCRATCH: &str = "volumes/.scratch";
/// What stays free above the eviction thresholds, up to [`MARGIN_BYTES_MAX`].
const MARGIN_PERCENT: u64 = 2;
const MARGIN_BYTES_MAX: u64 = 512 << 20;
/// What is left to the volumes on a disk of their own, where a write that fails is the first sign of shortage.
const OWN_DISK_PERCENT: u64 = 10;
/// For bytes and for inodes.
const SIGNALS: [[Signal; 2]; 2] =
    [[Signal::NodefsAvailable, Signal::ImagefsAvailable], [Signal::NodefsInodesFree, Signal::ImagefsInodesFree]];

#[derive(Clone, Debug)]
pub(super) struct Space {
    pub(super) root: PathBuf,
    pub(super) hard: Thresholds,
    pub(super) soft: Option<Thresholds>,
}

/// Bytes and inodes.
pub(crate) type Amounts = [u64; 2];
pub(super) const BYTES: usize = 0;
pub(super) const INODES: usize = 1;
pub(super) const RESOURCES: [usize; 2] = [BYTES, INODES];

/// A measurement of the volumes' file system. Some do not count inodes, and have none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Capacity {
    pub(super) whole: Amounts,
    pub(super) free: Amounts,
    /// What the trash and copies leave free.
    pub(super) reserve: Amounts,
    pub(super) margin: Amounts,
    pub(super) is_own_disk: bool,
}

impl Capacity {
    /// The free bytes above the reserve, with `credit` counted as free; 0 also if inodes are short.
    pub(super) fn spare_bytes(&self, credit: Amounts) -> u64 {
        let [bytes, inodes] =
            RESOURCES.map(|at| self.free[at].saturating_add(credit[at]).saturating_sub(self.reserve[at]));
        if self.whole[INODES] > 0 && inodes == 0 { 0 } else { bytes }
    }
}

impl Space {
    pub(super) fn capacity(&self) -> io::Result<Capacity> {
        let volumes = self.root.join("volumes");
        let found = nix::sys::statvfs::statvfs(&volumes)?;
        let is_own_disk = volumes.metadata()?.dev() != self.root.metadata()?.dev();

        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        let whole = [bytes(found.blocks()), found.files()];
        let free = [bytes(found.blocks_available()), found.files_available()];
        let margin = whole.map(|whole| (whole / 100 * MARGIN_PERCENT).min(MARGIN_BYTES_MAX));

        let reserve = RESOURCES.map(|at| {
            let signed = i64::try_from(whole[at]).unwrap_or(i64::MAX);
            let all = self.soft.iter().chain([&self.hard]);
            let threshold = all.flat_map(|own| SIGNALS[at].map(|signal| own.least(signal, signed))).max().unwrap_or(0);
            if is_own_disk { whole[at] / 100 * OWN_DISK_PERCENT } else { threshold.unsigned_abs() + margin[at] }
        });
        Ok(Capacity { whole, free, reserve, margin, is_own_disk })
    }

    /// The free bytes above the reserve; 0 also if inodes are short.
    pub(super) fn spare_bytes(&self) -> io::Result<u64> {
        Ok(self.capacity()?.spare_bytes([0; 2]))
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
