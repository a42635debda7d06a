//! A run's result as text, JSON, JUnit XML and HTML.

mod chart;
mod html;
#[cfg(test)]
mod tests;
mod timeline;

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use serde::Serialize;

use crate::recording::Recording;
use crate::run::Outcome;
use crate::spec::Scenario;
use crate::verdict::failover::{self, Failover};
use crate::verdict::{self, Verdict};

/// Rises when a field of the JSON report changes its meaning or goes away.
const FORMAT_VERSION: u32 = 1;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    format_version: u32,
    name: String,
    description: String,
    seed: u64,
    started: String,
    /// Repeats the run.
    command: String,
    passed: bool,
    verdicts: Vec<Verdict>,
    failovers: Vec<Failover>,
    #[serde(flatten)]
    recording: Recording,
}

/// Refuses a report that could not be written at the end of the run.
pub(crate) fn check_path(path: &Path) -> Result<()> {
    renderer(path)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let is_writable =
        folder.is_dir() && !path.is_dir() && nix::unistd::access(folder, nix::unistd::AccessFlags::W_OK).is_ok();
    ensure!(
        is_writable,
        "cannot write the report {}; choose a file in a directory that exists and is writable",
        path.display()
    );
    Ok(())
}

fn renderer(path: &Path) -> Result<fn(&Report) -> String> {
    Ok(match path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase().as_str() {
        "html" | "htm" => html::render,
        "xml" => Report::junit,
        "json" => |report| serde_json::to_string(report).unwrap_or_default() + "\n",
        _ => bail!("unknown format of the report {}; end its name with .html, .xml or .json", path.display()),
    })
}

/// The command line for a shell, with the seed if it had none. A copied command asks before it touches a cluster.
pub(crate) fn repeat_command(words: impl Iterator<Item = String>, seed: Option<u64>) -> String {
    let quote = |word: String| {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+,=:@".contains(letter);
        if !word.is_empty() && word.chars().all(is_plain) { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
    };
    let words = ["quorate-chaos".to_owned()].into_iter().chain(words.skip(1).filter(|word| word != "--yes"));
    words.chain(seed.map(|seed| format!("--seed={seed}"))).map(quote).collect::<Vec<_>>().join(" ")
}

impl Report {
    pub(crate) fn new(scenario: &Scenario, outcome: Outcome, command: String, started: Timestamp) -> Self {
        let failovers = failover::measure(&outcome.recording);
        let mut verdicts = verdict::judge(&scenario.expect, &outcome.recording, &failovers, &outcome.errors);
        verdicts.extend(outcome.verdicts);
        Self {
            format_version: FORMAT_VERSION,
            name: scenario.name.clone(),
            description: scenario.description.clone(),
            seed: scenario.seed,
            started: format!("{started:.0}"),
            command,
            passed: verdicts.iter().all(|verdict| verdict.passed),
            verdicts,
            failovers,
            recording: outcome.recording,
        }
    }

    pub(crate) fn failures(&self) -> usize {
        self.verdicts.iter().filter(|verdict| verdict.has_failed()).count()
    }

    /// The failovers in which a request failed.
    fn outages(&self) -> impl Iterator<Item = &Failover> {
        self.failovers.iter().filter(|failover| failover.last_failure.is_some())
    }

    pub(crate) fn summary(&self) -> String {
        let line = |Verdict { title, detail, passed, skipped, .. }: &Verdict| match skipped {
            Some(why) => format!("{}  {title}: {detail}\n", why.words().to_uppercase()),
            None => format!("{}  {title}: {detail}\n", if *passed { "PASS" } else { "FAIL" }),
        };
        format!("\n{}repeat: {}", self.verdicts.iter().map(line).collect::<String>(), self.command)
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        std::fs::write(path, renderer(path)?(self)).with_context(|| format!("cannot write {}", path.display()))
    }

    fn junit(&self) -> String {
        let name = escape(&self.name);
        let counts = format!(
            r#"tests="{}" failures="{}" errors="0" skipped="{}" time="{:.3}""#,
            self.verdicts.len(),
            self.failures(),
            self.verdicts.iter().filter(|verdict| verdict.skipped.is_some()).count(),
            self.recording.duration
        );
        let mut lines = vec![
            r#"<?xml version="1.0" encoding="UTF-8"?>"#.to_owned(),
            format!("<testsuites {counts}>"),
            format!(r#"<testsuite name="{name}" {counts} timestamp="{}">"#, self.started.trim_end_matches('Z')),
            format!(r#"<properties><property name="command" value="{}"/></properties>"#, escape(&self.command)),
        ];
        for verdict in &self.verdicts {
            let detail = escape(&verdict.detail);
            let body = match verdict.skipped {
                Some(why) => format!(r#"<skipped message="{}: {detail}"/>"#, why.words()),
                None if verdict.passed => format!("<system-out>{detail}</system-out>"),
                None => format!(r#"<failure message="{detail}">{detail}</failure>"#),
            };
            lines.push(format!(r#"<testcase classname="{name}" name="{}">{body}</testcase>"#, escape(&verdict.title)));
        }
        lines.join("\n") + "\n</testsuite>\n</testsuites>\n"
    }
}

/// Text for an element or a quoted attribute of HTML or XML. XML cannot hold most control characters at all.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        match letter {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            '\n' | '\t' => escaped.push(letter),
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => escaped.push(char::REPLACEMENT_CHARACTER),
            _ => escaped.push(letter),
        }
    }
    escaped
}
