//! Kinds that are questions: created, answered in their status, never stored.

mod access;
mod rules;
mod token;

use std::collections::BTreeMap;

use http::{Response, StatusCode};
use quorate_api::object::{MANAGED_FIELDS, Object};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::user_info;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::review::Question;
use serde_json::{Value, json};

use crate::call::Call;
use crate::decode;
use crate::negotiate::Output;
use crate::present::encoded;
use crate::verb::options::WriteOptions;
use crate::verb::write::Writer;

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
    whole.decode_managers();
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
