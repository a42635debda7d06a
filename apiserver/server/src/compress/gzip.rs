//! A gzip stream of pieces that refer to none before them.
//!
//! So a piece is compressed once for all answers that have it, it can be read as soon as it has come, and a watch holds no
//! compressor (300 kB) while it waits. Short pieces are passed on as stored blocks, at the cost of their checksum.

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use http_body::Frame;
use quorate_apiserver_outbound::body::{Body, BoxError};

use crate::present::Encodings;

/// Of RFC 1952: deflate, no name, no time, any system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// Stored blocks without content: the first makes Go's reader hand out what it has, the second is the final one.
const SYNC: [u8; 5] = [0, 0, 0, 0xff, 0xff];
const FINAL: [u8; 5] = [1, 0, 0, 0xff, 0xff];
/// Compressed at once; other tasks of the thread have their turn in between.
const PIECE_BYTES: usize = 256 << 10;

pub(super) struct Gzip {
    body: Body,
    /// What has come and is not passed on yet.
    waiting: Bytes,
    compressed_from: u16,
    shared: Arc<Encodings>,
    has_begun: bool,
    owes_turn: bool,
    /// Until the end.
    sum: Option<Crc>,
}

impl Gzip {
    pub(super) fn new(body: Body, compressed_from: u16, shared: &Arc<Encodings>) -> Self {
        let (shared, sum) = (Arc::clone(shared), Some(Crc::new()));
        Self { body, waiting: Bytes::new(), compressed_from, shared, has_begun: false, owes_turn: false, sum }
    }
}

impl http_body::Body for Gzip {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        let Some(sum) = &mut this.sum else { return Poll::Ready(None) };
        if !std::mem::replace(&mut this.has_begun, true) {
            return Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&HEADER)))));
        }
        if std::mem::take(&mut this.owes_turn) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if this.waiting.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(context)) else {
                let trailer = [&FINAL[..], &sum.sum().to_le_bytes(), &sum.amount().to_le_bytes()].concat();
                this.sum = None;
                return Poll::Ready(Some(Ok(Frame::data(trailer.into()))));
            };
            this.waiting = frame?.into_data().unwrap_or_default();
        }
        let piece = this.waiting.split_to(this.waiting.len().min(PIECE_BYTES));
        sum.update(&piece);
        let out = match u16::try_from(piece.len()) {
            Ok(length) if length < this.compressed_from => {
                [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), &piece, &SYNC].concat().into()
            }
            _ => {
                this.owes_turn = true;
                this.shared.compressed(&piece, || deflated(&piece))?
            }
        };
        Poll::Ready(Some(Ok(Frame::data(out))))
    }
}

fn deflated(slice: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(slice)?;
    // The first may find the encoder's buffer too full to end on a byte.
    encoder.flush()?;
    encoder.flush_finish()
}
