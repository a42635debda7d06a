//! The TLS handshakes between members, with their bounds.

use std::io;
use std::time::Duration;

use futures::{Stream, StreamExt};
use quorate_env::Clock;
use quorate_env::unauthenticated::{CONNECTION_BYTES, Ticket, Unauthenticated};
use quorate_net::peer::PeerTls;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::dial::Watched;
use super::link::host_of;

/// Whoever takes longer is dropped, and dials again.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Anybody can begin a handshake. Beyond so many the oldest is closed, so that a member still gets in.
const MAX_HANDSHAKES: usize = 256;

/// The handshake on a new connection to the member at `address` (`host:port`).
pub(super) async fn secure(
    stream: Watched,
    tls: PeerTls,
    address: &str,
    clock: Clock,
) -> io::Result<client::TlsStream<Watched>> {
    let name = ServerName::try_from(host_of(address).to_owned()).map_err(io::Error::other)?;
    let shaken = async { TlsConnector::from(tls.client_config().await).connect(name, stream).await };
    clock.timeout(HANDSHAKE_TIMEOUT, shaken).await.map_err(io::Error::other)?
}

/// Those of the connections whose other side has shown a certificate that is believed.
pub(super) fn accepted(
    incoming: impl Stream<Item = io::Result<TcpStream>>,
    tls: PeerTls,
    clock: Clock,
) -> impl Stream<Item = io::Result<server::TlsStream<TcpStream>>> {
    let handshakes = Unauthenticated::new(MAX_HANDSHAKES * CONNECTION_BYTES, clock.clone());
    let admit = move |stream: io::Result<TcpStream>| {
        let handshakes = handshakes.clone();
        async move {
            handshakes.ready().await;
            (stream, handshakes.admit(0))
        }
    };
    incoming
        .then(admit)
        .map(move |(stream, ticket)| accept(stream, ticket, tls.clone(), clock.clone()))
        // The evicted ones count here until they are polled.
        .buffer_unordered(2 * MAX_HANDSHAKES)
        .filter_map(std::future::ready)
}

/// `None` for a handshake that failed, which is the other side's affair.
async fn accept(
    stream: io::Result<TcpStream>,
    ticket: Ticket,
    tls: PeerTls,
    clock: Clock,
) -> Option<io::Result<server::TlsStream<TcpStream>>> {
    let stream = match stream {
        Ok(stream) => stream,
        Err(error) => return Some(Err(error)),
    };
    let shaken = async { TlsAcceptor::from(tls.server_config().await).accept(stream).await };
    match ticket.evicted().run_until_cancelled(clock.timeout(HANDSHAKE_TIMEOUT, shaken)).await? {
        Ok(Ok(stream)) => Some(Ok(stream)),
        Ok(Err(error)) => {
            tracing::debug!(%error, "a member's TLS handshake failed");
            None
        }
        Err(_elapsed) => {
            tracing::debug!("a member's TLS handshake took too long");
            None
        }
    }
}
