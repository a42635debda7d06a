//! `authorizer.group('').resource('pods').check('get').allowed()`: builds a question, and reads the answer.

use quorate_api::validate::{dns1123_label, dns1123_subdomain};

use super::{Context, Row};
use crate::meter::{fail, no_overload};
use crate::price::Price::{Authorize, Selector, Unit};
use crate::value::{Evaluated, Opaque};
use crate::{Error, Value};

pub(super) const ROWS: &[Row] = &[
    Row("serviceAccount", "Authorizer.(string string) Authorizer", Unit, narrow),
    Row("path", "Authorizer.(string) PathCheck", Unit, narrow),
    Row("group", "Authorizer.(string) GroupCheck", Unit, narrow),
    Row("resource", "GroupCheck.(string) ResourceCheck", Unit, narrow),
    Row("subresource namespace name", "ResourceCheck.(string) ResourceCheck", Unit, narrow),
    Row("fieldSelector labelSelector", "ResourceCheck.(string) ResourceCheck", Selector, narrow),
    Row("check", "T=PathCheck,ResourceCheck: T.(string) Decision", Authorize, check),
    Row("allowed errored", "Decision.() bool", Unit, read),
    Row("reason error", "Decision.() string", Unit, read),
];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Question {
    /// Its namespace and name. Without one, the question is about the user of the request.
    pub service_account: Option<(String, String)>,
    /// Of what is no resource.
    pub path: Option<String>,
    pub verb: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    pub field_selector: String,
    pub label_selector: String,
}

impl Question {
    pub(crate) fn bulk(&self) -> usize {
        let place = [&self.group, &self.resource, &self.subresource, &self.namespace, &self.name];
        place.into_iter().chain([&self.field_selector, &self.label_selector]).chain(&self.path).map(String::len).sum()
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    pub allowed: bool,
    pub reason: String,
    pub error: Option<String>,
}

/// How far a question has been put.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
}

impl Stage {
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Authorizer => "kubernetes.authorization.Authorizer",
            Self::Path => "kubernetes.authorization.PathCheck",
            Self::Group => "kubernetes.authorization.GroupCheck",
            Self::Resource => "kubernetes.authorization.ResourceCheck",
        }
    }

    pub(crate) fn of(self, question: Question) -> Value<'static> {
        Opaque::Check(self, Box::new(question)).value()
    }
}

fn so_far(value: &Value<'_>) -> Result<Question, Error> {
    if let Some(Opaque::Check(_, question)) = value.opaque() { Ok(Question::clone(question)) } else { no_overload() }
}

fn narrow<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (mut question, text) = (so_far(&args[0])?, args[1].text());
    let (stage, part) = match context.name() {
        "serviceAccount" if !dns1123_subdomain(args[2].text()).is_empty() => {
            return fail("Invalid service account name");
        }
        "serviceAccount" if !dns1123_label(text).is_empty() => return fail("Invalid service account namespace"),
        "serviceAccount" => {
            (Stage::Authorizer, &mut question.service_account.insert((String::new(), args[2].to_string())).0)
        }
        name @ ("path" | "resource") if text.trim().is_empty() => return fail(format!("{name} must not be empty")),
        "path" => (Stage::Path, question.path.get_or_insert_default()),
        "group" => (Stage::Group, &mut question.group),
        "resource" => (Stage::Resource, &mut question.resource),
        "subresource" => (Stage::Resource, &mut question.subresource),
        "namespace" => (Stage::Resource, &mut question.namespace),
        "name" => (Stage::Resource, &mut question.name),
        "fieldSelector" => (Stage::Resource, &mut question.field_selector),
        _ => (Stage::Resource, &mut question.label_selector),
    };
    text.clone_into(part);
    Ok(stage.of(question))
}

fn check<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let question = Question { verb: args[1].to_string(), ..so_far(&args[0])? };
    match context.answers.iter().find(|answer| answer.0 == question) {
        Some((_, decision)) => Ok(Opaque::Decision(decision.clone()).value()),
        None => Err(Error::Ask(Box::new(question))),
    }
}

fn read<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let Some(Opaque::Decision(decision)) = args[0].opaque() else { return no_overload() };
    Ok(match context.name() {
        "allowed" => Value::Bool(decision.allowed),
        "errored" => Value::Bool(decision.error.is_some()),
        "reason" => Value::string(decision.reason.as_str()),
        _ => Value::string(decision.error.as_deref().unwrap_or_default()),
    })
}
