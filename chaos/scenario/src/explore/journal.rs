//! The trials that have run and what they found, kept beside the findings so that `--continue` can go on from there.
//!
//! One JSON value a line, appended as the run goes, so a killed run keeps its progress too.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::subject::Subject;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Entry {
    /// The first line.
    Subject(Subject),
    /// A trial whose candidates have all been checked.
    Trial {
        name: String,
        took_effect: bool,
    },
    /// A later one of the same title replaces it.
    Finding {
        title: String,
        detail: String,
    },
    Note(String),
}

/// The entries of this run and those before it.
#[derive(Debug, Default, Clone)]
pub(super) struct Results {
    /// By name: whether the fault took effect.
    pub(super) trials: BTreeMap<String, bool>,
    /// The detail of each title.
    pub(super) findings: BTreeMap<String, String>,
    pub(super) notes: Vec<String>,
}

impl Results {
    fn add(&mut self, entry: Entry) {
        match entry {
            Entry::Trial { name, took_effect } => drop(self.trials.insert(name, took_effect)),
            Entry::Finding { title, detail } => drop(self.findings.insert(title, detail)),
            Entry::Note(note) if !self.notes.contains(&note) => self.notes.push(note),
            Entry::Note(_) | Entry::Subject(_) => {}
        }
    }
}

pub(super) struct Journal {
    path: PathBuf,
    state: Mutex<(File, Results)>,
}

impl Journal {
    /// The entries of an earlier run; none if there was none. A kill can have torn the last line.
    pub(super) fn read(path: &Path) -> Result<Vec<Entry>> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };

        let lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
        let parse = |(line, number)| {
            let damaged =
                || format!("{}:{number}: not the progress of `explore`; run without --continue", path.display());
            serde_json::from_slice(line).with_context(damaged)
        };
        lines.zip(1..).map(parse).collect()
    }

    /// Replaces the file by one with these entries.
    pub(super) fn create(path: &Path, entries: Vec<Entry>) -> Result<Self> {
        let unwritable = || format!("cannot write {}", path.display());
        let new = path.with_extension("new");
        std::fs::create_dir_all(path.parent().unwrap_or(path)).with_context(unwritable)?;

        let file = File::create(&new).with_context(unwritable)?;
        let journal = Self { path: path.to_owned(), state: Mutex::new((file, Results::default())) };
        entries.into_iter().try_for_each(|entry| journal.add(entry))?;
        std::fs::rename(new, path).with_context(unwritable)?;
        Ok(journal)
    }

    pub(super) fn add(&self, entry: Entry) -> Result<()> {
        let line = serde_json::to_string(&entry)? + "\n";
        let (file, results) = &mut *self.state.lock();

        results.add(entry);
        file.write_all(line.as_bytes()).with_context(|| format!("cannot write {}", self.path.display()))
    }

    pub(super) fn results(&self) -> Results {
        self.state.lock().1.clone()
    }

    /// Once nothing is left to continue. Its folder goes too, unless it holds findings.
    pub(super) fn remove(&self) {
        let _removed = std::fs::remove_file(&self.path);
        let _has_findings = self.path.parent().map(std::fs::remove_dir);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_is_read_back_without_a_torn_last_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("findings/progress.jsonl");
        assert_eq!(Journal::read(&path).unwrap(), []);

        let finding = |detail: &str| Entry::Finding { title: "leak".to_owned(), detail: detail.to_owned() };
        let journal = Journal::create(&path, vec![finding("long")]).unwrap();
        journal.add(finding("shrunk")).unwrap();
        journal.state.lock().0.write_all(b"{\"tri").unwrap();

        let entries = Journal::read(&path).unwrap();
        assert_eq!(entries, [finding("long"), finding("shrunk")]);
        let journal = Journal::create(&path, entries).unwrap();
        assert_eq!(journal.results().findings, [("leak".to_owned(), "shrunk".to_owned())].into());

        journal.remove();
        assert!(!path.parent().unwrap().exists());
    }
}
