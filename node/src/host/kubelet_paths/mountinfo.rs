//! The kernel's mount table, which decides what may be deleted.
//!
//! Pods choose some of its paths, which may be any bytes. The `procfs` crate is not used: it requires UTF-8, and leaves
//! the kernel's escapes in paths.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

pub(crate) const PATH: &str = "/proc/thread-self/mountinfo";

#[derive(Debug)]
pub(crate) struct Mount {
    /// `MAJOR:MINOR` of the file system.
    pub(crate) device: String,
    /// The mounted directory, as a path inside its file system.
    pub(crate) root: PathBuf,
    pub(crate) point: PathBuf,
    pub(crate) fs_type: String,
    pub(crate) fs_options: String,
}

pub(crate) fn read() -> std::io::Result<Vec<Mount>> {
    Ok(parse(&std::fs::read(PATH)?))
}

/// Of stacked mounts, the last is on top. `path` must be free of symlinks.
pub(crate) fn top_at<'a>(mounts: &'a [Mount], path: &Path) -> Option<&'a Mount> {
    mounts.iter().rfind(|mount| mount.point == path)
}

pub(crate) fn parse(table: &[u8]) -> Vec<Mount> {
    table.split(|byte| *byte == b'\n').filter_map(parse_line).collect()
}

fn parse_line(line: &[u8]) -> Option<Mount> {
    let text = |field: Option<&[u8]>| String::from_utf8_lossy(field.unwrap_or_default()).into_owned();

    let mut fields = line.split(|byte| *byte == b' ');
    let device = text(fields.nth(2));
    let root = unescape(fields.next()?);
    let point = unescape(fields.next()?);

    // After the optional fields: a dash, the type, the source and the options.
    let mut fields = fields.skip_while(|field| *field != b"-");
    Some(Mount { device, root, point, fs_type: text(fields.nth(1)), fs_options: text(fields.nth(1)) })
}

fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::with_capacity(field.len());
    loop {
        let (byte, rest) = match field {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                ((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'), rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return OsString::from_vec(path).into(),
        };
        path.push(byte);
        field = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_keeps_its_exact_bytes() {
        let mounts = parse(b"1 0 8:1 / /a\\040\\011\\012\\134040\xff\r rw shared:1 master:2 - ext4  rw,sync\n");
        assert_eq!(mounts.len(), 1);
        assert_eq!(mounts[0].point.as_os_str().as_encoded_bytes(), b"/a \t\n\\040\xff\r");
        assert_eq!([&mounts[0].device, &mounts[0].fs_type, &mounts[0].fs_options], ["8:1", "ext4", "rw,sync"]);
    }

    #[test]
    fn the_top_mount_at_exactly_that_path_counts() {
        let mounts = parse(
            b"1 0 8:1 /low /a\\040b rw - ext4 d rw\n2 1 8:1 /my\\040top /a\\040b rw - ext4 d rw\n\
              3 0 0:9 / /c/d rw - tmpfs t rw\n4 0 8:1 / / rw - ext4 d rw\n",
        );
        let roots = ["/a b", "/c"].map(|path| top_at(&mounts, Path::new(path))?.root.to_str());
        assert_eq!(roots, [Some("/my top"), None]);
    }
}
