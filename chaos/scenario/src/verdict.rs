//! From a recording to verdicts: one for each expectation, and one for each fault.

pub(crate) mod early;
pub(crate) mod failover;
#[cfg(test)]
pub(crate) mod tests;

use std::time::Duration;

use serde::Serialize;

use self::failover::Failover;
use crate::recording::{Leadership, Recording, Request, Writes};
use crate::spec::At;
use crate::spec::expectation::Expectation;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Kind {
    Run,
    Expectation,
    Fault,
}

/// Why a check has neither passed nor failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Skipped {
    CutShort,
    NotInjected,
    Incomplete,
}

impl Skipped {
    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::CutShort => "cut short",
            Self::NotInjected => "not injected",
            Self::Incomplete => "incomplete",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Verdict {
    pub(crate) kind: Kind,
    pub(crate) title: String,
    /// In the scenario file.
    pub(crate) line: Option<usize>,
    pub(crate) passed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) skipped: Option<Skipped>,
    /// What was measured; for a failure, the first counterexample.
    pub(crate) detail: String,
    /// The time of the counterexample.
    pub(crate) at: Option<f64>,
}

impl Verdict {
    pub(crate) fn new(kind: Kind, title: String, passed: bool, detail: String) -> Self {
        Self { kind, title, line: None, passed, skipped: None, detail, at: None }
    }

    pub(crate) fn skip(self, why: Skipped) -> Self {
        Self { passed: false, skipped: Some(why), ..self }
    }

    pub(crate) fn has_failed(&self) -> bool {
        !self.passed && self.skipped.is_none()
    }
}

struct Counterexample(Option<f64>, String);

/// What was measured, if the expectation held.
type Finding = Result<String, Counterexample>;

/// An expectation does not hold by default.
fn vacuous(what: &str) -> Finding {
    Err(Counterexample(None, format!("not checked: {what}")))
}

pub(crate) fn judge(
    expect: &[At<Expectation>],
    recording: &Recording,
    failovers: &[Failover],
    errors: &[String],
) -> Vec<Verdict> {
    let run = errors.iter().map(|error| Verdict::new(Kind::Run, "the run completes".to_owned(), false, error.clone()));
    let expectations = expect.iter().map(|At { line, value }| {
        let (passed, at, detail) = match check(value, recording, failovers) {
            Ok(measured) => (true, None, measured),
            Err(Counterexample(at, text)) => (false, at, text),
        };
        Verdict { line: Some(*line), at, ..Verdict::new(Kind::Expectation, value.to_string(), passed, detail) }
    });
    run.chain(expectations).chain(of_faults(recording)).collect()
}

fn of_faults(recording: &Recording) -> impl Iterator<Item = Verdict> {
    let verdict = |index: usize, title: &str, line, passed, detail| Verdict {
        line: Some(line),
        ..Verdict::new(Kind::Fault, format!("fault {} takes effect: {title}", index + 1), passed, detail)
    };

    let begun = recording.faults.iter().enumerate().map(move |(index, fault)| {
        let evidence = format!("{}: {}", fault.targets.join(", "), fault.evidence).trim_start_matches(": ").to_owned();
        let own = verdict(index, &fault.title, fault.line, fault.took_effect, evidence);
        match (fault.took_effect, fault.cut_short) {
            (false, _) => {
                Verdict { at: Some(fault.start), detail: format!("line {}: {}", fault.line, own.detail), ..own }
            }
            (true, false) => own,
            (true, true) => {
                let detail = format!("healed after {}; {}", time(fault.end - fault.start), own.detail);
                Verdict { detail, ..own }.skip(Skipped::CutShort)
            }
        }
    });
    let omitted = recording.not_injected.iter().zip(recording.faults.len()..).map(move |(fault, index)| {
        verdict(index, &fault.title, fault.line, false, "the run had stopped".to_owned()).skip(Skipped::NotInjected)
    });
    begun.chain(omitted)
}

fn check(expectation: &Expectation, recording: &Recording, failovers: &[Failover]) -> Finding {
    let load = recording.loads.iter().find(|load| Some(load.name.as_str()) == expectation.load());
    let requests = load.map_or(&[][..], |load| &load.requests);
    match expectation {
        _ if expectation.load().is_some() && requests.is_empty() => vacuous("no request was sent"),
        Expectation::NoAcknowledgedWriteLost => no_write_lost(recording.writes.as_ref()),
        Expectation::OneLeaderPerTerm => one_leader(&recording.leaders),
        Expectation::Recovery { load, within } => {
            recovery(&failovers.iter().filter(|failover| failover.load == *load).collect::<Vec<_>>(), *within)
        }
        Expectation::ErrorRate { at_most, .. } => error_rate(requests, *at_most),
        Expectation::Latency { percentile, at_most, .. } => latency(requests, *percentile, *at_most),
        Expectation::ReadyReplicas { pods, at_least, always } => {
            let series = recording.ready_replicas.get(&pods.to_string()).map_or(&[][..], Vec::as_slice);
            ready_replicas(if *always { series } else { &series[series.len().saturating_sub(1)..] }, *at_least)
        }
    }
}

fn no_write_lost(writes: Option<&Writes>) -> Finding {
    let Some(writes) = writes.filter(|writes| writes.acknowledged > 0) else {
        return vacuous("no write was read back");
    };
    match writes.lost.iter().min_by(|one, other| one.acknowledged.total_cmp(&other.acknowledged)) {
        Some(lost) if lost.member.is_empty() => Err(Counterexample(
            Some(lost.acknowledged),
            format!(
                "{} of {} are lost; the first, {}, was acknowledged at {:.2} s",
                writes.lost.len(),
                writes.acknowledged,
                lost.name,
                lost.acknowledged
            ),
        )),
        Some(lost) => Err(Counterexample(
            Some(lost.acknowledged),
            format!(
                "ConfigMap {} was acknowledged at {:.2} s, and is missing on {}",
                lost.name, lost.acknowledged, lost.member
            ),
        )),
        None if writes.members == 1 => Ok(format!("all {} were read back", writes.acknowledged)),
        None => Ok(format!("all {} were read back from each of {} members", writes.acknowledged, writes.members)),
    }
}

fn one_leader(leaders: &[Leadership]) -> Finding {
    for (index, second) in leaders.iter().enumerate() {
        if let Some(first) =
            leaders[..index].iter().find(|first| (first.cluster, first.term) == (second.cluster, second.term))
        {
            let text = format!("{} and {} both led in term {}", first.member, second.member, first.term);
            return Err(Counterexample(Some(second.seen), text));
        }
    }
    if leaders.is_empty() {
        vacuous("no leader was seen")
    } else {
        Ok(format!("terms with a leader: {}", leaders.len()))
    }
}

fn recovery(failovers: &[&Failover], within: Duration) -> Finding {
    if let Some(late) =
        failovers.iter().find(|failover| failover.seconds.is_none_or(|seconds| seconds > within.as_secs_f64()))
    {
        let outcome = late.seconds.map_or("had not recovered when the run ended".to_owned(), |seconds| {
            format!("took {} to recover", time(seconds))
        });
        let failure = late.last_failure.as_ref().map(|request| format!("; the last failure was {}", describe(request)));
        let text =
            format!("after {} at {:.2} s, requests {outcome}{}", late.event, late.at, failure.unwrap_or_default());
        return Err(Counterexample(Some(late.at), text));
    }
    match failovers.iter().filter_map(|failover| failover.seconds).reduce(f64::max) {
        Some(longest) if failovers.iter().all(|failover| failover.last_failure.is_none()) => {
            Ok(format!("no request failed, and each fault was followed by an answer within {}", time(longest)))
        }
        Some(longest) => Ok(format!("the longest recovery took {}", time(longest))),
        None => vacuous("no fault was injected"),
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts of requests are far below 2^52")]
fn error_rate(requests: &[Request], at_most: f64) -> Finding {
    let failed: Vec<&Request> = requests.iter().filter(|request| request.error.is_some()).collect();
    let rate = failed.len() as f64 / requests.len() as f64;
    let measured = format!("{} of {} failed ({:.2}%)", failed.len(), requests.len(), rate * 100.0);
    match failed.first().filter(|_| rate > at_most) {
        Some(first) => Err(Counterexample(Some(first.start), format!("{measured}; the first was {}", describe(first)))),
        None => Ok(measured),
    }
}

fn latency(requests: &[Request], rank: f64, at_most: Duration) -> Finding {
    let Some(value) = percentile(good_latencies(requests), rank) else { return vacuous("no request succeeded") };
    let (measured, limit) = (format!("p{rank} was {}", time(value)), at_most.as_secs_f64());
    match requests.iter().find(|request| value > limit && request.error.is_none() && request.latency > limit) {
        Some(slow) => Err(Counterexample(
            Some(slow.start),
            format!("{measured}; the first slow request began at {:.2} s and took {}", slow.start, time(slow.latency)),
        )),
        None => Ok(measured),
    }
}

fn ready_replicas(series: &[(f64, usize)], at_least: usize) -> Finding {
    if let Some((time, count)) = series.iter().find(|(_, count)| *count < at_least) {
        return Err(Counterexample(Some(*time), format!("{count} ready from {time:.2} s on")));
    }
    series
        .iter()
        .map(|(_, count)| count)
        .min()
        .map_or_else(|| vacuous("no pod was listed"), |least| Ok(format!("at least {least} were ready")))
}

fn describe(request: &Request) -> String {
    format!("at {:.2} s: {}", request.start, request.error.as_deref().unwrap_or_default())
}

pub(crate) fn good_latencies(requests: &[Request]) -> Vec<f64> {
    requests.iter().filter(|request| request.error.is_none()).map(|request| request.latency).collect()
}

/// By nearest rank.
#[expect(clippy::cast_precision_loss, reason = "counts of requests are far below 2^52")]
pub(crate) fn percentile(mut values: Vec<f64>, rank: f64) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    // 99.9 has no exact binary form, and must not round up to the next of 1,000 values.
    let needed = values.len() as f64 * rank / 100.0 - 1e-7;
    values.into_iter().enumerate().find(|(index, _)| (index + 1) as f64 >= needed).map(|(_, value)| value)
}

pub(crate) fn time(seconds: f64) -> String {
    match seconds {
        ..0.01 => format!("{:.1} ms", seconds * 1000.0),
        ..1.0 => format!("{:.0} ms", seconds * 1000.0),
        _ => format!("{seconds:.2} s"),
    }
}
