//! What clients sent, as messages show it: in double quotes, as upstream does (Go's `%q`), and no longer than needed.

use std::fmt::{self, Write};

/// Quotes `text` with backslash escapes: printable characters stay, others become `\n`, `\x00`, `\u00a0`, `\U000e0001`.
pub fn quote(text: &str) -> String {
    Quoted(text).to_string()
}

/// The same, written piece by piece.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        self.0.chars().try_for_each(|c| write_escaped(f, c))?;
        f.write_char('"')
    }
}

fn write_escaped(f: &mut fmt::Formatter<'_>, c: char) -> fmt::Result {
    match c {
        '"' => f.write_str("\\\""),
        '\\' => f.write_str("\\\\"),
        '\u{7}' => f.write_str("\\a"),
        '\u{8}' => f.write_str("\\b"),
        '\u{c}' => f.write_str("\\f"),
        '\n' => f.write_str("\\n"),
        '\r' => f.write_str("\\r"),
        '\t' => f.write_str("\\t"),
        '\u{b}' => f.write_str("\\v"),
        c if is_printable(c) => f.write_char(c),
        c => match u32::from(c) {
            code @ 0..=0x7f => write!(f, "\\x{code:02x}"),
            code @ 0x80..=0xffff => write!(f, "\\u{code:04x}"),
            code => write!(f, "\\U{code:08x}"),
        },
    }
}

/// What `text` prints, up to `max` bytes; what would follow is not even made.
pub fn clip(text: impl fmt::Display, max: usize) -> String {
    let mut clipped = Clipped { text: String::new(), max };
    if write!(clipped, "{text}").is_err() {
        clipped.text.push('…');
    }
    clipped.text
}

struct Clipped {
    text: String,
    max: usize,
}

impl Write for Clipped {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        let room = self.max - self.text.len();
        self.text.push_str(&more[..more.floor_char_boundary(room)]);
        if more.len() > room { Err(fmt::Error) } else { Ok(()) }
    }
}

/// The ASCII range is exact; beyond it, controls, format characters and blanks other than the plain space are escaped.
fn is_printable(c: char) -> bool {
    match u32::from(c) {
        0x20..=0x7e => true,
        0..=0xa0 | 0xad => false,
        0x2028..=0x202e | 0x2000..=0x200f | 0x2060..=0x206f | 0xfeff | 0x1680 | 0x202f | 0x205f | 0x3000 => false,
        0xe000..=0xf8ff | 0xfff0..=0xfffb | 0xfffe | 0xffff | 0xe0000..=0x0010_ffff => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::{clip, quote};

    #[test]
    fn what_is_too_long_is_cut_between_characters() {
        assert_eq!(clip(format_args!("{}-{}", "ab", 12), 5), "ab-12");
        assert_eq!(clip(format_args!("{}-{}", "ab", 123), 5), "ab-12…");
        assert_eq!(clip("世界", 5), "世…");
    }

    #[test]
    fn escapes_as_upstream_prints() {
        for (text, want) in [
            ("web", r#""web""#),
            ("a\"b\\c", r#""a\"b\\c""#),
            ("tab\tnl\n\u{0}\u{7f}", r#""tab\tnl\n\x00\x7f""#),
            ("é世界", "\"é世界\""),
            ("\u{a0}\u{200b}", r#""\u00a0\u200b""#),
            ("\u{e0001}", r#""\U000e0001""#),
        ] {
            assert_eq!(quote(text), want);
        }
    }
}
