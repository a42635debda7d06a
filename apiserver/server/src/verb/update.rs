//! PUT: a whole object in place of another.

use std::sync::Arc;

use http::Response;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::{Row, convert};

use super::get::presenter;
use super::options::WriteOptions;
use super::write::renewal::Asked;
use super::write::{Part, Writer, place};
use crate::call::Call;
use crate::decode;

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    put(call, row, Part::Main).await
}

pub(crate) async fn put(call: &mut Call, row: &Arc<Row>, part: Part) -> Result<Response<Body>, Status> {
    let options = WriteOptions::parse(&call.query, "UpdateOptions")?;
    let presenter = presenter(call, row)?;
    let body = call.read_body().await?;
    let mut object = decode::of_row(call, &body, row, options.field_validation)?;
    check_path(call, row, &mut object)?;
    convert::to_stored(row, &mut object);
    let writer = Writer::of_path(call, row, options.dry_run);
    if let Some(renewed) = writer.renew(Asked::Whole(&object)).await? {
        return presenter.respond(http::StatusCode::OK, &renewed);
    }
    let creates = row.strategy.allow_create_on_update && matches!(part, Part::Main);
    let create = || Ok(object.clone());
    let written = writer.update(part, &|_old| Ok(object.clone()), if creates { Some(&create) } else { None }).await?;
    presenter.respond(written.code(), written.stored())
}

/// The object is the one that the path names.
pub(crate) fn check_path(call: &Call, row: &Row, object: &mut Object) -> Result<(), Status> {
    let (name, namespace) = (&call.info.name, &call.info.namespace);
    place(object, namespace, row)?;
    if object.name().is_empty() {
        let message = format!("the name of the object ({name} based on URL) was undeterminable: name must be provided");
        return Err(Status::bad_request(message));
    }
    if object.name() != name {
        let message = format!("the name of the object ({}) does not match the name on the URL ({name})", object.name());
        return Err(Status::bad_request(message));
    }
    Ok(())
}
