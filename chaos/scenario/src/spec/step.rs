//! Faults, and the steps that put them in sequence, in parallel or in a random order.

use std::fmt;
use std::time::Duration;

use quorate_api::quantity::Quantity;
use quorate_lab::partial::PartialFault;

use super::operator::{self, ApiFault, ApiFaultKind};
use super::target::Target;
use super::task::{self, Task};
use crate::yaml::{Checked, Entry, Fields, Node, Typed, percent};

const MAX_PARALLEL: usize = 16;
const MAX_DRAWS: usize = 1000;
const MAX_BUSY_PROCESSES: usize = 64;
const MILLISECOND: Duration = Duration::from_millis(1);
const MAX_DELAY: Duration = Duration::from_secs(10);
/// The evidence of a clock jump is a timestamp in whole seconds.
const MIN_JUMP_SECONDS: i64 = 5;
/// Each kind of step with the keys that may stand beside it.
const KINDS: [(&str, &[&str]); 29] = [
    ("kill", &["for"]),
    ("stop", &["for"]),
    ("pause", &["for"]),
    ("partition", &["from", "ports", "for"]),
    ("cut", &["to", "ports", "for"]),
    ("delay", &["by", "jitter", "to", "ports", "for"]),
    ("loss", &["rate", "to", "ports", "for"]),
    ("slowDisk", &["by", "for"]),
    ("fullDisk", &["for"]),
    ("clockJump", &["by", "for"]),
    ("upgrade", &[]),
    ("moveLeader", &[]),
    ("drain", &["for"]),
    ("isolate", &["for"]),
    ("crash", &["container"]),
    ("stress", &["container", "cpu", "memory", "for"]),
    ("failDns", &["for"]),
    ("stallLog", &["for"]),
    ("dropInbound", &["for"]),
    ("dropOutbound", &["for"]),
    ("dropLarge", &["for"]),
    ("exhaustFiles", &["for"]),
    ("blockRuntime", &["for"]),
    ("hangApply", &["for"]),
    ("hangDisk", &["for"]),
    ("wait", &[]),
    ("sequence", &[]),
    ("parallel", &[]),
    ("random", &["count"]),
];

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    Fault(Box<Fault>),
    Task(Box<Task>),
    ApiFault(Box<ApiFault>, Vec<Step>),
    Wait(Duration),
    Sequence(Vec<Step>),
    Parallel(Vec<Step>),
    Random { line: usize, count: usize, choices: Vec<Step> },
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Fault {
    pub(crate) line: usize,
    /// Its key in the file.
    pub(crate) verb: String,
    pub(crate) action: Action,
    pub(crate) target: Target,
    /// The other end of a network fault; by default every other machine.
    pub(crate) peer: Option<Target>,
    /// Narrows a network fault to packets from or to these.
    pub(crate) ports: Vec<u16>,
    /// By default a pod's first.
    pub(crate) container: Option<String>,
    /// Zero for a fault that has nothing to heal.
    pub(crate) duration: Duration,
    /// Chooses among the target's candidates; set by `plan`.
    pub(crate) seed: u64,
}

impl Fault {
    /// A member's process dies on a machine that lives on. Anything larger loses power.
    pub(crate) fn cuts_power(&self) -> bool {
        let is_member = matches!(self.target, Target::Leader(_) | Target::Follower(_) | Target::Member(_));

        self.action == Action::Kill && !is_member && self.target.selector().is_none()
    }

    /// Delay and loss of `all` have no other side: they apply between any two machines.
    pub(crate) fn impairs_all_links(&self) -> bool {
        matches!((&self.action, &self.target), (Action::Delay { .. } | Action::Loss(_), Target::All))
            && self.peer.is_none()
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Action {
    Kill,
    Stop,
    Pause,
    Partition,
    Cut,
    Delay { by: Duration, jitter: Duration },
    Loss(f64),
    SlowDisk(Duration),
    FullDisk,
    ClockJump { seconds: i64 },
    Upgrade,
    MoveLeader,
    Drain,
    Isolate,
    Crash,
    Stress { cpus: usize, bytes: i64 },
    FailDns,
    Partial(PartialFault),
}

impl Action {
    pub(crate) fn is_network(self) -> bool {
        matches!(self, Self::Partition | Self::Cut | Self::Delay { .. } | Self::Loss(_))
    }
}

/// Every fault in or below `steps`.
pub(crate) fn faults(steps: &[Step]) -> Vec<&Fault> {
    let below = steps.iter().flat_map(|step| match step {
        Step::Fault(fault) => vec![&**fault],
        Step::Wait(_) | Step::Task(_) => Vec::new(),
        Step::ApiFault(_, steps) => faults(steps),
        Step::Sequence(steps) | Step::Parallel(steps) | Step::Random { choices: steps, .. } => faults(steps),
    });
    below.collect()
}

/// Every task in or below `steps`.
pub(super) fn tasks(steps: &[Step]) -> Vec<&Task> {
    let below = steps.iter().flat_map(|step| match step {
        Step::Task(task) => vec![&**task],
        Step::Wait(_) | Step::Fault(_) => Vec::new(),
        Step::ApiFault(_, steps) => tasks(steps),
        Step::Sequence(steps) | Step::Parallel(steps) | Step::Random { choices: steps, .. } => tasks(steps),
    });
    below.collect()
}

pub(super) fn read_setup(node: &Node) -> Checked<Task> {
    match read(node)? {
        Step::Task(task) => Ok(*task),
        _ => node.refuse("`setup` takes only apply, patch, delete, chart, run and expect; move this to `steps`"),
    }
}

pub(super) fn read_all(node: &Node) -> Checked<Vec<Step>> {
    let steps = node.list()?.iter().map(read).collect::<Checked<Vec<_>>>()?;
    if steps.is_empty() {
        node.refuse("the list is empty; add a fault, as in `- {kill: leader, for: 5s}`")
    } else {
        Ok(steps)
    }
}

fn read(node: &Node) -> Checked<Step> {
    let api_faults = ApiFaultKind::ALL.map(|kind| (kind.name(), &["during"][..]));
    let kinds = [&KINDS[..], &task::KINDS, &api_faults].concat();

    let options: Vec<&str> = kinds.iter().flat_map(|(_, options)| options.iter().copied()).collect();
    let entry = node.kind("fault", &kinds.iter().map(|(kind, _)| *kind).collect::<Vec<_>>(), &options)?;
    let own = kinds.iter().filter(|(kind, _)| *kind == entry.key).flat_map(|(_, options)| options.iter().copied());
    let fields = node.fields(&entry.key, &[entry.key.as_str()].into_iter().chain(own).collect::<Vec<_>>())?;

    if let Some(kind) = ApiFaultKind::named(&entry.key) {
        let fault = Box::new(operator::read_fault(kind, entry)?);
        return Ok(Step::ApiFault(fault, read_all(fields.need("during", "[apply: database.yaml]")?)?));
    }

    Ok(match entry.key.as_str() {
        key if task::KINDS.iter().any(|(kind, _)| *kind == key) => {
            Step::Task(Box::new(task::read(node, entry, fields)?))
        }
        "wait" => Step::Wait(entry.value.duration()?),
        "sequence" => Step::Sequence(read_all(&entry.value)?),
        "parallel" if entry.value.list()?.len() > MAX_PARALLEL => {
            return node.refuse(format!("more than {MAX_PARALLEL} steps in parallel; remove some"));
        }
        "parallel" => Step::Parallel(read_all(&entry.value)?),
        "random" => Step::Random {
            line: entry.line,
            count: fields.need("count", "5")?.number(1..=MAX_DRAWS)?,
            choices: read_all(&entry.value)?,
        },
        _ => Step::Fault(Box::new(read_fault(entry, fields)?)),
    })
}

fn read_fault(entry: &Entry, fields: Fields<'_>) -> Checked<Fault> {
    let (target, action) = (Target::read(&entry.value)?, read_action(&entry.key, fields)?);
    let (takes_it, takes) = match action {
        Action::Kill | Action::Stop | Action::Pause => (true, ""),
        _ if action.is_network() => (true, ""),
        Action::Crash | Action::Stress { .. } | Action::FailDns => {
            (target.selector().is_some(), "pod/SELECTOR or pods/SELECTOR")
        }
        Action::MoveLeader => {
            (matches!(target, Target::Follower(None) | Target::Member(Some(_))), "follower or member/NAME")
        }
        Action::Partial(_) => (
            matches!(target, Target::Leader(_) | Target::Follower(_) | Target::Member(_)),
            "leader, follower, member or member/NAME",
        ),
        Action::Drain => (matches!(target, Target::Zone(_) | Target::Node(Some(_))), "zone/NAME or node/NAME"),
        Action::Isolate => (matches!(target, Target::Pods(_)), "pods/SELECTOR"),
        Action::Upgrade | Action::ClockJump { .. } if matches!(target, Target::Host(_)) => {
            (false, "a member, node, zone or cluster")
        }
        _ => (target.selector().is_none(), "a member, node, zone or cluster"),
    };
    if !takes_it {
        return entry.value.refuse(format!("{} cannot target {target}; use {takes}", entry.key));
    }
    let removes_pods = matches!(action, Action::Kill | Action::Stop) && target.selector().is_some();
    let duration = match fields.get("for") {
        Some(node) if removes_pods => return node.refuse("a deleted pod does not come back; remove `for`"),
        None if removes_pods || matches!(action, Action::Upgrade | Action::MoveLeader | Action::Crash) => {
            Duration::ZERO
        }
        _ => fields.need("for", "5s")?.duration()?,
    };
    let peer = fields.get("from").or(fields.get("to")).map(Target::read).transpose()?;
    if let Some(peer) = peer.as_ref().filter(|peer| target.selector().is_some() && peer.selector().is_none()) {
        return entry
            .value
            .refuse(format!("the other side of pods cannot be {peer}; use pods/SELECTOR, or leave it out"));
    }
    let container = fields.get("container").map(|node| node.name(63)).transpose()?;
    let ports = fields.or("ports", Vec::new(), read_ports)?;
    Ok(Fault { line: entry.line, verb: entry.key.clone(), action, target, peer, ports, container, duration, seed: 0 })
}

fn read_action(verb: &str, fields: Fields<'_>) -> Checked<Action> {
    let by = || fields.need("by", "200ms")?.duration_in(MILLISECOND..=MAX_DELAY);
    Ok(match verb {
        "kill" => Action::Kill,
        "stop" => Action::Stop,
        "pause" => Action::Pause,
        "partition" => Action::Partition,
        "cut" => Action::Cut,
        "delay" => {
            let jitter = fields.or("jitter", Duration::ZERO, |node| node.duration_in(Duration::ZERO..=MAX_DELAY))?;
            Action::Delay { by: by()?, jitter }
        }
        "loss" => Action::Loss(fields.need("rate", "10%")?.percentage()?),
        "slowDisk" => Action::SlowDisk(by()?),
        "fullDisk" => Action::FullDisk,
        "clockJump" => {
            let node = fields.need("by", "-30s")?;
            let seconds = node.offset()? / 1_000_000_000;
            if seconds.abs() < MIN_JUMP_SECONDS {
                return node.refuse(format!("a jump this small cannot be confirmed; use at least {MIN_JUMP_SECONDS}s"));
            }
            Action::ClockJump { seconds }
        }
        "upgrade" => Action::Upgrade,
        "moveLeader" => Action::MoveLeader,
        "drain" => Action::Drain,
        "crash" => Action::Crash,
        "failDns" => Action::FailDns,
        "stress" => {
            let bytes = fields.or("memory", 0, read_bytes)?;
            let cpu = if bytes == 0 { Some(fields.need("cpu", "2, or `memory: 256Mi`")?) } else { fields.get("cpu") };
            Action::Stress { cpus: cpu.map_or(Ok(0), |node| node.number(1..=MAX_BUSY_PROCESSES))?, bytes }
        }
        _ => PartialFault::named(verb).map_or(Action::Isolate, Action::Partial),
    })
}

fn read_ports(node: &Node) -> Checked<Vec<u16>> {
    let port = |item: &Node| Ok(u16::try_from(item.number(1..=u16::MAX.into())?).unwrap_or(u16::MAX));

    match node.list()? {
        [] => node.refuse("the list is empty; name a port, as in `ports: [5432]`, or remove the key"),
        items => items.iter().map(port).collect(),
    }
}

fn read_bytes(node: &Node) -> Checked<i64> {
    let text = node.text()?.trim();
    let bytes =
        Quantity::parse(text).ok().map(|amount| amount.value()).filter(|bytes| (1 << 20..=1 << 40).contains(bytes));
    bytes.map_or_else(|| node.refuse(format!("invalid amount {text:?}; use 1Mi to 1Ti (examples: 256Mi, 2G)")), Ok)
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.verb, self.target)?;
        if let Some(peer) = &self.peer {
            write!(out, " {} {peer}", if self.action == Action::Partition { "from" } else { "to" })?;
        }
        match self.action {
            Action::Delay { by, jitter } if !jitter.is_zero() => write!(out, " by {by:?} + up to {jitter:?}")?,
            Action::Delay { by, .. } | Action::SlowDisk(by) => write!(out, " by {by:?}")?,
            Action::Loss(rate) => write!(out, " at {}", percent(rate, 1))?,
            Action::ClockJump { seconds } => write!(out, " by {seconds:+}s")?,
            Action::Stress { cpus, bytes } => write!(out, " with {cpus} busy processes and {} MiB", bytes >> 20)?,
            _ => {}
        }
        if !self.ports.is_empty() {
            write!(out, " on ports {:?}", self.ports)?;
        }
        if let Some(container) = &self.container {
            write!(out, " in {container}")?;
        }
        if self.duration.is_zero() { Ok(()) } else { write!(out, " for {:?}", self.duration) }
    }
}
