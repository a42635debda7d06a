//! Clients of etcd 3.4 and older name a member's URL, scheme and all, where HTTP/2 wants an authority, when they ask one member for
//! its status, hash or defragmentation. etcd does not look at it; the HTTP library here resets such requests. So it is replaced
//! before the library sees it, in the first request of a connection: the later ones refer to the first one's.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::body::Bytes;
use prost_reflect::prost::bytes::BytesMut;
use quorate_net::hpack::find_authority;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Length, kind, flags, stream.
const FRAME_HEADER: usize = 9;
const HEADERS: u8 = 1;
/// All headers are in this frame, and nothing but them.
const END_HEADERS: u8 = 4;
const PADDED_OR_PRIORITY: u8 = 0x28;
/// A longer one is not waited for.
const MAX_FRAME: usize = 16 << 10;
/// `http:/` and `https:/` as HPACK's Huffman code begins them.
const URLS: [[u8; 5]; 2] = [[0x9d, 0x29, 0xae, 0xe3, 0x0c], [0x9d, 0x29, 0xad, 0x17, 0x18]];
/// What is said instead, without that code.
const REPLACED: &[u8] = b"\x04etcd";

/// A connection whose first request has an authority that HTTP/2 allows.
pub(crate) struct Tolerant<T> {
    stream: T,
    /// Not looked at yet; none once there is nothing more to look for.
    came: Option<BytesMut>,
    /// Looked at, and not read yet.
    seen: Bytes,
}

impl<T> Tolerant<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self { stream, came: Some(BytesMut::new()), seen: Bytes::new() }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Tolerant<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            if !this.seen.is_empty() {
                let length = this.seen.len().min(into.remaining());
                into.put_slice(&this.seen.split_to(length));
                return Poll::Ready(Ok(()));
            }
            let Some(came) = &mut this.came else { return Pin::new(&mut this.stream).poll_read(context, into) };
            let mut piece = [0; 1024];
            let mut piece = ReadBuf::new(&mut piece);
            ready!(Pin::new(&mut this.stream).poll_read(context, &mut piece))?;
            came.extend_from_slice(piece.filled());
            let (seen, looks_on) = look(came);
            this.seen = seen;
            if !looks_on || piece.filled().is_empty() {
                let rest = this.came.take().unwrap_or_default();
                this.seen = [&this.seen[..], &rest].concat().into();
                if this.seen.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

/// Take whole frames, the first headers repaired, and whether to go on looking.
fn look(came: &mut BytesMut) -> (Bytes, bool) {
    let known = came.len().min(PREFACE.len());
    let mut seen = BytesMut::new();
    // Only the first piece begins with it: frames begin with their length, and none that is waited for is so long.
    if came.starts_with(&PREFACE[..known]) {
        if known < PREFACE.len() {
            return (Bytes::new(), true);
        }
        seen.extend_from_slice(&came.split_to(PREFACE.len()));
    }
    while let Some(&[high, middle, low, kind, flags]) = came.first_chunk() {
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > MAX_FRAME {
            return (seen.freeze(), false);
        }
        if came.len() < FRAME_HEADER + length {
            break;
        }
        let frame = came.split_to(FRAME_HEADER + length);
        if kind != HEADERS {
            seen.extend_from_slice(&frame);
            continue;
        }
        let repaired = (flags & (END_HEADERS | PADDED_OR_PRIORITY) == END_HEADERS).then(|| repaired(&frame)).flatten();
        seen.extend_from_slice(repaired.as_deref().unwrap_or(&frame));
        return (seen.freeze(), false);
    }
    (seen.freeze(), true)
}

/// The frame with another authority, if its own is a URL.
fn repaired(frame: &[u8]) -> Option<Vec<u8>> {
    let (header, block) = frame.split_at(FRAME_HEADER);
    let (length_at, value) = find_authority(block)?;
    if !URLS.iter().any(|url| block[value.clone()].starts_with(url)) {
        return None;
    }
    let block = [&block[..length_at], REPLACED, &block[value.end..]].concat();
    let length = u32::try_from(block.len()).ok()?.to_be_bytes();
    Some([&length[1..], &header[3..], &block].concat())
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Tolerant<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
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
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    /// POST, http, a path, an authority, and a name and a value of their own.
    const BEFORE: &[u8] = b"\x83\x86\x45\x02/a";
    const AFTER: &[u8] = b"\x40\x01a\x01b";

    fn request(authority: &[u8]) -> Vec<u8> {
        let block = [BEFORE, b"\x41", authority, AFTER].concat();
        let length = u8::try_from(block.len()).unwrap();
        [PREFACE, SETTINGS, &[0, 0, length, HEADERS, END_HEADERS, 0, 0, 0, 1], &block, SETTINGS].concat()
    }

    /// What is read of a connection on which this comes in pieces of `size`.
    async fn read(sent: &[u8], size: usize) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(size);
        let mut read = Vec::new();
        let write = async {
            client.write_all(sent).await.unwrap();
            drop(client);
        };
        tokio::join!(write, async { Tolerant::new(server).read_to_end(&mut read).await.unwrap() });
        read
    }

    #[tokio::test]
    async fn an_authority_that_is_a_url_is_replaced_and_nothing_else() {
        // http://127.0.0.1:45555, as etcdctl 3.4 sends it.
        let url = b"\x90\x9d\x29\xae\xe3\x0c\x04N\xae\x05\xc0\xb8n4\xdbm\xb7";
        for size in [1, 7, 4096] {
            assert_eq!(read(&request(url), size).await, request(REPLACED));
            for same in [&request(b"\x01a")[..], b"GET / HTTP/1.1\r\n\r\n", b"PRI", b"", &[PREFACE, SETTINGS].concat()]
            {
                assert_eq!(read(same, size).await, same);
            }
        }
    }
}
