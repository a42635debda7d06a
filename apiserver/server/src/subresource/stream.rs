//! Logs, exec, attach and port-forward of pods: the caller is authorized here, the node does the work, and its stream
//! is handed on as it is, or as the client wants it.

mod container;
mod log;
mod protocol;
mod target;
mod upgrade;

use std::sync::Arc;

use http::Response;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;

use crate::call::Call;
use upgrade::Kind;
pub(super) use upgrade::options;

/// Answers `None` for a subresource that is none of these.
pub(super) async fn handle(call: &mut Call, row: &Arc<Row>) -> Option<Result<Response<Body>, Status>> {
    if !row.is("", "pods") {
        return None;
    }
    let kind = match call.info.subresource.as_str() {
        "log" => return Some(log::handle(call, row).await),
        "exec" => Kind::Exec,
        "attach" => Kind::Attach,
        "portforward" => Kind::PortForward,
        _ => return None,
    };
    Some(upgrade::handle(call, row, kind).await)
}
