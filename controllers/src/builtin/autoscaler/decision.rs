//! From the proposals of the metrics to the new size, the status and the events. Pure.

use jiff::Timestamp;
use quorate_api::condition;
use serde_json::json;

use super::history::History;
use super::proposal::Proposal;
use crate::builtin::scale::Scale;
use crate::builtin::{reference, seconds, target, whole_second};
use crate::control_loop::PodFailure;
use crate::kind::Kind;
use crate::objects::Projected;
use crate::objects::autoscaling::{AutoscalerStatus, HorizontalPodAutoscaler};
use crate::plan::{Action, Event, Patch, PatchKind, Plan};

const ABLE: &str = "AbleToScale";
const ACTIVE: &str = "ScalingActive";
const LIMITED: &str = "ScalingLimited";
const AT_ZERO: &str = "ScaledToZero";
const BELOW_MIN: &str = "Current number of replicas below Spec.MinReplicas";

/// Why no metric can be evaluated.
#[derive(Debug)]
pub(super) struct Obstacle {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// One result for each metric of the spec.
type Proposals = Result<Vec<Result<Proposal, String>>, Obstacle>;

pub(super) struct Decision<'a> {
    hpa: &'a HorizontalPodAutoscaler,
    now: Timestamp,
    /// The time of the history, in seconds: stalls and steps of the wall clock do not move it.
    counted: i64,
    /// Why the last write to the scale was refused.
    refusal: Option<PodFailure>,
    status: AutoscalerStatus,
    actions: Vec<Action>,
}

impl<'a> Decision<'a> {
    pub(super) fn new(
        hpa: &'a HorizontalPodAutoscaler,
        now: Timestamp,
        counted: i64,
        refusal: Option<PodFailure>,
    ) -> Self {
        Self { hpa, now, counted, refusal, status: hpa.status.clone(), actions: Vec::new() }
    }

    fn min(&self) -> i64 {
        self.hpa.spec.min_replicas.unwrap_or(1)
    }

    /// Only a target that the autoscaler itself scaled to zero is scaled up from there: users pause a workload that way.
    fn scaled_to_zero(&self) -> bool {
        self.hpa.status.conditions.iter().any(|own| own["type"] == AT_ZERO && own["status"] == "True")
    }

    pub(super) fn needs_metrics(&self, scale: &Scale) -> bool {
        (self.min()..=self.hpa.spec.max_replicas).contains(&scale.wanted) && (scale.wanted > 0 || self.scaled_to_zero())
    }

    pub(super) fn without_scale(mut self, why: &str) -> Plan {
        self.warn("FailedGetScale", why);
        self.set(
            ABLE,
            false,
            "FailedGetScale",
            &format!("the HPA controller was unable to get the target's current scale: {why}"),
        );
        self.finish()
    }

    /// `proposals` is none unless [`Self::needs_metrics`].
    pub(super) fn decide(mut self, scale: &Scale, proposals: Option<Proposals>, history: &mut History) -> Plan {
        let (current, max) = (scale.wanted, self.hpa.spec.max_replicas);
        history.observe(current, self.counted);
        self.set(ABLE, true, "SucceededGetScale", "the HPA controller was able to get the target's current scale");
        self.status.observed_generation = self.hpa.metadata.generation;
        self.status.current_replicas = current;
        self.status.current_metrics = None;
        let (desired, cause) = match proposals {
            Some(proposals) => {
                let Some(best) = self.select(proposals, current) else { return self.finish() };
                let desired = self.damp(current, best.replicas, history);
                (
                    desired,
                    if desired > current {
                        format!("{} above target", best.metric)
                    } else {
                        "All metrics below target".to_owned()
                    },
                )
            }
            None if current == 0 && !self.scaled_to_zero() => {
                self.set(
                    ACTIVE,
                    false,
                    "ScalingDisabled",
                    "scaling is disabled since the replica count of the target is zero",
                );
                (0, String::new())
            }
            None if current > max => (max, "Current number of replicas above Spec.MaxReplicas".to_owned()),
            None => (self.min(), BELOW_MIN.to_owned()),
        };
        self.status.desired_replicas = desired;
        if desired == current {
            return self.finish();
        }
        history.record_change(current, desired, self.counted);
        self.rescale(scale, desired, &cause)
    }

    /// The largest proposal. While a metric is missing, the others may scale up but not down.
    fn select(&mut self, proposals: Proposals, current: i64) -> Option<Proposal> {
        let proposals = match proposals {
            Ok(proposals) => proposals,
            Err(Obstacle { reason, message }) => {
                self.warn(reason, &message);
                self.set(ACTIVE, false, reason, &message);
                return None;
            }
        };
        let entry = |result: &Result<Proposal, String>| {
            result.as_ref().map_or_else(|_why| json!({"type": ""}), |own| own.status.clone())
        };
        self.status.current_metrics = Some(proposals.iter().map(entry).collect());
        let (hpa, mut best, mut failures) = (self.hpa, None::<Proposal>, Vec::new());
        for (metric, result) in hpa.spec.metrics.iter().zip(proposals) {
            match result {
                Ok(proposal) if best.as_ref().is_none_or(|best| proposal.replicas > best.replicas) => {
                    best = Some(proposal);
                }
                Ok(_) => {}
                Err(why) => {
                    self.warn(failure_reason(&metric.kind), &why);
                    failures.push((failure_reason(&metric.kind), why));
                }
            }
        }
        let best = best.filter(|best| failures.is_empty() || best.replicas >= current);
        if let Some(Proposal { metric, .. }) = &best {
            self.set(
                ACTIVE,
                true,
                "ValidMetricFound",
                &format!("the HPA was able to successfully calculate a replica count from {metric}"),
            );
        } else if let Some((reason, why)) = failures.first() {
            self.set(ACTIVE, false, reason, &format!("the HPA was unable to compute the replica count: {why}"));
            let (invalid, all) = (failures.len(), hpa.spec.metrics.len());
            self.warn(
                "FailedComputeMetricsReplicas",
                &format!("invalid metrics ({invalid} invalid out of {all}), first error is: {why}"),
            );
        }
        best
    }

    fn damp(&mut self, current: i64, recommended: i64, history: &mut History) -> i64 {
        let (spec, now) = (&self.hpa.spec, self.counted);
        let stable = history.stabilize(spec, current, recommended, now);
        let (desired, limit) = history.limit(spec, current, stable, now);
        let (reason, message) = match stable.cmp(&recommended) {
            std::cmp::Ordering::Equal => ("ReadyForNewScale", "recommended size matches current size"),
            std::cmp::Ordering::Less => (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            ),
            std::cmp::Ordering::Greater => (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            ),
        };
        self.set(ABLE, true, reason, message);
        let (reason, message) =
            limit.unwrap_or(("DesiredWithinRange", "the desired count is within the acceptable range"));
        self.set(LIMITED, limit.is_some(), reason, message);
        desired
    }

    fn rescale(mut self, scale: &Scale, desired: i64, cause: &str) -> Plan {
        let about = reference(Kind::HorizontalPodAutoscaler, self.hpa);
        let text = format!("New size: {desired}; reason: {cause}");
        let body = json!({"spec": {"replicas": desired}});
        let patch = Patch {
            target: scale.target.clone(),
            subresource: Some("scale"),
            kind: PatchKind::Merge,
            body: body.into(),
        };
        let warning = Event::warning(about.clone(), "FailedRescale", format!("{text}; error"));
        let success = Action::Event(Event::normal(about, "SuccessfulRescale", text));
        let write = [Action::Patch(patch).warn_on_refusal(warning), success];
        if desired == 0 {
            self.set(AT_ZERO, true, "ScaledToZero", "the HPA controller scaled the workload to zero");
        }
        let refusal = self.refusal.take();
        if let Some(PodFailure { message, .. }) = &refusal {
            self.set(
                ABLE,
                false,
                "FailedUpdateScale",
                &format!("the HPA controller was unable to update the target scale: {message}"),
            );
        } else {
            self.set(
                ABLE,
                true,
                "SucceededRescale",
                &format!("the HPA controller was able to update the target scale to {desired}"),
            );
            self.status.last_scale_time = Some(whole_second(self.now));
            if desired > 0 {
                self.set(AT_ZERO, false, "NotScaledToZero", "the HPA controller did not scale the workload to zero");
            }
        }
        // The status goes first if the write may fail again, or if a crash after it would look like a pause by the user.
        if refusal.is_some() || desired == 0 {
            let mut plan = self.finish();
            plan.actions.extend(write);
            return plan;
        }
        self.actions.extend(write);
        self.finish()
    }

    fn finish(mut self) -> Plan {
        if self.status != self.hpa.status {
            let body = json!({"metadata": {"uid": self.hpa.uid()}, "status": self.status});
            self.actions.push(Action::merge_status(target(Kind::HorizontalPodAutoscaler, self.hpa), body));
        }
        Plan::of(self.actions)
    }

    fn warn(&mut self, reason: &'static str, text: &str) {
        let about = reference(Kind::HorizontalPodAutoscaler, self.hpa);
        self.actions.push(Action::Event(Event::warning(about, reason, text)));
    }

    fn set(&mut self, kind: &str, holds: bool, reason: &str, message: &str) {
        let new = condition::new(kind, condition::status(holds), reason, message, seconds(self.now));
        // The stored status decides, not one that this pass has set before.
        let new = condition::next(&self.hpa.status.conditions, new);
        match self.status.conditions.iter_mut().find(|own| own["type"] == kind) {
            Some(old) => *old = new,
            None => self.status.conditions.push(new),
        }
    }
}

fn failure_reason(metric_type: &str) -> &'static str {
    match metric_type {
        "Resource" => "FailedGetResourceMetric",
        "ContainerResource" => "FailedGetContainerResourceMetric",
        "Pods" => "FailedGetPodsMetric",
        "Object" => "FailedGetObjectMetric",
        "External" => "FailedGetExternalMetric",
        _ => "InvalidMetricSourceType",
    }
}
