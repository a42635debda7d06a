//! `/statusz` and `/flagz`: what this member is and what it was told, as text or as objects of `config.k8s.io`.

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use quorate_api::level::{self, MAJOR, MINOR};
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_outbound::body::Body;
use serde_json::{Value, json};

use crate::call::Call;
use crate::negotiate::accept::alternatives;
use crate::negotiate::{CBOR, Encoding, JSON, YAML};
use crate::respond;

const GROUP: &str = "config.k8s.io";
const COMPONENT: &str = "apiserver";
const TEXT: &str = "text/plain";
const CAVEAT: &str = "Warning: This endpoint is not meant to be machine parseable, has no formatting compatibility \
                      guarantees and is for debugging purposes only.";
const PATHS: [&str; 7] = ["/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/statusz", "/version"];

pub(crate) fn status(call: &Call) -> Result<Response<Body>, Status> {
    let started = call.server.started();
    let up = call.now().duration_since(started).as_secs().max(0);
    let build = level::build(env!("CARGO_PKG_VERSION"));
    let (binary, emulation) = (build.trim_start_matches('v'), format!("{MAJOR}.{MINOR}"));
    let lines = vec![
        format!("\nStarted: {}", started.strftime("%a %b %e %T UTC %Y")),
        format!("Up: {} hr {:02} min {:02} sec", up / 3600, up / 60 % 60, up % 60),
        "Go version: ".to_owned(),
        format!("Binary version: {binary}"),
        format!("Emulation version: {emulation}"),
        format!("Paths: {}", PATHS.join(" ")),
    ];
    let object = json!({
        "startTime": Time::from_timestamp(started), "uptimeSeconds": up,
        "binaryVersion": binary, "emulationVersion": emulation, "paths": PATHS,
    });
    answer(call, "Statusz", lines, object)
}

pub(crate) fn flags(call: &Call) -> Result<Response<Body>, Status> {
    let flags = &call.server.settings().flags;
    let lines = flags.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    answer(call, "Flagz", lines, json!({"flags": flags}))
}

/// An object only for those who name its kind and version.
fn answer(call: &Call, kind: &str, lines: Vec<String>, mut object: Value) -> Result<Response<Body>, Status> {
    let page = kind.to_lowercase();
    for wanted in alternatives(call.parts.headers.get(ACCEPT)) {
        let version = match wanted.target() {
            ["", "", ""] if wanted.covers(TEXT) || wanted.covers("text/*") => {
                return Ok(respond::text(
                    StatusCode::OK,
                    format!("\n{COMPONENT} {page}\n{CAVEAT}\n{}\n", lines.join("\n")),
                ));
            }
            [GROUP, version @ ("v1alpha1" | "v1beta1"), named] if named == kind => version,
            _ => continue,
        };
        let mut encodings = [Encoding::Json, Encoding::Yaml, Encoding::Cbor].into_iter();
        let Some(encoding) = encodings.find(|own| wanted.covers(own.media_type())) else { continue };
        if version == "v1alpha1" {
            call.warnings
                .add(format!("This version of the {page} endpoint is deprecated. Please use a newer version."));
        }
        object["apiVersion"] = format!("{GROUP}/{version}").into();
        object["kind"] = kind.into();
        object["metadata"] = json!({"name": COMPONENT});
        let mut response = respond::object(StatusCode::OK, encoding, &object)?;
        let media_type = format!("{};g={GROUP};v={version};as={kind}", encoding.media_type());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::try_from(media_type).map_err(Status::internal)?);
        return Ok(response);
    }
    Err(Status::not_acceptable(&[JSON, YAML, CBOR, TEXT]))
}
