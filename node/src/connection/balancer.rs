//! A TCP balancer on the loopback interface over the API servers of all members: a dead member is nobody's outage.
//!
//! It passes bytes and knows no HTTP: TLS goes end to end. Every member is probed; new connections go to a member that
//! is alive, and when connecting fails to the next one; a member that is found dead has its connections cut, so that
//! clients come back at once instead of waiting for their own timeouts.
//!
//! Start reading at [`start`], then [`pool`] (pure: who is alive, who is next), then [`health`] and [`splice`].
//!
//! Stand-alone use: [`run`]. In the agent the list of members is refreshed from the cluster ([`refresh`]).
//!
//! Bounds: [`MAX_CONNECTIONS`], [`pool::MAX_MEMBERS`], [`health::PROBE_DEADLINE`], [`health::READY_DEADLINE`],
//! [`splice::CONNECT_DEADLINE`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use quorate_net::Acceptor;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};

pub use self::health::Probe;
use self::pool::{Pool, Started};

pub mod health;
pub(crate) mod lineage;
pub mod pool;
pub mod refresh;
pub mod splice;

/// Connections at the same time; further ones are closed at once, so that clients see that there is no room.
pub const MAX_CONNECTIONS: usize = 4096;
const DEMAND_LINGER: Duration = Duration::from_secs(60);
/// After a connection that could not be accepted: the reason (no file descriptor left) does not go away at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub struct Config {
    /// For example `127.0.0.1:6443`.
    pub listen: SocketAddr,
    /// `host:port` of the members that are known at the start.
    pub members: Vec<String>,
    pub probe: Probe,
    /// Members are probed only while a client is connected, and for a minute after it.
    pub probes_on_demand: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum BalancerError {
    #[error("the balancer cannot listen on {address}")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("the balancer was given no member")]
    NoMember,
}

/// The running balancer.
#[derive(Debug, Clone)]
pub struct Handle {
    address: SocketAddr,
    pool: Arc<Mutex<Pool>>,
    scope: Scope,
    probe: Probe,
    /// Members are probed while this is above zero. It counts the clients, if they are probed only on demand.
    demand: watch::Sender<usize>,
    env: Env,
}

/// What the balancer thinks of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberState {
    pub member: String,
    pub alive: bool,
    pub connections: usize,
}

/// Start to listen; everything runs in `scope`.
pub fn start<'a>(config: Config, env: &'a Env, scope: &'a Scope) -> BoxFuture<'a, Result<Handle, BalancerError>> {
    Box::pin(async move {
        if config.members.is_empty() {
            return Err(BalancerError::NoMember);
        }
        let failed = |source| BalancerError::Listen { address: config.listen, source };
        let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
        let handle = Handle {
            address: listener.local_addr().map_err(failed)?,
            pool: Arc::default(),
            scope: scope.clone(),
            probe: config.probe,
            demand: watch::Sender::new(usize::from(!config.probes_on_demand)),
            env: env.clone(),
        };
        let started = handle.pool.lock().configure(&config.members);
        handle.watch(started);
        let accepting = handle.clone();
        scope.spawn_lasting("balancer", async move { accept(listener, accepting, MAX_CONNECTIONS).await });
        Ok(handle)
    })
}

impl Handle {
    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Take in the cluster's own list, as a member with a quorum tells it: new members are used from now on, those
    /// that an earlier list had named and this one does not are forgotten and their connections cut. Members that were
    /// configured stay, as a last choice when they are not listed.
    pub fn learn(&self, members: &[String]) {
        let started = self.pool.lock().learn(members);
        self.watch(started);
    }

    fn watch(&self, started: Vec<Started>) {
        for member in started {
            let (Self { pool, probe, env, .. }, mut demand) = (self.clone(), self.demand.subscribe());
            let (name, known) = (member.name, member.known.clone());
            let health = async move {
                while demand.wait_for(|clients| *clients > 0).await.is_ok() {
                    tokio::select! {
                        () = health::watch(name.clone(), known.clone(), pool.clone(), probe.clone(), env.clone()) => return,
                        () = until_idle(&mut demand, &env.clock) => {}
                    }
                }
            };
            let (scope, known) = (self.scope.clone(), member.known);
            self.scope.spawn("balancer-health", async move {
                tokio::select! {
                    () = scope.cancelled() => {}
                    () = known.cancelled() => {}
                    () = health => {}
                }
            });
        }
    }

    pub(crate) fn pool(&self) -> Arc<Mutex<Pool>> {
        Arc::clone(&self.pool)
    }

    /// How many connections have reached a member since the start.
    pub fn connections_made(&self) -> u64 {
        self.pool.lock().made
    }

    pub fn members(&self) -> Vec<MemberState> {
        self.pool.lock().states()
    }
}

async fn until_idle(demand: &mut watch::Receiver<usize>, clock: &quorate_env::Clock) {
    while demand.wait_for(|clients| *clients == 0).await.is_ok() {
        if clock.timeout(DEMAND_LINGER, demand.changed()).await.is_err() {
            return;
        }
    }
}

async fn accept(listener: TcpListener, handle: Handle, most: usize) {
    let places = Arc::new(Semaphore::new(most));
    // One that fails is its client's trouble.
    let connections = handle.scope.part("connections");
    let mut acceptor = Acceptor::new(listener, &handle.env.clock, ACCEPT_PAUSE)
        .on_error(|error| tracing::warn!(%error, "the balancer cannot accept a connection"));

    loop {
        let (client, _) = tokio::select! {
            () = handle.scope.cancelled() => return,
            accepted = acceptor.accept() => accepted,
        };
        let Ok(place) = places.clone().try_acquire_owned() else {
            tracing::warn!(most, "the balancer has no capacity for another connection");
            continue;
        };
        let (pool, clock, demand) = (handle.pool.clone(), handle.env.clock.clone(), handle.demand.clone());
        connections.spawn_until_cancelled("connection", async move {
            demand.send_modify(|clients| *clients += 1);
            splice::serve(client, &pool, &clock).await;
            demand.send_modify(|clients| *clients -= 1);
            drop(place);
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_client_for_whom_there_is_no_room_is_told_at_once() {
        let (env, scope) = (Env::real(), Scope::root("test"));
        let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let pool = Arc::new(Mutex::new(Pool::default()));
        pool.lock().configure(&[member.local_addr().unwrap().to_string()]);
        let demand = watch::Sender::new(1);
        let handle = Handle { address, pool, scope: scope.clone(), probe: Probe::Connect, demand, env: env.clone() };
        scope.spawn("accept", accept(listener, handle, 1));
        let mut first = TcpStream::connect(address).await.unwrap();
        first.write_all(b"x").await.unwrap();
        let (mut served, _) = member.accept().await.unwrap();
        assert_eq!(served.read_u8().await.unwrap(), b'x');
        let mut second = TcpStream::connect(address).await.unwrap();
        let mut buffer = [0; 1];
        let told = env.clock.timeout(Duration::from_secs(20), second.read(&mut buffer)).await.expect("in time");
        assert!(matches!(told, Ok(0) | Err(_)), "{told:?}");
        assert_eq!(scope.close(Duration::from_secs(20)).await, Vec::<String>::new());
    }
}
