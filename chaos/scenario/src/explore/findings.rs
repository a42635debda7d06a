//! Writes each finding as a scenario that reproduces it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde_json::json;

use super::head;
use super::search::Finding;
use crate::input::Input;
use crate::spec::task::Task;

const MAX_FILE_STEM: usize = 120;

pub(super) struct Findings<'a> {
    pub(super) input: &'a Input,
    pub(super) tasks: &'a [&'a Task],
    pub(super) out: &'a Path,
    /// By title.
    pub(super) files: Mutex<BTreeMap<String, PathBuf>>,
}

impl Findings<'_> {
    /// Replaces what this run has written for the same title. Returns the words for the report.
    pub(super) fn write(&self, finding: &Finding) -> Result<String> {
        let file = self.write_file(finding).with_context(|| format!("cannot write to {}", self.out.display()))?;
        let steps = finding.trial.faulted_steps().into_iter();
        let mut faults: Vec<_> =
            steps.filter_map(|step| Some(finding.trial.fault_during(step)?.0.kind.name())).collect();
        faults.dedup();
        let fault = faults.join(" and ");

        Ok(format!("after {fault}, {}; see {}", finding.detail, file.display()))
    }

    fn write_file(&self, finding: &Finding) -> Result<PathBuf> {
        std::fs::create_dir_all(self.out)?;
        let mut lines = vec![format!("description: {}", json!(finding.title))];
        lines.extend(head(self.input, &relative(&self.out.canonicalize()?, &self.input.absolute_folder()?))?);

        let mut files = self.files.lock();
        let (path, mut file) = match files.get(&finding.title) {
            Some(path) => (path.clone(), File::create(path)?),
            None => create(self.out, &finding.title)?,
        };
        file.write_all(finding.trial.render(&lines, self.tasks).0.as_bytes())?;
        files.insert(finding.title.clone(), path.clone());
        Ok(path)
    }
}

/// Takes no name that exists: the user may keep an earlier finding as a regression test.
fn create(out: &Path, title: &str) -> std::io::Result<(PathBuf, File)> {
    let words = title.trim_end_matches(" in default").split(|letter: char| !letter.is_ascii_alphanumeric());
    let mut stem = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    stem.truncate(MAX_FILE_STEM);

    let mut path = out.join(format!("{stem}.yaml"));
    for number in 1.. {
        match File::create_new(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => path = out.join(format!("{stem}-{number}.yaml")),
            created => return Ok((path, created?)),
        }
    }
    Err(ErrorKind::AlreadyExists.into())
}

/// The path of `to` as seen from `from`, so that a finding can be checked in beside its scenario.
fn relative(from: &Path, to: &Path) -> PathBuf {
    let shared = from.iter().zip(to).take_while(|(one, other)| one == other).count();
    let path: PathBuf = from.iter().skip(shared).map(|_| "..".as_ref()).chain(to.iter().skip(shared)).collect();

    if path.as_os_str().is_empty() { ".".into() } else { path }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_get_distinct_files_that_point_back_at_the_scenario() {
        let out = tempfile::tempdir().unwrap();
        let files = ["leaked a/b in default", "leaked a/b-* in default"].map(|it| create(out.path(), it).unwrap().0);
        assert_eq!(files, ["leaked-a-b.yaml", "leaked-a-b-1.yaml"].map(|name| out.path().join(name)));

        let paths = ["/a/b/out", "/a/b", "/a/c"].map(|out| relative(Path::new(out), Path::new("/a/b")));
        assert_eq!(paths, ["..", ".", "../b"].map(PathBuf::from));
    }
}
