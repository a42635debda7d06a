//! Bringing the copy of one file up to date.

use std::fs::{File, FileTimes, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{
    IFlags, SeekFrom, XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr, ioctl_ficlone, ioctl_getflags,
    ioctl_setflags, seek,
};
use rustix::io::Errno;

use super::Check;
use crate::volumes::usage::allocated_bytes;

/// Two of them fit into the processor's cache.
const CHUNK_BYTES: usize = 128 << 10;
/// The smallest hole that is kept.
const BLOCK_BYTES: usize = 4 << 10;
/// The kernel's limit for one value, and for the list of names.
const XATTR_BYTES_MAX: usize = 64 << 10;

/// Whether copies in this private directory share their blocks with the source.
pub(in crate::volumes) fn can_reflink(directory: &Path) -> io::Result<bool> {
    let source = File::create_new(directory.join(".reflink-source"))?;
    let target = File::create_new(directory.join(".reflink-target"))?;
    Ok(ioctl_ficlone(&target, &source).is_ok())
}

/// Copies btrfs' attribute `chattr +C`: it clones only between files that agree in it, and a file must be empty to change it.
/// A failure costs only the reflink.
pub(super) fn copy_no_cow(source: &File, target: &File) {
    let (Ok(wanted), Ok(found)) = (ioctl_getflags(source), ioctl_getflags(target)) else { return };
    if wanted.contains(IFlags::NOCOW) == found.contains(IFlags::NOCOW) {
        return;
    }

    // It excludes compression, which the target may have inherited.
    let flags = (found ^ IFlags::NOCOW) - IFlags::COMPRESSED;
    if let Err(error) = ioctl_setflags(target, flags) {
        tracing::debug!(%error, "cannot copy a file's attribute No_COW");
    }
}

/// Without reflinks only the blocks that differ are written. That keeps holes, and does not wait for the disk's writeback.
pub(super) fn copy_content(source: &File, metadata: &Metadata, target: &File, check: Check<'_>) -> io::Result<()> {
    let length = metadata.len();
    let before = target.metadata()?;
    if before.len() == 0 {
        copy_no_cow(source, target);
    }

    target.set_len(length)?;
    if ioctl_ficlone(target, source).is_ok() {
        return Ok(());
    }
    check(allocated_bytes(metadata).min(length).saturating_sub(allocated_bytes(&before)))?;

    let chunk_at = |offset: u64| usize::try_from(length - offset).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
    let mut wanted = vec![0; chunk_at(0)];
    let mut found = vec![0; chunk_at(0)];
    let mut offset = next_data(source, target, 0)?;
    while offset < length {
        check(0)?;
        let size = chunk_at(offset);
        match source.read_exact_at(&mut wanted[..size], offset) {
            // It was truncated meanwhile, which the next pass sees.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
            read => read?,
        }

        target.read_exact_at(&mut found[..size], offset)?;
        if wanted[..size] != found[..size] {
            write_differences(target, offset, &wanted[..size], &found[..size])?;
        }
        offset = next_data(source, target, offset + size as u64)?;
    }
    Ok(())
}

/// One write for each run of blocks that differ. Writing the whole chunk would fill the holes within it.
fn write_differences(target: &File, offset: u64, wanted: &[u8], found: &[u8]) -> io::Result<()> {
    let blocks = wanted.chunks(BLOCK_BYTES).zip(found.chunks(BLOCK_BYTES));
    let differs: Vec<bool> = blocks.map(|(wanted, found)| wanted != found).collect();

    let mut start = 0;
    for run in differs.chunk_by(|left, right| left == right) {
        let end = wanted.len().min(start + run.len() * BLOCK_BYTES);
        if run[0] {
            target.write_all_at(&wanted[start..end], offset + start as u64)?;
        }
        start = end;
    }
    Ok(())
}

/// The first position from `offset` on that is not a hole in both files.
fn next_data(source: &File, target: &File, offset: u64) -> io::Result<u64> {
    let next_in = |file: &File| match seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        found => found,
    };

    let in_source = next_in(source)?;
    Ok(if in_source == offset { offset } else { in_source.min(next_in(target)?) })
}

/// The owner comes first, since changing it clears the setuid bit and capabilities. ACLs are extended attributes.
pub(super) fn copy_attributes(source: &File, metadata: &Metadata, target: &File) -> io::Result<()> {
    std::os::unix::fs::fchown(target, Some(metadata.uid()), Some(metadata.gid()))?;

    let names = attribute_names(source)?;
    for stale in attribute_names(target)?.iter().filter(|name| !names.contains(name) && !name.starts_with(b"security."))
    {
        fremovexattr(target, stale.as_slice())?;
    }
    for name in &names {
        let mut value = vec![0; XATTR_BYTES_MAX];
        match fgetxattr(source, name.as_slice(), value.as_mut_slice()) {
            Err(Errno::NODATA) => {}
            length => fsetxattr(target, name.as_slice(), &value[..length?], XattrFlags::empty())?,
        }
    }

    target.set_permissions(metadata.permissions())?;
    target.set_times(FileTimes::new().set_accessed(metadata.accessed()?).set_modified(metadata.modified()?))
}

fn attribute_names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0_u8; XATTR_BYTES_MAX];
    let length = match flistxattr(file, list.as_mut_slice()) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    Ok(list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(<[u8]>::to_vec).collect())
}
