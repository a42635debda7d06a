//! Admission webhooks: the mutating ones one after the other, the validating ones all at once.

mod circuit_breaker;
mod hook;
mod metrics;
mod review;

use std::sync::Arc;

use quorate_api::object::Object;
use quorate_api::patch::json_patch;
use quorate_api::status::Status;
use quorate_apiserver_storage::metrics::MetricsError;
use serde_json::{Value, json};

use super::AdmissionRequest;
use super::configured::Configured;
use super::deferred::Compiler;
use super::expressions::bindings;
use super::reinvocation::Reinvocation;
use crate::versioned_attributes::Shown;
pub use circuit_breaker::DEFAULT_BUDGET;
use hook::{Hook, Phase};
use metrics::Metrics;
use review::{Failure, Verdict};

const ANNOTATED: &str = "webhook.admission.k8s.io";
const RETRY_AFTER_SECONDS: u32 = 5;

#[derive(Debug)]
pub(super) struct Webhooks {
    compiler: Compiler,
    mutating: Configured<Vec<Hook>>,
    validating: Configured<Vec<Hook>>,
    metrics: Metrics,
}

/// Which call of a request it is, as audit annotations say.
#[derive(Clone, Copy, Debug)]
struct Turn {
    round: usize,
    index: usize,
}

impl Turn {
    fn key(self, topic: &str) -> String {
        format!("{topic}.{ANNOTATED}/round_{}_index_{}", self.round, self.index)
    }
}

impl Webhooks {
    pub(super) fn new(metrics: &prometheus::Registry) -> Result<Self, MetricsError> {
        Ok(Self {
            compiler: Compiler::default(),
            mutating: Configured::new("mutatingwebhookconfigurations", |source| Hook::all(source, Phase::Mutating)),
            validating: Configured::new("validatingwebhookconfigurations", |source| {
                Hook::all(source, Phase::Validating)
            }),
            metrics: Metrics::register(metrics)?,
        })
    }

    pub(super) async fn any_matches(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<bool, Status> {
        for phase in [&self.mutating, &self.validating] {
            for hook in hooks(&phase.all(request.storage()).await?) {
                if !matches!(hook.criteria.matches(request, Some(object)).await, Ok(None)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub(super) async fn mutate(
        &self,
        request: &AdmissionRequest<'_>,
        mut object: Option<&mut Object>,
        account: &mut Reinvocation,
    ) -> Result<(), Status> {
        let configurations = self.mutating.all(request.storage()).await?;
        if let Some(object) = object.as_deref() {
            account.begin(object);
        }
        for (index, hook) in hooks(&configurations).into_iter().enumerate() {
            if !account.is_due(&hook.key) {
                continue;
            }
            let Some(row) = hook.criteria.matches(request, object.as_deref()).await? else { continue };
            let shown = Shown::of(request, &row, object.as_deref()).await?;
            if !Box::pin(self.conditions_hold(hook, &shown)).await? {
                continue;
            }
            let turn = Turn { round: account.round(), index };
            let mutated = Box::pin(self.mutated(hook, &shown, turn)).await;
            let changed = matches!(mutated, Ok(Some(_)));
            if request.context.is_audited() {
                request.context.annotate(&turn.key("mutation"), &told(hook, &format!("\"mutated\":{changed}")));
            }
            account.note(&hook.key, changed, hook.wants_second_call);
            drop(shown);
            if let (Some(new), Some(object)) = (mutated?, object.as_deref_mut()) {
                *object = new;
            }
        }
        if let Some(object) = object {
            account.end(object);
        }
        Ok(())
    }

    async fn mutated(&self, hook: &Hook, shown: &Shown<'_>, turn: Turn) -> Result<Option<Object>, Status> {
        let Some(patch) = self.consult(hook, shown, turn).await? else { return Ok(None) };
        let Some(object) = shown.object.as_deref() else {
            return Err(Status::internal(format!(
                "admission webhook {:?} attempted to modify the object, which is not supported for this operation",
                hook.name
            )));
        };
        let patched = json_patch::apply(&object.to_value(), &patch).map_err(Status::internal)?;
        let new = shown.adopt(patched).await?;
        let context = &shown.request.context;
        // A patch may tell as much as the object does.
        if context.host.audits_objects() {
            context
                .annotate(&turn.key("patch"), &told(hook, &format!("\"patch\":{patch},\"patchType\":\"JSONPatch\"")));
        }
        Ok(new)
    }

    pub(super) async fn validate(&self, request: &AdmissionRequest<'_>, object: Option<&Object>) -> Result<(), Status> {
        let configurations = self.validating.all(request.storage()).await?;
        let mut matching = Vec::new();
        for hook in hooks(&configurations) {
            matching.extend(hook.criteria.matches(request, object).await?.map(|row| (hook, row)));
        }
        let mut calls = Vec::new();
        for (hook, row) in &matching {
            let shown = Shown::of(request, row, object).await?;
            if Box::pin(self.conditions_hold(hook, &shown)).await? {
                let turn = Turn { round: 0, index: calls.len() };
                calls.push(async move { self.consult(hook, &shown, turn).await });
            }
        }
        // All are heard out, for their warnings and annotations; the first that refuses speaks for them.
        futures::future::join_all(calls).await.into_iter().try_for_each(|outcome| outcome.map(drop))
    }

    async fn conditions_hold(&self, hook: &Hook, shown: &Shown<'_>) -> Result<bool, Status> {
        let Some(conditions) = &hook.conditions else { return Ok(true) };
        let conditions = self.compiler.get(conditions).await;
        let request = shown.request;
        let clock = request.clock();
        let begun = clock.now();
        let outcome = conditions.hold(request, &mut bindings(shown, None)).await;
        self.metrics.evaluated(hook, request.operation, &outcome, clock.now() - begun);
        match outcome {
            Ok(hold) => Ok(hold),
            Err(_counted) if hook.fails_open => Ok(false),
            Err(why) => Err(Status::forbidden(&request.row.group_resource, request.told_name(), why)),
        }
    }

    /// Calls a webhook under its failure policy. Gives its patch, if it has one.
    async fn consult(&self, hook: &Hook, shown: &Shown<'_>, turn: Turn) -> Result<Option<Value>, Status> {
        let request = shown.request;
        if request.dry_run && hook.has_side_effects {
            return Err(Status::bad_request(format!("admission webhook {:?} does not support dry run", hook.name)));
        }
        let clock = request.clock();
        let begun = clock.now();
        let outcome = hook.call(shown).await;
        self.metrics.called(hook, request.operation, &outcome, clock.now() - begun);
        match outcome {
            Ok(Verdict::Allowed { patch }) => Ok(patch),
            Ok(Verdict::Denied(status)) => Err(status),
            Err(failure @ Failure::BudgetSpent) => {
                let message = format!("failed calling webhook {:?}: {failure}", hook.name);
                Err(Status::too_many_requests(message, RETRY_AFTER_SECONDS))
            }
            Err(_logged) if hook.fails_open => {
                let topic =
                    if hook.phase == Phase::Mutating { "failed-open.mutation" } else { "failed-open.validating" };
                request.context.annotate(&turn.key(topic), &hook.name);
                Ok(None)
            }
            Err(failure) => Err(Status::internal(format!("failed calling webhook {:?}: {failure}", hook.name))),
        }
    }
}

fn hooks(configurations: &[Arc<Vec<Hook>>]) -> Vec<&Hook> {
    configurations.iter().flat_map(|hooks| hooks.iter()).collect()
}

/// An annotation's JSON, in the order of fields that people search logs for.
fn told(hook: &Hook, members: &str) -> String {
    format!("{{\"configuration\":{},\"webhook\":{},{members}}}", json!(hook.configuration), json!(hook.name))
}
