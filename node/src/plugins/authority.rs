//! Makes the `:authority` of incoming HTTP/2 requests acceptable.
//!
//! On a Unix socket, most gRPC clients in Go, C++ and Python send the socket's path as the authority. Go's servers ignore
//! it, but the `h2` crate resets the stream. The value is therefore overwritten in place before `h2` reads it. Its encoded
//! length stays, and its decoded length does not grow, so every index into the client's header table keeps its meaning.

use bytes::BytesMut;
use quorate_net::hpack::find_authority;
use tokio::io::AsyncRead;
use tokio_util::codec::{Decoder, FramedRead};
use tokio_util::io::StreamReader;

const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
/// HTTP/2's default, which the server does not raise.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const HUFFMAN: u8 = 0x80;

/// What a client sends, with the authorities replaced.
pub(super) fn replaced(client: impl AsyncRead) -> impl AsyncRead {
    StreamReader::new(FramedRead::new(client, Frames { has_preface: false }))
}

struct Frames {
    has_preface: bool,
}

impl Decoder for Frames {
    type Item = BytesMut;
    type Error = std::io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> std::io::Result<Option<BytesMut>> {
        if !self.has_preface {
            self.has_preface = buffer.len() >= PREFACE_BYTES;
            return Ok(self.has_preface.then(|| buffer.split_to(PREFACE_BYTES)));
        }
        let Some(&[high, middle, low, kind, flags, ..]) = buffer.get(..FRAME_HEAD_BYTES) else { return Ok(None) };
        let payload = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        if payload > PAYLOAD_BYTES_MAX {
            return Err(std::io::Error::other("an HTTP/2 frame is too large"));
        }
        if buffer.len() < FRAME_HEAD_BYTES + payload {
            return Ok(None);
        }
        let mut frame = buffer.split_to(FRAME_HEAD_BYTES + payload);
        let start = FRAME_HEAD_BYTES + usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
        if let Some(block) = frame.get_mut(start..).filter(|_| kind == HEADERS)
            && let Some((length_at, value)) = find_authority(block)
        {
            block[length_at] &= !HUFFMAN;
            block[value].fill(b'a');
        }
        Ok(Some(frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(flags: u8, block: &[u8]) -> Vec<u8> {
        let head = [0, 0, u8::try_from(block.len()).unwrap(), HEADERS, flags, 0, 0, 0, 1];
        let (mut frames, mut buffer) = (Frames { has_preface: true }, BytesMut::new());
        let whole = head.iter().chain(block).find_map(|byte| {
            buffer.extend([*byte]);
            frames.decode(&mut buffer).unwrap()
        });
        whole.unwrap()[FRAME_HEAD_BYTES..].to_vec()
    }

    #[test]
    fn only_the_authority_changes_however_it_is_encoded() {
        assert_eq!(passed(0, b"\x83\x44\x02/x\x41\x83\x01\x02\x03\x86"), b"\x83\x44\x02/x\x41\x03aaa\x86");
        assert_eq!(passed(0, b"\x20\x40\x0a:authority\x04%2Fa"), b"\x20\x40\x0a:authority\x04aaaa");
        assert_eq!(passed(PADDED, b"\x01\x01\x02/s\x00"), b"\x01\x01\x02aa\x00");
        assert_eq!(passed(0, b"\x83\xbe\x41\x09/cut"), b"\x83\xbe\x41\x09/cut");
    }

    proptest::proptest! {
        #[test]
        fn any_block_keeps_its_length(flags: u8, block in proptest::collection::vec(proptest::num::u8::ANY, 0..64)) {
            assert_eq!(passed(flags, &block).len(), block.len());
        }
    }
}
