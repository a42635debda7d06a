//! Checks an overridden copy against the hub's schema, by a dry run, before any member is sent it.
//!
//! The dry run is a create, because an override may set a field that cannot be changed on the template, such as a
//! claim's storage class. A valid object gets as far as the storage, which finds that its name is taken.

use serde_json::Value;

use crate::client::{Client, Error, Request, reworded, text};
use crate::propagate::decisions::render::Target;

/// Why the hub refuses the copy, with the next step.
pub(crate) async fn violation(hub: &Client, target: &Target, copy: &Value) -> Result<Option<String>, Error> {
    let kind = &target.template.kind;
    let collection = kind.resource.collection(text(copy, "/metadata/namespace"));
    let path = format!("{collection}?dryRun=All&fieldValidation=Strict");
    let Err(error) = hub.request(&Request::post(&path, copy)).await else { return Ok(None) };
    match error.code() {
        // The hub would check addresses and node ports against its own ranges and allocations.
        Some(422) if &*kind.id == "service" => Ok(None),
        Some(400 | 413 | 422) => {
            let indexes: Vec<_> = target.overrides.iter().map(|(index, _)| index.to_string()).collect();
            Ok(Some(format!("spec.overrides[{}]: correct what the hub refuses: {error}", indexes.join(","))))
        }
        // Quotas, and references to objects that only the member has, are the member's to check.
        Some(403 | 404 | 409) => Ok(None),
        _ => Err(reworded(&error, format!("the hub cannot check the overrides: {error}"))),
    }
}
