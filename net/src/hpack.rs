//! Finds `:authority` in an encoded HTTP/2 header block, for servers whose clients send one that the `h2` crate refuses.

use std::ops::Range;

/// In HPACK's static table.
const AUTHORITY_INDEX: usize = 1;

/// Where the length and the bytes of a literal `:authority` are in a header block (RFC 7541, section 6).
pub fn find_authority(block: &[u8]) -> Option<(usize, Range<usize>)> {
    let mut at = 0;
    loop {
        let (prefix_bits, is_literal) = match block.get(at)?.leading_zeros() {
            0 => (7, false),
            1 => (6, true),
            2 => (5, false),
            _ => (4, true),
        };
        let index = integer(block, &mut at, prefix_bits)?;
        if is_literal {
            let is_named = index == 0 && &block[string(block, &mut at)?] == b":authority";
            let found = (at, string(block, &mut at)?);
            if is_named || index == AUTHORITY_INDEX {
                return Some(found);
            }
        }
    }
}

fn string(block: &[u8], at: &mut usize) -> Option<Range<usize>> {
    let length = integer(block, at, 7)?;
    let bytes = *at..*at + length;
    *at = bytes.end;
    (bytes.end <= block.len()).then_some(bytes)
}

/// Three further bytes hold any length that fits into a frame.
fn integer(block: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || {
        *at += 1;
        block.get(*at - 1).copied().map(usize::from)
    };
    let full = (1 << prefix_bits) - 1;
    let mut value = next()? & full;
    if value < full {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
