//! Many frames of HTTP/2 in one write.
//!
//! `h2` flushes after nearly every frame of data, and each flush is a TLS record, a system call and a wake-up of the client:
//! more than all else that an event or a small answer costs. Here what a connection writes in one turn of its task goes out
//! together at the end of that turn, so nothing waits for a timer or for more.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::DropGuard;

use crate::audit::Trail;
use crate::revocation::{REVOKED, Revalidation, Revocation};

/// What rustls takes at once.
const MAX_HELD_BYTES: usize = 64 << 10;
/// Most turns write less, and such a buffer comes from the allocator's fast path.
const SMALL_TURN_BYTES: usize = 1 << 10;

/// A stream whose flushes are put off; clones are the same stream.
pub(super) struct Corked<S>(Arc<Mutex<Inner<S>>>);

struct Inner<S> {
    stream: S,
    holds: bool,
    held: Vec<u8>,
    /// Of `held`.
    written: usize,
    /// Met at the end of a turn, for the connection's next read.
    failure: Option<io::Error>,
    /// Of the request that has taken the connection over, and ends with it.
    upgraded: Option<Trail>,
    /// Of the same request.
    revocation: Option<Revocation>,
    /// Tells when the stream is closed, whoever had it last.
    _open: DropGuard,
}

impl<S> Clone for Corked<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    /// Unless it `holds`, all is passed on at once: a connection of HTTP/1.1 may be upgraded and outlive its task.
    pub(super) fn new(stream: S, holds: bool, open: DropGuard) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            stream,
            holds,
            held: Vec::new(),
            written: 0,
            failure: None,
            upgraded: None,
            revocation: None,
            _open: open,
        })))
    }

    pub(super) fn keep(&self, upgraded: Trail) {
        self.0.lock().upgraded.replace(upgraded);
    }

    pub(super) fn fail_when_revoked(&self, revalidation: Revalidation) {
        self.0.lock().revocation = Some(Revocation::new(revalidation));
    }

    /// Runs what writes to this stream, and sends what it has written after each of its turns.
    pub(super) async fn drive<T>(&self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        std::future::poll_fn(|context| {
            let outcome = connection.as_mut().poll(context);
            let mut inner = self.0.lock();
            if inner.holds
                && let Poll::Ready(Err(error)) = inner.poll_send(context)
            {
                (inner.holds, inner.failure) = (false, Some(error));
                context.waker().wake_by_ref();
            }
            outcome
        })
        .await
    }
}

impl<S> Inner<S> {
    fn check_revocation(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.revocation.as_mut().is_some_and(|revocation| revocation.poll_is_revoked(context)) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, REVOKED));
        }
        Ok(())
    }
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.held.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.held[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        self.held.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let was_full = self.held.len() == MAX_HELD_BYTES;
        ready!(self.poll_drain(context))?;
        if was_full {
            // A write may be waiting for the room that there is now.
            context.waker().wake_by_ref();
        }
        // An idle connection keeps no buffer.
        self.held = Vec::new();
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Corked<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        inner.check_revocation(context)?;
        match inner.failure.take() {
            Some(error) => Poll::Ready(Err(error)),
            None => Pin::new(&mut inner.stream).poll_read(context, buffer),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.lock();
        inner.check_revocation(context)?;
        if !inner.holds {
            return Pin::new(&mut inner.stream).poll_write_vectored(context, slices);
        }
        if inner.held.len() == MAX_HELD_BYTES {
            ready!(inner.poll_drain(context))?;
        }
        let before = inner.held.len();
        let wanted = before + slices.iter().map(|slice| slice.len()).sum::<usize>();
        inner.held.reserve_exact(if wanted <= SMALL_TURN_BYTES { SMALL_TURN_BYTES } else { MAX_HELD_BYTES } - before);
        for slice in slices {
            let room = MAX_HELD_BYTES - inner.held.len();
            inner.held.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        Poll::Ready(Ok(inner.held.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if inner.holds { Poll::Ready(Ok(())) } else { Pin::new(&mut inner.stream).poll_flush(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_drain(context))?;
        Pin::new(&mut inner.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_turn_is_sent_at_its_end_and_a_narrow_pipe_loses_nothing() {
        let (near, mut far) = tokio::io::duplex(1_000);
        let cork = Corked::new(near, true, tokio_util::sync::CancellationToken::new().drop_guard());
        let mut stream = cork.clone();
        let turns = async {
            let mut first = [0; 2];
            stream.write_all(b"ab").await.unwrap();
            stream.flush().await.unwrap();
            assert!(far.read(&mut first).now_or_never().is_none());
            far.read_exact(&mut first).await.unwrap();
            assert_eq!(&first, b"ab");
            let long: Vec<u8> = (0..=250).cycle().take(3 * MAX_HELD_BYTES + 7).collect();
            let mut read = Vec::new();
            let write = async { stream.write_all(&long).await.and(stream.shutdown().await) };
            tokio::try_join!(write, far.read_to_end(&mut read)).unwrap();
            assert!(read == long);
        };
        cork.drive(turns).await;
    }
}
