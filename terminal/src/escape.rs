//! The filter that keeps users' text from acting on a terminal.
//!
//! A control character becomes an escape such as `\u001b`. JSON and YAML hold such characters only in double quotes,
//! where the escape has the same value. So machine-readable output needs no way around the filter.

use std::fmt::Write;

/// Escapes control characters, except newlines and tabs.
pub fn text(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            let _infallible = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Escapes newlines too, for a value that must not forge a row or a log line.
pub fn line(value: &str) -> String {
    text(value).replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_once_and_other_text_stays() {
        let escaped = text("é\\\u{1b}[2J\r\u{8}\u{7f}\u{9b}\0\t字\n");

        assert_eq!(escaped, "é\\\\u001b[2J\\u000d\\u0008\\u007f\\u009b\\u0000\t字\n");
        assert_eq!(text(&escaped), escaped);
        assert_eq!(line("a\n\u{7}"), r"a\n\u0007");
    }
}
