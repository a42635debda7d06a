//! A scenario file, read. `docs/testing/chaos.md` describes the format.

pub(crate) mod expectation;
pub(crate) mod host;
pub(crate) mod load;
pub(crate) mod operator;
mod path;
pub(crate) mod step;
pub(crate) mod target;
pub(crate) mod task;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod topology;

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use self::expectation::Expectation;
use self::load::Load;
use self::operator::OperatorSpec;
use self::step::Step;
use self::task::Task;
use self::topology::Topology;
use crate::yaml::{self, Checked, Node, Typed};

const MAX_FILE_BYTES: u64 = 16 << 20;
const MAX_LOADS: usize = 16;
const DEFAULT_SETTLE: Duration = Duration::from_secs(60);
const KEYS: [&str; 17] = [
    "name",
    "description",
    "seed",
    "topology",
    "images",
    "namespaces",
    "manifests",
    "directory",
    "setup",
    "operator",
    "load",
    "steps",
    "faults",
    "expect",
    "allowQuorumLoss",
    "settleTimeout",
    "continueOnFailure",
];

/// A value and the line that it was read from.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct At<T> {
    pub(crate) line: usize,
    pub(crate) value: T,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Scenario {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) seed: u64,
    /// None for a scenario that runs against an existing cluster, or with a local operator.
    pub(crate) topology: Option<At<Topology>>,
    pub(crate) images: Vec<At<String>>,
    /// The first is the default of manifests, Service names and API writes.
    pub(crate) namespaces: Vec<At<String>>,
    pub(crate) manifests: Vec<At<String>>,
    /// The base of relative paths, itself relative to the file.
    pub(crate) directory: Option<At<String>>,
    /// After the manifests, and before the operator is awaited.
    pub(crate) setup: Vec<Task>,
    pub(crate) operator: Option<OperatorSpec>,
    pub(crate) load: Vec<Load>,
    /// Under `steps` or `faults`.
    pub(crate) faults: Vec<Step>,
    pub(crate) expect: Vec<At<Expectation>>,
    pub(crate) allow_quorum_loss: bool,
    /// How long the application may take to become healthy: at the start, and after each fault.
    pub(crate) settle_timeout: Duration,
    /// Inject the remaining faults even though the run has failed.
    pub(crate) continue_on_failure: bool,
}

impl Scenario {
    /// In the order in which they run.
    pub(crate) fn tasks(&self) -> Vec<&Task> {
        self.setup.iter().chain(step::tasks(&self.faults)).collect()
    }

    pub(crate) fn namespace_names(&self) -> Vec<&str> {
        let named: Vec<&str> = self.namespaces.iter().map(|name| name.value.as_str()).collect();
        if named.is_empty() { vec!["default"] } else { named }
    }

    pub(crate) fn namespace(&self) -> &str {
        self.namespace_names()[0]
    }
}

/// `default_name` serves where the file has none.
pub(crate) fn read(text: &str, default_name: &str) -> Checked<Scenario> {
    read_fields(text, default_name, true).map_err(|mut problem| {
        // Text copied from a web page has them, and no editor shows them.
        let follows_key = |line: &str| {
            line.split_once(":\u{a0}")
                .is_some_and(|(key, _)| key.trim_start_matches([' ', '-']).chars().all(char::is_alphanumeric))
        };
        let after_key = text.lines().take(problem.line).position(follows_key);
        if let Some(index) = after_key.filter(|_| problem.message.starts_with("invalid YAML")) {
            problem.line = index + 1;
            "a non-breaking space follows the key; replace it with a plain one".clone_into(&mut problem.message);
        } else if let Some(index) = text.lines().take(problem.line).position(|line| line.contains('\u{a0}')) {
            let hint = format!(" (line {} has a non-breaking space; replace it with a plain one)", index + 1);
            problem.message.push_str(&hint);
        }
        problem
    })
}

/// For a topology that is only built. The file needs no steps, and those that it has are dropped.
pub(crate) fn read_without_steps(text: &str) -> Checked<Scenario> {
    Ok(Scenario { setup: Vec::new(), operator: None, ..read_fields(text, "", false)? })
}

fn read_fields(text: &str, default_name: &str, has_steps: bool) -> Checked<Scenario> {
    let root = yaml::parse(text)?;
    let fields = root.fields("a scenario", &KEYS)?;
    let string = |node: &Node| node.text().map(|text| text.trim().to_owned());
    let path = |node: &Node| Ok(At { line: node.line, value: path::read(node)? });
    let topology = fields.entry("topology").map(|at| Ok(At { line: at.line, value: topology::read(&at.value)? }));

    let steps = match (fields.get("steps"), fields.entry("faults")) {
        (Some(_), Some(faults)) => {
            return yaml::refuse(faults.line, "`steps` and `faults` are two names of one list; merge them");
        }
        (Some(steps), None) => Ok(steps),
        (None, None) if fields.get("operator").is_some() => fields.need("steps", "[apply: database.yaml]"),
        (None, _) => fields.need("faults", "[{kill: leader, for: 5s}]"),
    };

    let scenario = Scenario {
        name: fields.or("name", default_name.to_owned(), string)?,
        description: fields.or("description", String::new(), string)?,
        seed: fields.or("seed", 1, |node| node.number(0..=usize::MAX))? as u64,
        topology: topology.transpose()?,
        images: fields.each("images", path)?,
        namespaces: fields.each("namespaces", |node| Ok(At { line: node.line, value: node.name(63)? }))?,
        manifests: fields.each("manifests", path)?,
        directory: fields.get("directory").map(path).transpose()?,
        setup: fields.each("setup", step::read_setup)?,
        operator: fields.entry("operator").map(operator::read).transpose()?,
        load: fields.each("load", load::read)?,
        faults: if has_steps { step::read_all(steps?)? } else { Vec::new() },
        expect: fields.each("expect", |node| Ok(At { line: node.line, value: expectation::read(node)? }))?,
        allow_quorum_loss: fields.or("allowQuorumLoss", false, Node::boolean)?,
        settle_timeout: fields.or("settleTimeout", DEFAULT_SETTLE, Node::duration)?,
        continue_on_failure: fields.or("continueOnFailure", false, Node::boolean)?,
    };
    if let Some(extra) = scenario.load.get(MAX_LOADS) {
        return yaml::refuse(extra.line, format!("more than {MAX_LOADS} loads; remove some"));
    }
    let is_too_rare = |load: &&Load| load.rate < 1.0 && load.interval() + load.timeout >= scenario.settle_timeout;
    if let Some(load) = scenario.load.iter().find(is_too_rare) {
        let message = "at this rate no request may be answered within `settleTimeout`; raise one of them";
        return yaml::refuse(load.line, message);
    }
    Ok(scenario)
}

/// The text of a file in UTF-8, or in the UTF-16 that PowerShell writes, without a byte order mark.
pub(crate) fn read_text(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "{} is larger than {MAX_FILE_BYTES} bytes; split it", path.display());
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
            .with_context(|| format!("{} is not valid UTF-16; save it as UTF-8", path.display()))
    };
    match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        all => match std::str::from_utf8(all) {
            Ok(text) => Ok(text.trim_start_matches('\u{feff}').to_owned()),
            Err(error) => {
                let line = all[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
                bail!("{}:{line}: the text is not UTF-8; save the file as UTF-8", path.display())
            }
        },
    }
}
