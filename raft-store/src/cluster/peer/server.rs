//! The gRPC server for the other members.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{BoxStream, select_all};
use quorate_env::Clock;
use quorate_net::Acceptor;
use quorate_net::peer::PeerTls;
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::link::{MAX_ANSWER_BYTES, MAX_MESSAGE_BYTES, WINDOW_BYTES};
use super::proto;
use super::proto::peer_server::{Peer, PeerServer};
use super::service::PeerService;
use super::tls;
use crate::error::OpenError;

const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Listeners and how to speak on them; bound before anything else, so that a used port is told at once.
pub(crate) struct Listening {
    listeners: Vec<TcpListener>,
    tls: Option<PeerTls>,
}

pub(crate) async fn listen(addresses: &[SocketAddr], tls: Option<PeerTls>) -> Result<Listening, OpenError> {
    let open = addresses.iter().find(|address| !address.ip().is_loopback());
    if let (None, Some(address)) = (&tls, open) {
        return Err(OpenError::Config(format!(
            "members talk without certificates, so they may listen on loopback only, not on {address}"
        )));
    }
    let mut listeners = Vec::new();
    for address in addresses {
        let listener = TcpListener::bind(address).await;
        listeners.push(listener.map_err(|source| OpenError::Listen { address: address.to_string(), source })?);
    }
    Ok(Listening { listeners, tls })
}

/// Serve until `stop` resolves.
pub(crate) async fn serve(
    listening: Listening,
    service: Arc<PeerService>,
    clock: Clock,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let service = PeerServer::new(Grpc(service))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_ANSWER_BYTES);
    let server = Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .add_service(service);
    let incoming = select_all(listening.listeners.into_iter().map(|listener| incoming(listener, &clock)));
    let incoming = incoming.map(Ok::<_, std::io::Error>);
    let served = match listening.tls {
        Some(tls) => server.serve_with_incoming_shutdown(tls::accepted(incoming, tls, clock), stop).await,
        None => server.serve_with_incoming_shutdown(incoming, stop).await,
    };
    if let Err(error) = served {
        tracing::error!(error = chain(&error), "the peer server exited");
    }
}

/// Every link of an error's chain: the outer text alone often names no cause.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(source) = next {
        text = format!("{text}: {source}");
        next = source.source();
    }
    text
}

/// An answer must not wait for the other side to acknowledge the one before. The server's own setting of this holds
/// only for listeners that it binds.
fn incoming(listener: TcpListener, clock: &Clock) -> BoxStream<'static, TcpStream> {
    let acceptor = Acceptor::new(listener, clock, ACCEPT_RETRY)
        .on_error(|error| tracing::debug!(%error, "cannot accept a member's connection"));
    let without_delay = |(stream, _): (TcpStream, SocketAddr)| {
        drop(stream.set_nodelay(true));
        stream
    };

    acceptor.into_stream().map(without_delay).boxed()
}

struct Grpc(Arc<PeerService>);

/// Answers, or a status at their end.
type Answers = BoxStream<'static, Result<proto::AppendResponse, Status>>;

#[tonic::async_trait]
impl Peer for Grpc {
    type AppendStream = Answers;
    type FetchCheckpointStream = BoxStream<'static, Result<proto::CheckpointPiece, Status>>;

    async fn append(&self, request: Request<Streaming<proto::AppendRequest>>) -> Result<Response<Answers>, Status> {
        Ok(Response::new(self.0.append(request.into_inner().boxed())))
    }

    async fn append_one(
        &self,
        request: Request<proto::AppendRequest>,
    ) -> Result<Response<proto::AppendResponse>, Status> {
        self.0.append_one(request.into_inner()).await.map(Response::new)
    }

    async fn vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteResponse>, Status> {
        self.0.vote(request.into_inner()).await.map(Response::new)
    }

    async fn pre_vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteResponse>, Status> {
        self.0.pre_vote(request.into_inner()).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderResponse>, Status> {
        self.0.transfer_leader(request.into_inner()).await.map(Response::new)
    }

    async fn install_checkpoint(
        &self,
        request: Request<Streaming<proto::CheckpointPiece>>,
    ) -> Result<Response<proto::InstallResponse>, Status> {
        self.0.install_checkpoint(request.into_inner().boxed()).await.map(Response::new)
    }

    async fn arrived(
        &self,
        request: Request<proto::ArrivedRequest>,
    ) -> Result<Response<proto::ArrivedResponse>, Status> {
        self.0.arrived(request.into_inner()).await.map(Response::new)
    }

    async fn fetch_checkpoint(
        &self,
        request: Request<proto::FetchRequest>,
    ) -> Result<Response<Self::FetchCheckpointStream>, Status> {
        let pieces = self.0.fetch_checkpoint(request.into_inner()).await?;
        Ok(Response::new(pieces.map(Ok).boxed()))
    }

    async fn commit(&self, request: Request<proto::CommitRequest>) -> Result<Response<proto::CommitResponse>, Status> {
        self.0.commit(request.into_inner()).await.map(Response::new)
    }

    async fn read_index(
        &self,
        request: Request<proto::ReadIndexRequest>,
    ) -> Result<Response<proto::ReadIndexResponse>, Status> {
        self.0.read_index(request.into_inner()).await.map(Response::new)
    }

    async fn lease(&self, request: Request<proto::LeaseRequest>) -> Result<Response<proto::LeaseResponse>, Status> {
        self.0.lease(request.into_inner()).await.map(Response::new)
    }

    async fn points(&self, request: Request<proto::PointsRequest>) -> Result<Response<proto::PointsResponse>, Status> {
        self.0.points(request.into_inner()).await.map(Response::new)
    }

    async fn fence(&self, request: Request<proto::FenceRequest>) -> Result<Response<proto::FenceResponse>, Status> {
        self.0.fence(request.into_inner()).await.map(Response::new)
    }

    async fn change_member(
        &self,
        request: Request<proto::ChangeMemberRequest>,
    ) -> Result<Response<proto::ChangeMemberResponse>, Status> {
        self.0.change_member(request.into_inner()).await.map(Response::new)
    }

    async fn echo(&self, request: Request<proto::EchoMessage>) -> Result<Response<proto::EchoMessage>, Status> {
        self.0.echo(request.into_inner()).await.map(Response::new)
    }

    async fn fitness(
        &self,
        request: Request<proto::FitnessRequest>,
    ) -> Result<Response<proto::FitnessResponse>, Status> {
        self.0.fitness(request.into_inner()).await.map(Response::new)
    }

    async fn meet(&self, request: Request<proto::Member>) -> Result<Response<proto::Meeting>, Status> {
        self.0.meet(request.into_inner()).await.map(Response::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answers_do_not_wait_for_acknowledgements() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut accepted = incoming(listener, &Clock::real());
        let _client = TcpStream::connect(address).await.unwrap();
        assert!(accepted.next().await.unwrap().nodelay().unwrap());
    }

    #[tokio::test]
    async fn all_addresses_are_listened_on_if_all_may_be() {
        let loopback = ["127.0.0.1:0", "127.0.0.2:0"].map(|address| address.parse().unwrap());
        assert_eq!(listen(&loopback, None).await.map(|listening| listening.listeners.len()).ok(), Some(2));
        let open = [loopback[0], "0.0.0.0:0".parse().unwrap()];
        let refused = listen(&open, None).await.err().unwrap().to_string();
        assert!(refused.ends_with("may listen on loopback only, not on 0.0.0.0:0"), "{refused}");
    }
}
