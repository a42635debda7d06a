//! gzip for a watch that begins with a list (upstream's `WatchListCompression`).
//!
//! Each slice can be read as soon as it has come, and refers to none before it: a watch holds no compressor (300 kB) while it
//! waits. Short slices, which is what changes come in, are passed on as stored blocks, at the cost of their checksum.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use http_body::Frame;

use super::frame_of;
use crate::body::{Body, BoxError};

/// Of RFC 1952: deflate, no name, no time, any system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// Stored blocks without content: the first makes Go's reader hand out what it has, the second is the final one.
const SYNC: [u8; 5] = [0, 0, 0, 0xff, 0xff];
const FINAL: [u8; 5] = [1, 0, 0, 0xff, 0xff];
const COMPRESSED_FROM_BYTES: u16 = 32 << 10;

pub(super) struct Events {
    body: Body,
    has_begun: bool,
    /// Until the end.
    sum: Option<Crc>,
}

impl Events {
    pub(super) fn new(body: Body) -> Self {
        Self { body, has_begun: false, sum: Some(Crc::new()) }
    }
}

impl http_body::Body for Events {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        let Some(sum) = &mut this.sum else { return Poll::Ready(None) };
        if !std::mem::replace(&mut this.has_begun, true) {
            return Poll::Ready(Some(Ok(frame_of(HEADER.to_vec()))));
        }
        let out = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
            Some(frame) => {
                let slice = frame?.into_data().unwrap_or_default();
                sum.update(&slice);
                blocks(&slice)?
            }
            None => {
                let trailer = [&FINAL[..], &sum.sum().to_le_bytes(), &sum.amount().to_le_bytes()].concat();
                this.sum = None;
                trailer
            }
        };
        Poll::Ready(Some(Ok(frame_of(out))))
    }
}

fn blocks(slice: &[u8]) -> io::Result<Vec<u8>> {
    if let Ok(length @ ..COMPRESSED_FROM_BYTES) = u16::try_from(slice.len()) {
        return Ok([&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), slice, &SYNC].concat());
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(slice)?;
    // The first may find the encoder's buffer too full to end on a byte.
    encoder.flush()?;
    encoder.flush_finish()
}
