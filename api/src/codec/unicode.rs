//! Text that is no Unicode. Go's strings hold any bytes, and its JSON shows each stray one as U+FFFD: upstream takes a
//! termination message that was cut within a character, so it must not be refused here.

use std::ops::Range;

const HIGH_SURROGATES: Range<u16> = 0xd800..0xdc00;
const LOW_SURROGATES: Range<u16> = 0xdc00..0xe000;
const REPLACEMENT: &[u8] = br"\ufffd";

/// With one U+FFFD for each byte that belongs to no character.
pub(super) fn lossy(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Well-formed JSON with U+FFFD for its stray bytes and for escapes of half a surrogate pair.
pub(super) fn repaired_json(json: &[u8]) -> Vec<u8> {
    let mut text = lossy(json).into_bytes();
    let mut at = 0;
    while at < text.len() {
        let next = at + REPLACEMENT.len();
        let is_paired = || escape(&text, next).is_some_and(|unit| LOW_SURROGATES.contains(&unit));
        at = match escape(&text, at) {
            Some(unit) if HIGH_SURROGATES.contains(&unit) && is_paired() => next + REPLACEMENT.len(),
            Some(unit) if HIGH_SURROGATES.contains(&unit) || LOW_SURROGATES.contains(&unit) => {
                text[at..next].copy_from_slice(REPLACEMENT);
                next
            }
            _ => at + 1 + usize::from(text[at] == b'\\'),
        };
    }
    text
}

fn escape(text: &[u8], at: usize) -> Option<u16> {
    let digits = text.get(at..at + REPLACEMENT.len())?.strip_prefix(br"\u")?;
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}
