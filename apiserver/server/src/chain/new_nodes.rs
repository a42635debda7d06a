//! Refuses new nodes while the heartbeats of those that this member has are late.

use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_registry::core::node::revocation::is_returning;
use quorate_raft_store::Consistency;

use crate::call::Call;
use crate::renewals::capacity::LATE;

const RETRY_AFTER_SECONDS: u32 = 20;

/// Refuses a node that registers for the first time. An agent that restarts sends the same request, and is let through.
/// So is one whose Node was just deleted: its pods still run, and its certificate is lost unless it registers soon.
pub(super) async fn admit_node(call: &Call) -> Result<(), Status> {
    let (server, info) = (&call.server, &call.info);
    let registers = info.action.verb() == Some(Verb::Create) && info.resource == "nodes" && info.group.is_empty();
    let Some(node) = call.identity.node_name().filter(|_| registers) else { return Ok(()) };
    let now = server.env().clock.now();
    let row = server.registry().row(&info.group_version(), &info.resource).cloned();
    let Some(row) = row.filter(|_| server.renewals().capacity.is_full(now)) else { return Ok(()) };
    let storage = server.storage();
    if storage.get(&row.home, "", node, Consistency::Local).await?.is_some() || is_returning(storage, node).await? {
        return Ok(());
    }
    let why = format!(
        "the member is at its limit of nodes: their heartbeats have just taken more than {LATE:?}, so it accepts no new \
         node for now; if this lasts, give the members more processors or a faster disk, or reduce their load"
    );
    call.log_refusal(429, &why);
    Err(Status::too_many_requests(why, RETRY_AFTER_SECONDS))
}
