//! What can be asked for: legacy lists and the aggregated documents of `apidiscovery.k8s.io/v2`.
//!
//! All of them are views of the registry's rows, made when they are asked for: they are small, and clients keep them.

mod aggregated;
mod legacy;
pub(crate) mod openapi;

use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;

use crate::aggregate::discovery::Form;
use crate::call::Call;
use crate::negotiate::{self, Encoding};
use crate::respond;
use crate::respond::hash;

/// Group, version and kind.
const AGGREGATED: [&str; 3] = ["apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList"];

/// `/api`, `/apis` and what lies below them without naming a resource.
pub(crate) async fn handle(call: &Call) -> Result<Response<Body>, Status> {
    if call.info.path.starts_with("/apis") {
        call.server.learn_definitions().await?;
        // A list that lacks an aggregated server would let a namespace go with that server's objects in it.
        call.server.aggregator().wait_loaded().await;
    }
    let registry = call.server.registry();
    let segments: Vec<&str> = call.info.path.trim_matches('/').split('/').collect();
    // Upstream's lists of groups and of versions answer any method.
    if call.parts.method != http::Method::GET && !matches!(segments.as_slice(), ["apis"] | ["apis", _]) {
        return Err(crate::verb::not_allowed());
    }
    let accept = call.parts.headers.get(ACCEPT);
    let document = match (segments.as_slice(), Encoding::accepted_as(accept, AGGREGATED)) {
        (["api"], Some(encoding)) => return aggregated_answer(call, encoding, &aggregated::core(&registry)),
        (["apis"], Some(encoding)) => return aggregated_answer(call, encoding, &aggregated::groups(&registry)),
        (["api"], None) => Some(legacy::versions(&call.server.settings().cluster.api_url)),
        (["apis"], None) => Some(groups(call)),
        (["api", version], _) => legacy::resources(&registry, "", version),
        (["apis", name], _) if call.server.aggregator().remotes().iter().any(|api| api.group == *name) => {
            shared_group(call, name)
        }
        (["apis", group, ..], _) if legacy::group(&registry, group).is_none() => return Ok(respond::unknown_path()),
        (["apis", group, version], _)
            if !registry.rows().iter().any(|row| row.resource.group == *group)
                && registry.rows_of(group, version).is_empty() =>
        {
            return Ok(respond::unknown_path());
        }
        (["apis", group], _) => legacy::group(&registry, group),
        (["apis", group, version], _) => legacy::resources(&registry, group, version),
        _ => None,
    };
    let document = document.ok_or_else(Status::unknown_resource)?;
    // Upstream serves these two without its router, but for the group of the aggregator itself.
    if !matches!(segments.as_slice(), ["apis"] | ["apis", _]) || segments.last() == Some(&"apiregistration.k8s.io") {
        negotiate::check_route(&call.parts.headers, false)?;
    }
    respond::object(StatusCode::OK, Encoding::accepted(accept).ok_or_else(negotiate::not_acceptable)?, &document)
}

fn groups(call: &Call) -> serde_json::Value {
    let mut list = legacy::groups(&call.server.registry());
    call.server.aggregator().list(&mut list["groups"], Form::Legacy);
    list_routed(call, &mut list["groups"], Form::Legacy);
    list
}

/// Adds the groups of the route table to a list of groups. Returns whether there were any.
fn list_routed(call: &Call, groups: &mut serde_json::Value, form: Form) -> bool {
    let Some(groups) = groups.as_array_mut() else { return false };
    let before = groups.len();

    let served = call.routes.groups.iter().filter(|group| group.is_served(&call.server));
    groups.extend(served.map(|group| (group.entry)(form)));
    groups.len() > before
}

/// A group of which other servers serve versions.
fn shared_group(call: &Call, name: &str) -> Option<serde_json::Value> {
    let mut group = groups(call)["groups"].as_array()?.iter().find(|group| group["name"] == name)?.clone();
    (group["apiVersion"], group["kind"]) = ("v1".into(), "APIGroup".into());
    Some(group)
}

fn aggregated_answer(call: &Call, encoding: Encoding, list: &aggregated::List<'_>) -> Result<Response<Body>, Status> {
    let [group, version, kind] = AGGREGATED;
    call.server.metrics().aggregator.discoveries.inc();
    let mut tag = hash(&serde_json::to_vec(list).map_err(Status::internal)?);
    let mut document = serde_json::to_value(list).map_err(Status::internal)?;
    if call.info.path.starts_with("/apis") {
        let has_remotes = call.server.aggregator().list(&mut document["items"], Form::Aggregated);
        if list_routed(call, &mut document["items"], Form::Aggregated) || has_remotes {
            tag = hash(document.to_string().as_bytes());
        }
    }
    document["apiVersion"] = format!("{group}/{version}").into();
    document["kind"] = kind.into();
    let mut response = respond::object(StatusCode::OK, encoding, &document)?;
    let media_type = format!("{};g={group};v={version};as={kind}", encoding.media_type());
    response.headers_mut().insert(CONTENT_TYPE, media_type.parse().map_err(Status::internal)?);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public"));
    respond::tagged(&call.parts.headers, &tag, response)
}
