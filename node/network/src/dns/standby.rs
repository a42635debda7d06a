//! Keeps the pods' DNS while the agent is away.
//!
//! The agent saves its catalog to a file, and its [standby](crate::standby) holds the DNS sockets as its standard output and
//! error, so no query is lost. The next agent starts another standby once it knows all names.

use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use quorate_env::durable::{self, Access};
use quorate_env::{Env, Scope, blocking};
use tokio::sync::watch;

use super::sockets::Sockets;
use super::{DnsError, Settings, Sources};
use crate::catalog::{Catalog, SharedCatalog};
use crate::proxy::progress::Progress;
use crate::standby::{self, OWNER_CHECK, Post};

/// A cache, not a stored format: a standby that cannot read it only relays.
const CATALOG_FILE: &str = "dns-catalog.json";
/// The catalog is saved at most so often, and takes at most one part in so many of the time.
const SAVE_EVERY: Duration = Duration::from_millis(500);
const SAVE_SHARE: u32 = 50;

/// The agent's side.
pub(crate) struct Standby {
    pub(crate) config: Settings,
    pub(crate) binary: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) catalog: SharedCatalog,
    pub(crate) sources: Sources,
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

    fn post(&self) -> Post {
        Post { directory: self.directory.clone(), name: standby::DNS }
    }

    fn has_predecessor(&self) -> bool {
        self.post().holder().is_some()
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
        let udp = OwnedFd::from(sockets.udp.try_clone()?);
        let tcp = sockets.tcp.as_ref().map(|tcp| tcp.try_clone().map(OwnedFd::from)).transpose()?;
        let words = [self.config.address.to_string(), self.config.domain.clone()];

        self.post()
            .fill(&self.binary, |shell| shell.args(words).stdout(udp).stderr(tcp.map_or_else(Stdio::null, Stdio::from)))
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

/// The standby's `main`.
pub fn main() -> ExitCode {
    standby::main(standby::DNS, stand_by)
}

async fn stand_by(post: Post) -> Option<()> {
    let mut arguments = std::env::args_os().skip(3);
    let directory = &post.directory;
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
    while post.is_own() {
        env.clock.sleep(OWNER_CHECK).await;
    }

    if post.owner_file().exists() {
        // Closing the socket would lose its queue. Once it is connected, new queries go to the agent's socket alone.
        udp.connect(udp.local_addr().ok()?).ok()?;
        env.clock.sleep(super::server::DRAIN).await;
    }
    Some(())
}
