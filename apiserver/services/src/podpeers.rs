//! `podpeers.network.quorate.io`: a list and a watch of pods, cut down to what NetworkPolicy needs.
//!
//! Every node needs the labels, addresses and named ports of all pods. The Node authorizer keeps a node from reading
//! other nodes' pods, whose environment and annotations may hold secrets, so nodes get this resource instead. It has no
//! storage and is absent from discovery: a request is authorized under its own name and then served as one for pods.

use bytes::Bytes;
use futures::StreamExt;
use http::Response;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, UPGRADE};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_api::query::Query;
use quorate_api::resource::Verb;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BoxError};
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::{router, verb};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Pods in one page of a list, which is held in memory while it is cut down.
const PAGE: usize = 500;

pub(crate) fn is_asked(info: &RequestInfo) -> bool {
    info.group == "network.quorate.io" && info.version == "v1" && info.resource == "podpeers"
}

pub(crate) async fn handle(call: &mut Call) -> Result<Response<Body>, Status> {
    let is_watch = match call.info.action.verb() {
        Some(Verb::List) if call.info.subresource.is_empty() => false,
        Some(Verb::Watch) if call.info.subresource.is_empty() => true,
        _ => return Err(verb::not_allowed()),
    };
    // Plain JSON is the only form that is cut down below.
    for header in [ACCEPT, ACCEPT_ENCODING, UPGRADE] {
        call.parts.headers.remove(header);
    }
    if !is_watch {
        call.query = Query::parse(&format!("limit={PAGE}&{}", call.parts.uri.query().unwrap_or_default()));
    }
    let pods = RequestInfo {
        path: "/api/v1/pods".to_owned(),
        group: String::new(),
        resource: "pods".to_owned(),
        ..call.info.clone()
    };
    let asked = std::mem::replace(&mut call.info, pods);
    let response = Box::pin(router::dispatch_to_row(call)).await;
    call.info = asked;
    let (mut parts, body) = response?.into_parts();
    parts.headers.remove(CONTENT_LENGTH);
    let body = if is_watch { events(body) } else { page(body).await.map_err(Status::internal)? };
    Ok(Response::from_parts(parts, body))
}

async fn page(body: Body) -> Result<Body, BoxError> {
    #[derive(Deserialize, Serialize)]
    struct List {
        metadata: Value,
        items: Vec<Peer>,
    }
    let list: List = serde_json::from_slice(&body.collect().await?.to_bytes())?;
    Ok(Body::full(serde_json::to_vec(&list)?))
}

fn events(body: Body) -> Body {
    let mut pending = Vec::new();
    Body::boxed(StreamBody::new(body.into_data_stream().map(move |data| -> Result<Frame<Bytes>, BoxError> {
        pending.extend_from_slice(&data?);
        let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let mut sent = Vec::new();
        for line in pending.drain(..whole).as_slice().split_inclusive(|byte| *byte == b'\n') {
            event(line, &mut sent)?;
        }
        Ok(Frame::data(sent.into()))
    })))
}

fn event(line: &[u8], sent: &mut Vec<u8>) -> Result<(), serde_json::Error> {
    #[derive(Deserialize, Serialize)]
    struct Event {
        #[serde(rename = "type")]
        kind: String,
        object: Peer,
    }
    #[derive(Deserialize)]
    struct Type {
        #[serde(rename = "type")]
        kind: String,
    }
    // Errors and bookmarks hold nothing of a pod.
    if matches!(serde_json::from_slice::<Type>(line)?.kind.as_str(), "ERROR" | "BOOKMARK") {
        sent.extend_from_slice(line);
        return Ok(());
    }
    serde_json::to_writer(&mut *sent, &serde_json::from_slice::<Event>(line)?)?;
    sent.push(b'\n');
    Ok(())
}

/// A stored pod as a peer, with its phase only if it has ended.
pub(crate) fn for_feed(pod: &[u8]) -> Result<Vec<u8>, serde_json::Error> {
    let mut peer: Peer = serde_json::from_slice(pod)?;
    if let Some(status) = &mut peer.status {
        status.phase.take_if(|phase| !matches!(phase.as_str(), "Succeeded" | "Failed"));
    }
    serde_json::to_vec(&peer)
}

/// Declares a struct that passes on the named fields of an object and no others.
macro_rules! fields {
    ($name:ident { $($field:ident $(as $json:literal)?: $type:ty),+ }) => {
        #[derive(Deserialize, Serialize)]
        #[serde(rename_all = "camelCase")]
        struct $name {
            $(
                #[serde(default, skip_serializing_if = "Option::is_none" $(, rename = $json)?)]
                $field: Option<$type>,
            )+
        }
    };
}

fields!(Peer { metadata: Metadata, spec: Spec, status: PodStatus });
fields!(Metadata { namespace: String, name: String, resource_version: String, labels: Value });
fields!(Spec { node_name: String, host_network: bool, containers: Vec<Container>, init_containers: Vec<Container> });
fields!(Container { restart_policy: String, ports: Vec<Port> });
fields!(Port { name: String, protocol: String, number as "containerPort": i64 });
fields!(PodStatus { phase: String, pod_ip as "podIP": String, pod_ips as "podIPs": Value });

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn events_keep_what_policies_need_however_they_are_split() {
        let port = json!({"name": "web", "containerPort": 80});
        let added = json!({"type": "ADDED", "object": {
            "metadata": {"name": "p", "labels": {"a": "b"}, "annotations": {"secret": "1"}},
            "spec": {"containers": [{"env": [{"name": "SECRET", "value": "1"}], "ports": [port]}]},
            "status": {"podIP": "10.0.0.1", "message": "secret"},
        }});
        let expired = json!({"type": "ERROR", "object": {"status": "Failure", "code": 410}});
        let text = format!("{added}\n{expired}\n");
        let body = Body::slices(text.as_bytes().chunks(7).map(Bytes::copy_from_slice));
        let sent = events(body).collect().await.unwrap().to_bytes();
        let sent: Vec<Value> = serde_json::Deserializer::from_slice(&sent).into_iter().map(Result::unwrap).collect();
        let peer = json!({
            "metadata": {"name": "p", "labels": {"a": "b"}},
            "spec": {"containers": [{"ports": [port]}]},
            "status": {"podIP": "10.0.0.1"},
        });
        assert_eq!(sent, [json!({"type": "ADDED", "object": peer}), expired]);
    }
}
