//! A YAML file as a tree in which every key and value has its line. Scalars stay as typed, so a zone may be named `no` or `007`.

use super::SECOND_DOCUMENT;

pub(super) const MAX_DEPTH: usize = 24;
/// Counts the copies that aliases make, too.
pub(super) const MAX_NODES: usize = 50_000;

#[derive(Debug, Clone)]
pub struct Node {
    /// For an alias, the line of its anchor; for a missing value, that of its key.
    pub line: usize,
    pub content: Content,
    /// Whether this is a scalar without quotes or a block indicator.
    pub is_plain: bool,
}

#[derive(Debug, Clone)]
pub enum Content {
    /// Nothing, `~` or `null`.
    Null,
    Scalar(String),
    List(Vec<Node>),
    /// The mapping's own entries, then those that `<<` adds. A `<<` whose value is no mapping or list of them stays an entry.
    Map(Vec<Entry>),
}

#[derive(Debug, Clone)]
pub struct Entry {
    pub key: String,
    /// Where the key is written.
    pub line: usize,
    /// The line of the alias or the `<<` that brought the entry into this mapping; otherwise the same as `line`.
    pub included_on: usize,
    pub value: Node,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct Error {
    pub line: usize,
    pub cause: Cause,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("{0}")]
    Syntax(String),
    #[error("{SECOND_DOCUMENT}")]
    SecondDocument,
    #[error("{path} is already set on line {first_line}; remove one of them")]
    RepeatedKey { key: String, path: String, first_line: usize },
    #[error("more than {MAX_NODES} values or {MAX_DEPTH} levels")]
    TooLarge,
    #[error("expected a key")]
    NotAKey,
    /// An alias within its own anchor.
    #[error("expected a value, a list or a mapping")]
    NotAValue,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_file::{document, tree};

    /// With `key@line/included_on` for each entry.
    fn shown(node: &Node) -> String {
        let entry = |one: &Entry| format!("{}@{}/{}: {}", one.key, one.line, one.included_on, shown(&one.value));
        match &node.content {
            Content::Null => format!("~@{}", node.line),
            Content::Scalar(text) => text.clone(),
            Content::List(items) => format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(", ")),
            Content::Map(entries) => format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(", ")),
        }
    }

    fn read(text: &str) -> String {
        shown(&tree(text).unwrap().unwrap())
    }

    #[test]
    fn scalars_stay_as_typed() {
        let text = "\u{feff}---\r\na:\r\n\r\nb: [007, no, 1_000, &z 1.10, *z, 'null', NULL]\r\n---\r\n# end\r\n";
        assert_eq!(read(text), "{a@2/2: ~@2, b@4/4: [007, no, 1_000, 1.10, 1.10, null, NULL]}");
        assert!(tree("# nothing\n---\n").unwrap().is_none());
    }

    #[test]
    fn own_keys_win_over_merged_ones_and_earlier_mappings_over_later_ones() {
        assert_eq!(
            read("- &a {x: 1, y: 2}\n- *a\n- <<: [*a, {y: 3}]\n  <<: {y: 4, z: 5}\n  x: 6\n- <<: b"),
            "[{x@1/1: 1, y@1/1: 2}, {x@1/2: 1, y@1/2: 2}, {x@5/5: 6, y@1/3: 2, z@4/4: 5}, {<<@6/6: b}]"
        );
    }

    #[test]
    fn an_error_has_its_line() {
        let deep = format!("a: 1\nb: {}{}", "[".repeat(MAX_DEPTH + 1), "]".repeat(MAX_DEPTH + 1));
        for (text, cause) in [
            ("a: 1\n[b]: 2", Cause::NotAKey),
            ("a: &a\n- *a", Cause::NotAValue),
            ("a: 1\n--- b", Cause::SecondDocument),
            (&deep, Cause::TooLarge),
        ] {
            assert_eq!(tree(text).unwrap_err(), Error { line: 2, cause }, "{text}");
        }
        assert!(matches!(tree("a: 1\nb: [").unwrap_err(), Error { line: 2, cause: Cause::Syntax(_) }));
    }

    #[test]
    fn the_bounds_of_a_tree_do_not_apply_to_a_document() {
        let deep = format!("{}{}", "[".repeat(MAX_DEPTH + 2), "]".repeat(MAX_DEPTH + 2));
        document(&deep).unwrap();
        assert!(document(&format!("{deep}\n---\na: 1")).unwrap_err().ends_with(SECOND_DOCUMENT));
    }
}
