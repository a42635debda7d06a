//! A scenario file and the files that it names, read and checked before anything starts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use quorate_lab::programs::on_path;
use serde_json::Value;

use crate::images;
use crate::manifests::{self, Manifest};
use crate::spec::task::Work;
use crate::spec::{self, Scenario};
use crate::yaml::Problem;

pub(crate) struct Input {
    file: PathBuf,
    pub(crate) text: String,
    pub(crate) scenario: Scenario,
}

pub(crate) struct Application {
    pub(crate) manifests: Vec<Manifest>,
    pub(crate) archives: Vec<PathBuf>,
}

impl Input {
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let text = spec::read_text(file)?;
        let scenario = spec::read(&text, &file.file_stem().unwrap_or_default().to_string_lossy())
            .map_err(|problem| anyhow!("{}:{}: {}", file.display(), problem.line, problem.message))?;

        Ok(Self { file: file.to_owned(), text, scenario })
    }

    pub(crate) fn without_steps(file: &Path, text: String) -> Result<Self> {
        let scenario = spec::read_without_steps(&text)
            .map_err(|problem| anyhow!("{}:{}: {}", file.display(), problem.line, problem.message))?;

        Ok(Self { file: file.to_owned(), text, scenario })
    }

    pub(crate) fn place(&self, line: usize) -> String {
        format!("{}:{line}", self.file.display())
    }

    pub(crate) fn locate(&self, problem: Problem) -> anyhow::Error {
        anyhow!("{}: {}", self.place(problem.line), problem.message)
    }

    fn folder(&self) -> PathBuf {
        let own = self.file.parent().unwrap_or(Path::new(""));
        self.scenario.directory.as_ref().map_or_else(|| own.to_owned(), |directory| own.join(&directory.value))
    }

    pub(crate) fn absolute_folder(&self) -> Result<PathBuf> {
        let line = self.scenario.directory.as_ref().map_or(1, |directory| directory.line);
        let folder = self.folder();
        folder
            .join(".")
            .canonicalize()
            .with_context(|| format!("{}: cannot use {}", self.place(line), folder.display()))
    }

    fn existing(&self, line: usize, name: &str) -> Result<PathBuf> {
        let path = self.folder().join(name);
        ensure!(
            path.exists(),
            "{}: there is no file {}; paths are relative to the scenario",
            self.place(line),
            path.display()
        );
        Ok(path)
    }

    fn check_program(&self, line: usize, program: &str) -> Result<()> {
        if program.contains('/') {
            return self.existing(line, program).map(drop);
        }

        ensure!(
            on_path(Path::new(program)).is_some(),
            "{}: {program} is not on the PATH; install it",
            self.place(line)
        );
        Ok(())
    }

    pub(crate) fn application(&self) -> Result<Application> {
        let mut manifests = Vec::new();
        for file in &self.scenario.manifests {
            manifests.extend(manifests::read(&self.existing(file.line, &file.value)?)?);
        }

        let mut archives = Vec::new();
        let mut available = BTreeSet::new();
        for file in &self.scenario.images {
            let path = std::path::absolute(self.folder().join(&file.value))?;
            available.extend(images::names_in(&path).with_context(|| self.place(file.line))?);
            archives.push(path);
        }

        let applied_later = self.check_tasks()?;
        if let Some(topology) = &self.scenario.topology {
            let all = [manifests.clone(), applied_later].concat();
            let mut example = images::check(&all, &available)?;
            for host in topology.value.hosts() {
                example = images::find(&host.image, &available).with_context(|| self.place(host.line))?.or(example);
                let sets_hosts =
                    |it: &Value| it["metadata"]["name"] == "quorate-dns" && it["data"]["hosts"].is_string();
                ensure!(
                    !all.iter().any(|manifest| sets_hosts(&manifest.object)),
                    "{}: a manifest sets `hosts` in the ConfigMap quorate-dns, which would hide this host; remove that key",
                    self.place(host.line)
                );
            }
            archives.extend(example);
        }

        Ok(Application { manifests, archives })
    }

    /// Returns the objects that steps will apply. A file may be missing if an earlier command can have written it.
    fn check_tasks(&self) -> Result<Vec<Manifest>> {
        if let Some(operator) = &self.scenario.operator
            && let Some(words) = &operator.command
            && !self.scenario.setup.iter().any(|task| matches!(task.work, Work::Run(_)))
        {
            self.check_program(operator.line, &words[0])?;
        }

        let mut objects = Vec::new();
        let mut follows_command = false;
        for task in self.scenario.tasks() {
            match &task.work {
                Work::Apply(name) if !follows_command || self.folder().join(name).exists() => {
                    objects.extend(manifests::read(&self.existing(task.line, name)?)?);
                }
                Work::Chart { .. } => self.check_program(task.line, "helm")?,
                Work::Run(_) => follows_command = true,
                _ => {}
            }
        }

        Ok(objects)
    }
}
