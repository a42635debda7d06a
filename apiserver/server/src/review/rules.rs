//! SelfSubjectRulesReview: everything that one may do in a namespace.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::rule::Rule;
use quorate_apiserver_auth::authorize::{Authorizer, message};
use quorate_apiserver_pki::identity::Identity;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    namespace: Option<String>,
}

pub(super) fn answer(authorizer: &Authorizer, review: &Object, identity: &Identity) -> Result<Value, Status> {
    let spec: Spec = super::spec(review)?;
    let namespace = spec.namespace.unwrap_or_default();
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request"));
    }
    let held = authorizer.rules_for(identity, &namespace);
    let (urls, resources): (Vec<&Rule>, Vec<&Rule>) =
        held.rules.iter().partition(|rule| !rule.non_resource_urls.is_empty());
    let mut status = json!({"resourceRules": resources, "nonResourceRules": urls, "incomplete": held.is_incomplete});
    if !held.errors.is_empty() {
        status["evaluationError"] = message::aggregate(&held.errors).into();
    }
    Ok(status)
}
