//! Admission of what is sent to a subresource and never stored.

use std::fmt::Write as _;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorate_api::object::Object;
use quorate_api::query::Query;
use quorate_api::status::Status;
use quorate_apiserver_admission::{AdmissionRequest, Operation};
use quorate_apiserver_registry::Row;
use serde_json::Value;

use crate::call::Call;

const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');
const STREAMS: [&str; 4] = ["stdin", "stdout", "stderr", "tty"];

/// A binding, an eviction, a request for a token.
pub(super) async fn posted(call: &Call, row: &Row, object: &mut Object, dry_run: bool) -> Result<(), Status> {
    let name = if call.info.name.is_empty() { object.name() } else { &call.info.name }.to_owned();
    let request = AdmissionRequest { name: &name, ..call.admission_request(row, Operation::Create, dry_run) };
    // To upstream these are new content, too. Nothing of them outlives the namespace, so no transaction compares.
    call.server.namespaces().guard(request.namespace, &row.group_resource, &name).await?;
    object.set_namespace(Some(request.namespace));
    object.set_gvk(&request.kind());
    call.server.admission().admit(&request, Some(object)).await.map(drop)
}

/// Admits the options of a connection, if the request is for one; what mutators make of them becomes the request's.
pub(super) async fn connection(call: &mut Call, row: &Row) -> Result<(), Status> {
    if !matches!(call.info.subresource.as_str(), "exec" | "attach" | "portforward" | "proxy") {
        return Ok(());
    }
    let request = call.admission_request(row, Operation::Connect, false);
    let mut options = options(call);
    options.set_gvk(&request.kind());
    if !call.server.admission().admit(&request, Some(&mut options)).await? {
        return Ok(());
    }
    if call.info.subresource == "proxy" {
        let path = options.get("/path").and_then(Value::as_str).unwrap_or_default();
        call.info.rest = format!("/{}", utf8_percent_encode(path.trim_start_matches('/'), ESCAPED_IN_PATH));
    } else {
        let query = query(&options)?;
        call.parts.uri = format!("{}?{query}", call.parts.uri.path()).parse().map_err(Status::internal)?;
        call.query = Query::parse(&query);
    }
    Ok(())
}

fn options(call: &Call) -> Object {
    let fields = match call.info.subresource.as_str() {
        "proxy" => vec![("path", Value::from(percent_decode_str(&call.info.rest).decode_utf8_lossy()))],
        stream => super::stream::options(stream, call.parts.uri.query().unwrap_or_default()),
    };
    let mut options = Object::default();
    let given = fields.into_iter().filter(|(_, value)| *value != false && *value != "");
    options.as_map_mut().extend(given.map(|(name, value)| (name.to_owned(), value)));
    options
}

fn query(options: &Object) -> Result<String, Status> {
    let mut text = String::new();
    for name in STREAMS.into_iter().chain(["container", "command", "ports"]) {
        let Some(given) = options.as_map().get(name).filter(|given| !given.is_null()) else { continue };
        for value in given.as_array().map_or(std::slice::from_ref(given), Vec::as_slice) {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            write!(text, "{name}={}&", utf8_percent_encode(&value, NON_ALPHANUMERIC)).map_err(Status::internal)?;
        }
    }
    text.pop();
    Ok(text)
}
