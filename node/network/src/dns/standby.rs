//! Keeps the pods' DNS while the agent is away.
//!
//! The agent saves its catalog to a file, and starts a shell that holds the DNS sockets as its standard output and error and
//! waits for its input to end. When the agent is gone, the shell becomes [`main`], which answers from that file, so no query
//! is lost. It serves for as long as the owner file has its process id; the next agent writes another once it knows all names.

use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use quorate_env::durable::{self, Access};
use quorate_env::{Env, Scope, blocking};
use tokio::sync::watch;

use super::sockets::Sockets;
use super::{DnsError, Settings, Sources};
use crate::catalog::{Catalog, SharedCatalog};
use crate::proxy::progress::Progress;

/// The first argument with which the agent's binary is started as the standby.
pub const ARGUMENT: &str = "dns-standby";
const OWNER_FILE: &str = "dns-standby";
/// A cache, not a stored format: a standby that cannot read it only relays.
const CATALOG_FILE: &str = "dns-catalog.json";
const OWNER_CHECK: Duration = Duration::from_millis(100);
/// The catalog is saved at most so often, and takes at most one part in so many of the time.
const SAVE_EVERY: Duration = Duration::from_millis(500);
const SAVE_SHARE: u32 = 50;
const WAIT_THEN_SERVE: &str = r#"read -r _; [ -e "$0" ] && exec "$@""#;

/// The agent's side.
pub(crate) struct Standby {
    pub(crate) config: Settings,
    pub(crate) binary: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) catalog: SharedCatalog,
    pub(crate) sources: Sources,
}

/// Makes a standby exit, or never start.
pub async fn dismiss(directory: &Path) {
    let _none_there = tokio::fs::remove_file(directory.join(OWNER_FILE)).await;
}

impl Standby {
    /// Serves DNS until the scope ends, and leaves a standby behind then. It does not wait for the API.
    pub(crate) async fn start(
        self,
        progress: watch::Receiver<Progress>,
        env: &Env,
        scope: &Scope,
    ) -> Result<(), DnsError> {
        if !self.has_predecessor() {
            return self.take_over(progress, env, scope).await;
        }

        // An earlier agent's standby has better answers than an empty catalog.
        let env = env.clone();
        let owner = scope.clone();
        scope.spawn_lasting_until_cancelled("dns-takeover", async move {
            let mut loaded = progress.clone();
            while loaded.borrow_and_update().generation == 0 && self.has_predecessor() {
                if let Ok(Err(_closed)) = env.clock.timeout(OWNER_CHECK, loaded.changed()).await {
                    return;
                }
            }

            match self.take_over(progress, &env, &owner).await {
                Ok(()) => std::future::pending().await,
                Err(error) => tracing::error!(%error, "cannot take over DNS from the standby"),
            }
        });
        Ok(())
    }

    /// The owner file outlives a reboot, and its process does not.
    fn has_predecessor(&self) -> bool {
        let owner = std::fs::read_to_string(self.directory.join(OWNER_FILE));
        let command = owner.and_then(|id| std::fs::read(format!("/proc/{id}/cmdline"))).unwrap_or_default();
        command.split(|byte| *byte == 0).any(|word| word == ARGUMENT.as_bytes())
    }

    async fn take_over(self, progress: watch::Receiver<Progress>, env: &Env, scope: &Scope) -> Result<(), DnsError> {
        let sockets = Sockets::bind(self.config.address)?;
        let input = self.spawn(&sockets).inspect_err(|error| {
            tracing::warn!(%error, "cannot start the DNS standby; pods have no DNS while the agent is away");
        });
        super::serve(&self.config, sockets, self.catalog.clone(), self.sources.clone(), env, scope).await?;
        let env = env.clone();
        scope.spawn_until_cancelled("dns-standby", async move {
            let _closed_with_the_agent = input;
            self.keep_saved(progress, &env).await;
        });
        Ok(())
    }

    fn spawn(&self, sockets: &Sockets) -> std::io::Result<tokio::process::Child> {
        let owner = self.directory.join(OWNER_FILE);
        let tcp = sockets.tcp.as_ref().map(|tcp| tcp.try_clone().map(OwnedFd::from)).transpose()?;
        let mut shell = Command::new("sh");
        shell.args(["-c", WAIT_THEN_SERVE]).arg(&owner).arg(&self.binary).arg(ARGUMENT).arg(&self.directory);
        shell.args([self.config.address.to_string(), self.config.domain.clone()]).env_remove("NOTIFY_SOCKET");
        shell.stdin(Stdio::piped()).stdout(OwnedFd::from(sockets.udp.try_clone()?));
        shell.stderr(tcp.map_or_else(Stdio::null, Stdio::from)).process_group(0);
        let child = tokio::process::Command::from(shell).spawn()?;
        std::fs::write(owner, child.id().unwrap_or_default().to_string())?;
        Ok(child)
    }

    async fn keep_saved(&self, mut progress: watch::Receiver<Progress>, env: &Env) {
        while progress.wait_for(|now| now.generation > 0).await.is_ok() {
            let (began, catalog, path) = (env.clock.now(), self.catalog.clone(), self.directory.join(CATALOG_FILE));
            let saved = blocking(move || {
                let text = catalog.read().to_json()?;
                durable::write_unsynced(&path, text.as_ref(), Access::Default)
            });
            if let Err(error) = saved.await {
                tracing::debug!(%error, "the catalog for the DNS standby is not saved");
            }
            env.clock.sleep(SAVE_EVERY.max((env.clock.now() - began) * SAVE_SHARE)).await;
            if progress.changed().await.is_err() {
                return;
            }
        }
    }
}

/// The standby's `main`. Its output streams are sockets, so it reports nothing.
pub fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.ok().and_then(|runtime| runtime.block_on(stand_by())).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn stand_by() -> Option<()> {
    let mut arguments = std::env::args_os().skip(2);
    let directory = PathBuf::from(arguments.next()?);
    let address: IpAddr = arguments.next()?.to_str()?.parse().ok()?;
    let config = Settings { address, domain: arguments.next()?.into_string().ok()?, upstreams: Vec::new() };
    let tcp = std::net::TcpListener::from(std::io::stderr().as_fd().try_clone_to_owned().ok()?);
    let sockets = Sockets {
        udp: std::io::stdout().as_fd().try_clone_to_owned().ok()?.into(),
        tcp: tcp.local_addr().is_ok().then_some(tcp),
    };
    let udp = sockets.udp.try_clone().ok()?;
    let saved = std::fs::read(directory.join(CATALOG_FILE)).ok().and_then(|text| Catalog::from_json(&text).ok());
    let (env, scope) = (Env::real(), Scope::root("standby"));
    let catalog = SharedCatalog::new(saved.unwrap_or_default().into());
    let sources = Sources { state_dir: Some(directory.clone()), api: None };
    super::serve(&config, sockets, catalog, sources, &env, &scope).await.ok()?;
    while std::fs::read_to_string(directory.join(OWNER_FILE)).is_ok_and(|owner| owner == std::process::id().to_string())
    {
        env.clock.sleep(OWNER_CHECK).await;
    }

    if directory.join(OWNER_FILE).exists() {
        // Closing the socket would lose its queue. Once it is connected, new queries go to the agent's socket alone.
        udp.connect(udp.local_addr().ok()?).ok()?;
        env.clock.sleep(super::server::DRAIN).await;
    }
    Some(())
}
