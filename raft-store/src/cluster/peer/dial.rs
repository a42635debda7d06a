//! TCP connections to other members that report their end, and the dial that tells whether a member's process is gone.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::broadcast;

/// A dying process closes its sockets one by one: its listener may accept a dial and reset it within this time.
const LINGER: Duration = Duration::from_millis(50);
const PROBES: u32 = 3;

/// Where the open connections lead, by the address that was dialled. Further ones go there too, so that probes and the link
/// to a new leader work while DNS is down.
pub(super) type Resolved = Arc<Mutex<BTreeMap<String, Weak<SocketAddr>>>>;

/// A connection that sends its address to `closed` when it is dropped.
#[derive(Debug)]
pub(super) struct Watched {
    stream: TcpStream,
    _peer: Arc<SocketAddr>,
    address: String,
    closed: broadcast::Sender<String>,
}

impl Watched {
    pub(super) async fn connect(
        address: String,
        resolved: Resolved,
        closed: broadcast::Sender<String>,
    ) -> io::Result<Self> {
        let known = resolved.lock().get(&address).and_then(Weak::upgrade).map(|peer| *peer);
        let stream = match known {
            Some(peer) => TcpStream::connect(peer).await?,
            None => TcpStream::connect(&address).await?,
        };
        stream.set_nodelay(true)?;

        let reached = stream.peer_addr()?;
        let mut resolved = resolved.lock();
        let shared = resolved.get(&address).and_then(Weak::upgrade).filter(|peer| **peer == reached);
        let peer = shared.unwrap_or_else(|| Arc::new(reached));
        resolved.retain(|_, peer| peer.strong_count() > 0);
        resolved.insert(address.clone(), Arc::downgrade(&peer));

        Ok(Self { stream, _peer: peer, address, closed })
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // No task listens while the store opens or closes.
        self.closed.send(std::mem::take(&mut self.address)).ok();
    }
}

impl AsyncRead for Watched {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Whether the host at `address` answers that no process listens there. Silence is not a refusal.
pub(super) async fn is_refused(address: &str, limit: Duration, clock: &Clock) -> bool {
    for _ in 0..PROBES {
        match clock.timeout(limit, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                let read = clock.timeout(LINGER, stream.peek(&mut [0])).await;
                if !matches!(read, Ok(Ok(0) | Err(_))) {
                    return false;
                }
            }
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => {}
            Ok(Err(error)) => return error.kind() == io::ErrorKind::ConnectionRefused,
            Err(_elapsed) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_name_is_resolved_again_only_after_its_last_connection() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = Arc::new(listener.local_addr().unwrap());
        let resolved = Resolved::default();
        resolved.lock().insert("unresolvable".to_owned(), Arc::downgrade(&peer));
        let connect = || Watched::connect("unresolvable".to_owned(), resolved.clone(), broadcast::Sender::new(1));

        let first = connect().await.unwrap();
        drop(peer);
        connect().await.unwrap();

        drop(first);
        connect().await.unwrap_err();
    }

    #[tokio::test]
    async fn only_a_port_without_a_listener_refuses() {
        let (clock, limit) = (Clock::real(), Duration::from_secs(30));
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        assert!(is_refused(&address, limit, &clock).await);
        let _listener = socket.listen(8).unwrap();
        assert!(!is_refused(&address, limit, &clock).await);

        let (closed, mut reported) = broadcast::channel(1);
        drop(Watched::connect(address.clone(), Resolved::default(), closed).await.unwrap());
        assert_eq!(reported.try_recv().unwrap(), address);
    }
}
