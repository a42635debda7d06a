//! Loading image archives, by containerd's own client.

use std::path::{Path, PathBuf};

use tokio::process::Command;

use super::ContainerdError;

/// The namespace that pods' images are in.
const NAMESPACE: &str = "k8s.io";

/// Load archives into the containerd at `address`; without a snapshotter, into its usual one.
pub async fn import_archives(
    address: &Path,
    snapshotter: Option<&str>,
    archives: &[PathBuf],
) -> Result<(), ContainerdError> {
    for archive in archives {
        let mut outcome = import(address, snapshotter, &[], archive).await;
        // containerd 2 imports through its transfer service, which unpacks for the default snapshotter only.
        if matches!(&outcome, Err(ContainerdError::Import { output, .. }) if output.contains("no unpack platforms")) {
            outcome = import(address, snapshotter, &["--local"], archive).await;
        }
        outcome?;
    }
    Ok(())
}

async fn import(
    address: &Path,
    snapshotter: Option<&str>,
    more: &[&str],
    archive: &Path,
) -> Result<(), ContainerdError> {
    let mut command = Command::new("ctr");
    command.arg("--address").arg(address).args(["--namespace", NAMESPACE, "images", "import"]).args(more);
    if let Some(snapshotter) = snapshotter {
        command.args(["--snapshotter", snapshotter]);
    }
    let output = command.arg(archive).kill_on_drop(true).output().await;
    let output = output.map_err(|source| ContainerdError::Spawn { program: "ctr", source })?;
    if output.status.success() {
        return Ok(());
    }
    let output = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(ContainerdError::Import { archive: archive.display().to_string(), output })
}
