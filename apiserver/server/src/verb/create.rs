//! POST: a new object.

use std::sync::Arc;

use http::{Response, StatusCode};
use quorate_api::status::{Reason, Status};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::{Row, convert};

use super::get::presenter;
use super::options::WriteOptions;
use super::write::Writer;
use crate::call::Call;
use crate::decode;

/// How often a generated name is tried.
const GENERATE_NAME_ATTEMPTS: u32 = 8;

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let options = WriteOptions::parse(&call.query, "CreateOptions")?;
    let presenter = presenter(call, row)?;
    let body = call.read_body().await?;
    let mut names = 1;
    loop {
        // Labels, allocations and verdicts of admission depend on the name, so all is done again for another. Reading
        // the body again spares every other create a copy.
        let mut object = decode::of_row(call, &body, row, options.field_validation)?;
        convert::to_stored(row, &mut object);
        let writer = Writer::of_path(call, row, options.dry_run);
        match writer.create(object).await {
            Err(status) if is_generated_name_taken(&status) && names < GENERATE_NAME_ATTEMPTS => names += 1,
            outcome => return presenter.respond(StatusCode::CREATED, &outcome?),
        }
        writer.count_retry("create");
    }
}

fn is_generated_name_taken(status: &Status) -> bool {
    status.is(Reason::AlreadyExists) && status.retry_after_seconds().is_some()
}
