//! Finds plugins by their sockets in `plugins_registry`.
//!
//! Each socket is registered by a task of its own, so a plugin that hangs delays no other.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::{Clock, Scope, blocking};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Code;

use super::proto::registration::{Empty, RegistrationStatus, registration_client::RegistrationClient};
use super::{CallError, call, connect};

pub(crate) const DIRECTORY: &str = "plugins_registry";
const SCAN_PERIOD: Duration = Duration::from_secs(1);
/// Between two attempts to register the same socket.
const RETRY: Duration = Duration::from_secs(5);
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// Levels of directories below the registry in which sockets are found.
const DEPTH_MAX: usize = 8;

/// What a plugin says about itself.
#[derive(Clone, Debug)]
pub(crate) struct Plugin {
    pub kind: String,
    pub name: String,
    /// The socket of its service.
    pub endpoint: PathBuf,
    pub versions: Vec<String>,
    /// Cancelled when its socket in the registry is removed or replaced.
    pub gone: CancellationToken,
}

pub(crate) trait Handler: Send + Sync {
    /// The error goes to the plugin. A plugin may be registered again while it is still registered.
    fn register(&self, plugin: Plugin) -> BoxFuture<'_, Result<(), String>>;

    /// Called once for each socket whose plugin runs but cannot be registered.
    fn report(&self, socket: &Path, why: &str);
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{0}")]
    Refused(String),
}

/// Tells a socket from an earlier one at the same path: inode and time of creation.
type Identity = (u64, i64, i64);

/// Follows the registry until it is dropped.
pub(crate) async fn follow(directory: PathBuf, handler: Arc<dyn Handler>, clock: Clock, scope: Scope) {
    let mut known: BTreeMap<PathBuf, (Identity, DropGuard)> = BTreeMap::new();
    loop {
        let directory = directory.clone();
        let found = blocking(move || sockets(&directory)).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "the plugin registry cannot be read");
            known.iter().map(|(path, (identity, _))| (path.clone(), *identity)).collect()
        });
        known.retain(|path, (identity, _)| found.get(path) == Some(identity));
        for (path, identity) in found {
            known.entry(path.clone()).or_insert_with(|| {
                let (handler, clock, gone) = (handler.clone(), clock.clone(), CancellationToken::new());
                let guard = gone.clone().drop_guard();
                scope.spawn_until_cancelled("plugin-registration", async move {
                    gone.run_until_cancelled(Box::pin(keep_registering(&path, &*handler, &gone, &clock))).await;
                });
                (identity, guard)
            });
        }
        clock.sleep(SCAN_PERIOD).await;
    }
}

fn sockets(registry: &Path) -> std::io::Result<BTreeMap<PathBuf, Identity>> {
    std::fs::create_dir_all(registry)?;
    let (mut sockets, mut open) = (BTreeMap::new(), vec![(std::fs::read_dir(registry)?, 0)]);
    while let Some((entries, depth)) = open.pop() {
        for entry in entries.flatten().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')) {
            let Ok(found) = entry.metadata() else { continue };
            if found.file_type().is_socket() {
                sockets.insert(entry.path(), (found.ino(), found.mtime(), found.mtime_nsec()));
            } else if found.is_dir() && depth < DEPTH_MAX {
                open.extend(std::fs::read_dir(entry.path()).map(|entries| (entries, depth + 1)));
            }
        }
    }
    Ok(sockets)
}

async fn keep_registering(socket: &Path, handler: &dyn Handler, gone: &CancellationToken, clock: &Clock) {
    let (mut is_logged, mut is_reported) = (false, false);
    while let Err(why) = register(socket, handler, gone, clock).await {
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(socket = %socket.display(), %why, "plugin registration failed; retrying");
        }
        // A reboot leaves sockets on which nothing listens.
        let is_stale = matches!(why, Failure::Call(CallError::Rpc { code: Code::Unavailable, .. }));
        if !is_stale && !std::mem::replace(&mut is_reported, true) {
            handler.report(socket, &why.to_string());
        }
        clock.sleep(RETRY).await;
    }
}

async fn register(
    socket: &Path,
    handler: &dyn Handler,
    gone: &CancellationToken,
    clock: &Clock,
) -> Result<(), Failure> {
    let mut client = RegistrationClient::new(connect(socket.to_owned()));
    let info = call(clock, ("GetInfo", CALL_LIMIT), Empty {}, |own| client.get_info(own)).await?;
    let endpoint = info.endpoint.trim_start_matches("unix://");
    let endpoint = if endpoint.is_empty() { socket.to_owned() } else { endpoint.into() };
    let plugin =
        Plugin { kind: info.kind, name: info.name, endpoint, versions: info.supported_versions, gone: gone.clone() };
    let outcome = handler.register(plugin).await;
    let status =
        RegistrationStatus { plugin_registered: outcome.is_ok(), error: outcome.clone().err().unwrap_or_default() };
    let notified =
        call(clock, ("NotifyRegistrationStatus", CALL_LIMIT), status, |own| client.notify_registration_status(own))
            .await;
    outcome.map_err(Failure::Refused)?;
    Ok(notified.map(drop)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn sockets_are_found_in_subdirectories_unless_they_are_hidden() {
        let registry = tempfile::tempdir().unwrap();
        let paths = ["a/b/deep.sock", "top.sock", ".hidden/c.sock"].map(|name| registry.path().join(name));
        for path in &paths {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            UnixListener::bind(path).unwrap();
        }
        assert_eq!(sockets(registry.path()).unwrap().into_keys().collect::<Vec<_>>(), paths[..2]);
    }
}
