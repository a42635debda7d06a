//! Charges a connection for what hyper buffers before there is a request: a head that its client does not finish.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::intake::Intake;
use crate::memory::footprint::Footprint;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
/// One byte of HPACK can be a whole header.
const HPACK_RATIO: usize = 72;
/// What a header list within its limit can take.
const MAX_BLOCK_BYTES: usize = 3 << 20;
/// hyper's read buffer for HTTP/1.1, which does not shrink while the connection is idle.
const MAX_HTTP1_BYTES: usize = 408 << 10;
/// Charges are rounded down to this, so that ordinary requests change none.
const STEP_BYTES: usize = 16 << 10;

/// Follows what a client sends, as far as is needed to know what is buffered.
#[derive(Debug)]
enum Reader {
    /// So many bytes were those of HTTP/2's preface.
    Preface(usize),
    /// Bytes since the server last wrote, and the most that these have been.
    Http1 {
        turn: usize,
        most: usize,
    },
    Http2(Frames),
}

#[derive(Debug, Default)]
struct Frames {
    header: [u8; FRAME_HEADER_BYTES],
    filled: usize,
    /// Of the current frame's payload.
    left: usize,
    /// Bytes of the header block that is not complete.
    block: usize,
    /// Bytes of all header blocks since this was last taken.
    recent: usize,
}

impl Reader {
    fn read(&mut self, bytes: &[u8]) {
        match self {
            Self::Preface(matched) => {
                let count = bytes.len().min(PREFACE.len() - *matched);
                if bytes[..count] != PREFACE[*matched..*matched + count] {
                    *self = Self::Http1 { turn: bytes.len(), most: bytes.len() };
                } else if *matched + count < PREFACE.len() {
                    *matched += count;
                } else {
                    *self = Self::Http2(Frames::default());
                    self.read(&bytes[count..]);
                }
            }
            Self::Http1 { turn, most } => {
                *turn = turn.saturating_add(bytes.len());
                *most = (*most).max(*turn);
            }
            Self::Http2(frames) => frames.read(bytes),
        }
    }

    fn buffered(&self) -> usize {
        let bytes = match self {
            Self::Preface(_) => 0,
            Self::Http1 { most, .. } => (*most).min(MAX_HTTP1_BYTES),
            Self::Http2(frames) => frames.block.saturating_mul(HPACK_RATIO).min(MAX_BLOCK_BYTES),
        };
        bytes / STEP_BYTES * STEP_BYTES
    }
}

impl Frames {
    fn read(&mut self, mut bytes: &[u8]) {
        while let Some((first, rest)) = bytes.split_first() {
            let [_, _, _, kind, ..] = self.header;
            if self.filled < FRAME_HEADER_BYTES {
                self.header[self.filled] = *first;
                self.filled += 1;
                self.left = self.header[..3].iter().fold(0, |length, byte| (length << 8) | usize::from(*byte));
                bytes = rest;
            } else {
                let count = self.left.min(bytes.len());
                if matches!(kind, HEADERS | CONTINUATION) {
                    self.block += count;
                    self.recent += count;
                }
                self.left -= count;
                bytes = &bytes[count..];
            }
            if self.filled == FRAME_HEADER_BYTES && self.left == 0 {
                self.filled = 0;
                if matches!(kind, HEADERS | CONTINUATION) && self.header[4] & END_HEADERS != 0 {
                    self.block = 0;
                }
            }
        }
    }
}

/// A decrypted stream.
pub(super) struct Metered<S> {
    stream: S,
    reader: Reader,
    footprint: Arc<Footprint>,
    intake: Arc<Intake>,
    charged: usize,
}

impl<S> Metered<S> {
    pub(super) fn new(stream: S, footprint: Arc<Footprint>, intake: Arc<Intake>) -> Self {
        Self { stream, reader: Reader::Preface(0), footprint, intake, charged: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.footprint.evicted().is_cancelled() {
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        ready!(this.intake.poll_open(context));
        // HTTP/2 decodes all that it can read before it hands out a request, and only then is a complete head charged.
        if let Reader::Http2(frames) = &mut this.reader
            && frames.recent >= STEP_BYTES
        {
            frames.recent = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
        this.intake.note_read();
        this.reader.read(&buffer.filled()[before..]);
        if this.reader.buffered() != this.charged {
            this.charged = this.footprint.change(this.charged, this.reader.buffered());
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Reader::Http1 { turn, .. } = &mut self.reader {
            *turn = 0;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, length: u16) -> Vec<u8> {
        [&[0][..], &length.to_be_bytes(), &[kind, flags, 0, 0, 0, 1], &vec![1; length.into()]].concat()
    }

    #[test]
    fn only_an_unfinished_head_is_charged_wherever_reads_are_cut() {
        let steps = [
            ([PREFACE, &frame(4, 0, 0)[..], &frame(0, 0, 9000)[..]].concat(), 0),
            (frame(HEADERS, 0, 2048), 2048 * HPACK_RATIO),
            (frame(CONTINUATION, 0, 60_000), MAX_BLOCK_BYTES),
            (frame(CONTINUATION, END_HEADERS, 0), 0),
            (frame(HEADERS, END_HEADERS, 4096), 0),
        ];
        for size in [1, 7, 100_000] {
            let mut reader = Reader::Preface(0);
            for (bytes, buffered) in &steps {
                bytes.chunks(size).for_each(|piece| reader.read(piece));
                assert_eq!(reader.buffered(), *buffered, "in pieces of {size}");
            }
        }
        let mut reader = Reader::Preface(0);
        for piece in [&b"P"[..], &b"O".repeat(40_000)[..]] {
            reader.read(piece);
        }
        assert_eq!(reader.buffered(), 2 * STEP_BYTES);
    }
}
