//! What snapshots and segments of the archive share: a first line that names kind and format, then messages, each behind
//! its length and its checksum.

use std::io::{self, Read};

use bytes::{BufMut, BytesMut};
use prost::Message;

/// No message is longer; a reader never allocates by a length that exceeds it.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
const LINE_BYTES: usize = 40;
const HEADER: usize = 4 + 4;

/// Why a file cannot be read on.
#[derive(Debug)]
pub(super) enum Broken {
    /// It is something else.
    Foreign,
    /// Its format is newer than the one known here.
    Newer(u32),
    /// It ends within a message.
    CutOff,
    Damaged(String),
    Io(io::Error),
}

impl From<io::Error> for Broken {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The first line of a file.
pub(super) fn put_line(out: &mut BytesMut, kind: &str, format: u32) {
    out.put_slice(format!("quorate {kind} {format}\n").as_bytes());
}

/// Read the first line; it must be of this kind, and of a format up to this one.
pub(super) fn take_line(input: &mut impl Read, kind: &str, format: u32) -> Result<(), Broken> {
    let mut line = Vec::with_capacity(LINE_BYTES);
    let mut byte = [0];
    while line.len() < LINE_BYTES && fill(input, &mut byte)? == 1 && byte != *b"\n" {
        line.extend_from_slice(&byte);
    }
    let text = std::str::from_utf8(&line).unwrap_or_default();
    let found = text.strip_prefix("quorate ").and_then(|text| text.strip_prefix(kind)).map(str::trim_start);
    match found.and_then(|found| found.parse::<u32>().ok()) {
        Some(found) if found > format => Err(Broken::Newer(found)),
        Some(_known) => Ok(()),
        None => Err(Broken::Foreign),
    }
}

pub(super) fn put(out: &mut BytesMut, message: &impl Message) {
    let body = out.len() + HEADER;
    out.put_u32(u32::try_from(message.encoded_len()).unwrap_or(u32::MAX));
    out.put_u32(0);
    // Memory grows as needed, which is all that could fail.
    let written = message.encode(out);
    debug_assert!(written.is_ok(), "encoding into memory cannot fail");
    let checksum = crc32c::crc32c(&out[body..]);
    out[body - 4..body].copy_from_slice(&checksum.to_be_bytes());
}

/// The next message; `None` if the input ends before it.
pub(super) fn take<M: Message + Default>(input: &mut impl Read) -> Result<Option<M>, Broken> {
    let mut header = [0; HEADER];
    match fill(input, &mut header)? {
        0 => return Ok(None),
        HEADER => {}
        _ => return Err(Broken::CutOff),
    }
    let [l0, l1, l2, l3, checksum @ ..] = header;
    let length = usize::try_from(u32::from_be_bytes([l0, l1, l2, l3])).unwrap_or(usize::MAX);
    if length == 0 || length > MAX_MESSAGE_BYTES {
        return Err(Broken::Damaged(format!("a message of {length} bytes")));
    }
    let mut body = vec![0; length];
    let filled = fill(input, &mut body)?;
    if filled < length {
        // Otherwise a damaged length would hide all that follows, as if the file ended here.
        let is_torn = own_length(&body[..filled]).is_none_or(|own| own == length);
        return Err(if is_torn { Broken::CutOff } else { Broken::Damaged("a message has a wrong length".to_owned()) });
    }
    if crc32c::crc32c(&body) != u32::from_be_bytes(checksum) {
        return Err(Broken::Damaged("a message fails its checksum".to_owned()));
    }
    M::decode(bytes::Bytes::from(body)).map(Some).map_err(|error| Broken::Damaged(error.to_string()))
}

/// The length of a message by its first bytes. Each has one field: a tag of one byte, a length, and the content.
fn own_length(start: &[u8]) -> Option<usize> {
    let content = prost::decode_length_delimiter(start.get(1..)?).ok()?;
    Some(content.saturating_add(1 + prost::length_delimiter_len(content)))
}

/// Read until `buffer` is full or the input ends; returns how much came.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(more) => filled += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::proto::Record;

    #[test]
    fn every_damage_is_told() {
        let record = Record { value: "value".into(), ..Record::default() };
        let mut file = BytesMut::new();
        put(&mut file, &record);
        assert_eq!(take::<Record>(&mut &file[..]).unwrap().unwrap(), record);
        assert!(take::<Record>(&mut &[][..]).unwrap().is_none());
        for length in 1..file.len() {
            assert!(matches!(take::<Record>(&mut &file[..length]), Err(Broken::CutOff)), "{length}");
        }
        for at in 0..file.len() {
            let mut damaged = file.to_vec();
            damaged[at] ^= 0x10;
            assert!(matches!(take::<Record>(&mut &damaged[..]), Err(Broken::Damaged(_))), "byte {at}");
        }
    }

    #[test]
    fn a_file_names_its_kind_and_format() {
        let check = |line: &str| take_line(&mut line.as_bytes(), "snapshot", 2);
        assert!(check("quorate snapshot 1\n").is_ok() && check("quorate snapshot 2\n").is_ok());
        assert!(matches!(check("quorate snapshot 3\n"), Err(Broken::Newer(3))));
        for foreign in ["quorate archive 1\n", "", "\0\0\0", "quorate snapshot\n", "quorate snapshot x\n"] {
            assert!(matches!(check(foreign), Err(Broken::Foreign)), "{foreign:?}");
        }
    }
}
