//! How a host reaches the API servers of a cluster: over the simulated network, and through whichever member is healthy.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::inprocess::InProcess;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::member::Member;
use crate::network::{Network, Reset};
use crate::tap::{Body, BoxError, Transport, streamed};
use crate::world::Context;

const PROBE_PERIOD: Duration = Duration::from_millis(500);
/// The connections to a member that is silent for this many probes are closed, about as late as the node's balancer does.
const SILENT_PROBES_MAX: u32 = 5;
/// Frames of one response that the client has not read, as in a socket's buffer.
const FRAMES_IN_FLIGHT: usize = 64;

pub(crate) struct Balancer {
    host: String,
    members: Vec<Arc<Member>>,
    current: AtomicUsize,
    /// For each member, what closes the connections to it.
    connections: parking_lot::Mutex<Vec<CancellationToken>>,
    context: Context,
}

/// The member's end of one request.
struct Exchange {
    network: Arc<Network>,
    client: String,
    member: String,
    head: oneshot::Sender<http::response::Parts>,
    /// `None` ends the body. A channel that closes without it is a broken connection.
    frames: mpsc::Sender<Option<Bytes>>,
}

impl Balancer {
    pub(crate) fn start(host: &str, members: &[Arc<Member>], first: usize, context: &Context) -> Arc<Self> {
        let balancer = Arc::new(Self {
            host: host.to_owned(),
            members: members.to_vec(),
            current: AtomicUsize::new(first % members.len()),
            connections: parking_lot::Mutex::new(members.iter().map(|_| CancellationToken::new()).collect()),
            context: context.clone(),
        });
        context.scope.spawn_until_cancelled("balancer", Arc::clone(&balancer).probe());
        balancer
    }

    pub(crate) fn transport(self: &Arc<Self>, identity: Identity) -> Transport {
        let balancer = Arc::clone(self);
        Arc::new(move |request| Box::pin(Arc::clone(&balancer).send(identity.clone(), request)))
    }

    pub(crate) fn reaches_majority(&self) -> bool {
        let reached = self.members.iter().filter(|member| !self.context.network.separates(&self.host, &member.host));
        reached.count() * 2 > self.members.len()
    }

    async fn probe(self: Arc<Self>) {
        let mut silent_probes = vec![0; self.members.len()];
        loop {
            self.context.clock.sleep(PROBE_PERIOD).await;
            let mut healthy = Vec::new();
            for (number, (member, silent)) in self.members.iter().zip(&mut silent_probes).enumerate() {
                let answers = self.context.network.connects(&self.host, &member.host) && !member.is_paused();
                *silent = if answers { 0 } else { *silent + 1 };
                if *silent == SILENT_PROBES_MAX {
                    *silent = 0;
                    std::mem::take(&mut self.connections.lock()[number]).cancel();
                }
                healthy.extend((answers && member.is_ready()).then_some(number));
            }
            let current = self.current.load(Ordering::Relaxed);
            if let Some(next) = healthy.iter().find(|number| **number >= current).or(healthy.first()) {
                self.current.store(*next, Ordering::Relaxed);
            }
        }
    }

    async fn send(
        self: Arc<Self>,
        identity: Identity,
        request: Request<kube::client::Body>,
    ) -> Result<Response<Body>, BoxError> {
        let number = self.current.load(Ordering::Relaxed);
        let (member, closed) = (&self.members[number], self.connections.lock()[number].clone());
        let ((head, answered), (frames, received)) = (oneshot::channel(), mpsc::channel(FRAMES_IN_FLIGHT));
        let network = Arc::clone(&self.context.network);
        let exchange = Exchange { network, client: self.host.clone(), member: member.host.clone(), head, frames };
        // The request runs in the member's process, so it is paused and killed with it, whatever its client does.
        if let Some(process) = member.process() {
            let serve = exchange.serve(process.server.in_process(identity, None), request);
            let serve = process.pause.clone().cover(Box::pin(serve));
            process.spawn_request(async { drop(serve.await) });
        } else {
            drop(exchange);
        }
        let Some(Ok(parts)) = closed.run_until_cancelled(answered).await else {
            return Err(self.broken(number, &closed).await);
        };
        let frames = futures::stream::try_unfold(received, move |mut received| {
            let (balancer, closed) = (Arc::clone(&self), closed.clone());
            async move {
                match closed.run_until_cancelled(received.recv()).await.flatten() {
                    Some(frame) => Ok(frame.map(|frame| (frame, received))),
                    None => Err(balancer.broken(number, &closed).await),
                }
            }
        });
        Ok(Response::from_parts(parts, streamed(Box::pin(frames))))
    }

    /// The error of a connection that has ended, once the client can know of it.
    async fn broken(&self, number: usize, closed: &CancellationToken) -> BoxError {
        let member = &self.members[number].host;
        closed.run_until_cancelled(self.context.network.carry(member, &self.host)).await;
        if self.current.load(Ordering::Relaxed) == number {
            self.current.store((number + 1) % self.members.len(), Ordering::Relaxed);
        }
        format!("the connection to {member} was reset").into()
    }
}

impl Exchange {
    async fn serve(self, server: InProcess, request: Request<kube::client::Body>) -> Result<(), Reset> {
        let Self { network, client, member, head, frames } = self;
        network.carry(&client, &member).await?;
        let Ok(response) = server.oneshot(request).await;
        let (parts, mut body) = response.into_parts();
        network.carry(&member, &client).await?;
        head.send(parts).map_err(|_gone| Reset)?;
        loop {
            let frame = tokio::select! {
                () = frames.closed() => return Ok(()),
                frame = body.frame() => frame.transpose().map_err(|_broken| Reset)?,
            };
            let Some(frame) = frame else { return frames.send(None).await.map_err(|_gone| Reset) };
            network.carry(&member, &client).await?;
            frames.send(Some(frame.into_data().unwrap_or_default())).await.map_err(|_gone| Reset)?;
        }
    }
}
