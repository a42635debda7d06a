//! TokenReview: whose token is this?

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::message::aggregate;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::server::Server;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    token: Option<String>,
    audiences: Option<Vec<String>>,
}

pub(super) async fn answer(server: &Server, review: &Object) -> Result<Value, Status> {
    let spec: Spec = super::spec(review)?;
    let token = spec.token.unwrap_or_default();
    if token.is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication"));
    }
    let authenticator = server.authenticator();
    let wanted = spec.audiences.as_deref().filter(|all| !all.is_empty()).unwrap_or(authenticator.audiences());
    Ok(match authenticator.check(server, &token, wanted).await {
        Ok(proof) => {
            json!({"authenticated": true, "audiences": proof.audiences, "user": quorate_apiserver_pki::identity::user_info(&proof.identity)})
        }
        Err(refusal) => json!({"error": aggregate(&refusal.reasons()?), "user": {}}),
    })
}
