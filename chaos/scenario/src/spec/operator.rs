//! The operator under test, and the API faults that it alone sees.

use std::fmt;
use std::time::Duration;

use super::task::read_command;
use crate::yaml::{Checked, Entry, Node, Typed};

const DEFAULT_QUIET_PERIOD: Duration = Duration::from_secs(1);
const MIN_QUIET_PERIOD: Duration = Duration::from_millis(100);
const MAX_QUIET_PERIOD: Duration = Duration::from_secs(600);
const MAX_WRITES: usize = 100_000;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OperatorSpec {
    pub(crate) line: usize,
    /// None for an operator that runs in pods.
    pub(crate) command: Option<Vec<String>>,
    pub(crate) env: Vec<(String, String)>,
    /// `NAME` or `NAMESPACE/NAME`. Without it, a local operator is an administrator.
    pub(crate) service_account: Option<String>,
    pub(crate) webhook_port: Option<u16>,
    /// The operator has settled once it has been idle for this long.
    pub(crate) quiet_period: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ApiFaultKind {
    Relist,
    StaleReads,
    KillOperator,
    LoseReply,
    StallWatches,
    Conflict,
    Throttle,
    BreakWatches,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ApiFault {
    pub(crate) line: usize,
    pub(crate) kind: ApiFaultKind,
    /// Counted from 1 among the operator's successful writes. Without it, the fault begins at once.
    pub(crate) at_write: Option<usize>,
    /// Only writes to this resource count.
    pub(crate) to: Option<String>,
    /// Only this resource's watches and lists are affected.
    pub(crate) watches: Option<String>,
    /// The longest that events are withheld.
    pub(crate) limit: Option<Duration>,
}

impl ApiFaultKind {
    pub(crate) const ALL: [Self; 8] = [
        Self::Relist,
        Self::StaleReads,
        Self::KillOperator,
        Self::LoseReply,
        Self::StallWatches,
        Self::Conflict,
        Self::Throttle,
        Self::BreakWatches,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Relist => "relist",
            Self::StaleReads => "staleReads",
            Self::KillOperator => "killOperator",
            Self::LoseReply => "loseReply",
            Self::StallWatches => "stallWatches",
            Self::Conflict => "conflict",
            Self::Throttle => "throttle",
            Self::BreakWatches => "breakWatches",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether it withholds events while its steps run.
    pub(crate) fn stalls(self) -> bool {
        matches!(self, Self::StallWatches | Self::Relist)
    }

    pub(crate) fn targets_a_write(self) -> bool {
        matches!(self, Self::KillOperator | Self::LoseReply | Self::Conflict | Self::Throttle)
    }
}

pub(super) fn read(entry: &Entry) -> Checked<OperatorSpec> {
    let keys = ["command", "env", "serviceAccount", "webhookPort", "quietPeriod"];
    let fields = entry.value.fields("the operator", &keys)?;

    if fields.get("serviceAccount").is_none() {
        fields.need("command", "[./manager]`, or for pods `serviceAccount: system/manager")?;
    }
    if let Some(node) = fields.get("env").or(fields.get("webhookPort")).filter(|_| fields.get("command").is_none()) {
        return node.refuse("`env` and `webhookPort` are for a local process; add `command`, or remove them");
    }

    let variable = |entry: &Entry| Ok((entry.key.clone(), entry.value.text()?.to_owned()));
    let port = fields.get("webhookPort").map(|node| node.number(1..=usize::from(u16::MAX))).transpose()?;
    let period = |node: &Node| node.duration_in(MIN_QUIET_PERIOD..=MAX_QUIET_PERIOD);
    Ok(OperatorSpec {
        line: entry.line,
        command: fields.get("command").map(read_command).transpose()?,
        env: fields.or("env", Vec::new(), |node| node.entries()?.iter().map(variable).collect())?,
        service_account: fields.get("serviceAccount").map(read_account).transpose()?,
        webhook_port: port.and_then(|port| u16::try_from(port).ok()),
        quiet_period: fields.or("quietPeriod", DEFAULT_QUIET_PERIOD, period)?,
    })
}

fn is_dns_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '-'))
}

fn read_account(node: &Node) -> Checked<String> {
    let text = node.text()?.trim();
    if !text.splitn(2, '/').all(is_dns_name) {
        return node.refuse(format!("invalid ServiceAccount {text:?}; use NAME or NAMESPACE/NAME"));
    }

    Ok(text.to_owned())
}

fn read_resource(node: &Node) -> Checked<String> {
    let text = node.text()?.trim();
    if !is_dns_name(text) {
        return node.refuse(format!("invalid resource {text:?}; use its plural (examples: secrets, jobs.batch)"));
    }

    Ok(text.to_owned())
}

pub(super) fn read_fault(kind: ApiFaultKind, entry: &Entry) -> Checked<ApiFault> {
    let keys: &[&str] = match kind {
        _ if kind.targets_a_write() => &["atWrite", "to"],
        ApiFaultKind::BreakWatches => &["atWrite", "to", "watches"],
        _ => &["atWrite", "to", "watches", "for"],
    };
    let fields = entry.value.fields(kind.name(), keys)?;

    let to = fields.get("to").map(read_resource).transpose()?;
    let at_write = fields.get("atWrite").map(|node| node.number(1..=MAX_WRITES)).transpose()?;
    Ok(ApiFault {
        line: entry.line,
        kind,
        at_write: at_write.or((kind.targets_a_write() || to.is_some()).then_some(1)),
        to,
        watches: fields.get("watches").map(read_resource).transpose()?,
        limit: fields.get("for").map(Node::duration).transpose()?,
    })
}

/// As in a scenario file.
impl fmt::Display for ApiFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = [
            self.at_write.map(|number| format!("atWrite: {number}")),
            self.to.as_ref().map(|resource| format!("to: {resource}")),
            self.watches.as_ref().map(|resource| format!("watches: {resource}")),
            self.limit.map(|limit| format!("for: {limit:?}")),
        ];

        write!(out, "{}: {{{}}}", self.kind.name(), settings.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}
