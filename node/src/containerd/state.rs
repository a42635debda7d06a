//! Where containerd mounts the root file systems of containers: its state directory.
//!
//! The root of a user namespace is an ordinary user of the machine, and must pass through every directory above its root file
//! system. It cannot enter the data directory, so the state directory alone is also mounted below `/run`, and containerd is
//! configured with that path. The files stay where they are, so containers outlive a change from one path to the other.

use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_env::blocking;
use sha2::{Digest, Sha256};

use crate::config::{Config, RuntimeChoice};
use crate::host::kubelet_paths::{is_same, mounts};

const STATE: &str = "state";
const SHOWN_BELOW: &str = "/run/quorate-containerd";
/// Has a directory for each container, which containerd opens to that container's root alone.
const TASKS: &str = "io.containerd.runtime.v2.task";
/// They hold the `/dev/shm` of pods, and containerd before 2.0.7 and 2.1.5 creates them open to all (CVE-2024-25621).
const SANDBOXES: [&str; 2] = ["io.containerd.grpc.v1.cri", "io.containerd.sandbox.controller.v1.shim"];
const PASSABLE: u32 = 0o711;
const PRIVATE: u32 = 0o700;

/// Named after `directory`, which is containerd's, since a machine may have several nodes.
fn shown(directory: &Path) -> PathBuf {
    let real = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    let name = hex::encode(Sha256::digest(real.as_os_str().as_encoded_bytes()));
    Path::new(SHOWN_BELOW).join(name.chars().take(16).collect::<String>())
}

fn is_shown(directory: &Path) -> bool {
    is_same(&shown(directory), &directory.join(STATE))
}

/// Whether a container in a user namespace can reach its root file system. In another containerd, it is taken to.
pub(crate) async fn is_reachable(config: &Config) -> bool {
    let directory = config.containerd_dir();
    config.runtime.choice != RuntimeChoice::Private || blocking(move || is_shown(&directory)).await
}

/// Returns the path to configure. Nothing is shown for containerd 1, which has no user namespaces.
pub(super) fn prepare(directory: &Path) -> PathBuf {
    let version = Command::new("containerd").arg("--version").output();
    let major = version.ok().and_then(|output| major_version(&String::from_utf8_lossy(&output.stdout)));
    let (state, target) = (directory.join(STATE), shown(directory));
    // Once shown it stays so, also if the version cannot be read: running containers have that path.
    if major.is_none_or(|major| major < 2) && !is_same(&state, &target) {
        return state;
    }
    match show(&state, &target) {
        Ok(()) => target,
        Err(error) => {
            tracing::warn!(%error, "cannot mount {}; pods with hostUsers: false will not start", target.display());
            state
        }
    }
}

/// From `containerd PACKAGE VERSION REVISION`.
fn major_version(output: &str) -> Option<u32> {
    output.split_whitespace().nth(2)?.trim_start_matches('v').split('.').next()?.parse().ok()
}

fn show(state: &Path, target: &Path) -> std::io::Result<()> {
    restrict(state)?;
    std::fs::create_dir_all(SHOWN_BELOW)?;
    std::fs::set_permissions(SHOWN_BELOW, Permissions::from_mode(PASSABLE))?;
    if is_same(state, target) { Ok(()) } else { mounts::bind(state, target, false) }
}

/// Closes everything but the way to the containers' directories to other users.
fn restrict(state: &Path) -> std::io::Result<()> {
    for name in SANDBOXES {
        DirBuilder::new().recursive(true).mode(PRIVATE).create(state.join(name))?;
    }
    for entry in std::fs::read_dir(state)? {
        let entry = entry?;
        if entry.file_name() != TASKS && !entry.file_type()?.is_symlink() {
            std::fs::set_permissions(entry.path(), Permissions::from_mode(PRIVATE))?;
        }
    }
    std::fs::set_permissions(state, Permissions::from_mode(PASSABLE))
}

/// Removes the mount, if there is one. What is mounted below the state directory itself stays.
pub(super) fn release(directory: &Path) -> std::io::Result<()> {
    if !is_shown(directory) {
        return Ok(());
    }
    let target = shown(directory);
    mounts::detach(&target)?;
    std::fs::remove_dir(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_read_as_distributions_print_it() {
        let outputs = [
            "containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u3",
            "containerd github.com/containerd/containerd/v2 2.3.7+unknown ",
            "containerd containerd.io v2.1.5 fcd43222",
            "",
        ];
        assert_eq!(outputs.map(major_version), [Some(1), Some(2), Some(2), None]);
    }

    #[test]
    fn what_an_earlier_containerd_left_open_is_closed() {
        let state = tempfile::tempdir().unwrap();
        for name in [TASKS, SANDBOXES[0], "other"] {
            std::fs::create_dir(state.path().join(name)).unwrap();
            std::fs::set_permissions(state.path().join(name), Permissions::from_mode(0o755)).unwrap();
        }
        restrict(state.path()).unwrap();
        let mode = |name| state.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(["", TASKS, SANDBOXES[0], SANDBOXES[1], "other"].map(mode), [0o711, 0o755, 0o700, 0o700, 0o700]);
    }
}
