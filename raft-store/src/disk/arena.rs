//! Bytes that live about as long as each other, written one after another into large pieces. One by one they would each take the
//! memory that has been cold for longest, and most of an apply would be waiting for it.

use bytes::{BufMut, Bytes, BytesMut};

/// A piece lives as long as any of its bytes does, so it is small: whoever keeps one event of each apply keeps a piece of each.
/// Each is twice as large as the one before, up to this.
const PIECE_BYTES: usize = 8 << 10;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    piece: BytesMut,
    /// Of the next one.
    piece_bytes: usize,
}

impl Arena {
    /// Begins with a piece of so many bytes. Without any, everything stands alone.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { piece: BytesMut::new(), piece_bytes: bytes.min(PIECE_BYTES) }
    }

    /// What `write` writes, which is `length` bytes.
    pub(crate) fn write(&mut self, length: usize, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        // What would fill most of a piece had better be alone.
        if length > self.piece_bytes / 2 {
            let mut alone = BytesMut::with_capacity(length);
            write(&mut alone);
            return alone.freeze();
        }
        if self.piece.capacity() < length {
            self.piece = BytesMut::with_capacity(self.piece_bytes);
            self.piece_bytes = (self.piece_bytes * 2).min(PIECE_BYTES);
        }
        write(&mut self.piece);
        self.piece.split().freeze()
    }

    /// All parts as one.
    pub(crate) fn join(&mut self, parts: &[&[u8]]) -> Bytes {
        self.write(parts.iter().map(|part| part.len()).sum(), |out| parts.iter().for_each(|part| out.put_slice(part)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_a_piece_lie_one_after_another_and_stay_as_they_are() {
        let mut arena = Arena::new(16);
        let written: Vec<Bytes> = [&b"abc"[..], b"de", b"", b"longer than half of it", b"fghijk", b"lmnopq"]
            .map(|bytes| arena.join(&[&bytes[..bytes.len() / 2], &bytes[bytes.len() / 2..]]))
            .into();
        assert_eq!(written, [&b"abc"[..], b"de", b"", b"longer than half of it", b"fghijk", b"lmnopq"]);
        assert_eq!(written[0].as_ptr().wrapping_add(3), written[1].as_ptr());
        assert_eq!(written[1].as_ptr().wrapping_add(2), written[4].as_ptr());
        assert_eq!(Arena::default().join(&[b"a"]), &b"a"[..]);
    }
}
