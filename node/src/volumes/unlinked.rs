//! The space of files that are deleted but still open, such as a log that was removed under its writer. No walk finds them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::usage::allocated_bytes;

/// Of the files that these processes have opened through a mount of the directory `name`, or of one below it.
pub(super) fn bytes(processes: &BTreeSet<i32>, name: &str) -> u64 {
    let mut files = BTreeMap::new();
    for process in processes.iter().map(|pid| PathBuf::from(format!("/proc/{pid}"))) {
        let mountinfo = fs::read_to_string(process.join("mountinfo")).unwrap_or_default();
        let mounts = mounts_of(&mountinfo, name);
        if mounts.is_empty() {
            continue;
        }

        for descriptor in fs::read_dir(process.join("fd")).into_iter().flatten().flatten() {
            // The mount comes first: the file may be on a server that does not answer.
            let info = fs::read_to_string(process.join("fdinfo").join(descriptor.file_name())).unwrap_or_default();
            let mount = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
            if mount.is_some_and(|mount| mounts.contains(mount.trim()))
                && let Ok(file) = fs::metadata(descriptor.path())
                && file.nlink() == 0
            {
                files.insert(file.ino(), allocated_bytes(&file));
            }
        }
    }
    files.into_values().fold(0, u64::saturating_add)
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
