//! Parts of objects with verbs of their own.
//!
//! Most are another door to the same object that lets fewer changes through ([`strategy`]); the others have a kind of
//! their own and a file here.

mod admit;
pub(crate) mod binding;
pub(crate) mod eviction;
mod proxy;
pub(crate) mod scale;
pub(crate) mod strategy;
mod stream;
pub(crate) mod token;

use std::sync::Arc;

use http::Response;
use quorate_api::object::Object;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use quorate_raft_store::Consistency;

use crate::call::Call;
use crate::memory::weight::READ_COPIES;
use crate::verb::{get, not_allowed, patch, update};

pub(crate) async fn dispatch(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let subresource = row.subresource(&call.info.subresource).ok_or_else(Status::unknown_resource)?;
    let verb = call.info.action.verb().filter(|verb| subresource.verbs.contains(verb));
    // OPTIONS is no verb of the API, but what is behind a proxy may know it.
    let is_passed_on = call.parts.method == http::Method::OPTIONS && call.info.subresource == "proxy";
    let verb = verb.or(is_passed_on.then_some(Verb::Get)).ok_or_else(not_allowed)?;
    charge_parent(call, row).await?;
    admit::connection(call, row).await?;
    if let Some(streamed) = stream::handle(call, row).await {
        return streamed;
    }
    match (call.info.subresource.as_str(), verb) {
        ("proxy", _) => proxy::handle(call, row).await,
        ("scale", _) => scale::handle(call, row, verb).await,
        ("binding", Verb::Create) => binding::handle(call, row).await,
        ("eviction", Verb::Create) => eviction::handle(call, row).await,
        ("token", Verb::Create) => token::handle(call, row).await,
        (name, verb) => {
            let part = strategy::part(row, name).ok_or_else(Status::unknown_resource)?;
            match verb {
                Verb::Get => get::handle(call, row).await,
                Verb::Update => update::put(call, row, part).await,
                Verb::Patch => patch::patch(call, row, part).await,
                Verb::Create | Verb::Delete | Verb::DeleteCollection | Verb::List | Verb::Watch => Err(not_allowed()),
            }
        }
    }
}

/// These subresources decode the object that they belong to outside the path of writes, which charges its own.
async fn charge_parent(call: &Call, row: &Row) -> Result<(), Status> {
    const DECODING: [&str; 8] = ["attach", "eviction", "exec", "log", "portforward", "proxy", "scale", "token"];
    if !DECODING.contains(&call.info.subresource.as_str()) {
        return Ok(());
    }
    // The name of a proxy may have a scheme and a port.
    let name = call.info.name.rsplit(':').nth(1).unwrap_or(&call.info.name);
    match call.server.storage().get(&row.home, &call.info.namespace, name, Consistency::Local).await {
        Ok(Some(stored)) => call.memory.will_open(&stored, READ_COPIES).await,
        // The handler reads it again, and reports why it cannot.
        Ok(None) | Err(_) => Ok(()),
    }
}

/// A body that is posted to a subresource is of the path's namespace, if it names one.
fn check_namespace(call: &Call, body: &Object) -> Result<(), Status> {
    match body.namespace() {
        Some(own) if !own.is_empty() && own != call.info.namespace => Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        )),
        _ => Ok(()),
    }
}
