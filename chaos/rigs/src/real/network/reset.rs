//! Resets a member's connections to the other members. Their next dial succeeds.

use anyhow::Result;
use quorate_lab::lab::Lab;
use quorate_lab::process::run_words;

use crate::real::cluster::PEER_PORT;

/// Returns how many connections were reset: none on a kernel without `CONFIG_INET_DIAG_DESTROY`.
pub(crate) fn reset_peer_connections(member: usize) -> Result<usize> {
    let namespace = format!("--net={}", Lab::namespace(member).display());
    let filter = format!("( sport = :{PEER_PORT} or dport = :{PEER_PORT} )");
    let reset = run_words(&["nsenter", &namespace, "ss", "--kill", "-Htn", "state", "established", &filter])?;
    Ok(reset.lines().count())
}
