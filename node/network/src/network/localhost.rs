//! Serves TCP node ports on 127.0.0.1 by relaying each connection to the same port at the node's address.
//!
//! Rules alone would need `route_localnet` on the uplink, which lets other machines reach loopback servers (CVE-2020-8558).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_env::{Clock, Scope};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::settings::Settings;
use crate::catalog::{Catalog, Protocol, SharedCatalog};
use crate::listen;
use crate::proxy::progress::Progress;

/// Of all ports together; further ones wait.
const MAX_CONNECTIONS: usize = 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct Relay {
    connections: Arc<Semaphore>,
    clock: Clock,
    scope: Scope,
}

pub(super) fn start(
    config: &Settings,
    catalog: SharedCatalog,
    mut progress: watch::Receiver<Progress>,
    clock: &Clock,
    scope: &Scope,
) {
    // A relay to a loopback address would connect to itself.
    let addresses = config.main_address().into_iter().chain(config.ipv6_address().map(IpAddr::V6));
    let addresses: Vec<IpAddr> = addresses.filter(|address| !address.is_loopback()).collect();
    let relay =
        Relay { connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)), clock: clock.clone(), scope: scope.clone() };

    scope.spawn_until_cancelled("localhost-node-ports", async move {
        let mut listeners: BTreeMap<SocketAddr, DropGuard> = BTreeMap::new();
        progress.mark_changed();

        while progress.changed().await.is_ok() {
            let wanted = targets(&catalog.read(), &addresses);
            listeners.retain(|target, _| wanted.contains(target));
            for target in wanted {
                listeners.entry(target).or_insert_with(|| relay.open(target));
            }
        }
    });
}

/// Each TCP node port, at the first of the node's `addresses` whose family its Service has.
fn targets(catalog: &Catalog, addresses: &[IpAddr]) -> BTreeSet<SocketAddr> {
    let mut targets = BTreeSet::new();
    for service in catalog.services().filter_map(|service| catalog.proxied_service(&service.key)) {
        let has_family = |address: &&IpAddr| service.cluster_ips.iter().any(|ip| ip.is_ipv4() == address.is_ipv4());
        let Some(address) = addresses.iter().find(has_family) else { continue };

        let ports = service.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
        targets.extend(ports.filter_map(|port| Some(SocketAddr::new(*address, port.node_port?))));
    }
    targets
}

impl Relay {
    /// Listens until the guard is dropped. Open connections continue.
    fn open(&self, target: SocketAddr) -> DropGuard {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let relay = self.clone();

        self.scope.spawn_until_cancelled("localhost-node-port", async move {
            stop.run_until_cancelled(relay.listen(target)).await;
        });
        guard
    }

    async fn listen(&self, target: SocketAddr) {
        let port = target.port();
        let mut acceptor = listen::when_free((Ipv4Addr::LOCALHOST, port).into(), "a node port", &self.clock).await;

        loop {
            // The permit comes second, or each idle port would hold one.
            let (client, _) = acceptor.accept().await;
            let Ok(permit) = self.connections.clone().acquire_owned().await else { return };
            let clock = self.clock.clone();

            self.scope.spawn_until_cancelled("localhost-connection", async move {
                if let Err(error) = forward(client, target, &clock).await {
                    tracing::debug!(port, %error, "a connection to a node port on localhost failed");
                }
                drop(permit);
            });
        }
    }
}

async fn forward(mut client: TcpStream, target: SocketAddr, clock: &Clock) -> io::Result<()> {
    let mut server = clock.timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await.map_err(io::Error::other)??;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    // Otherwise a connection to a pod that has vanished would hold its permit for good.
    nix::sys::socket::setsockopt(&server, nix::sys::socket::sockopt::KeepAlive, &true)?;

    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
