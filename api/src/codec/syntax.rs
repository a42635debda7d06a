//! What is wrong with a text that is no JSON, in the words of Go's scanner: clients know them from upstream's servers.

use crate::quote::quote;

const END: &str = "unexpected end of JSON input";
/// The end of the text counts as one blank before it counts as the end.
const BLANK: u8 = b' ';
const HEX_DIGITS: usize = 4;

/// The first fault of `text`; `None` if it keeps to the grammar.
pub fn fault(text: &[u8]) -> Option<String> {
    Scanner { text, at: 0 }.document().err()
}

struct Scanner<'a> {
    text: &'a [u8],
    at: usize,
}

#[derive(Clone, Copy)]
enum Wanted {
    Value,
    /// A value, or the end of an empty array.
    Element,
    Key,
    /// A key, or the end of an empty object.
    FirstKey,
    Colon,
    /// A comma or a closing bracket; outside all brackets, nothing.
    After,
}

impl Scanner<'_> {
    fn document(&mut self) -> Result<(), String> {
        let mut open = Vec::new();
        let mut wanted = Wanted::Value;
        while let Some(byte) = self.token() {
            wanted = match (wanted, byte) {
                (Wanted::Value | Wanted::Element, b'{') => {
                    open.push(byte);
                    Wanted::FirstKey
                }
                (Wanted::Value | Wanted::Element, b'[') => {
                    open.push(byte);
                    Wanted::Element
                }
                (Wanted::FirstKey, b'}') | (Wanted::Element, b']') => {
                    open.pop();
                    Wanted::After
                }
                (Wanted::Value | Wanted::Element, _) => {
                    self.scalar(byte)?;
                    Wanted::After
                }
                (Wanted::Key | Wanted::FirstKey, b'"') => {
                    self.string()?;
                    Wanted::Colon
                }
                (Wanted::Key | Wanted::FirstKey, _) => {
                    return Err(unexpected(byte, "looking for beginning of object key string"));
                }
                (Wanted::Colon, b':') => Wanted::Value,
                (Wanted::Colon, _) => return Err(unexpected(byte, "after object key")),
                (Wanted::After, _) => after(&mut open, byte)?,
            };
        }
        if open.is_empty() && matches!(wanted, Wanted::After) { Ok(()) } else { Err(END.to_owned()) }
    }

    /// The next byte that is no white space.
    fn token(&mut self) -> Option<u8> {
        let rest = &self.text[self.at..];
        let skipped = rest.iter().position(|byte| !matches!(byte, b' ' | b'\t' | b'\r' | b'\n'))?;
        self.at += skipped + 1;
        Some(rest[skipped])
    }

    fn peek(&self) -> u8 {
        self.text.get(self.at).copied().unwrap_or(BLANK)
    }

    fn scalar(&mut self, first: u8) -> Result<(), String> {
        match first {
            b'"' => self.string(),
            b'-' | b'0'..=b'9' => self.number(first),
            b't' => self.literal("true"),
            b'f' => self.literal("false"),
            b'n' => self.literal("null"),
            _ => Err(unexpected(first, "looking for beginning of value")),
        }
    }

    fn literal(&mut self, whole: &str) -> Result<(), String> {
        for expected in whole.chars().skip(1) {
            let found = self.peek();
            if char::from(found) != expected {
                return Err(unexpected(found, &format!("in literal {whole} (expecting '{expected}')")));
            }
            self.at += 1;
        }
        Ok(())
    }

    fn number(&mut self, first: u8) -> Result<(), String> {
        let leading = if first == b'-' { self.digit("in numeric literal")? } else { first };
        // A zero stands alone.
        if leading != b'0' {
            self.digits();
        }
        if self.peek() == b'.' {
            self.at += 1;
            self.digit("after decimal point in numeric literal")?;
            self.digits();
        }
        if matches!(self.peek(), b'e' | b'E') {
            self.at += 1;
            if matches!(self.peek(), b'+' | b'-') {
                self.at += 1;
            }
            self.digit("in exponent of numeric literal")?;
            self.digits();
        }
        Ok(())
    }

    fn digit(&mut self, place: &str) -> Result<u8, String> {
        let found = self.peek();
        if !found.is_ascii_digit() {
            return Err(unexpected(found, place));
        }
        self.at += 1;
        Ok(found)
    }

    fn digits(&mut self) {
        while self.peek().is_ascii_digit() {
            self.at += 1;
        }
    }

    /// Up to the closing quote.
    fn string(&mut self) -> Result<(), String> {
        loop {
            let byte = *self.text.get(self.at).ok_or(END)?;
            self.at += 1;
            match byte {
                b'"' => return Ok(()),
                b'\\' => self.escape()?,
                0..=0x1f => return Err(unexpected(byte, "in string literal")),
                _ => {}
            }
        }
    }

    fn escape(&mut self) -> Result<(), String> {
        let letter = self.peek();
        if !matches!(letter, b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' | b'u') {
            return Err(unexpected(letter, "in string escape code"));
        }
        self.at += 1;
        let digits = if letter == b'u' { HEX_DIGITS } else { 0 };
        for _digit in 0..digits {
            let found = self.peek();
            if !found.is_ascii_hexdigit() {
                return Err(unexpected(found, "in \\u hexadecimal character escape"));
            }
            self.at += 1;
        }
        Ok(())
    }
}

/// What is wanted after `byte`, which follows a value.
fn after(open: &mut Vec<u8>, byte: u8) -> Result<Wanted, String> {
    match (open.last(), byte) {
        (Some(b'{'), b',') => Ok(Wanted::Key),
        (Some(b'['), b',') => Ok(Wanted::Value),
        (Some(b'{'), b'}') | (Some(b'['), b']') => {
            open.pop();
            Ok(Wanted::After)
        }
        (Some(b'{'), _) => Err(unexpected(byte, "after object key:value pair")),
        (Some(_), _) => Err(unexpected(byte, "after array element")),
        (None, _) => Err(unexpected(byte, "after top-level value")),
    }
}

fn unexpected(byte: u8, place: &str) -> String {
    // Go shows a byte as the character of that number.
    let shown = match byte {
        b'\'' => "\\'".to_owned(),
        b'"' => "\"".to_owned(),
        _ => quote(&char::from(byte).to_string()).trim_matches('"').to_owned(),
    };
    format!("invalid character '{shown}' {place}")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    /// Each as `encoding/json` of Go 1.26 says it.
    #[test]
    fn faults_are_named_as_go_names_them() {
        for (text, expected) in [
            ("", "unexpected end of JSON input"),
            (" ", "unexpected end of JSON input"),
            ("{\"a\":1,", "unexpected end of JSON input"),
            ("[1", "unexpected end of JSON input"),
            ("\"abc", "unexpected end of JSON input"),
            ("}", "invalid character '}' looking for beginning of value"),
            ("nul", "invalid character ' ' in literal null (expecting 'l')"),
            ("tr0", "invalid character '0' in literal true (expecting 'u')"),
            ("{a", "invalid character 'a' looking for beginning of object key string"),
            ("{'a':1}", "invalid character '\\'' looking for beginning of object key string"),
            ("{\"a\":1,}", "invalid character '}' looking for beginning of object key string"),
            ("{\"a\"x", "invalid character 'x' after object key"),
            ("{\"a\":}", "invalid character '}' looking for beginning of value"),
            ("{\"a\":1x", "invalid character 'x' after object key:value pair"),
            ("{\"a\":\"b\"\"c\"}", "invalid character '\"' after object key:value pair"),
            ("{\"a\":01}", "invalid character '1' after object key:value pair"),
            ("[1 2]", "invalid character '2' after array element"),
            ("[1,]", "invalid character ']' looking for beginning of value"),
            ("{} {}", "invalid character '{' after top-level value"),
            ("01", "invalid character '1' after top-level value"),
            ("\"a\nb\"", "invalid character '\\n' in string literal"),
            ("\"a\\x\"", "invalid character 'x' in string escape code"),
            ("\"\\u12x4\"", "invalid character 'x' in \\u hexadecimal character escape"),
            ("\"\\u1", "invalid character ' ' in \\u hexadecimal character escape"),
            ("-", "invalid character ' ' in numeric literal"),
            ("1.a", "invalid character 'a' after decimal point in numeric literal"),
            ("1e+", "invalid character ' ' in exponent of numeric literal"),
            ("{\"a\":\u{1}}", "invalid character '\\x01' looking for beginning of value"),
            ("{\"a\":é}", "invalid character 'Ã' looking for beginning of value"),
            ("{\"a\":\u{a0}}", "invalid character 'Â' looking for beginning of value"),
        ] {
            assert_eq!(fault(text.as_bytes()).as_deref(), Some(expected), "{text:?}");
        }
    }

    proptest! {
        /// Texts of these letters keep to the grammar exactly if they can be read.
        #[test]
        fn the_grammar_is_that_of_the_parser(text in "[{}\\[\\]\":,a0.e\\-+n\\\\ ]{0,12}|[\\[\\]{},:1\" ]{0,16}") {
            let read: Result<Value, _> = serde_json::from_str(&text);
            prop_assert_eq!(fault(text.as_bytes()).is_none(), read.is_ok());
        }
    }
}
