//! `~` and `~USER` at the start of a path, which no shell expands inside a file.

use std::path::PathBuf;

use nix::unistd::User;

use crate::yaml::{Checked, Node, Typed};

/// Other text stays as it is.
pub(super) fn read(node: &Node) -> Checked<String> {
    expand(node.text()?.trim(), home).or_else(|message| node.refuse(message))
}

/// Flags of members or nodes: a value is a word of its own, or follows `=`.
pub(super) fn read_flags(node: &Node) -> Checked<Vec<String>> {
    let flag = |node: &Node| {
        let word = node.text()?;
        let (name, value) = word.split_at(word.find('=').filter(|_| word.starts_with('-')).map_or(0, |at| at + 1));
        let value = if value.starts_with("~/") { expand(value, home) } else { Ok(value.to_owned()) };
        value.map(|value| format!("{name}{value}")).or_else(|message| node.refuse(message))
    };
    node.list()?.iter().map(flag).collect()
}

pub(super) fn expand(text: &str, home: impl Fn(&str) -> Option<PathBuf>) -> Result<String, String> {
    let Some(rest) = text.strip_prefix('~') else { return Ok(text.to_owned()) };
    let (user, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    match home(user) {
        Some(home) => Ok(format!("{}{path}", home.display())),
        None if user.is_empty() => Err(format!("cannot expand {text:?}: $HOME is not set; write the whole path")),
        // As in a shell, this is the name of a file.
        None => Ok(text.to_owned()),
    }
}

/// A topology needs root, and under sudo `~` is still meant as the user's own.
fn home(user: &str) -> Option<PathBuf> {
    let of = |name: &str| Some(User::from_name(name).ok()??.dir);
    if !user.is_empty() {
        return of(user);
    }
    let caller = std::env::var("SUDO_USER").ok().filter(|_| nix::unistd::geteuid().is_root());
    caller.and_then(|name| of(&name)).or_else(std::env::home_dir)
}
