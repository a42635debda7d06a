//! `/openapi/v2` and `/openapi/v3`: the documents of this server and of aggregated ones, with their caching.

use http::header::{ACCEPT, CACHE_CONTROL, EXPIRES, LOCATION, VARY};
use http::{HeaderValue, Response, StatusCode};
use jiff::SignedDuration;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;

use crate::call::Call;
use crate::openapi::{Dialect, V3_ROOT, fingerprint, hashed_url, index, sections};
use crate::respond::hash;
use crate::{present, respond};

const V2_PATH: &str = "/openapi/v2";
/// How long clients may keep a document that they asked for by its hash.
const HASHED_LIFETIME: SignedDuration = SignedDuration::from_hours(365 * 24);

pub(crate) async fn handle(call: &Call) -> Result<Response<Body>, Status> {
    call.server.learn_definitions().await?;
    let mut sections = sections(&call.server.registry());
    let commit = &call.server.settings().git_commit;
    let (dialect, path) = match call.info.path.as_str() {
        V2_PATH => (Dialect::V2, ""),
        V3_ROOT => {
            return Ok(respond::json(StatusCode::OK, &call.server.aggregator().openapi_v3(index(commit, &sections))));
        }
        other => match other.strip_prefix(V3_ROOT).and_then(|rest| rest.strip_prefix('/')) {
            Some(path) => (Dialect::V3, path),
            None => return Ok(respond::unknown_path()),
        },
    };
    sections.retain(|name, _| dialect == Dialect::V2 || name == path);
    let converted = call.server.aggregator().converted(&call.info.path);
    if sections.is_empty() && converted.is_none() {
        return Response::builder().status(StatusCode::NOT_FOUND).body(Body::empty()).map_err(Status::internal);
    }
    let Some(media_type) = dialect.negotiate(call.parts.headers.get(ACCEPT)) else {
        let refusal = Response::builder().status(StatusCode::NOT_ACCEPTABLE).header(VARY, "Accept");
        return refusal.body(Body::empty()).map_err(Status::internal);
    };
    let foreign = if dialect == Dialect::V2 { call.server.aggregator().openapi_v2() } else { Vec::new() };
    let own =
        converted.as_ref().map_or_else(|| fingerprint(commit, path, sections.values().flatten()), |it| it.tag.clone());
    let current = foreign.iter().fold(own, |sum, other| hash((sum + &other.tag).as_bytes()));
    let asked = if dialect == Dialect::V3 { call.query.get("hash") } else { "" };
    if !asked.is_empty() && asked != current {
        let mut moved = respond::bytes(StatusCode::MOVED_PERMANENTLY, media_type, "");
        moved.headers_mut().insert(LOCATION, hashed_url(path, &current).parse().map_err(Status::internal)?);
        return respond::tagged(&http::HeaderMap::new(), &current, moved);
    }
    let slices = match converted {
        Some(converted) => vec![converted.encoded(media_type)],
        None => call.server.openapi().get(dialect, media_type, sections, foreign).await,
    };
    let mut response = present::typed(Body::slices(slices), media_type);
    if !asked.is_empty() {
        let expires = (call.now() + HASHED_LIFETIME).strftime("%a, %d %b %Y %T GMT").to_string();
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
        response.headers_mut().insert(EXPIRES, expires.parse().map_err(Status::internal)?);
    }
    respond::tagged(&call.parts.headers, &current, response)
}
