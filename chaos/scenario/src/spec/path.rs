//! `~` and `~USER` at the start of a path, which no shell expands inside a file.

use std::path::{Path, PathBuf};

use quorate_env::home::{self, Home, UnknownHome};

use crate::yaml::{Checked, Node, Typed};

/// Other text stays as it is.
pub(super) fn read(node: &Node) -> Checked<String> {
    expand(node.text()?.trim()).or_else(|message| node.refuse(message))
}

/// Flags of members or nodes: a value is a word of its own, or follows `=`.
pub(super) fn read_flags(node: &Node) -> Checked<Vec<String>> {
    let flag = |node: &Node| {
        let word = node.text()?;
        let (name, value) = word.split_at(word.find('=').filter(|_| word.starts_with('-')).map_or(0, |at| at + 1));
        let value = if value.starts_with("~/") { expand(value) } else { Ok(value.to_owned()) };
        value.map(|value| format!("{name}{value}")).or_else(|message| node.refuse(message))
    };
    node.list()?.iter().map(flag).collect()
}

/// A topology needs root, and under sudo `~` is still meant as the user's own.
fn expand(text: &str) -> Result<String, String> {
    as_text(text, home::expand(Path::new(text), Home::SudoUser))
}

pub(super) fn as_text(original: &str, expanded: Result<PathBuf, UnknownHome>) -> Result<String, String> {
    match expanded {
        Ok(path) => Ok(path.display().to_string()),
        Err(UnknownHome) => Err(format!("cannot expand {original:?}: $HOME is not set; write the whole path")),
    }
}
