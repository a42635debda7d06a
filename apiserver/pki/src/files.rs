//! Private files that are either whole or absent, whatever happens while they are written.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use quorate_env::Env;
use quorate_env::durable::{self, Access};

use super::PkiError;

const PRIVATE_DIR: u32 = 0o700;

/// Writes `content` to `path` (mode 0600): durable when this returns, and never seen half-written.
pub fn write_private(path: &Path, content: &[u8], _env: &Env) -> Result<(), PkiError> {
    durable::write(path, content, Access::Private).map_err(|source| PkiError::Write { path: path.to_owned(), source })
}

/// Durable when this returns.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), PkiError> {
    durable::rename(from, to).map_err(|source| PkiError::Write { path: to.to_owned(), source })
}

/// Makes `dir` with all `files` at once; refuses when it exists and is not empty.
pub(super) fn create_dir_with(dir: &Path, files: &[(String, String)], env: &Env) -> Result<(), PkiError> {
    let write_error = |source| PkiError::Write { path: dir.to_owned(), source };
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(PkiError::AlreadyExists { path: dir.to_owned() });
    }
    if let Some(parent) = dir.parent() {
        durable::create_dir_all(parent, Access::Default).map_err(write_error)?;
    }
    let temporary = sibling(dir, env);
    let outcome = fill(&temporary, files).and_then(|()| durable::rename(&temporary, dir));
    outcome.map_err(|source| {
        // A leftover is only untidy.
        drop(fs::remove_dir_all(&temporary));
        match source.kind() {
            ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists => PkiError::AlreadyExists { path: dir.to_owned() },
            _ => write_error(source),
        }
    })
}

fn fill(dir: &Path, files: &[(String, String)]) -> std::io::Result<()> {
    fs::DirBuilder::new().mode(PRIVATE_DIR).create(dir)?;
    files.iter().try_for_each(|(name, content)| durable::write(&dir.join(name), content.as_bytes(), Access::Private))
}

fn sibling(path: &Path, env: &Env) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".new-{}", env.random.suffix(8)));
    path.with_file_name(name)
}

/// Refuses a file that everybody may change, and a private key that everybody may read.
pub fn read(path: &Path) -> Result<String, PkiError> {
    let unread = |source: std::io::Error| match source.kind() {
        ErrorKind::NotFound => PkiError::Missing { path: path.to_owned() },
        _ => PkiError::Read { path: path.to_owned(), source },
    };
    let text = fs::read_to_string(path).map_err(unread)?;
    let mode = fs::metadata(path).map_err(unread)?.permissions().mode() & 0o777;
    let forbidden = if text.contains("PRIVATE KEY") { 0o006 } else { 0o002 };
    if mode & forbidden == 0 { Ok(text) } else { Err(PkiError::Exposed { path: path.to_owned(), mode }) }
}
