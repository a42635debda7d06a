//! What earlier runs learned about each request, kept outside the clone: one file per owner and subject.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use ring::digest;

use super::case::{Case, Effect, Script};
use quorate_demo::tools;

/// Seeds that change leave entries behind; a file with more than this many is begun again.
const MAX_ENTRIES: usize = 50_000;

pub(super) struct Cache {
    path: PathBuf,
    entries: BTreeMap<String, String>,
    has_changed: bool,
}

impl Cache {
    /// `owner` names everything beside the requests that the entries depend on.
    pub(super) fn open(owner: &str, subject: &str) -> Result<Self> {
        let path = tools::cache_dir()?.join("differential").join(hash(&[owner.as_bytes()])).join(subject);
        let text = if path.exists() { super::read_text(&path)? } else { String::new() };
        let pairs = text.lines().filter_map(|line| line.split_once('\t'));
        let mut entries: BTreeMap<_, _> = pairs.map(|(key, line)| (key.to_owned(), line.to_owned())).collect();
        if entries.len() > MAX_ENTRIES {
            entries.clear();
        }
        Ok(Self { path, entries, has_changed: false })
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(String::as_str)
    }

    pub(super) fn insert(&mut self, key: &str, line: String) {
        self.entries.insert(key.to_owned(), line);
        self.has_changed = true;
    }

    /// Replaces the file at once, because other runs may be reading it.
    pub(super) fn save(self) -> Result<()> {
        if !self.has_changed {
            return Ok(());
        }
        let folder = self.path.parent().context("a cache file without a folder")?;
        std::fs::create_dir_all(folder)?;
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        for (key, line) in &self.entries {
            file.write_all(format!("{key}\t{line}\n").as_bytes())?;
        }
        file.persist(&self.path)?;
        Ok(())
    }
}

/// A key per case, made of the request and of all writes before it.
pub(super) fn keys(script: &Script) -> Vec<String> {
    let mut state = String::new();
    let key = |case: &Case| {
        let head = format!("{:?}", (case.who, &case.method, &case.path, &case.headers, &case.edits));
        let key = hash(&[state.as_bytes(), head.as_bytes(), &case.body]);
        if case.effect != Effect::None {
            state.clone_from(&key);
        }
        key
    };
    script.cases.iter().map(key).collect()
}

fn hash(parts: &[&[u8]]) -> String {
    let digest = digest::digest(&digest::SHA256, &parts.concat());
    let number = digest.as_ref().iter().take(16).fold(0, |number, byte| number << 8 | u128::from(*byte));
    format!("{number:032x}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_depends_on_earlier_writes_but_not_on_dry_runs() {
        let (write, read) = (Case::post("write", "/a", &json!({})), Case::get("read", "/a"));
        let last = |cases: &[&Case]| keys(&Script::new("", "", cases.iter().copied().cloned().collect())).pop();
        assert_eq!(last(&[&write.clone().dry(), &read]), last(&[&read]));
        assert_ne!(last(&[&write, &read]), last(&[&read]));
    }
}
