//! Gives a copy of a program the owner, the mode and the extended attributes of the original.

use std::fs::File;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use anyhow::Context;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};

/// Those that decide what a program may do.
const ATTRIBUTES: [&str; 3] = ["security.capability", "security.selinux", "system.posix_acl_access"];
/// The kernel's limit.
const VALUE_BYTES_MAX: usize = 64 << 10;

pub(crate) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let (from, to) = (File::open(from)?, File::open(to)?);
    let (wanted, found) = (from.metadata()?, to.metadata()?);
    // A change of the owner drops capabilities, so it comes first. Only root can give a file away.
    if found.uid() == 0 {
        fchown(&to, Some(wanted.uid()), Some(wanted.gid()))?;
    }
    to.set_permissions(wanted.permissions())?;
    let read = |file: &File, name: &str| {
        let mut value = vec![0; VALUE_BYTES_MAX];
        let length = fgetxattr(file, name, &mut value[..]).ok()?;
        value.truncate(length);
        Some(value)
    };
    for name in ATTRIBUTES {
        if let Some(value) = read(&from, name).filter(|value| read(&to, name).as_ref() != Some(value)) {
            let set = fsetxattr(&to, name, &value, XattrFlags::empty());
            set.with_context(|| format!("cannot give it the attribute {name}; upgrade this machine by hand"))?;
        }
    }
    Ok(())
}
