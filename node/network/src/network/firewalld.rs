//! Lets pod traffic through firewalld, which allows no other program to change its table.
//!
//! Pods' interfaces get a zone of their own, and two policies forward from and to it. Of the machine's own ports, pods reach only
//! DNS and the endpoints of Services.

mod reload;

use std::path::{Path, PathBuf};

use futures::FutureExt;
use quorate_env::durable::{self, Access};
use quorate_env::{Clock, blocking};

use super::host_firewall::run;
use crate::proxy::presence::has_chain;

const TABLE: &str = "inet firewalld";
/// In the node's state directory while the files below are this node's.
const MARKER: &str = "firewalld";
/// The marker's content once the zone has its interfaces. Its chains alone may be left from an earlier node.
const ACTIVE: &str = "active";
const FILES: [(&str, &str); 3] = [
    ("/etc/firewalld/zones/quorate.xml", r#"<zone><interface name="qpod+"/><service name="dns"/><forward/></zone>"#),
    (
        "/etc/firewalld/policies/quorate-from-pods.xml",
        r#"<policy target="ACCEPT"><ingress-zone name="quorate"/><egress-zone name="ANY"/></policy>"#,
    ),
    (
        "/etc/firewalld/policies/quorate-to-pods.xml",
        r#"<policy target="ACCEPT"><ingress-zone name="ANY"/><egress-zone name="quorate"/></policy>"#,
    ),
];

pub async fn is_running() -> bool {
    has_chain(TABLE, "filter_FORWARD").await == Some(true)
}

/// Does nothing unless firewalld runs without the zone. Returns what the administrator must do first, if anything.
pub(super) async fn open(state_dir: &Path, clock: &Clock) -> std::io::Result<Option<String>> {
    let marker = state_dir.join(MARKER);
    if !is_running().await
        || (tokio::fs::read_to_string(&marker).await.is_ok_and(|content| content == ACTIVE)
            && Path::new(FILES[0].0).exists()
            && has_chain(TABLE, "filter_IN_quorate").await == Some(true))
    {
        return Ok(None);
    }
    for (path, content) in FILES {
        tokio::fs::create_dir_all(Path::new(path).parent().unwrap_or(Path::new("/"))).await?;
        write(path.into(), format!("<?xml version=\"1.0\" encoding=\"utf-8\"?>\n{content}\n")).await?;
    }
    write(marker.clone(), String::new()).await?;
    // firewalld learns of a new zone only by a reload.
    match run(clock, "firewall-cmd", "--zone=quorate --add-interface=qpod+").await {
        Err(error) if error.kind() != std::io::ErrorKind::TimedOut => {
            let command = |arguments: String| async move { run(clock, "firewall-cmd", &arguments).await }.boxed();
            if let Some(setting) = reload::unless_it_changes_rules(command).await? {
                return Ok(Some(format!(
                    "firewalld needs a reload to let pod traffic through, but its runtime and permanent rules differ \
                     ({setting}); run `firewall-cmd --runtime-to-permanent` to keep the runtime rules, or `firewall-cmd \
                     --reload` to drop them"
                )));
            }
        }
        outcome => drop(outcome?),
    }
    write(marker, ACTIVE.into()).await?;
    tracing::info!("firewalld is running; added the zone quorate and two policies for pod traffic");
    Ok(None)
}

/// Without its interfaces the zone has no effect, and firewalld forgets it at its next reload.
pub(super) async fn remove(state_dir: &Path, clock: &Clock) {
    let marker = state_dir.join(MARKER);
    if !marker.exists() {
        return;
    }
    for (path, _) in FILES {
        remove_file(Path::new(path)).await;
    }
    if is_running().await
        && let Err(error) = run(clock, "firewall-cmd", "--zone=quorate --remove-interface=qpod+").await
    {
        tracing::warn!(%error, "the firewalld zone quorate stays until `firewall-cmd --reload`");
    }
    remove_file(&marker).await;
}

/// Leaves an unchanged file alone, since firewalld reads its permanent configuration again at each write.
async fn write(path: PathBuf, content: String) -> std::io::Result<()> {
    if tokio::fs::read_to_string(&path).await.is_ok_and(|present| present == content) {
        return Ok(());
    }
    blocking(move || durable::write(&path, content.as_bytes(), Access::Default)).await
}

async fn remove_file(path: &Path) {
    match tokio::fs::remove_file(path).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "a firewalld file stays");
        }
        Ok(()) | Err(_) => {}
    }
}
