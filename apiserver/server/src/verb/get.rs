//! GET of one object.

use std::sync::Arc;

use http::Response;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::convert::is_current;
use quorate_apiserver_registry::table::Include;
use quorate_apiserver_storage::Stored;
use quorate_raft_store::{Consistency, Revision};

use super::read;
use crate::call::Call;
use crate::memory::weight::READ_COPIES;
use crate::negotiate::{Form, Output};
use crate::present::Presenter;

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let presenter = presenter(call, row)?;
    if call.query.flag("export") {
        return Err(Status::bad_request("the export parameter, deprecated since v1.14, is no longer supported"));
    }
    let consistency = match read::version(&call.query).map_err(read::unexpected)? {
        None => Consistency::Linearizable,
        Some(Revision(0)) => Consistency::Local,
        Some(revision) => Consistency::AtLeast(revision),
    };
    read::reach(&call.server, consistency).await?;
    let stored =
        call.server.measured("get", row, find(call, row, consistency)).await?.ok_or_else(|| not_found(call, row))?;
    if presenter.is_cut_from_stored() {
        call.memory.cover(stored.value().len())?;
    } else {
        call.memory.will_open(&stored, READ_COPIES).await?;
    }
    presenter.respond_read(&stored)
}

/// How this request wants its objects.
pub(crate) fn presenter(call: &Call, row: &Arc<Row>) -> Result<Presenter, Status> {
    let has_table = match call.info.subresource.as_str() {
        "" => true,
        "approval" | "ephemeralcontainers" | "resize" => false,
        _ => row.strategy.subresources_have_tables,
    };
    let output = match row.custom {
        Some(_) => Output::of_custom(&call.parts.headers)?,
        None => Output::negotiate(&call.parts.headers, has_table)?,
    };
    Ok(Presenter {
        row: Arc::clone(row),
        output,
        include: if matches!(output.form, Form::Table(_)) { Include::parse(&call.query)? } else { Include::default() },
        encodings: Arc::clone(call.server.encodings()),
        now: call.now(),
    })
}

/// The object that the path names.
pub(crate) async fn find(call: &Call, row: &Row, consistency: Consistency) -> Result<Option<Stored>, Status> {
    match call.server.storage().get(&row.home, &call.info.namespace, &call.info.name, consistency).await? {
        Some(stored) if is_current(row, stored.value()) => Ok(Some(stored)),
        Some(stored) => {
            call.memory.will_open(&stored, READ_COPIES).await?;
            crate::convert_on_read::one(&call.server, row, stored).await.map(Some)
        }
        None => Ok(None),
    }
}

pub(crate) fn not_found(call: &Call, row: &Row) -> Status {
    Status::not_found(&row.group_resource, &call.info.name)
}
