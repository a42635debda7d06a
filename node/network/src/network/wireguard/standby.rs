//! Keeps WireGuard in user space running while the agent is away, as the kernel's does.
//!
//! The standby serves the same device with the saved key and peers. Sessions are not handed over: whoever takes the port
//! shakes hands again at the first packet.

use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use quorate_env::durable::{self, Access};
use quorate_env::{Clock, Env, blocking};

use super::DEVICE;
use super::keyring::Keyring;
use super::plan::Peer;
use super::userspace::Engine;
use crate::standby::{self, OWNER_CHECK, Post};

/// A cache, not a stored format: only the standby of the agent that wrote it reads it.
const PEERS_FILE: &str = "wireguard-peers.json";
/// Traffic waits while the port changes hands.
const PORT_CHECK: Duration = Duration::from_millis(10);
const EXIT_LIMIT: Duration = Duration::from_secs(2);

/// The agent's side.
pub(super) struct Standby {
    post: Post,
    /// Absent if no process may outlive the agent.
    binary: Option<PathBuf>,
    waiting: Option<tokio::process::Child>,
}

impl Standby {
    pub(super) fn new(directory: PathBuf, binary: Option<PathBuf>) -> Self {
        Self { post: Post { directory, name: standby::WIREGUARD }, binary, waiting: None }
    }

    /// Ends any standby, so that the port and the device are free.
    pub(super) async fn dismiss(&mut self, clock: &Clock) {
        let holder = self.post.holder();
        self.post.vacate().await;
        self.waiting = None;

        let deadline = clock.now() + EXIT_LIMIT;
        while holder.is_some_and(|id| self.post.runs(id)) && clock.now() < deadline {
            clock.sleep(PORT_CHECK).await;
        }
        let _none_there = tokio::fs::remove_file(self.post.directory.join(PEERS_FILE)).await;
    }

    /// Leaves a standby for these peers. After a failure there is none, since an older list may admit a removed peer.
    pub(super) async fn follow(&mut self, peers: &[Peer], clock: &Clock) {
        if let Err(error) = self.prepare(peers).await {
            tracing::warn!(%error, "cannot prepare the WireGuard standby; encrypted traffic stops while the agent is away");
            self.dismiss(clock).await;
        }
    }

    async fn prepare(&mut self, peers: &[Peer]) -> std::io::Result<()> {
        let Some(binary) = &self.binary else { return Ok(()) };
        let (file, text) = (self.post.directory.join(PEERS_FILE), serde_json::to_vec(peers)?);
        blocking(move || durable::write_unsynced(&file, &text, Access::Private)).await?;

        if self.waiting.is_none() {
            self.waiting = Some(self.post.fill(binary, |shell| shell.stdout(Stdio::null()).stderr(Stdio::null()))?);
        }
        Ok(())
    }
}

/// The standby's `main`.
pub fn main() -> ExitCode {
    standby::main(standby::WIREGUARD, stand_by)
}

async fn stand_by(post: Post) -> Option<()> {
    let env = Env::real();
    let key = Keyring::load(&post.directory).ok()??.current;
    let peers = serde_json::from_slice(&std::fs::read(post.directory.join(PEERS_FILE)).ok()?).ok()?;

    // A dying agent closes the standby's input before its port.
    let deadline = env.clock.now() + EXIT_LIMIT;
    let engine = loop {
        // The engine would create a device that has been removed.
        if !post.is_own() || nix::net::if_::if_nametoindex(DEVICE).is_err() {
            return Some(());
        }
        match Engine::start(env.random.u64()) {
            Ok(engine) => break engine,
            Err(_) if env.clock.now() < deadline => env.clock.sleep(PORT_CHECK).await,
            Err(_) => return None,
        }
    };

    engine.configuration(key, peers)();
    while post.is_own() && !engine.has_failed() {
        env.clock.sleep(OWNER_CHECK).await;
    }
    Some(())
}
