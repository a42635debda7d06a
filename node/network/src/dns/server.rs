//! The UDP and TCP listeners.
//!
//! hickory's server is not used: it decodes every datagram in a new task, does not limit connections, and answers the
//! queries of a connection one at a time, so that an outside name would hold up a cluster name.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use quorate_env::{Clock, FairPool, Scope};
use quorate_net::Acceptor;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;

use super::forwarder::Client;
use super::handler::Responder;
use super::upstream::{MAX_RELAYED, Transport, read_frame, write_frame};
use super::{FREE_PER_HELD, TCP_IDLE};

/// More than can wait for resolvers, so the rest always finish at once.
const MAX_UDP_TASKS: usize = 2 * MAX_RELAYED;
const MAX_DATAGRAM_BYTES: usize = 4096;
const MAX_CONNECTIONS: usize = 1024;
/// Queries of one connection that are answered concurrently.
const MAX_PIPELINED: usize = 32;
/// An error such as a lack of file descriptors would recur at once.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);
/// For the queries that a server has received when another takes over.
pub(super) const DRAIN: Duration = Duration::from_millis(500);

pub(super) async fn serve_udp(socket: UdpSocket, responder: Arc<Responder>, clock: Clock, scope: Scope) {
    let mut tasks = JoinSet::new();
    scope.token().run_until_cancelled(receive_udp(socket, responder, &mut tasks, &clock)).await;

    let _client_retries = clock.timeout(DRAIN, async { while tasks.join_next().await.is_some() {} }).await;
}

async fn receive_udp(socket: UdpSocket, responder: Arc<Responder>, tasks: &mut JoinSet<()>, clock: &Clock) {
    let socket = Arc::new(socket);
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    let mut key = Vec::new();
    let mut response = Vec::new();

    loop {
        let (length, peer) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                tracing::debug!(%error, "cannot receive a DNS query");
                clock.sleep(PAUSE_AFTER_ERROR).await;
                continue;
            }
        };

        if responder.forwarder.answer_cached(&buffer[..length], &mut key, &mut response) {
            let _client_retries = socket.send_to(&response, peer).await;
            continue;
        }

        while tasks.try_join_next().is_some() {}
        if tasks.len() >= MAX_UDP_TASKS {
            tasks.join_next().await;
        }

        let request = buffer[..length].to_vec();
        let socket = Arc::clone(&socket);
        let responder = Arc::clone(&responder);
        tasks.spawn(async move {
            let client = Client { address: peer.ip(), transport: Transport::Udp };
            if let Some(response) = responder.respond(&request, client).await {
                let _client_retries = socket.send_to(&response, peer).await;
            }
        });
    }
}

pub(super) async fn serve_tcp(listener: TcpListener, responder: Arc<Responder>, clock: Clock) {
    let slots = FairPool::new(MAX_CONNECTIONS, FREE_PER_HELD);
    let mut tasks = JoinSet::new();
    let mut acceptor = Acceptor::new(listener, &clock, PAUSE_AFTER_ERROR)
        .on_error(|error| tracing::debug!(%error, "cannot accept a DNS connection"));

    loop {
        let (stream, peer) = acceptor.accept().await;
        while tasks.try_join_next().is_some() {}
        let Some(slot) = slots.try_acquire(peer.ip()) else { continue };

        let responder = Arc::clone(&responder);
        let clock = clock.clone();
        tasks.spawn(async move {
            if let Err(error) = serve_connection(stream, peer.ip(), &responder, &clock).await {
                tracing::debug!(%error, %peer, "a DNS connection failed");
            }
            drop(slot);
        });
    }
}

async fn serve_connection(
    stream: TcpStream,
    address: IpAddr,
    responder: &Responder,
    clock: &Clock,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    let client = Client { address, transport: Transport::Tcp };

    let requests = futures::stream::unfold(reader, |mut reader| async move {
        let request = clock.timeout(TCP_IDLE, read_frame(&mut reader)).await.ok()?.ok()?;
        Some((request, reader))
    });
    let responses = requests.map(|request| async move { responder.respond(&request, client).await });
    let mut responses = responses.buffer_unordered(MAX_PIPELINED).boxed();

    while let Some(Some(response)) = responses.next().await {
        clock.timeout(TCP_IDLE, write_frame(&mut writer, &response)).await.map_err(std::io::Error::other)??;
    }
    Ok(())
}
