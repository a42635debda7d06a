//! The space of files that are deleted but still open or mapped, such as a log that was removed under its writer. No walk finds them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;

use super::usage::allocated_bytes;

/// Of the files that these processes have opened or mapped through a mount of the directory `name`, or of one below it.
pub(super) fn bytes(processes: &BTreeSet<i32>, name: &str) -> u64 {
    let mut files = BTreeMap::new();
    for process in processes.iter().map(|pid| PathBuf::from(format!("/proc/{pid}"))) {
        let mountinfo = fs::read_to_string(process.join("mountinfo")).unwrap_or_default();
        let mounts = mounts_of(&mountinfo, name);
        if mounts.is_empty() {
            continue;
        }

        let links = ["fd", "map_files"].into_iter().filter_map(|kind| fs::read_dir(process.join(kind)).ok());
        for file in links.flatten().flatten().filter_map(|link| deleted_file(&link.path(), &mounts)) {
            files.insert((file.dev(), file.ino()), allocated_bytes(&file));
        }
    }
    files.into_values().fold(0, u64::saturating_add)
}

/// What a link in `/proc` leads to, if that has no name left and is on one of these mounts.
fn deleted_file(link: &Path, mounts: &BTreeSet<&str>) -> Option<Metadata> {
    if !fs::read_link(link).ok()?.as_os_str().as_encoded_bytes().ends_with(b" (deleted)") {
        return None;
    }

    // The mount comes first: the file may be on a server that does not answer.
    let file = File::from(open(link, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).ok()?);
    let info = fs::read_to_string(format!("/proc/thread-self/fdinfo/{}", file.as_raw_fd())).ok()?;
    let mount = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?;
    if !mounts.contains(mount.trim()) {
        return None;
    }
    file.metadata().ok().filter(|found| found.nlink() == 0)
}

/// The ids of the mounts whose root, the fourth field, has this component.
fn mounts_of<'a>(mountinfo: &'a str, name: &str) -> BTreeSet<&'a str> {
    let matching = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let id = fields.next()?;
        Path::new(fields.nth(2)?).iter().any(|component| component == name).then_some(id)
    });
    matching.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_found_by_the_roots_of_its_mounts() {
        let mountinfo = "1 0 8:1 /node/volumes/pvc-1 /data rw - ext4 /dev/sda1 rw\n\
                         2 0 8:1 /pvc-1/logs /logs rw - ext4 /dev/sda1 rw\n\
                         3 0 8:1 /node/volumes/pvc-12 /pvc-1 rw - ext4 /dev/sda1 rw\n";

        assert_eq!(mounts_of(mountinfo, "pvc-1"), ["1", "2"].into());
    }
}
