//! `/quorate/v1/pod-ranges`: a GET lists the ranges of the pod network, and a POST with `?cidr=` adds one.

use std::net::{IpAddr, SocketAddr};

use http::{Method, Response, StatusCode};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_registry::pod_cidr;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::respond;
use quorate_apiserver_server::verb::not_allowed;
use serde_json::{Value, json};

pub(crate) async fn handle(call: &Call) -> Result<Response<Body>, Status> {
    let server = &call.server;
    if call.parts.method == Method::POST {
        // Nodes route the range away from wherever it was.
        call.require(&Attributes::resource(&call.identity, "*", "*", "*")).await?;
        if server.settings().cluster.pod_families.ipv6().is_some() {
            return Err(Status::bad_request("ranges can be added only to a cluster without IPv6"));
        }
        let text = call.query.get("cidr");
        let invalid = |_| Status::bad_request(format!("expected an IPv4 range such as 10.245.0.0/16, not {text:?}"));
        let members = server.storage().store().status().members;
        let addresses = members.iter().flat_map(|member| [&member.peer_address, &member.api_address]);
        let addresses: Vec<IpAddr> = addresses.filter_map(|own| Some(own.parse::<SocketAddr>().ok()?.ip())).collect();
        pod_cidr::add(server.storage(), text.parse().map_err(invalid)?, &addresses).await?;
    } else if call.parts.method != Method::GET {
        return Err(not_allowed());
    }
    let usage = pod_cidr::usage(server.storage()).await?.into_iter();
    let ranges: Value =
        usage.map(|(cidr, room, used)| json!({"cidr": cidr.to_string(), "nodes": used, "room": room})).collect();
    Ok(respond::bytes(StatusCode::OK, "application/json", ranges.to_string()))
}
