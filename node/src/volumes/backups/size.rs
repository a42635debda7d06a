//! The size of a volume's copy.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const BLOCK_BYTES: u64 = 512;
/// restic reads every hole and every hard link, so one `truncate` could hold up the node's other backups for days.
const MAX_UNALLOCATED_GIB: u64 = 256;

/// The disk space that a restore needs.
pub(super) fn measure(root: &Path) -> io::Result<u64> {
    let mut allocated = 0;
    let mut apparent = 0_u64;
    let mut linked = BTreeSet::new();
    let mut folders = vec![root.to_owned()];

    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            apparent = apparent.saturating_add(metadata.len());

            if metadata.nlink() == 1 || linked.insert(metadata.ino()) {
                allocated += metadata.blocks() * BLOCK_BYTES;
            }
            if metadata.is_dir() {
                folders.push(entry.path());
            }
        }
    }

    if apparent.saturating_sub(allocated) > MAX_UNALLOCATED_GIB << 30 {
        return Err(io::Error::other(format!(
            "sparse files and hard links add more than {MAX_UNALLOCATED_GIB} GiB to what restic must read; shrink them"
        )));
    }
    Ok(allocated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_take_no_space_but_are_bounded() {
        let root = tempfile::tempdir().unwrap();
        let file = std::fs::File::create(root.path().join("sparse")).unwrap();
        std::os::unix::fs::symlink(".", root.path().join("loop")).unwrap();

        file.set_len(200 << 30).unwrap();
        assert!(measure(root.path()).unwrap() < 1 << 20);

        std::fs::hard_link(root.path().join("sparse"), root.path().join("again")).unwrap();
        assert!(measure(root.path()).unwrap_err().to_string().contains("256 GiB"));
    }
}
