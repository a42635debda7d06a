//! Steps that do the user's own work: they change objects, run commands and expect states.

use std::fmt;
use std::time::Duration;

use serde_json::Value;

use super::{path, target};
use crate::yaml::{self, Checked, Entry, Fields, Node, Typed};

const MAX_COUNT: usize = 100_000;
/// Helm's own limit.
const MAX_RELEASE_NAME: usize = 53;
/// Each kind of task with the keys that may stand beside it.
pub(super) const KINDS: [(&str, &[&str]); 6] = [
    ("apply", &["namespace", "timeout"]),
    ("patch", &["with", "namespace", "labels", "timeout"]),
    ("delete", &["namespace", "labels", "timeout"]),
    ("chart", &["release", "values", "namespace", "timeout"]),
    ("run", &["timeout"]),
    ("expect", &["count", "has", "deletedAtMost", "namespace", "labels", "timeout"]),
];

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Task {
    pub(crate) line: usize,
    /// The step in YAML, on one line.
    pub(crate) source: String,
    pub(crate) work: Work,
    /// By default the scenario's first.
    pub(crate) namespace: Option<String>,
    /// By default `settleTimeout`.
    pub(crate) timeout: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Work {
    Apply(String),
    Patch(Selection, Value),
    Delete(Selection),
    Chart { path: String, release: String, values: Vec<String> },
    Run(Vec<String>),
    Expect(Selection, Expected),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Selection {
    /// As kubectl takes it: a kind, plural or short name, with or without its group.
    pub(crate) kind: String,
    /// A name, or a prefix followed by `*`.
    pub(crate) name: String,
    pub(crate) labels: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Expected {
    /// By default at least one.
    pub(crate) count: Option<usize>,
    pub(crate) has: Option<Value>,
    /// How often the operator may have deleted the selected objects.
    pub(crate) deleted_at_most: Option<usize>,
}

pub(super) fn read(node: &Node, entry: &Entry, fields: Fields<'_>) -> Checked<Task> {
    let value = &entry.value;
    let work = match entry.key.as_str() {
        "apply" => Work::Apply(path::read(value)?),
        "patch" => Work::Patch(read_selection(value, fields)?, read_object(fields.need("with", "{spec: {size: 2}}")?)?),
        "delete" => Work::Delete(read_selection(value, fields)?),
        "chart" => Work::Chart {
            path: path::read(value)?,
            release: fields.need("release", "shop")?.name(MAX_RELEASE_NAME)?,
            values: fields.each("values", path::read)?,
        },
        "run" => Work::Run(read_command(value)?),
        _ => Work::Expect(read_selection(value, fields)?, read_expected(fields)?),
    };

    Ok(Task {
        line: entry.line,
        source: yaml::flow(node),
        work,
        namespace: fields.get("namespace").map(|node| node.name(63)).transpose()?,
        timeout: fields.get("timeout").map(Node::duration).transpose()?,
    })
}

/// A list is a program with its arguments; a text is for the shell.
pub(super) fn read_command(node: &Node) -> Checked<Vec<String>> {
    if node.texts()?.first().is_none_or(|program| program.trim().is_empty()) {
        return node.refuse("the command is empty; write one, as in `[./program, --flag]`");
    }
    if node.is_scalar() {
        return Ok(["sh", "-ec", node.text()?].map(str::to_owned).into());
    }

    path::read_flags(node)
}

fn read_selection(node: &Node, fields: Fields<'_>) -> Checked<Selection> {
    let text = node.text()?.trim();
    let (kind, name) = text.split_once('/').unwrap_or((text, "*"));

    let is_kind = kind.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-".contains(letter));
    let prefix = name.strip_suffix('*').unwrap_or(name);
    let is_name = !prefix.contains(|letter: char| letter.is_whitespace() || "*/=,".contains(letter));
    if kind.is_empty() || name.is_empty() || !is_kind || !is_name {
        return node.refuse(format!("invalid objects {text:?}; use KIND, KIND/NAME or KIND/PREFIX*, and `labels`"));
    }

    let labels = fields.or("labels", String::new(), |node| Ok(target::selector(node, node.text()?)?.to_string()))?;
    Ok(Selection { kind: kind.to_ascii_lowercase(), name: name.to_owned(), labels })
}

fn read_object(node: &Node) -> Checked<Value> {
    if node.entries()?.is_empty() {
        return node.refuse("no field is named; write them as in the object, as in `{spec: {size: 2}}`");
    }

    Ok(yaml::json(node))
}

fn read_expected(fields: Fields<'_>) -> Checked<Expected> {
    let number = |key| fields.get(key).map(|node| node.number(0..=MAX_COUNT)).transpose();
    let count = number("count")?;

    if let Some(node) = fields.get("has").filter(|_| count == Some(0)) {
        return node.refuse("with `count: 0` there is no object to check; remove `has`");
    }
    if let Some(node) = fields.get("deletedAtMost").and(fields.get("labels")) {
        return node.refuse("`deletedAtMost` counts by name; remove `labels`");
    }

    let has = fields.get("has").map(read_object).transpose()?;
    Ok(Expected { count, has, deleted_at_most: number("deletedAtMost")? })
}

impl Task {
    pub(crate) fn is_expectation(&self) -> bool {
        matches!(self.work, Work::Expect(..))
    }
}

impl fmt::Display for Task {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.source.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(&self.source))
    }
}
