//! ValidatingAdmissionPolicy: every use is judged, for its warnings and audit annotations; the first denial is the answer.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::object::Object;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_registry::admission_registration::language::{Language, Role};
use quorate_apiserver_registry::display::field;
use serde_json::Value as Json;

use super::binding::Action;
use super::metrics::Metrics;
use super::{Denial, Found, Use, items, namespace_if_read};
use crate::policy::evaluation::{Evaluation, Expression, Failure};
use crate::versioned_attributes::Shown;
use crate::{AdmissionRequest, forbidden};

const MESSAGE_BYTES_MAX: usize = 5 * 1024;
const ANNOTATION_BYTES_MAX: usize = 10 * 1024;
const AUDITED_MAX: usize = 50;

#[derive(Debug)]
pub(super) struct Rules {
    validations: Vec<Validation>,
    annotations: Vec<(String, Expression)>,
}

#[derive(Debug)]
struct Validation {
    holds: Expression,
    message: Option<Expression>,
    /// Where `message` gives nothing that can be shown.
    fixed_message: String,
    reason: Reason,
}

/// A validation that is false, or that failed.
struct Objection {
    index: usize,
    reason: Reason,
    message: Result<String, Failure>,
}

#[derive(Default)]
struct Verdict {
    objections: Vec<Objection>,
    annotations: Vec<(String, Result<String, Failure>)>,
}

impl Rules {
    pub(super) fn compile(spec: &Json, language: &Language) -> Self {
        let validations = items(&spec["validations"]).iter().map(|rule| Validation {
            holds: language.compile(Role::Condition, field(rule, "expression")),
            message: rule["messageExpression"].as_str().map(|source| language.compile(Role::Message, source)),
            fixed_message: match field(rule, "message").trim() {
                "" => format!("failed expression: {}", field(rule, "expression").trim()),
                message => message.to_owned(),
            },
            reason: match field(rule, "reason") {
                "Forbidden" => Reason::Forbidden,
                "RequestEntityTooLarge" => Reason::RequestEntityTooLarge,
                _ => Reason::Invalid,
            },
        });
        let annotations = items(&spec["auditAnnotations"]).iter().map(|annotation| {
            (
                field(annotation, "key").to_owned(),
                language.compile(Role::Annotation, field(annotation, "valueExpression")),
            )
        });
        Self { validations: validations.collect(), annotations: annotations.collect() }
    }
}

impl Validation {
    /// What it has to say if it does not hold.
    async fn complaint(&self, evaluation: &mut Evaluation<'_>) -> Result<Option<String>, Failure> {
        if evaluation.of(&self.holds).await?.as_bool() == Some(true) {
            return Ok(None);
        }
        let Some(message) = &self.message else { return Ok(Some(self.fixed_message.clone())) };
        let computed = match evaluation.of(message).await {
            Err(Failure::OutOfBudget) => return Err(Failure::OutOfBudget),
            computed => computed.inspect_err(|why| tracing::debug!(%why, "the fixed message is used")).ok(),
        };
        let text = computed.as_ref().and_then(|value| value.as_str()).map(str::trim);
        let text = text.filter(|text| (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && !text.contains('\n'));
        Ok(Some(text.unwrap_or(&self.fixed_message).to_owned()))
    }
}

impl Objection {
    fn failed(index: usize, failure: Failure) -> Self {
        Self { index, reason: Reason::Invalid, message: Err(failure) }
    }
}

/// Fails as a whole in its conditions, or at the end of its budget.
async fn judge(used: &Use<'_>, shown: &Shown<'_>, namespace: Option<&Object>) -> Result<Verdict, Failure> {
    let (rules, mut verdict) = (&used.programs.validations, Verdict::default());
    if !used.applies(shown).await.map_err(Failure::Evaluation)? {
        return Ok(verdict);
    }
    let mut evaluation = Evaluation::new(shown.request, used.bindings(shown, namespace));
    for (index, validation) in rules.validations.iter().enumerate() {
        match validation.complaint(&mut evaluation).await {
            Ok(None) => {}
            Ok(Some(message)) => {
                verdict.objections.push(Objection { index, reason: validation.reason, message: Ok(message) });
            }
            Err(Failure::OutOfBudget) => return Err(Failure::OutOfBudget),
            Err(failure) => verdict.objections.push(Objection::failed(index, failure)),
        }
    }
    evaluation.renew_budget();
    for (key, expression) in &rules.annotations {
        let text = match evaluation.of(expression).await {
            Err(Failure::OutOfBudget) => return Err(Failure::OutOfBudget),
            value => value.map(|value| {
                let text = value.as_str().unwrap_or_default().trim();
                text[..text.floor_char_boundary(ANNOTATION_BYTES_MAX)].to_owned()
            }),
        };
        verdict.annotations.push((format!("{}/{key}", used.policy.name), text));
    }
    Ok(verdict)
}

#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct Audited {
    message: String,
    policy: String,
    binding: String,
    expression_index: usize,
    validation_actions: Vec<Action>,
}

/// What the verdicts on one request come to.
struct Effects<'a> {
    request: &'a AdmissionRequest<'a>,
    metrics: &'a Metrics,
    denial: Option<(Reason, Denial)>,
    audited: Vec<Audited>,
    annotations: BTreeMap<String, Vec<String>>,
}

pub(super) async fn run(
    found: Vec<Found<'_>>,
    request: &AdmissionRequest<'_>,
    object: Option<&Object>,
    metrics: &Metrics,
) -> Result<(), Status> {
    let (namespace, clock) = (namespace_if_read(&found, request).await?, request.clock());
    let mut effects = Effects { request, metrics, denial: None, audited: Vec::new(), annotations: BTreeMap::new() };
    for used in found {
        let Ok(used) = used.map_err(|denial| effects.deny(Reason::Invalid, denial)) else { continue };
        let start = clock.now();
        let verdict = match Shown::of(request, &used.row, object).await {
            Ok(shown) => judge(&used, &shown, namespace.as_ref()).await,
            Err(status) => Err(Failure::Evaluation(format!(
                "failed to configure binding: failed to convert object version: {}",
                status.message
            ))),
        };
        let verdict =
            verdict.unwrap_or_else(|why| Verdict { objections: vec![Objection::failed(0, why)], ..Verdict::default() });
        effects.add(&used, verdict, clock.now() - start);
    }
    effects.conclude(object)
}

impl Effects<'_> {
    fn deny(&mut self, reason: Reason, denial: Denial) {
        self.denial.get_or_insert((reason, denial));
    }

    fn add(&mut self, used: &Use<'_>, verdict: Verdict, took: Duration) {
        for objection in &verdict.objections {
            let failure = objection.message.as_ref().err();
            if failure.is_some() && used.policy.ignores_failures {
                self.metrics.count(used, failure, &["allow"], took);
                continue;
            }
            for action in &used.binding.actions {
                let label = self.enforce(used, *action, objection);
                self.metrics.count(used, failure, &[label], took);
            }
        }
        for (key, text) in verdict.annotations {
            match text {
                Ok(text) if text.is_empty() || self.annotations.get(&key).is_some_and(|all| all.contains(&text)) => {}
                Ok(text) => self.annotations.entry(key).or_default().push(text),
                Err(failure) if used.policy.ignores_failures => {
                    self.metrics.count(used, Some(&failure), &["allow"], took);
                }
                Err(failure) => {
                    self.metrics.count(used, Some(&failure), &["deny"], took);
                    self.deny(Reason::Invalid, used.denial(failure.to_string()));
                }
            }
        }
    }

    /// Gives what metrics call the action.
    fn enforce(&mut self, used: &Use<'_>, action: Action, objection: &Objection) -> &'static str {
        let (policy, binding) = (&used.policy.name, &used.binding.name);
        let message = objection.message.as_ref().map_or_else(Failure::to_string, String::clone);
        match action {
            Action::Deny => {
                self.deny(objection.reason, used.denial(message));
                "deny"
            }
            Action::Warn => {
                self.request.warnings.add(format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding}': {message}"
                ));
                "warn"
            }
            Action::Audit => {
                self.audited.push(Audited {
                    message,
                    policy: policy.clone(),
                    binding: binding.clone(),
                    expression_index: objection.index,
                    validation_actions: used.binding.actions.clone(),
                });
                self.audited.truncate(AUDITED_MAX);
                "audit"
            }
        }
    }

    fn conclude(self, object: Option<&Object>) -> Result<(), Status> {
        let context = &self.request.context;
        for (key, texts) in &self.annotations {
            context.annotate(key, &texts.join(", "));
        }
        if !self.audited.is_empty() {
            context.annotate(
                "validation.policy.admission.k8s.io/validation_failure",
                &serde_json::to_string(&self.audited).map_err(Status::internal)?,
            );
        }
        let Some((reason, denial)) = self.denial else { return Ok(()) };
        let cause = denial.cause("ValidatingAdmissionPolicy");
        let worded = forbidden(self.request, object, &cause.message).with_cause(cause);
        Err(Status { details: worded.details, ..Status::failure(reason, worded.message) })
    }
}
