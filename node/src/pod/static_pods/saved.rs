//! Copies of the manifests that are in force, so that a pod whose file is broken still starts after a reboot.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use quorate_env::blocking;
use quorate_env::durable::{self, Access};

use super::{Files, read_directory};

pub(crate) const DIRECTORY: &str = "static-pods";

/// By file name. `None` keeps the copy of a file that is refused.
pub(super) type Manifests = BTreeMap<String, Option<Vec<u8>>>;

pub(super) async fn load(root: &Path) -> io::Result<Files> {
    let directory = root.join(DIRECTORY);

    match blocking(move || read_directory(&directory)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Files::new()),
        files => files,
    }
}

pub(super) async fn store(root: &Path, manifests: Manifests) -> io::Result<()> {
    let saved = load(root).await?;
    let directory = root.join(DIRECTORY);

    blocking(move || {
        for file in saved.keys().filter(|file| !manifests.contains_key(*file)) {
            durable::remove(&directory.join(file))?;
        }

        for (file, content) in manifests {
            let copy = saved.get(&file).and_then(|copy| copy.as_ref().ok());
            if let Some(content) = content.filter(|content| copy != Some(content)) {
                durable::create_dir_all(&directory, Access::Private)?;
                durable::write(&directory.join(file), &content, Access::Private)?;
            }
        }
        Ok(())
    })
    .await
}

/// For a node without static pods.
pub(crate) async fn discard(root: &Path) {
    if let Err(error) = store(root, Manifests::new()).await {
        tracing::warn!(%error, "cannot remove the copies of former static pods");
    }
}
