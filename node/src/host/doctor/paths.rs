//! Whether add-ons find, or will find, the node at the kubelet's paths.

use std::path::Path;

use super::Finding;
use crate::host::kubelet_paths::{self, KUBELET_DIR, POD_LOGS_DIR};

const SUBJECT: &str = "paths";

/// `root` is the node's directory.
pub fn paths(root: &Path) -> Finding {
    if let Err(error) = kubelet_paths::check(root) {
        let text = error.to_string();
        let (seen, cure) = text.split_once("; ").unwrap_or((&text, "make it readable"));
        return Finding::warning(SUBJECT, seen, format!("{cure}, or pass --kubelet-paths=false"));
    }
    let is_full = nix::sys::statvfs::statvfs("/var/log").is_ok_and(|disk| {
        (disk.blocks() > 0 && disk.blocks_free() == 0) || (disk.files() > 0 && disk.files_free() == 0)
    });
    if is_full {
        return Finding::warning(SUBJECT, "/var/log is full, so log shippers miss new containers", "free some space");
    }
    let state = if kubelet_paths::served(root).is_empty() { "free" } else { "this node's" };
    Finding::good(SUBJECT, format!("{KUBELET_DIR} and {POD_LOGS_DIR} are {state}"))
}
