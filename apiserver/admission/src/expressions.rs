//! CEL about a request: what an expression can name, and the conditions under which a webhook or policy applies.

use quorate_api::object::Object;
use quorate_apiserver_auth::authorize::{Detail, Opinion};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::identity::Identity;
use quorate_cel::{Bindings, CONDITIONS_COST_MAX, Environment, Error, Outcome, Program, Question, Value};
use serde_json::Value as Json;

use super::AdmissionRequest;
use crate::versioned_attributes::Shown;

pub(crate) const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

pub(crate) fn bindings<'a>(shown: &'a Shown<'a>, namespace: Option<&'a Object>) -> Bindings<'a> {
    let value = |object: Option<&'a Object>| object.map_or(Value::Null, |object| Value::object(object.as_map()));
    let request = shown.request;
    let resource = Question {
        group: request.row.today().group.clone(),
        resource: request.row.today().plural.clone(),
        subresource: request.subresource.to_owned(),
        namespace: request.told_namespace().to_owned(),
        name: request.told_name().to_owned(),
        ..Question::default()
    };
    Bindings::new()
        .with("object", value(shown.object.as_deref()))
        .with("oldObject", value(shown.old.as_deref()))
        .with("request", Value::json(shown.attributes()))
        .with("namespaceObject", value(namespace))
        .with_authorizer(resource)
}

/// Evaluates again whenever the expression has stopped at a question to the authorizer; their cost bounds how often.
pub(crate) async fn evaluate<'a>(
    request: &AdmissionRequest<'_>,
    program: &Program,
    bindings: &mut Bindings<'a>,
) -> Outcome<'a> {
    loop {
        let question = match program.eval(bindings) {
            Outcome { value: Err(Error::Ask(question)), .. } => question,
            outcome => return outcome,
        };
        let decision = decide(request, &question).await;
        bindings.answer(*question, decision);
    }
}

async fn decide(request: &AdmissionRequest<'_>, question: &Question) -> quorate_cel::Decision {
    let account = question.service_account.as_ref().map(|(namespace, name)| Identity::service_account(namespace, name));
    let attributes = Attributes {
        identity: account.as_ref().unwrap_or(request.identity),
        verb: &question.verb,
        group: &question.group,
        version: "*",
        resource: &question.resource,
        subresource: &question.subresource,
        namespace: &question.namespace,
        name: &question.name,
        label_selector: &question.label_selector,
        field_selector: &question.field_selector,
        path: question.path.as_deref().unwrap_or_default(),
        is_resource: question.path.is_none(),
    };
    let verdict = request.admission().authorizer.judge(&attributes, Detail::Explained).await;
    quorate_cel::Decision { allowed: verdict.opinion == Opinion::Allow, error: verdict.error(), reason: verdict.reason }
}

/// `matchConditions`; one that does not compile fails whenever it is asked.
#[derive(Debug)]
pub(crate) struct Conditions(Vec<Result<Program, String>>);

impl Conditions {
    pub(crate) fn compile(list: &Json, environment: &Environment) -> Self {
        let sources = list.as_array().into_iter().flatten().map(|one| one["expression"].as_str().unwrap_or_default());
        let compile = |source| environment.compile(source).map_err(|error| format!("compilation error: {error}"));
        Self(sources.map(compile).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One that is false settles it, whatever went wrong in others.
    pub(crate) async fn hold(
        &self,
        request: &AdmissionRequest<'_>,
        bindings: &mut Bindings<'_>,
    ) -> Result<bool, String> {
        let (mut budget, mut faults) = (CONDITIONS_COST_MAX, Vec::new());
        for condition in &self.0 {
            let program = match condition {
                Ok(program) => program,
                Err(fault) => {
                    faults.push(fault.clone());
                    continue;
                }
            };
            let outcome = evaluate(request, program, bindings).await;
            budget = budget.checked_sub(outcome.cost).ok_or(OUT_OF_BUDGET)?;
            match outcome.value {
                Ok(value) if value.as_bool() == Some(false) => return Ok(false),
                Ok(_) => {}
                Err(error) => faults.push(format!("expression '{}' resulted in error: {error}", program.source())),
            }
        }
        match faults.as_slice() {
            [] => Ok(true),
            [only] => Err(only.clone()),
            several => Err(format!("[{}]", several.join(", "))),
        }
    }
}
