//! Kinds that are questions: created, answered in their status, never stored.

mod access;
mod rules;
mod token;

use std::collections::BTreeMap;

use http::{Response, StatusCode};
use quorate_api::object::Object;
use quorate_api::status::Status;
use serde_json::{Map, Value, json};

use crate::body::Body;
use crate::call::Call;
use crate::decode;
use crate::identity::Identity;
use crate::negotiate::Output;
use crate::present::encoded;
use crate::registry::Row;
use crate::verb::options::WriteOptions;
use crate::verb::write::Writer;
use crate::verb::write::owners::MANAGED_FIELDS;

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Whose token it is.
    Token,
    /// Who asks.
    Myself,
    /// Whether somebody may do something.
    Access,
    /// The same, within a namespace.
    LocalAccess,
    /// Whether who asks may do something.
    SelfAccess,
    /// What who asks may do in a namespace.
    SelfRules,
}

pub(crate) const QUESTIONS: [(&str, &str, Question); 6] = [
    ("authentication.k8s.io", "selfsubjectreviews", Question::Myself),
    ("authentication.k8s.io", "tokenreviews", Question::Token),
    ("authorization.k8s.io", "localsubjectaccessreviews", Question::LocalAccess),
    ("authorization.k8s.io", "selfsubjectaccessreviews", Question::SelfAccess),
    ("authorization.k8s.io", "selfsubjectrulesreviews", Question::SelfRules),
    ("authorization.k8s.io", "subjectaccessreviews", Question::Access),
];

impl Question {
    /// What the row's objects ask, if they are questions.
    pub fn of(row: &Row) -> Option<Self> {
        QUESTIONS.iter().find(|(group, plural, _)| row.is(group, plural)).map(|(_, _, question)| *question)
    }
}

pub(crate) async fn handle(call: &mut Call, row: &Row, question: Question) -> Result<Response<Body>, Status> {
    let options = WriteOptions::parse(&call.query, "CreateOptions")?;
    // A review has no metadata that a table could show.
    let output = Output::negotiate(&call.parts.headers, false)?;
    let body = call.read_body().await?;
    let mut review = decode::object(call, &body, &row.gvk(), options.field_validation)?;
    place(&mut review, &call.info.namespace)?;
    note_managers(call, row, &mut review)?;
    let review = Writer::of_path(call, row, true).canonical(review)?;
    let answer = answer(call, question, review).await?;
    encoded(StatusCode::CREATED, output.encoding, answer.into_value().to_string().into_bytes())
}

/// As for any create: the namespace is the path's, and what the server sets in metadata is not the client's to give.
fn place(review: &mut Object, namespace: &str) -> Result<(), Status> {
    if !namespace.is_empty() && review.namespace().is_some_and(|own| own != namespace) {
        return Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    review.set_namespace(Some(namespace).filter(|namespace| !namespace.is_empty()));
    for field in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
        review.metadata_mut().remove(field);
    }
    Ok(())
}

/// A review comes back with its asker as the manager of its question, as any object does that is created.
fn note_managers(call: &Call, row: &Row, review: &mut Object) -> Result<(), Status> {
    // Of these upstream makes a new object.
    if matches!(row.resource.kind.as_str(), "SelfSubjectReview" | "SelfSubjectRulesReview") {
        review.metadata_mut().clear();
        return Ok(());
    }
    let writer = Writer::of_path(call, row, true);
    let mut whole = writer.with_managers(review.clone(), None)?;
    match whole.metadata_mut().remove(MANAGED_FIELDS) {
        Some(managers) => review.metadata_mut().insert(MANAGED_FIELDS.to_owned(), managers),
        None => review.metadata_mut().remove(MANAGED_FIELDS),
    };
    Ok(())
}

async fn answer(call: &Call, question: Question, mut review: Object) -> Result<Object, Status> {
    let (authorizer, identity) = (call.server.authorizer(), &call.identity);
    let status = match question {
        Question::Token => token::answer(&call.server, &review).await?,
        Question::Access | Question::LocalAccess | Question::SelfAccess => {
            access::answer(authorizer, &review, question, identity).await?
        }
        Question::SelfRules => {
            let status = rules::answer(authorizer, &review, identity)?;
            review.as_map_mut().insert("spec".to_owned(), json!({}));
            status
        }
        Question::Myself => {
            review.set_creation_timestamp(Some(quorate_api::time::Time::from_timestamp(call.now())));
            json!({"userInfo": user_info(identity)})
        }
    };
    review.as_map_mut().insert("status".to_owned(), status);
    Ok(review)
}

/// An identity as reviews show it, empty parts left out.
pub(crate) fn user_info(identity: &Identity) -> Value {
    let mut info = Map::new();
    info.insert("username".to_owned(), json!(identity.user));
    if !identity.uid.is_empty() {
        info.insert("uid".to_owned(), json!(identity.uid));
    }
    if !identity.groups.is_empty() {
        info.insert("groups".to_owned(), json!(identity.groups));
    }
    if !identity.extra.is_empty() {
        info.insert("extra".to_owned(), json!(identity.extra));
    }
    Value::Object(info)
}

/// Extra values as a review's spec holds them.
type Extra = BTreeMap<String, Vec<String>>;

/// Reads a review's spec.
fn spec<T: for<'de> serde::Deserialize<'de> + Default>(review: &Object) -> Result<T, Status> {
    match review.get("/spec") {
        None | Some(Value::Null) => Ok(T::default()),
        Some(spec) => serde_json::from_value(spec.clone())
            .map_err(|error| Status::bad_request(format!("the review's spec cannot be read: {error}"))),
    }
}

#[cfg(test)]
mod tests;
