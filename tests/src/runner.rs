//! Tests in a row, in one process: those whose name contains the first word of the command line, and not the text of
//! `--skip=TEXT`.
#![expect(clippy::print_stdout, reason = "it reports to a person")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::Result;

/// The exit status of a run that has no test to run. `tests/make/steps.py` then tries the other harnesses.
pub const NO_MATCH: u8 = 3;

/// See the module.
#[derive(Debug)]
pub struct Runner {
    wanted: Option<String>,
    skipped: Option<String>,
    /// What the tests write is below it. Removed at the end, unless `QUORATE_KEEP` is set.
    pub directory: PathBuf,
    passed: usize,
    failed: usize,
}

impl Runner {
    /// `name` is the run's.
    pub fn new(name: &str) -> Self {
        let wanted = std::env::args().skip(1).find(|word| !word.starts_with('-'));
        let directory = std::env::temp_dir().join(format!("quorate-{name}-{}", std::process::id()));
        let skipped = std::env::args().find_map(|word| word.strip_prefix("--skip=").map(str::to_owned));
        Self { wanted, skipped, directory, passed: 0, failed: 0 }
    }

    pub fn wants(&self, name: &str) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| name.contains(wanted))
            && self.skipped.as_ref().is_none_or(|skipped| !name.contains(skipped))
    }

    /// The test is given a directory of its own, which it makes.
    pub fn test(&mut self, name: &str, test: impl FnOnce(&Path) -> Result<()>) {
        if !self.wants(name) {
            return;
        }
        let started = Instant::now();
        let directory = self.directory.join(format!("{}", self.passed + self.failed));
        self.record(name, test(&directory), started);
    }

    /// Counts and reports a test that has just ended, wherever it ran.
    pub fn record(&mut self, name: &str, outcome: Result<()>, started: Instant) {
        match outcome {
            Ok(()) => {
                self.passed += 1;
                println!("test {name} ... ok ({:.2} s)", started.elapsed().as_secs_f64());
            }
            Err(error) => self.fail(name, &error),
        }
    }

    pub fn fail(&mut self, name: &str, error: &anyhow::Error) {
        self.failed += 1;
        println!("test {name} ... FAILED\n{error:#}");
    }

    /// A run in which nothing was tested has shown nothing.
    pub fn conclude(mut self) -> ExitCode {
        if std::env::var_os("QUORATE_KEEP").is_some() {
            println!("kept: {}", self.directory.display());
        } else if self.directory.exists()
            && let Err(error) = std::fs::remove_dir_all(&self.directory)
        {
            self.fail("everything can be removed", &error.into());
        }
        println!("\n{} passed, {} failed", self.passed, self.failed);
        match (self.passed, self.failed) {
            (0, 0) => ExitCode::from(NO_MATCH),
            (_, 0) => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }
}
