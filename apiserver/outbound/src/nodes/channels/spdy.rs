//! The part of SPDY/3.1 that a client of a runtime's streaming server needs.
//!
//! Header blocks of answers say nothing that matters here and are passed over. Our own are sent without compression, as
//! stored blocks, which every reader of zlib takes. Nobody among these servers counts windows.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

const HEAD_BYTES: usize = 8;
const CONTROL: u8 = 0x80;
const VERSION: u8 = 3;
const LAST: u8 = 1;
/// Of what is no data; servers send a few bytes.
const CONTROL_BYTES_MAX: usize = 64 << 10;
/// The length of a frame has three bytes; no more than this goes into one of ours.
const DATA_BYTES_MAX: usize = 1 << 20;

const SYN_STREAM: u8 = 1;
const SYN_REPLY: u8 = 2;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;

/// Begins a zlib stream without a dictionary.
const ZLIB_HEAD: [u8; 2] = [0x78, 0x01];
/// An empty stored block: the reader gets all before it at once.
const ZLIB_FLUSH: [u8; 5] = [0, 0, 0, 0xff, 0xff];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// So many bytes of a stream follow.
    Data {
        stream: u32,
        length: usize,
        is_last: bool,
    },
    /// A stream has been taken.
    Reply {
        stream: u32,
    },
    /// A stream is over, both ways.
    Reset {
        stream: u32,
    },
    Ping(u32),
    GoAway,
    Other,
}

/// The next frame, without the bytes of its data; `None` at the end of the connection.
pub(super) async fn read<R: AsyncRead + Unpin>(from: &mut R) -> io::Result<Option<Frame>> {
    let mut head = [0; HEAD_BYTES];
    match from.read_exact(&mut head).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let [first, _, _, kind, flags, high, middle, low] = head;
    let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
    if first & CONTROL == 0 {
        let [a, b, c, d, ..] = head;
        return Ok(Some(Frame::Data { stream: u32::from_be_bytes([a, b, c, d]), length, is_last: flags & LAST != 0 }));
    }
    if length > CONTROL_BYTES_MAX {
        return Err(io::Error::other("the node sent a control frame that is too long"));
    }
    let mut rest = vec![0; length];
    from.read_exact(&mut rest).await?;
    let number = rest.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
    Ok(Some(match kind {
        SYN_REPLY => Frame::Reply { stream: number },
        RST_STREAM => Frame::Reset { stream: number },
        PING => Frame::Ping(number),
        GO_AWAY => Frame::GoAway,
        _ => Frame::Other,
    }))
}

/// Appends what opens a stream of the type that runtimes know by this name. The first one on a connection begins the
/// compressed text of all headers.
pub(super) fn push_open(out: &mut Vec<u8>, stream: u32, kind: &str, is_first: bool) {
    const PRIORITY_AND_SLOT: [u8; 2] = [0, 0];
    const NO_PARENT: u32 = 0;
    let mut headers = 1_u32.to_be_bytes().to_vec();
    for text in ["streamtype", kind] {
        headers.extend(length(text.len()).to_be_bytes());
        headers.extend(text.as_bytes());
    }
    let mut rest = [stream.to_be_bytes(), NO_PARENT.to_be_bytes()].concat();
    rest.extend(PRIORITY_AND_SLOT);
    if is_first {
        rest.extend(ZLIB_HEAD);
    }
    push_stored(&mut rest, &headers);
    push_control(out, SYN_STREAM, &rest);
}

/// Appends data; with `is_last` the stream ends after it.
pub(super) fn push_data(out: &mut Vec<u8>, stream: u32, data: &[u8], is_last: bool) {
    let mut chunks = data.chunks(DATA_BYTES_MAX).peekable();
    loop {
        let chunk = chunks.next().unwrap_or_default();
        let ends = chunks.peek().is_none();
        out.extend(stream.to_be_bytes());
        push_flags_and_length(out, if is_last && ends { LAST } else { 0 }, chunk.len());
        out.extend(chunk);
        if ends {
            return;
        }
    }
}

pub(super) fn push_ping(out: &mut Vec<u8>, id: u32) {
    push_control(out, PING, &id.to_be_bytes());
}

fn push_control(out: &mut Vec<u8>, kind: u8, rest: &[u8]) {
    out.extend([CONTROL, VERSION, 0, kind]);
    push_flags_and_length(out, 0, rest.len());
    out.extend(rest);
}

fn push_flags_and_length(out: &mut Vec<u8>, flags: u8, bytes: usize) {
    let [_, high, middle, low] = length(bytes).to_be_bytes();
    out.extend([flags, high, middle, low]);
}

fn push_stored(out: &mut Vec<u8>, text: &[u8]) {
    // A few headers: far below what two bytes count.
    let count = u16::try_from(text.len()).unwrap_or(u16::MAX);
    out.push(0);
    out.extend(count.to_le_bytes());
    out.extend((!count).to_le_bytes());
    out.extend(text);
    out.extend(ZLIB_FLUSH);
}

fn length(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_opened_with_its_type() {
        let mut out = Vec::new();
        push_open(&mut out, 3, "stdin", true);
        let expected = [
            &[0x80, 3, 0, 1, 0, 0, 0, 49][..],
            &[0, 0, 0, 3, 0, 0, 0, 0, 0, 0],
            &[0x78, 0x01, 0, 27, 0, 228, 255],
            b"\0\0\0\x01\0\0\0\x0astreamtype\0\0\0\x05stdin",
            &[0, 0, 0, 255, 255],
        ];
        assert_eq!(out, expected.concat());
    }

    #[tokio::test]
    async fn frames_are_told_apart() {
        let mut out = Vec::new();
        push_data(&mut out, 5, b"abc", true);
        push_data(&mut out, 5, b"", true);
        push_ping(&mut out, 2);
        push_control(&mut out, SYN_REPLY, &[0, 0, 0, 1, 9, 9]);
        push_control(&mut out, RST_STREAM, &[0, 0, 0, 7, 0, 0, 0, 5]);
        push_control(&mut out, GO_AWAY, &[0; 8]);
        push_control(&mut out, 4, &[]);
        let mut from = &out[..];
        assert_eq!(read(&mut from).await.unwrap(), Some(Frame::Data { stream: 5, length: 3, is_last: true }));
        from = &from[3..];
        for expected in [
            Frame::Data { stream: 5, length: 0, is_last: true },
            Frame::Ping(2),
            Frame::Reply { stream: 1 },
            Frame::Reset { stream: 7 },
            Frame::GoAway,
            Frame::Other,
        ] {
            assert_eq!(read(&mut from).await.unwrap(), Some(expected));
        }
        assert_eq!(read(&mut from).await.unwrap(), None);
        let mut long = &[0x80, 3, 0, 4, 0, 255, 0, 0][..];
        assert!(read(&mut long).await.is_err());
    }

    #[test]
    fn much_data_takes_many_frames() {
        let mut out = Vec::new();
        push_data(&mut out, 1, &vec![7; DATA_BYTES_MAX + 1], true);
        assert_eq!(out[..HEAD_BYTES], [0, 0, 0, 1, 0, 0x10, 0, 0]);
        assert_eq!(out[HEAD_BYTES + DATA_BYTES_MAX..], [0, 0, 0, 1, 1, 0, 0, 1, 7]);
    }
}
