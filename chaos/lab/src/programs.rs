//! Where the programs are that are run: the binary under test, upstream's own.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::process::run;

/// Where a program is that is named without its folder; one named with it is there.
pub fn on_path(program: &Path) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// Where downloads and built images are kept between runs.
pub fn cache_dir() -> Result<PathBuf> {
    let base = match (std::env::var_os("QUORATE_CACHE"), std::env::var_os("XDG_CACHE_HOME"), std::env::var_os("HOME")) {
        (Some(own), _, _) => PathBuf::from(own),
        (None, Some(cache), _) => PathBuf::from(cache).join("quorate"),
        (None, None, Some(home)) => PathBuf::from(home).join(".cache/quorate"),
        (None, None, None) => bail!("neither QUORATE_CACHE nor XDG_CACHE_HOME nor HOME is set"),
    };
    std::fs::create_dir_all(&base).with_context(|| format!("{}", base.display()))?;
    Ok(base)
}

/// The repository's top folder: `QUORATE_REPOSITORY`, else the one around the current folder, else where this program
/// was built. That comes last, because clones can share cargo's target directory, and with it this program.
pub fn repository() -> PathBuf {
    if let Some(path) = std::env::var_os("QUORATE_REPOSITORY") {
        return PathBuf::from(path);
    }
    let current = std::env::current_dir().unwrap_or_default();
    let around = current.ancestors().find(|folder| folder.join("images/oci.py").is_file());
    around.or(Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2)).unwrap_or(Path::new(".")).to_owned()
}

/// The binary under test: `QUORATE_BIN`, else the one built beside this program.
pub fn quorate_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("QUORATE_BIN") {
        return Ok(PathBuf::from(path));
    }
    let own = std::env::current_exe()?;
    let beside = own.ancestors().skip(1).take(2).map(|folder| folder.join("quorate")).find(|path| path.is_file());
    beside.context("no `quorate` beside this program: build it with `cargo build`, or set QUORATE_BIN")
}

/// The folder of upstream's programs named, which are built where they are missing.
pub fn upstream(names: &[&str]) -> Result<PathBuf> {
    let mut command = Command::new(repository().join("tests/peers/build"));
    command.args(names);
    let folder = run(command).context("upstream's programs cannot be built")?;
    Ok(PathBuf::from(folder.trim()))
}
