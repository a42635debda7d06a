//! What an exploration tests. Its trials count for a later run only if all of this is the same.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use quorate_api::config_file::Content;
use quorate_lab::programs::on_path;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::input::Input;
use crate::spec::task::Work;
use crate::yaml::{self, Node, Typed};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Subject {
    /// The program's version, and the flags that decide what a finding is.
    settings: String,
    parts: Vec<Part>,
}

/// A setting or step of the scenario, or a file that it names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Part {
    line: usize,
    name: String,
    digest: String,
}

impl Subject {
    pub(super) fn of(input: &Input, settings: String) -> Result<Self> {
        let root = yaml::parse(&input.text).map_err(|problem| input.locate(problem))?;
        let text = |name: String, node: &Node| Part {
            line: node.line,
            name,
            digest: hex::encode(Sha256::digest(yaml::flow(node))),
        };

        let mut parts = Vec::new();
        for entry in root.entries().map_err(|problem| input.locate(problem))? {
            match (entry.key.as_str(), &entry.value.content) {
                ("name" | "description" | "directory", _) => {}
                ("steps" | "faults", Content::List(steps)) => {
                    parts.extend(steps.iter().zip(1..).map(|(step, number)| text(format!("step {number}"), step)));
                }
                (key, _) => parts.push(Part { line: entry.line, ..text(format!("`{key}`"), &entry.value) }),
            }
        }

        for (line, name, path) in files(input)? {
            let mut digest = Sha256::new();
            hash(&path, &mut digest).with_context(|| format!("{}: cannot read {name}", input.place(line)))?;
            parts.push(Part { line, name, digest: hex::encode(digest.finalize()) });
        }
        Ok(Self { settings, parts })
    }

    /// Fails with the line of the first difference.
    pub(super) fn check_continues(&self, earlier: &Self, input: &Input) -> Result<()> {
        const NEXT: &str = "since the run that --continue would go on with; run without it";
        ensure!(self.settings == earlier.settings, "the settings have changed from `{}` {NEXT}", earlier.settings);

        let is_in =
            |part: &Part, all: &Self| all.parts.iter().any(|it| it.name == part.name && it.digest == part.digest);
        let changed = self.parts.iter().find(|part| !is_in(part, earlier));
        if let Some(part) = changed.or_else(|| earlier.parts.iter().find(|part| !is_in(part, self))) {
            bail!("{}: {} has changed {NEXT}", input.place(part.line), part.name);
        }
        Ok(())
    }
}

/// The line, name and path of each that exists. Those of a command are its words that name a file.
fn files(input: &Input) -> Result<Vec<(usize, String, PathBuf)>> {
    let scenario = &input.scenario;
    let folder = input.absolute_folder()?;
    let mut named: Vec<_> = scenario.manifests.iter().chain(&scenario.images).map(|it| (it.line, &it.value)).collect();
    let mut commands = Vec::new();
    for task in scenario.tasks() {
        match &task.work {
            Work::Apply(path) => named.push((task.line, path)),
            Work::Chart { path, values, .. } => named.extend(values.iter().chain([path]).map(|it| (task.line, it))),
            Work::Run(command) => commands.push((task.line, command)),
            _ => {}
        }
    }

    let mut files: Vec<_> = named.into_iter().map(|(line, name)| (line, name.clone(), folder.join(name))).collect();
    commands.extend(scenario.operator.iter().filter_map(|it| Some((it.line, it.command.as_ref()?))));
    for (line, command) in commands {
        let words = command.iter().flat_map(|word| word.split_whitespace());
        let file = |word: &str| Some(folder.join(word)).filter(|it| it.is_file()).or_else(|| on_path(Path::new(word)));
        files.extend(words.filter_map(|word| Some((line, word.to_owned(), file(word)?))));
    }

    files.retain(|(_, _, path)| path.exists());
    Ok(files)
}

/// Of a directory, only its manifests or its chart count, because findings may be written there.
fn hash(path: &Path, digest: &mut Sha256) -> std::io::Result<()> {
    if !path.is_dir() {
        return std::io::copy(&mut std::fs::File::open(path)?, &mut Hashing(digest)).map(drop);
    }

    let mut entries = std::fs::read_dir(path)?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let is_chart = path.join("Chart.yaml").exists() || path.ends_with("templates");
    for entry in entries {
        let is_manifest =
            entry.path().extension().is_some_and(|it| ["yaml", "yml", "json"].iter().any(|own| it == *own));
        if is_manifest || is_chart && !entry.file_type()?.is_symlink() {
            hash(&entry.path(), digest)?;
        }
    }
    Ok(())
}

struct Hashing<'a>(&'a mut Sha256);

impl std::io::Write for Hashing<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_scenario_or_its_files_is_named_with_its_line() {
        const SCENARIO: &str =
            "operator: {command: [./manager]}\nsteps:\n- apply: a.yaml\n- delete: db/a\n- run: sh check\n";
        for (file, text, expected) in [
            ("s.yaml", format!("# A comment\n{SCENARIO}"), ""),
            ("s.yaml", SCENARIO.replace("db/a", "db/b"), "s.yaml:4: step 2 has changed"),
            ("s.yaml", SCENARIO.replace("- delete: db/a\n", ""), "s.yaml:4: step 2 has changed"),
            ("a.yaml", "new".to_owned(), "s.yaml:3: a.yaml has changed"),
            ("manager", "new".to_owned(), "s.yaml:1: ./manager has changed"),
            ("check", "new".to_owned(), "s.yaml:5: check has changed"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
            let input = || Input::read(&folder.path().join("s.yaml")).unwrap();
            let subject = || Subject::of(&input(), String::new()).unwrap();
            for name in ["s.yaml", "a.yaml", "manager", "check"] {
                write(name, SCENARIO);
            }

            let earlier = subject();
            write(file, &text);
            let message = subject().check_continues(&earlier, &input()).err().map_or_default(|it| it.to_string());
            assert!(message.contains(expected) && message.is_empty() == expected.is_empty(), "{text}: {message}");
        }
    }
}
