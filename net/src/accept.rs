//! Accepts connections, and outlasts errors.
//!
//! Without free file descriptors `accept` fails at once and for as long as they lack, so a retry without a pause would
//! occupy a thread.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A listening socket.
pub trait Listener: Send + 'static {
    type Connection: Send;

    fn poll_connection(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Self::Connection>>;
}

impl Listener for TcpListener {
    type Connection = (TcpStream, std::net::SocketAddr);

    fn poll_connection(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Self::Connection>> {
        self.poll_accept(context)
    }
}

impl Listener for UnixListener {
    type Connection = UnixStream;

    fn poll_connection(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Self::Connection>> {
        self.poll_accept(context).map_ok(|(stream, _unnamed)| stream)
    }
}

/// Its futures may be dropped at any time: no connection is lost, and a pause goes on.
pub struct Acceptor<L> {
    listener: L,
    clock: Clock,
    pause: Duration,
    paused_until: Option<Instant>,
    report: Box<dyn Fn(io::Error) + Send + Sync>,
}

impl<L> std::fmt::Debug for Acceptor<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Acceptor").field("pause", &self.pause).finish_non_exhaustive()
    }
}

impl<L: Listener> Acceptor<L> {
    /// `pause` follows each error.
    pub fn new(listener: L, clock: &Clock, pause: Duration) -> Self {
        Self { listener, clock: clock.clone(), pause, paused_until: None, report: Box::new(drop) }
    }

    /// Errors are silent without this.
    pub fn on_error(self, report: impl Fn(io::Error) + Send + Sync + 'static) -> Self {
        Self { report: Box::new(report), ..self }
    }

    pub async fn accept(&mut self) -> L::Connection {
        loop {
            if let Some(deadline) = self.paused_until {
                self.clock.sleep_until(deadline).await;
                self.paused_until = None;
            }

            match std::future::poll_fn(|context| self.listener.poll_connection(context)).await {
                Ok(connection) => return connection,
                Err(error) => (self.report)(error),
            }
            self.paused_until = Some(self.clock.now() + self.pause);
        }
    }

    /// Takes a permit first, so that clients beyond the limit wait in the kernel's backlog. `limit` must never be closed.
    pub async fn accept_within(&mut self, limit: &Arc<Semaphore>) -> (L::Connection, OwnedSemaphorePermit) {
        let permit = Arc::clone(limit).acquire_owned().await.expect("a limit of connections is never closed");
        (self.accept().await, permit)
    }

    /// The stream never ends.
    pub fn into_stream(self) -> BoxStream<'static, L::Connection> {
        futures::stream::unfold(self, |mut acceptor| async move { Some((acceptor.accept().await, acceptor)) }).boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;

    use super::*;

    const PAUSE: Duration = Duration::from_millis(100);

    /// Fails so many times, and then always has a client.
    struct Failing(usize);

    impl Listener for Failing {
        type Connection = ();

        fn poll_connection(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
            let Some(left) = self.0.checked_sub(1) else { return Poll::Ready(Ok(())) };
            self.0 = left;
            Poll::Ready(Err(io::Error::other("too many open files")))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_error_is_reported_and_its_pause_outlasts_the_future() {
        static ERRORS: AtomicUsize = AtomicUsize::new(0);
        let clock = Clock::real();
        let began = clock.now();
        let mut acceptor = Acceptor::new(Failing(3), &clock, PAUSE).on_error(|_| {
            ERRORS.fetch_add(1, Ordering::Relaxed);
        });

        assert!((0..10).all(|_| acceptor.accept().now_or_never().is_none()));
        assert_eq!(ERRORS.load(Ordering::Relaxed), 1);

        acceptor.accept().await;
        assert_eq!(ERRORS.load(Ordering::Relaxed), 3);
        assert!(clock.now() - began >= 3 * PAUSE);
    }

    #[tokio::test]
    async fn a_client_beyond_the_limit_waits_for_a_permit() {
        let limit = Arc::new(Semaphore::new(1));
        let mut acceptor = Acceptor::new(Failing(0), &Clock::real(), PAUSE);

        let first = acceptor.accept_within(&limit).await;
        assert!(acceptor.accept_within(&limit).now_or_never().is_none());

        drop(first);
        assert!(acceptor.accept_within(&limit).now_or_never().is_some());
    }
}
