//! Reverse tunnels: connections that nodes open, for members that cannot connect to them
//! (`docs/decisions/0085-reverse-tunnels.md`).
//!
//! On a tunnel the member is an HTTP/2 client, and each CONNECT stream stands for one TCP connection to the node's own
//! server. TLS runs inside the stream, so both ends authenticate as they do on a direct connection. A node has one tunnel,
//! and the other members get their streams from the one that holds it.

mod peers;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::Request;
use http_body_util::Empty;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use quorate_apiserver_pki::{Pki, PkiError};
use quorate_env::Clock;
use quorate_net::Executor;

use super::{Endpoint, NodeError, Nodes, SWITCH_LIMIT, Transport, Trust, Wire};
use crate::Outbound;
use crate::body::BoxError;
pub(super) use peers::Peers;

/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "quorate-node-tunnel.v1";

/// The node pings more often, since only it can replace a dead tunnel.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
const STREAM_WINDOW_BYTES: u32 = 128 << 10;
/// Enough for all of a member's streams, so that those whose clients do not read block no other.
const CONNECTION_WINDOW_BYTES: u32 = 4096 * STREAM_WINDOW_BYTES;
/// How long one route is tried alone. A tunnel may be dead without its member knowing.
const HEAD_START: Duration = Duration::from_secs(1);
/// For all routes. Below the caller's timeout, whose error would not mention the tunnel.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(9);

/// The newest tunnel of each node that has one to this member.
pub(super) type Tunnels = Arc<Mutex<BTreeMap<String, Arc<SendRequest<Empty<Bytes>>>>>>;

impl Nodes {
    /// Also uses the tunnels that other members hold.
    pub fn with_peers(self, outbound: &Outbound, pki: Option<&Arc<Pki>>) -> Result<Self, PkiError> {
        let peers = pki.map(|pki| Peers::new(outbound, pki)).transpose()?;
        Ok(Self { peers, ..self })
    }

    /// Holds the tunnel of an authenticated node until it ends or `interrupted` resolves.
    pub fn accept_tunnel(&self, node: String, connection: OnUpgrade, interrupted: BoxFuture<'static, ()>) {
        let this = self.clone();
        self.scope.spawn_until_cancelled("reverse-tunnel", async move {
            let outcome = this.hold(&node, connection, interrupted).await;
            tracing::debug!(node, ?outcome, "a reverse tunnel closed");
        });
    }

    async fn hold(&self, node: &str, connection: OnUpgrade, interrupted: BoxFuture<'_, ()>) -> Result<(), BoxError> {
        let connection = self.env.clock.timeout(SWITCH_LIMIT, connection).await??;
        let scope = self.scope.child("reverse-tunnel");
        let (sender, driver) = Builder::new(Executor::new(&scope, "reverse-tunnel"))
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(connection)
            .await?;

        // A replaced tunnel loses its only sender, and closes after its last stream.
        let sender = Arc::new(sender);
        let own = Arc::downgrade(&sender);
        self.tunnels.lock().insert(node.to_owned(), sender);

        let outcome = tokio::select! {
            outcome = driver => outcome,
            _ = self.closing.run_until_cancelled(interrupted) => {
                scope.cancel();
                Ok(())
            }
        };

        let mut tunnels = self.tunnels.lock();
        if tunnels.get(node).is_some_and(|newest| Arc::as_ptr(newest) == own.as_ptr()) {
            tunnels.remove(node);
        }
        Ok(outcome?)
    }

    /// Joins another member's connection with a new stream of the node's tunnel, in the background.
    pub async fn relay_tunnel(&self, user: &str, node: &str, member: OnUpgrade) -> Result<(), BoxError> {
        let slot = self.slot(user, None)?;
        let stream = self.open_stream(node).await?;

        let this = self.clone();
        self.scope.spawn("relayed-stream", async move {
            if let Ok(Ok(member)) = this.env.clock.timeout(SWITCH_LIMIT, member).await {
                this.relay(TokioIo::new(member), TokioIo::new(stream)).await;
            }
            drop(slot);
        });
        Ok(())
    }

    async fn open_stream(&self, node: &str) -> Result<Upgraded, BoxError> {
        let sender = self.tunnels.lock().get(node).map(|sender| SendRequest::clone(sender));
        let mut sender = sender.ok_or("the node has no reverse tunnel to this member")?;

        let request = Request::connect("node:443").body(Empty::new())?;
        let response = sender.send_request(request).await?;
        Ok(hyper::upgrade::on(response).await?)
    }

    /// Tries this member's tunnel, then those of the others, then the node's address.
    pub(super) async fn connect_by_tunnel(
        &self,
        node: &str,
        endpoint: &Endpoint,
        trust: Trust,
    ) -> Result<Box<dyn Wire>, NodeError> {
        let transport = Transport::Tls(trust);
        let local = async {
            let stream = self.open_stream(node).await.ok()?;
            Some(self.secure(Box::new(TokioIo::new(stream)), endpoint, transport).await)
        };
        let relayed = async {
            let stream = self.peers.as_ref()?.open_stream(node).await?;
            Some(self.secure(Box::new(TokioIo::new(stream)), endpoint, transport).await)
        };
        // Behind NAT, its failure says nothing about the node.
        let direct = async { self.connect(endpoint, transport).await.ok().map(Ok) };

        let clock = &self.env.clock;
        let routes = first_of(vec![local.boxed(), relayed.boxed(), direct.boxed()], clock);
        clock.timeout(ROUTES_TIMEOUT, routes).await.ok().flatten().unwrap_or_else(|| {
            let why =
                format!("node {node:?} answers neither there nor on its reverse tunnel; see the log of its agent");
            Err(NodeError::Dial { address: endpoint.address(), source: io::Error::other(why) })
        })
    }
}

/// The first result. Each attempt starts when an earlier one has failed or has had its [`HEAD_START`].
async fn first_of<T>(attempts: Vec<BoxFuture<'_, Option<T>>>, clock: &Clock) -> Option<T> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();

    loop {
        running.extend(waiting.next());
        if let Ok(finished) = clock.timeout(HEAD_START, running.next()).await
            && let Some(result) = finished?
        {
            return Some(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_silent_route_delays_the_next() {
        let clock = Clock::real();
        let start = clock.now();

        let routes = vec![ready(None).boxed(), pending().boxed(), ready(Some(3)).boxed(), ready(Some(4)).boxed()];
        assert_eq!(first_of(routes, &clock).await, Some(3));
        assert_eq!((clock.now() - start).as_secs(), HEAD_START.as_secs());

        let slow = clock.sleep(HEAD_START * 5).map(|()| Some(1));
        assert_eq!(first_of(vec![slow.boxed(), ready(None).boxed()], &clock).await, Some(1));
        assert_eq!(first_of::<u8>(vec![ready(None).boxed()], &clock).await, None);
    }
}
