//! A file on its way from elsewhere.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use quorate_env::durable;

use super::{BackupError, Summary, inspect};

/// There are secrets in a snapshot.
const PRIVATE: u32 = 0o600;
/// What a name ends with while the file is not whole.
pub(super) const PART: &str = ".part";

/// A snapshot's file that gets its name once it is whole, durable and verified; else nothing of it stays.
#[derive(Debug)]
pub struct Landing {
    file: File,
    part: PathBuf,
    path: PathBuf,
}

impl Landing {
    /// Beside `path` for now; what stands there stays until the end.
    pub fn begin(path: &Path) -> Result<Self, BackupError> {
        let mut name = path.as_os_str().to_owned();
        name.push(PART);
        let part = PathBuf::from(name);
        let file = File::options().write(true).create(true).truncate(true).mode(PRIVATE).open(&part);
        Ok(Self { file: file.map_err(BackupError::io(&part))?, part, path: path.to_owned() })
    }

    pub fn write(&mut self, piece: &[u8]) -> Result<(), BackupError> {
        self.file.write_all(piece).map_err(BackupError::io(&self.part))
    }

    pub fn finish(self) -> Result<Summary, BackupError> {
        self.file.sync_all().map_err(BackupError::io(&self.part))?;
        let summary = inspect(&self.part)?;
        durable::rename(&self.part, &self.path).map_err(BackupError::io(&self.path))?;
        Ok(summary)
    }
}

impl Drop for Landing {
    fn drop(&mut self) {
        match std::fs::remove_file(&self.part) {
            Ok(()) => tracing::debug!(path = %self.part.display(), "an unfinished snapshot was removed"),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(path = %self.part.display(), %error, "cannot remove an unfinished snapshot"),
        }
    }
}
