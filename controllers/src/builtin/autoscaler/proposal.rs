//! The number of replicas that one metric asks for. Pure, and in integers: all amounts are thousandths.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::quantity::{Format, Quantity};
use serde_json::{Value, json};

use super::source::{Sample, milli};
use crate::builtin::scale::Scale;
use crate::objects::autoscaling::{AutoscalerSpec, MetricSource, MetricSpec, ScalingRules};
use crate::objects::{Pod, Projected, Resources};

/// Tolerances are in millionths.
const MILLION: i128 = 1_000_000;
const DEFAULT_TOLERANCE: i128 = MILLION / 10;
/// For this long after its start, a pod's CPU usage counts only if it was measured while the pod was ready.
const CPU_INITIALIZATION_SECONDS: i64 = 300;
/// A pod that has been unready since this soon after its start has never been ready.
const INITIAL_READINESS_SECONDS: i64 = 30;
const NO_PODS: &str = "no pods returned by selector while calculating replica count";

#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) replicas: i64,
    /// The metric, as events and conditions name it.
    pub(super) metric: String,
    /// Its entry in `status.currentMetrics`.
    pub(super) status: Value,
}

pub(super) struct Workload<'a> {
    pub(super) spec: &'a AutoscalerSpec,
    pub(super) scale: &'a Scale,
    pub(super) pods: &'a [Arc<Pod>],
    pub(super) now: Timestamp,
}

/// A measured value over its target, which is positive.
#[derive(Clone, Copy, Debug)]
struct Ratio {
    value: i128,
    target: i128,
}

/// One pod's part in an average.
#[derive(Clone, Copy, Debug)]
struct Share {
    usage: i128,
    /// Its request, if the target is a utilization.
    request: i128,
}

/// What the average over the pods is compared with.
#[derive(Clone, Copy, Debug)]
enum Goal {
    Value(i128),
    /// In percent of the requests.
    Utilization(i128),
}

impl Ratio {
    /// The replicas that bring the value to its target, if `pods` carry the load now.
    fn replicas(self, pods: i128) -> i64 {
        narrow(
            (self.value.saturating_mul(pods).saturating_add(self.target - 1) / self.target).clamp(0, i32::MAX.into()),
        )
    }

    fn direction(self) -> Ordering {
        self.value.cmp(&self.target)
    }
}

impl Goal {
    fn ratio(self, shares: &[Share]) -> Ratio {
        let usage: i128 = shares.iter().map(|share| share.usage).sum();
        let requests: i128 = shares.iter().map(|share| share.request).sum();
        match self {
            Self::Value(target) => Ratio { value: usage / count(shares.len()), target },
            Self::Utilization(target) => Ratio { value: usage * 100 / requests.max(1), target },
        }
    }

    /// The usage assumed for a pod without a sample when the others suggest scaling down.
    fn full_usage(self, request: i128) -> i128 {
        match self {
            Self::Value(target) => target,
            Self::Utilization(target) => request * target.max(100) / 100,
        }
    }
}

impl Workload<'_> {
    pub(super) fn propose(&self, metric: &MetricSpec, samples: &[Sample]) -> Result<Proposal, String> {
        let (source, kind) = (&metric.source, metric.kind.as_str());
        let (replicas, current) = if matches!(kind, "Object" | "External") {
            self.by_total(metric, samples)?
        } else {
            self.by_average(source, samples)?
        };
        let (name, resource) = (&source.metric.name, &source.name);
        let utilization =
            if current.get("averageUtilization").is_some() { " utilization (percentage of request)" } else { "" };
        let (field, mut status, metric) = match kind {
            "Resource" => ("resource", json!({"name": resource}), format!("{resource} resource{utilization}")),
            "ContainerResource" => (
                "containerResource",
                json!({"name": resource, "container": source.container}),
                format!("{resource} container resource{utilization}"),
            ),
            "Pods" => ("pods", json!({"metric": source.metric}), format!("pods metric {name}")),
            "Object" => (
                "object",
                json!({"metric": source.metric, "describedObject": source.described_object}),
                format!("{} metric {name}", source.described_object.kind),
            ),
            _ => ("external", json!({"metric": source.metric}), format!("external metric {name}")),
        };
        status["current"] = current;
        Ok(Proposal { replicas, metric, status: json!({"type": kind, field: status}) })
    }

    fn tolerates(&self, ratio: Ratio) -> bool {
        let of = |rules: &ScalingRules| {
            Some(i128::from(Quantity::from_value(rules.tolerance.as_ref()?).ok()?.scaled_value(-6)))
        };
        let rules = self
            .spec
            .behavior
            .as_ref()
            .map(|own| if ratio.direction().is_gt() { &own.scale_up } else { &own.scale_down });
        let tolerance = rules.and_then(of).unwrap_or(DEFAULT_TOLERANCE);
        (ratio.value - ratio.target).abs().saturating_mul(MILLION) <= ratio.target.saturating_mul(tolerance)
    }

    /// A metric that has one value for the whole workload.
    fn by_total(&self, metric: &MetricSpec, samples: &[Sample]) -> Result<(i64, Value), String> {
        let value: i128 = samples.iter().map(|sample| i128::from(sample.value)).sum();
        let (target, Scale { wanted, existing, .. }) = (&metric.source.target, self.scale);
        let is_average = target.average_value.is_some() && (metric.kind == "External" || target.kind == "AverageValue");
        if is_average {
            let (target, pods) = (positive(target.average_value.as_ref())?, i128::from(*existing));
            let steady = pods > 0 && self.tolerates(Ratio { value, target: target * pods });
            let replicas = if steady { *existing } else { Ratio { value, target }.replicas(1) };
            return Ok((replicas, json!({"averageValue": quantity((value + pods.max(1) - 1) / pods.max(1), "")})));
        }
        let ratio = Ratio { value, target: positive(target.value.as_ref())? };
        let replicas = if *wanted == 0 {
            ratio.replicas(1)
        } else if self.tolerates(ratio) {
            *wanted
        } else if self.pods.is_empty() {
            return Err(NO_PODS.to_owned());
        } else {
            ratio
                .replicas(count(self.pods.iter().filter(|pod| pod.status.phase == "Running" && pod.is_ready()).count()))
        };
        Ok((replicas, json!({"value": quantity(value, "")})))
    }

    /// A metric that has a value for each pod.
    fn by_average(&self, source: &MetricSource, samples: &[Sample]) -> Result<(i64, Value), String> {
        let goal = match source.target.average_utilization {
            Some(percent) if source.target.average_value.is_none() => Goal::Utilization(i128::from(percent).max(1)),
            _ => Goal::Value(positive(source.target.average_value.as_ref())?),
        };
        let samples: BTreeMap<&str, &Sample> = samples.iter().map(|sample| (sample.name.as_str(), sample)).collect();
        let (mut measured, mut unready, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for pod in self.pods.iter().filter(|pod| !pod.is_deleting() && pod.status.phase != "Failed") {
            let request = if matches!(goal, Goal::Utilization(_)) { request(pod, source)? } else { 0 };
            match samples.get(pod.name()) {
                _ if pod.status.phase == "Pending" => unready.push(request),
                None => missing.push(request),
                Some(sample) if source.name == "cpu" && self.is_starting(pod, sample) => unready.push(request),
                Some(sample) => measured.push(Share { usage: sample.value.into(), request }),
            }
        }
        if measured.is_empty() {
            let unmeasured = "did not receive metrics for targeted pods (pods might be unready)";
            return Err(if self.pods.is_empty() { NO_PODS } else { unmeasured }.to_owned());
        }
        let mut current = json!({"averageValue": quantity(Goal::Value(1).ratio(&measured).value, &source.name)});
        if matches!(goal, Goal::Utilization(_)) {
            if measured.iter().all(|share| share.request == 0) {
                return Err(format!("the pods request no {}, so they have no utilization", source.name));
            }
            current["averageUtilization"] = json!(narrow(goal.ratio(&measured).value.min(i32::MAX.into())));
        }
        Ok((self.cautious(goal, measured, &unready, &missing), current))
    }

    /// Pods without a usable sample, given by their requests, are assumed to speak against the change that the others suggest.
    fn cautious(&self, goal: Goal, mut shares: Vec<Share>, unready: &[i128], missing: &[i128]) -> i64 {
        let (current, first, measured) = (self.scale.wanted, goal.ratio(&shares), shares.len());
        match first.direction() {
            Ordering::Less => {
                shares.extend(missing.iter().map(|&request| Share { usage: goal.full_usage(request), request }));
            }
            Ordering::Greater => {
                shares.extend(missing.iter().chain(unready).map(|&request| Share { usage: 0, request }));
            }
            Ordering::Equal => {}
        }
        let ratio = goal.ratio(&shares);
        let replicas = ratio.replicas(count(shares.len()));
        let contradicts = ratio.direction() != first.direction() || replicas.cmp(&current) != first.direction();
        if self.tolerates(ratio) || (shares.len() > measured && contradicts) { current } else { replicas }
    }

    /// Whether a CPU sample may include the pod's start-up.
    fn is_starting(&self, pod: &Pod, sample: &Sample) -> bool {
        let (Some(ready), Some(started)) = (pod.ready_condition(), &pod.status.start_time) else {
            return true;
        };
        let (started, changed) =
            (started.0.as_second(), ready.last_transition_time.as_ref().map_or(0, |time| time.0.as_second()));
        if self.now.as_second() < started + CPU_INITIALIZATION_SECONDS {
            ready.status == "False" || sample.since < Some(changed)
        } else {
            ready.status == "False" && changed < started + INITIAL_READINESS_SECONDS
        }
    }
}

/// What the pod requests as a whole if it says so, or else the sum over its containers and sidecars.
fn request(pod: &Pod, source: &MetricSource) -> Result<i128, String> {
    let (resource, only) = (source.name.as_str(), source.container.as_str());
    let of = |resources: &Resources| match resource {
        "cpu" | "memory" => milli(resources.requests.get(resource)?).map(i128::from),
        _ => None,
    };
    if let Some(whole) = pod.spec.resources.as_deref().and_then(of).filter(|_| only.is_empty()) {
        return Ok(whole);
    }
    let mut containers =
        pod.spec.long_running().filter(|container| only.is_empty() || container.name == only).peekable();
    if containers.peek().is_none() {
        return Err(format!("container {only} not found in Pod {}", pod.name()));
    }
    let missing =
        |container: &str| format!("missing request for {resource} in container {container} of Pod {}", pod.name());
    containers.map(|container| of(&container.resources).ok_or_else(|| missing(&container.name))).sum()
}

fn positive(target: Option<&Value>) -> Result<i128, String> {
    let target = target.and_then(milli).filter(|target| *target > 0);
    target.map(i128::from).ok_or_else(|| "the metric's target has no positive value of its type".to_owned())
}

fn quantity(thousandths: i128, resource: &str) -> String {
    let format = if resource == "memory" { Format::BinarySi } else { Format::DecimalSi };
    Quantity::from_milli(narrow(thousandths), format).to_string()
}

fn count(length: usize) -> i128 {
    i128::try_from(length).unwrap_or(i128::MAX)
}

fn narrow(amount: i128) -> i64 {
    i64::try_from(amount).unwrap_or(if amount < 0 { i64::MIN } else { i64::MAX })
}
