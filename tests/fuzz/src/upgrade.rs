//! The frames of SPDY, as the API server reads them from a node and writes a client's bytes into them.

// The file stands on nothing of its crate, which would bring RocksDB along.
#[path = "../../../apiserver/outbound/src/nodes/channels/spdy.rs"]
mod spdy;

use std::task::{Context, Poll, Waker};

use spdy::Frame;

fn read(from: &mut &[u8]) -> Option<Frame> {
    match std::pin::pin!(spdy::read(from)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(frame) => frame.ok()?,
        Poll::Pending => unreachable!("a slice never waits"),
    }
}

/// Any bytes are read to an end; and as a client's data they stay within their frame, whatever they look like.
pub fn frames(bytes: &[u8]) {
    let mut rest = bytes;
    while let Some(frame) = read(&mut rest) {
        if let Frame::Data { length, .. } = frame {
            rest = rest.get(length..).unwrap_or_default();
        }
    }

    let stream = bytes.first_chunk().map_or(1, |number| u32::from_be_bytes(*number) >> 1);
    let is_last = stream.is_multiple_of(2);
    let mut written = Vec::new();
    spdy::push_open(&mut written, stream, "stdin", true);
    spdy::push_data(&mut written, stream, bytes, is_last);
    spdy::push_ping(&mut written, stream);
    let mut rest = &written[..];
    assert_eq!(read(&mut rest), Some(Frame::Other));
    assert_eq!(read(&mut rest), Some(Frame::Data { stream, length: bytes.len(), is_last }));
    assert_eq!(rest.split_off(..bytes.len()), Some(bytes));
    assert_eq!((read(&mut rest), rest.len()), (Some(Frame::Ping(stream)), 0));
}
