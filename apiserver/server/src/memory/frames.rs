//! Charges that last as long as the bytes of a response.
//!
//! HTTP/2 keeps the frames that a client does not read after their body has ended and been dropped. So each frame holds its
//! charge itself, and a long one is handed over in pieces: the body then lives on, and its deadline can reset the stream.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use quorate_apiserver_outbound::body::{Body, BoxError};

use super::Account;

const PIECE_BYTES: usize = 256 << 10;

/// Marks a response whose slices carry their own charges.
#[derive(Clone, Copy, Debug)]
pub struct Charged;

struct Owner<T> {
    bytes: Bytes,
    _held: T,
}

impl<T> AsRef<[u8]> for Owner<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes, which keep `held` until their last slice is dropped.
pub fn attach(bytes: Bytes, held: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Owner { bytes, _held: held })
}

/// A body for the network, whose frames keep the account open. With `charges_frames` each is charged as it is handed over.
pub(crate) fn metered(body: Body, account: Account, charges_frames: bool) -> Body {
    Body::boxed(Metered { body, rest: Bytes::new(), account, charges_frames })
}

struct Metered {
    body: Body,
    rest: Bytes,
    account: Account,
    charges_frames: bool,
}

impl http_body::Body for Metered {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)) else { return Poll::Ready(None) };
            let data = match frame?.into_data() {
                Ok(data) => data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            };
            let charge = self.charges_frames.then(|| self.account.force_buffer(data.len()));
            self.rest = attach(data, (self.account.clone(), charge));
        }
        // An empty rest would still keep its charge.
        let piece = if self.rest.len() > PIECE_BYTES {
            self.rest.split_to(PIECE_BYTES)
        } else {
            std::mem::take(&mut self.rest)
        };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::default, |left| SizeHint::with_exact(left + self.rest.len() as u64))
    }
}
