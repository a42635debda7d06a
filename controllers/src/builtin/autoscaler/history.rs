//! Damping: the stabilization windows over recent recommendations, and the rate limits over recent changes.

use std::collections::VecDeque;

use crate::objects::autoscaling::{AutoscalerSpec, ScalingPolicy, ScalingRules};

const DEFAULT_DOWN_WINDOW_SECONDS: i64 = 300;
/// Entries of each list: enough for the longest window that the API accepts, an hour, at one a period.
const REMEMBERED: usize = 1024;
/// The longest `periodSeconds` that the API accepts.
const LONGEST_PERIOD_SECONDS: i64 = 1800;

/// Times are Unix seconds.
#[derive(Debug, Default)]
pub(super) struct History {
    /// When a number of replicas was last recommended.
    recommendations: VecDeque<(i64, i64)>,
    /// When the replicas were changed, and by how many.
    changes: VecDeque<(i64, i64)>,
    /// The replicas before the last change, until a pass has seen whether it was carried out.
    unconfirmed: Option<i64>,
}

/// The reason and the message of the condition `ScalingLimited`.
pub(super) type Limit = (&'static str, &'static str);

impl History {
    /// Without a history, the current size counts as just recommended, so that nothing is scaled down at once.
    pub(super) fn observe(&mut self, current: i64, now: i64) {
        if self.recommendations.is_empty() {
            self.recommendations.push_back((now, current));
        }
        if self.unconfirmed.take() == Some(current) {
            self.changes.pop_back();
        }
    }

    pub(super) fn record_change(&mut self, from: i64, to: i64, now: i64) {
        push(&mut self.changes, (now, to - from), now - LONGEST_PERIOD_SECONDS);
        self.unconfirmed = Some(from);
    }

    /// Goes up only as far as all recommendations in the scale-up window agree, and down likewise.
    pub(super) fn stabilize(&mut self, spec: &AutoscalerSpec, current: i64, recommended: i64, now: i64) -> i64 {
        let behavior = spec.behavior.as_ref();
        let up = behavior.and_then(|own| own.scale_up.stabilization_window_seconds).unwrap_or(0);
        let down =
            behavior.and_then(|own| own.scale_down.stabilization_window_seconds).unwrap_or(DEFAULT_DOWN_WINDOW_SECONDS);
        let within =
            |window: i64| self.recommendations.iter().filter(move |(at, _)| *at > now - window).map(|(_, size)| *size);
        let (lowest, highest) = (within(up).fold(recommended, i64::min), within(down).fold(recommended, i64::max));
        if self.recommendations.back().is_some_and(|(_, last)| *last == recommended) {
            self.recommendations.pop_back();
        }
        push(&mut self.recommendations, (now, recommended), now - up.max(down));
        if behavior.is_some() { current.clamp(lowest, highest) } else { highest }
    }

    /// Applies the rate limits and the bounds of the spec. Returns the size, and what limited it.
    pub(super) fn limit(&self, spec: &AutoscalerSpec, current: i64, desired: i64, now: i64) -> (i64, Option<Limit>) {
        let (floor, ceiling) = match &spec.behavior {
            Some(behavior) => (
                current - self.allowance(&behavior.scale_down, current, -1, now),
                current + self.allowance(&behavior.scale_up, current, 1, now),
            ),
            None => (0, (2 * current).max(4)),
        };
        let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
        let (size, limit) = if desired < min && floor <= min {
            (min, ("TooFewReplicas", "the desired replica count is less than the minimum replica count"))
        } else if desired < floor {
            (floor, ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate"))
        } else if desired > max && ceiling >= max {
            (max, ("TooManyReplicas", "the desired replica count is more than the maximum replica count"))
        } else if desired > ceiling {
            (
                ceiling.max(min),
                ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate"),
            )
        } else {
            return (desired, None);
        };
        (size, Some(limit))
    }

    /// How many replicas the policies allow to be added (`sign` 1) or removed (`sign` -1) now.
    fn allowance(&self, rules: &ScalingRules, current: i64, sign: i64, now: i64) -> i64 {
        let of = |policy: &ScalingPolicy| {
            let recent = self.changes.iter().filter(|(at, _)| *at > now - policy.period_seconds);
            let changed: i64 = recent.map(|(_, change)| change).sum();
            let at_start = (current - changed).max(0);
            let step = if policy.kind == "Percent" {
                at_start.saturating_mul(policy.value).saturating_add(99) / 100
            } else {
                policy.value
            };
            (step - sign * changed).max(0)
        };
        let allowances = rules.policies.iter().map(of);
        match rules.select_policy.as_str() {
            "Disabled" => 0,
            "Min" => allowances.min().unwrap_or(i32::MAX.into()),
            _ => allowances.max().unwrap_or(i32::MAX.into()),
        }
    }
}

fn push(list: &mut VecDeque<(i64, i64)>, entry: (i64, i64), oldest: i64) {
    list.retain(|(at, _)| *at > oldest);
    if list.len() >= REMEMBERED {
        list.pop_front();
    }
    list.push_back(entry);
}
