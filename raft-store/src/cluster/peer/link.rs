//! One direction from this member to another: gRPC, or a call within the process.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryFutureExt};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_net::peer::PeerTls;
use tokio::sync::broadcast;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};

use super::dial::{self, Resolved, Watched};
use super::proto;
use super::proto::peer_client::PeerClient;
use super::simulated::{SimulatedNetwork, Trip};
use super::tls;
use crate::raft::timing::Timing;

/// Requests between members are at most so large: a replication batch and one transaction above its bound.
pub(crate) const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// What a forwarded transaction answers, such as all values that it deleted, is bounded as etcd bounds its answers.
pub(crate) const MAX_ANSWER_BYTES: usize = (2 << 30) - 1;
/// Before any round trip is measured; it grows with them.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);
/// HTTP/2's flow control windows: 50 MB/s at a round trip of 300 ms.
pub(super) const WINDOW_BYTES: u32 = 16 << 20;
/// So many reports of closed connections wait; a listener that misses some assumes the worst.
pub(super) const CLOSED_BACKLOG: usize = 64;
/// A peer that answers no ping for so long is dropped and dialled again.
const PING_EVERY: Duration = Duration::from_millis(500);
const PING_TIMEOUT: Duration = Duration::from_millis(2000);

/// How members reach each other.
#[derive(Clone, Debug, Default)]
pub enum Network {
    #[default]
    Grpc,
    /// Calls within one process, with faults on demand.
    Simulated(SimulatedNetwork),
}

/// Why a call has no answer. The other side may have acted on it.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// Nothing was sent.
    #[error("no connection: {0}")]
    NotConnected(String),
    /// One side does not accept the other's certificate.
    #[error("{0}")]
    Untrusted(String),
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("{0}")]
    Broken(String),
}

impl Failure {
    pub(crate) fn unreachable(text: &str) -> Self {
        Self::Unreachable(text.to_owned())
    }
}

impl From<tonic::Status> for Failure {
    fn from(status: tonic::Status) -> Self {
        if let Some(error) = tls_error(&status) {
            return Self::Untrusted(error.to_string());
        }
        if is_connect_error(&status) {
            return Self::NotConnected(status.message().to_owned());
        }
        match status.code() {
            tonic::Code::Unavailable => Self::Unreachable(status.message().to_owned()),
            _ => Self::Broken(status.to_string()),
        }
    }
}

fn is_connect_error(status: &tonic::Status) -> bool {
    let mut next = std::error::Error::source(status);
    while let Some(error) = next {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        next = error.source();
    }
    false
}

/// The TLS error that a status comes from, if it does. An `io::Error` hides what it holds from its chain of sources.
fn tls_error(status: &tonic::Status) -> Option<&rustls::Error> {
    let mut next = std::error::Error::source(status);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<rustls::Error>() {
            return Some(found);
        }
        let held = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        next = match held {
            Some(held) => Some(held as &(dyn std::error::Error + 'static)),
            None => error.source(),
        };
    }
    None
}

/// What a connection is kept for. What must come soon never waits behind what is large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Entries of the log, and checkpoints.
    Log,
    /// Votes, heartbeats, hand-overs, meetings.
    Pulse,
}

/// Makes links as the configuration says. Clones share the ones that are kept.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    network: Network,
    tls: Option<PeerTls>,
    own_address: String,
    /// One for each member and purpose.
    kept: Arc<Mutex<BTreeMap<(String, Purpose), Link>>>,
    /// The address of each connection that has ended.
    closed: broadcast::Sender<String>,
    resolved: Resolved,
    timing: Arc<Timing>,
    clock: Clock,
}

impl Links {
    pub(crate) fn new(network: Network, tls: Option<PeerTls>, own_address: &str, clock: Clock) -> Self {
        let closed = match &network {
            Network::Grpc => broadcast::Sender::new(CLOSED_BACKLOG),
            Network::Simulated(network) => network.closed_at(own_address),
        };
        let own_address = own_address.to_owned();
        Self {
            network,
            tls,
            own_address,
            kept: Arc::default(),
            closed,
            resolved: Resolved::default(),
            timing: Arc::default(),
            clock,
        }
    }

    pub(crate) fn timing(&self) -> &Arc<Timing> {
        &self.timing
    }

    /// Follow the addresses to which a connection has ended.
    pub(crate) fn subscribe_closed(&self) -> broadcast::Receiver<String> {
        self.closed.subscribe()
    }

    /// Whether a new dial shows that no process listens at `address`.
    pub(crate) async fn is_refused(&self, address: &str) -> bool {
        let limit = self.timing.stretch(CONNECT_TIMEOUT);
        match &self.network {
            Network::Grpc => dial::is_refused(address, limit, &self.clock).await,
            Network::Simulated(network) => network.is_refused(&self.own_address, address, &self.clock).await,
        }
    }

    /// The one link for this purpose. Meetings go over each in turn, so that whoever becomes leader has both connected.
    pub(crate) fn kept(&self, address: &str, purpose: Purpose) -> Link {
        let mut kept = self.kept.lock();
        kept.entry((address.to_owned(), purpose)).or_insert_with(|| self.to(address)).clone()
    }

    /// Close those that nobody needs any more.
    pub(crate) fn keep(&self, is_used: impl Fn(&str) -> bool) {
        self.kept.lock().retain(|(address, _), _| is_used(address));
    }

    /// A link that connects when it is first used. Each has a connection of its own, so that what is sent over one
    /// never delays another. Its connection is driven by the runtime that it is made in.
    pub(crate) fn to(&self, address: &str) -> Link {
        let way = match &self.network {
            Network::Simulated(network) => {
                Way::Simulated { network: network.clone(), from: self.own_address.clone(), to: address.to_owned() }
            }
            Network::Grpc => match self.channel(address) {
                Ok(channel) => Way::Grpc(
                    PeerClient::new(channel)
                        .max_decoding_message_size(MAX_ANSWER_BYTES)
                        .max_encoding_message_size(MAX_MESSAGE_BYTES),
                ),
                Err(error) => Way::Unusable(error.to_string()),
            },
        };
        Link { way, clock: self.clock.clone() }
    }

    fn channel(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        // Where there is TLS it is below what the endpoint knows of: it would show one certificate for ever.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .http2_keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let (address, closed) = (address.to_owned(), self.closed.clone());
        let (timing, clock, dialled) = (self.timing.clone(), self.clock.clone(), address.clone());
        let resolved = self.resolved.clone();
        let connect = move || -> BoxFuture<'static, std::io::Result<Watched>> {
            let (limit, clock) = (timing.stretch(CONNECT_TIMEOUT), clock.clone());
            let connecting = Watched::connect(dialled.clone(), resolved.clone(), closed.clone());
            Box::pin(async move { clock.timeout(limit, connecting).await.map_err(std::io::Error::other)? })
        };
        let Some(tls) = self.tls.clone() else {
            let dial = move |_uri: Uri| connect().map_ok(TokioIo::new);
            return Ok(endpoint.connect_with_connector_lazy(tower::service_fn(dial)));
        };
        let clock = self.clock.clone();
        let dial = move |_uri: Uri| {
            let (connecting, tls, address, clock) = (connect(), tls.clone(), address.clone(), clock.clone());
            async move { tls::secure(connecting.await?, tls, &address, clock).await.map(TokioIo::new) }
        };
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(dial)))
    }
}

/// Of `host:port`, without the brackets of an IPv6 address.
pub(super) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// See the module. Clones of a gRPC link share its connection.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    way: Way,
    clock: Clock,
}

#[derive(Clone, Debug)]
enum Way {
    Grpc(PeerClient<Channel>),
    Simulated { network: SimulatedNetwork, from: String, to: String },
    Unusable(String),
}

/// A call by whichever way the link goes. `$denies` finds the answers that promise that the call had no effect.
macro_rules! call {
    ($link:ident, $limit:expr, $method:ident, $request:expr) => {
        call!($link, $limit, $method, $request, |_answer| false)
    };
    ($link:ident, $limit:expr, $method:ident, $request:expr, $denies:expr) => {{
        let clock = $link.clock.clone();
        let request = $request;
        match &mut $link.way {
            Way::Grpc(client) => {
                limited(clock, $limit, async { Ok(client.$method(request).await?.into_inner()) }).await
            }
            Way::Simulated { network, from, to } => {
                let mut trip = network.trip(from, to, &clock)?;
                trip.is_large = matches!(stringify!($method), "commit" | "echo");
                let call = async move {
                    let first =
                        if trip.there().await? { Some(trip.member.$method(request.clone()).await.ok()) } else { None };
                    let answer = trip.member.$method(request).await?;
                    trip.back().await?;
                    // Over TCP a call is repeated only by a caller that knows that the first may have had an effect.
                    if $denies(&answer) && first.is_some_and(|first| first.as_ref() != Some(&answer)) {
                        return Err(Failure::Broken("the answer to its first copy was lost".to_owned()));
                    }
                    Ok(answer)
                };
                limited(clock, $limit, call).await
            }
            Way::Unusable(error) => Err(Failure::Unreachable(error.clone())),
        }
    }};
}

/// Boxed: the compiler cannot see that a nest of generic futures can be sent between threads.
fn limited<'a, T: Send + 'a>(
    clock: Clock,
    limit: Duration,
    call: impl Future<Output = Result<T, Failure>> + Send + 'a,
) -> BoxFuture<'a, Result<T, Failure>> {
    let call: BoxFuture<'a, Result<T, Failure>> = Box::pin(call);
    Box::pin(async move { clock.timeout(limit, call).await.unwrap_or(Err(Failure::Timeout(limit))) })
}

/// A boxed stream by a name: the compiler loses track of the box's lifetime inside the client's generic futures.
struct Outgoing<T>(BoxStream<'static, T>);

impl<T> Stream for Outgoing<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_next_unpin(context)
    }
}

/// What gets through of a stream within the process.
fn arriving<T: Send + 'static>(
    sent: BoxStream<'static, T>,
    trip: Trip,
) -> BoxStream<'static, Result<T, tonic::Status>> {
    let arriving = futures::stream::unfold((sent, trip), |(mut sent, trip)| async move {
        let message = sent.next().await?;
        trip.stream_there().await.ok()?;
        Some((Ok(message), (sent, trip)))
    });
    arriving.boxed()
}

impl Link {
    pub(crate) async fn append_one(
        &mut self,
        request: proto::AppendRequest,
        limit: Duration,
    ) -> Result<proto::AppendResponse, Failure> {
        call!(self, limit, append_one, request)
    }

    /// A stream of requests against a stream of answers in the same order, many on their way at once.
    pub(crate) async fn append(
        &mut self,
        requests: BoxStream<'static, proto::AppendRequest>,
        limit: Duration,
    ) -> Result<BoxStream<'static, Result<proto::AppendResponse, Failure>>, Failure> {
        let clock = self.clock.clone();
        match &mut self.way {
            Way::Grpc(client) => {
                let answers = async { Ok(client.append(Outgoing(requests)).await?.into_inner()) };
                let answers = limited(clock, limit, answers).await?;
                Ok(answers.map(|answer| answer.map_err(Failure::from)).boxed())
            }
            Way::Simulated { network, from, to } => {
                let trip = network.trip(from, to, &clock)?;
                let arriving = arriving(requests, trip.clone());
                let answers = trip.member.append(arriving);
                let bring = move |answer: Result<_, tonic::Status>| {
                    let trip = trip.clone();
                    async move {
                        trip.stream_back().await?;
                        answer.map_err(Failure::from)
                    }
                };
                Ok(answers.then(bring).boxed())
            }
            Way::Unusable(error) => Err(Failure::Unreachable(error.clone())),
        }
    }

    pub(crate) async fn vote(
        &mut self,
        request: proto::VoteRequest,
        limit: Duration,
    ) -> Result<proto::VoteResponse, Failure> {
        call!(self, limit, vote, request)
    }

    pub(crate) async fn pre_vote(
        &mut self,
        request: proto::VoteRequest,
        limit: Duration,
    ) -> Result<proto::VoteResponse, Failure> {
        call!(self, limit, pre_vote, request)
    }

    pub(crate) async fn transfer_leader(
        &mut self,
        request: proto::TransferLeaderRequest,
        limit: Duration,
    ) -> Result<proto::TransferLeaderResponse, Failure> {
        call!(self, limit, transfer_leader, request)
    }

    pub(crate) async fn install_checkpoint(
        &mut self,
        pieces: BoxStream<'static, proto::CheckpointPiece>,
        limit: Duration,
    ) -> Result<proto::InstallResponse, Failure> {
        let clock = self.clock.clone();
        match &mut self.way {
            Way::Grpc(client) => {
                let call = async { Ok(client.install_checkpoint(Outgoing(pieces)).await?.into_inner()) };
                limited(clock, limit, call).await
            }
            Way::Simulated { network, from, to } => {
                let trip = network.trip(from, to, &clock)?;
                let call = async move {
                    let answer = trip.member.install_checkpoint(arriving(pieces, trip.clone())).await?;
                    trip.stream_back().await?;
                    Ok(answer)
                };
                limited(clock, limit, call).await
            }
            Way::Unusable(error) => Err(Failure::Unreachable(error.clone())),
        }
    }

    pub(crate) async fn arrived(
        &mut self,
        request: proto::ArrivedRequest,
        limit: Duration,
    ) -> Result<proto::ArrivedResponse, Failure> {
        call!(self, limit, arrived, request)
    }

    pub(crate) async fn fetch_checkpoint(
        &mut self,
        request: proto::FetchRequest,
        limit: Duration,
    ) -> Result<BoxStream<'static, Result<proto::CheckpointPiece, Failure>>, Failure> {
        let clock = self.clock.clone();
        match &mut self.way {
            Way::Grpc(client) => {
                let pieces = async { Ok(client.fetch_checkpoint(request).await?.into_inner()) };
                let pieces = limited(clock, limit, pieces).await?;
                Ok(pieces.map(|piece| piece.map_err(Failure::from)).boxed())
            }
            Way::Simulated { network, from, to } => {
                let trip = network.trip(from, to, &clock)?;
                let coming = trip.clone();
                let call = async move {
                    trip.stream_there().await?;
                    Ok(trip.member.fetch_checkpoint(request).await?)
                };
                let pieces = limited(clock, limit, call).await?;
                let bring = move |piece| {
                    let trip = coming.clone();
                    async move { trip.stream_back().await.map(|()| piece) }
                };
                Ok(pieces.then(bring).boxed())
            }
            Way::Unusable(error) => Err(Failure::Unreachable(error.clone())),
        }
    }

    pub(crate) async fn commit(
        &mut self,
        request: proto::CommitRequest,
        limit: Duration,
    ) -> Result<proto::CommitResponse, Failure> {
        let is_refusal =
            |answer: &proto::CommitResponse| matches!(answer.result, Some(proto::commit_response::Result::Refusal(_)));
        call!(self, limit, commit, request, is_refusal)
    }

    pub(crate) async fn read_index(
        &mut self,
        request: proto::ReadIndexRequest,
        limit: Duration,
    ) -> Result<proto::ReadIndexResponse, Failure> {
        call!(self, limit, read_index, request)
    }

    pub(crate) async fn lease(
        &mut self,
        request: proto::LeaseRequest,
        limit: Duration,
    ) -> Result<proto::LeaseResponse, Failure> {
        call!(self, limit, lease, request)
    }

    pub(crate) async fn points(
        &mut self,
        request: proto::PointsRequest,
        limit: Duration,
    ) -> Result<proto::PointsResponse, Failure> {
        call!(self, limit, points, request)
    }

    pub(crate) async fn fence(
        &mut self,
        request: proto::FenceRequest,
        limit: Duration,
    ) -> Result<proto::FenceResponse, Failure> {
        call!(self, limit, fence, request)
    }

    pub(crate) async fn change_member(
        &mut self,
        request: proto::ChangeMemberRequest,
        limit: Duration,
    ) -> Result<proto::ChangeMemberResponse, Failure> {
        call!(self, limit, change_member, request)
    }

    pub(crate) async fn echo(
        &mut self,
        request: proto::EchoMessage,
        limit: Duration,
    ) -> Result<proto::EchoMessage, Failure> {
        call!(self, limit, echo, request)
    }

    pub(crate) async fn fitness(
        &mut self,
        request: proto::FitnessRequest,
        limit: Duration,
    ) -> Result<proto::FitnessResponse, Failure> {
        call!(self, limit, fitness, request)
    }

    pub(crate) async fn meet(&mut self, request: proto::Member, limit: Duration) -> Result<proto::Meeting, Failure> {
        call!(self, limit, meet, request)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_kept_link_has_one_connection_and_another_purpose_has_its_own() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let links = Links::new(Network::Grpc, None, "", Clock::real());
        let mut open = Vec::new();
        for purpose in [Purpose::Log, Purpose::Pulse] {
            // Nobody answers; the connection is made all the same.
            for _ in 0..2 {
                let mut link = links.kept(&address, purpose);
                link.meet(proto::Member::default(), Duration::from_millis(50)).await.unwrap_err();
            }
            open.push(listener.accept().await.unwrap());
        }
        let more = Clock::real().timeout(Duration::from_millis(1), listener.accept()).await;
        assert!(more.is_err(), "{more:?} beside {open:?}");
    }
}
