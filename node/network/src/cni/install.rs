//! Puts the plugin where the runtime looks for it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_env::durable::{self, Access};
use serde_json::json;

use super::plugin::LOOPBACK;
use crate::CNI_PLUGIN;

/// The first file by name is the network that the runtime uses.
const CONFIGURATION_FILE: &str = "10-quorate.conflist";
/// For a directory in which another network would come first.
const FIRST_CONFIGURATION_FILE: &str = "00-00-quorate.conflist";

#[derive(Debug, thiserror::Error)]
#[error("the CNI file {path} cannot be made")]
pub struct InstallError {
    path: PathBuf,
    source: std::io::Error,
}

/// Link the binary as plugin, and write the network configuration that names the agent's socket.
pub fn install(binary: &Path, bin_dir: &Path, conf_dir: &Path, socket: &Path) -> Result<(), InstallError> {
    let at = |path: &Path| {
        let path = path.to_owned();
        move |source| InstallError { path, source }
    };
    for dir in [bin_dir, conf_dir] {
        std::fs::create_dir_all(dir).map_err(at(dir))?;
    }
    for name in [LOOPBACK, CNI_PLUGIN] {
        let link = bin_dir.join(name);
        // The machine's own loopback plugin does the same.
        if name == CNI_PLUGIN || !link.exists() || is_our_link(&link) {
            relink(binary, &link).map_err(at(&link))?;
        }
    }
    let others = std::fs::read_dir(conf_dir).map_err(at(conf_dir))?.flatten().map(|entry| entry.file_name());
    let first = others.filter(|name| name.as_os_str() < CONFIGURATION_FILE).min();
    if let Some(other) = first.as_ref().filter(|name| *name != FIRST_CONFIGURATION_FILE) {
        tracing::warn!(
            ?other,
            "another CNI network is configured; it stays, but new pods use {FIRST_CONFIGURATION_FILE}"
        );
    }
    let file = conf_dir.join(if first.is_some() { FIRST_CONFIGURATION_FILE } else { CONFIGURATION_FILE });
    // Runtimes watch the directory and read half-written files; those with another ending they leave alone.
    durable::write(&file, conflist(socket).as_bytes(), Access::Default).map_err(at(&file))
}

/// The files that [`install`] has made.
pub fn installed(bin_dir: &Path, conf_dir: &Path) -> Vec<PathBuf> {
    let loopback = Some(bin_dir.join(LOOPBACK)).filter(|link| is_our_link(link));
    let own = [conf_dir.join(CONFIGURATION_FILE), conf_dir.join(FIRST_CONFIGURATION_FILE), bin_dir.join(CNI_PLUGIN)];
    loopback.into_iter().chain(own).filter(|path| path.symlink_metadata().is_ok()).collect()
}

fn is_our_link(link: &Path) -> bool {
    let is_quorate = |target: PathBuf| target.file_name().is_some_and(|name| name == "quorate");
    let target = std::fs::read_link(link).ok();
    target.is_some() && target == std::fs::read_link(link.with_file_name(CNI_PLUGIN)).ok()
        || target.is_some_and(is_quorate)
}

fn relink(binary: &Path, link: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(link) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    std::os::unix::fs::symlink(binary, link)
}

fn conflist(socket: &Path) -> String {
    let list = json!({
        "cniVersion": "1.0.0",
        "name": "quorate",
        "plugins": [{"type": CNI_PLUGIN, "socket": socket, "capabilities": {"portMappings": true}}],
    });
    format!("{list:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machines_files_stay_and_our_network_comes_first() {
        let dir = tempfile::tempdir().unwrap();
        let (bin, conf) = (dir.path(), dir.path().join("net.d"));
        std::fs::create_dir(&conf).unwrap();
        let theirs = [bin.join("loopback"), conf.join("00-multus.conf")];
        for file in &theirs {
            std::fs::write(file, "theirs").unwrap();
        }
        install(Path::new("/opt/quorate"), bin, &conf, Path::new("/run/agent.sock")).unwrap();
        assert_eq!(theirs.map(|file| std::fs::read_to_string(file).unwrap()), ["theirs"; 2]);
        assert_eq!(installed(bin, &conf), [conf.join("00-00-quorate.conflist"), bin.join("quorate-cni")]);
    }

    #[test]
    fn installing_twice_replaces_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let (bin, conf) = (dir.path().join("bin"), dir.path().join("net.d"));
        install(Path::new("/opt/old"), &bin, &conf, Path::new("/run/old.sock")).unwrap();
        install(Path::new("/opt/quorate"), &bin, &conf, Path::new("/run/new.sock")).unwrap();
        for name in ["quorate-cni", "loopback"] {
            assert_eq!(std::fs::read_link(bin.join(name)).unwrap(), Path::new("/opt/quorate"));
        }
        let files: Vec<_> = std::fs::read_dir(&conf).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(files, ["10-quorate.conflist"]);
        let text = std::fs::read_to_string(conf.join("10-quorate.conflist")).unwrap();
        assert!(text.contains("\"/run/new.sock\""), "{text}");
    }
}
