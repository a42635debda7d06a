//! What must hold for a run to pass.

use std::fmt;
use std::time::Duration;

use quorate_api::selector::LabelSelector;

use super::target;
use crate::yaml::{Checked, Node, Typed, decimal, percent};

const KINDS: [&str; 6] =
    ["noAcknowledgedWriteLost", "oneLeaderPerTerm", "recovery", "errorRate", "latency", "readyReplicas"];
const MAX_REPLICAS: usize = 100_000;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Expectation {
    NoAcknowledgedWriteLost,
    OneLeaderPerTerm,
    Recovery { load: String, within: Duration },
    ErrorRate { load: String, at_most: f64 },
    Latency { load: String, percentile: f64, at_most: Duration },
    ReadyReplicas { pods: LabelSelector, at_least: usize, always: bool },
}

impl Expectation {
    pub(crate) fn load(&self) -> Option<&str> {
        match self {
            Self::Recovery { load, .. } | Self::ErrorRate { load, .. } | Self::Latency { load, .. } => Some(load),
            _ => None,
        }
    }
}

pub(super) fn read(node: &Node) -> Checked<Expectation> {
    if node.is_scalar() {
        return match node.text()? {
            "noAcknowledgedWriteLost" => Ok(Expectation::NoAcknowledgedWriteLost),
            "oneLeaderPerTerm" => Ok(Expectation::OneLeaderPerTerm),
            kind if KINDS.contains(&kind) => node.refuse(format!("{kind} needs settings; write `- {kind}: {{...}}`")),
            other => node.refuse(format!("unknown expectation {other:?}; use one of: {}", KINDS.join(", "))),
        };
    }
    let entry = node.kind("expectation", &KINDS, &[])?;
    let kind = entry.key.as_str();
    if let Some(stray) = node.entries()?.iter().find(|other| other.key != kind) {
        return stray.value.refuse(format!("{:?} stands beside {kind}; indent it below", stray.key));
    }
    let keys: &[&str] = match kind {
        "recovery" => &["load", "within"],
        "errorRate" => &["load", "atMost"],
        "latency" => &["load", "percentile", "atMost"],
        "readyReplicas" => &["pods", "atLeast", "when"],
        _ => return node.refuse(format!("{kind} has no settings; write `- {kind}`")),
    };
    let fields = entry.value.fields(kind, keys)?;
    let load = || fields.need("load", "web")?.text().map(str::to_owned);
    Ok(match kind {
        "recovery" => Expectation::Recovery { load: load()?, within: fields.need("within", "3s")?.duration()? },
        "errorRate" => Expectation::ErrorRate { load: load()?, at_most: fields.need("atMost", "1%")?.percentage()? },
        "latency" => Expectation::Latency {
            load: load()?,
            percentile: fields.or("percentile", 99.0, read_percentile)?,
            at_most: fields.need("atMost", "200ms")?.duration()?,
        },
        _ => {
            let pods = fields.need("pods", "app=web")?;
            Expectation::ReadyReplicas {
                pods: target::selector(pods, pods.text()?)?,
                at_least: fields.need("atLeast", "2")?.number(1..=MAX_REPLICAS)?,
                always: fields.or("when", true, |node| match node.text()? {
                    "always" => Ok(true),
                    "end" => Ok(false),
                    other => node.refuse(format!("invalid value {other:?}; use always or end")),
                })?,
            }
        }
    })
}

/// A value below 1 may be meant as a share, as in Prometheus, so it needs a `p` or `%`.
fn read_percentile(node: &Node) -> Checked<f64> {
    let text = node.text()?.trim();
    let marked = text.strip_prefix(['p', 'P']).or(text.strip_suffix('%'));
    match decimal(marked.unwrap_or(text)) {
        Some(rank) if rank > 0.0 && rank <= 100.0 && (rank >= 1.0 || marked.is_some()) => Ok(rank),
        _ => node.refuse(format!("invalid percentile {text:?}; use 1 to 100 (examples: 50, 99, 99.9)")),
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAcknowledgedWriteLost => write!(out, "no acknowledged write is lost"),
            Self::OneLeaderPerTerm => write!(out, "no term has two leaders"),
            Self::Recovery { load, within } => write!(out, "{load}: requests are good again within {within:?}"),
            Self::ErrorRate { load, at_most } => {
                write!(out, "{load}: at most {} of requests fail", percent(*at_most, 2))
            }
            Self::Latency { load, percentile, at_most } => {
                write!(out, "{load}: p{percentile} latency is at most {at_most:?}")
            }
            Self::ReadyReplicas { pods, at_least, always } => {
                write!(out, "{pods}: at least {at_least} ready {}", if *always { "at all times" } else { "at the end" })
            }
        }
    }
}
