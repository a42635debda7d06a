//! `componentstatuses`, worked out at each request. The store is healthy if a quorum answers. Scheduler and controllers
//! have no port to probe: they run on the leader, and count as healthy once a leader has taken over for them.

use std::sync::Arc;

use http::{Response, StatusCode};
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::{Stored, stored_status};
use quorate_raft_store::Revision;
use serde_json::json;

use crate::call::Call;
use crate::present::Chunk;
use crate::verb::get::presenter;
use crate::verb::selection::Selection;
use crate::verb::write::Writer;

pub(crate) async fn handle(call: &Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let presenter = presenter(call, row)?;
    let (store, parts) = match Fence::is_taken(call.server.storage()).await {
        Ok(taken) => (None, (!taken).then(|| "no member has taken leadership".to_owned())),
        Err(status) => (Some(status.message.clone()), Some(status.message)),
    };
    let all = [("controller-manager", parts.as_deref()), ("etcd-0", store.as_deref()), ("scheduler", parts.as_deref())];
    let wanted = call.info.name.as_str();
    if call.info.action.verb() == Some(Verb::Get) {
        let found = all.into_iter().find(|(name, _)| *name == wanted);
        let (name, failure) =
            found.ok_or_else(|| Status::not_found(&GroupResource::new("", "componentstatus"), wanted))?;
        return presenter.respond(StatusCode::OK, &component(call, row, name, failure)?);
    }
    let (selection, mut items) = (Selection::parse(call, row)?, Chunk::default());
    for (name, failure) in all {
        let component = component(call, row, name, failure)?;
        if selection.matches(&component) {
            presenter.push_item(&component.borrowed(), items.len() == 0, &mut items)?;
        }
    }
    presenter.respond_list(&json!({}), items)
}

fn component(call: &Call, row: &Row, name: &str, failure: Option<&str>) -> Result<Stored, Status> {
    let status = if failure.is_none() { "True" } else { "False" };
    let conditions = json!([{"type": "Healthy", "status": status, "message": failure.unwrap_or("ok")}]);
    let object =
        json!({"apiVersion": "v1", "kind": "ComponentStatus", "metadata": {"name": name}, "conditions": conditions});
    let value = Writer::of_path(call, row, true).encode(&Object::from_value(object).map_err(Status::internal)?);
    Stored::from_parts(row.home.object("", name), value, Revision(0)).map_err(stored_status)
}
