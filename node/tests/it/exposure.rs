//! Source ranges, health check ports and topology hints of Services.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use serde_json::{Value, json};

use crate::lab::{Namespace, Room, admitted, dropped, eventually};
use crate::services::{VIP, answering, service, slice};

const BALANCER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

#[test]
#[ignore = "needs root"]
fn source_ranges_restrict_load_balancer_addresses_and_node_ports() {
    let room = Room::new();
    let n1 = room.node(1);
    let (a, client) = (n1.pod("a"), n1.pod("client"));
    a.serve(8080);
    room.switch.ip(&["route", "add", &BALANCER.to_string(), "via", &n1.address.to_string()]);
    room.api.put("endpointslices", slice(&[a.endpoint()]));
    let publish = |ranges: Value, annotations: Value| {
        let ports = json!([{"name": "http", "port": 80, "nodePort": 30080}]);
        let mut object = service(json!({"type": "LoadBalancer", "ports": ports, "loadBalancerSourceRanges": ranges}));
        object["metadata"]["annotations"] = annotations;
        object["status"] = json!({"loadBalancer": {"ingress": [{"ip": BALANCER}]}});
        room.api.put("services", object);
    };
    publish(json!(["172.31.0.0/30", "172.31.0.1/32"]), json!({}));
    admitted(&room.switch, BALANCER, 80);
    dropped(&client.namespace, BALANCER, 80);
    admitted(&client.namespace, n1.address, 30080);

    publish(json!([]), json!({"quorate.io/node-port-source-ranges": "172.31.0.1/32, nonsense"}));
    admitted(&client.namespace, BALANCER, 80);
    dropped(&client.namespace, n1.address, 30080);
    admitted(&room.switch, n1.address, 30080);

    publish(json!([]), json!({"quorate.io/node-port-source-ranges": ""}));
    dropped(&room.switch, n1.address, 30080);
    admitted(&client.namespace, VIP, 80);

    publish(json!([]), json!({}));
    admitted(&room.switch, n1.address, 30080);
    assert_eq!(n1.tables(), "table ip quorate\n");
}

/// The status code and `localEndpoints`.
fn health(from: &Namespace, node: Ipv4Addr) -> Result<(String, Value), std::io::ErrorKind> {
    let text = from.inside(move || {
        let (mut stream, mut text) = (TcpStream::connect((node, 31000))?, String::new());
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: node\r\n\r\n")?;
        stream.read_to_string(&mut text).map(|_| text)
    });
    let text = text.map_err(|error| error.kind())?;
    let (head, body) = text.split_once("\r\n\r\n").ok_or(std::io::ErrorKind::UnexpectedEof)?;
    let body: Value = serde_json::from_str(body).unwrap();
    assert_eq!(body["service"], json!({"namespace": "default", "name": "web"}));
    Ok((head.split(' ').nth(1).unwrap().to_owned(), body["localEndpoints"].clone()))
}

#[test]
#[ignore = "needs root"]
fn the_health_check_port_says_whether_the_node_has_an_endpoint() {
    let room = Room::new();
    let (n1, n2) = (room.node(1), room.node(2));
    let a = n1.pod("a");
    let shows = |node, wanted: Result<(&str, u8), std::io::ErrorKind>| {
        let wanted = wanted.map(|(code, count)| (code.to_owned(), json!(count)));
        eventually("the health check", || match health(&room.switch, node) {
            found if found == wanted => Ok(()),
            found => Err(found),
        });
    };
    room.api.put("services", service(json!({"externalTrafficPolicy": "Local", "healthCheckNodePort": 31000})));
    room.api.put("endpointslices", slice(&[a.endpoint()]));
    shows(n1.address, Ok(("200", 1)));
    shows(n2.address, Ok(("503", 0)));
    room.api.put("endpointslices", slice(&[]));
    shows(n1.address, Ok(("503", 0)));
    room.api.delete("services", Some("default"), "web");
    shows(n1.address, Err(std::io::ErrorKind::ConnectionRefused));
}

#[test]
#[ignore = "needs root"]
fn hints_keep_traffic_in_the_zone_of_the_node() {
    let room = Room::new();
    let n1 = room.node(1);
    let (a, b) = (n1.pod("a"), n1.pod("b"));
    let endpoints = [&a, &b].map(|pod| {
        pod.serve(8080);
        let mut endpoint = pod.endpoint();
        endpoint["hints"] = json!({"forZones": [{"name": pod.name}]});
        endpoint
    });
    room.api.put("services", service(json!({})));
    room.api.put("endpointslices", slice(&endpoints));
    admitted(&n1.namespace, VIP, 80);
    for (zone, wanted) in [("a", &["a"][..]), ("b", &["b"]), ("elsewhere", &["a", "b"])] {
        let metadata = json!({"name": "n1", "labels": {"topology.kubernetes.io/zone": zone}});
        room.api.put("nodes", json!({"metadata": metadata, "spec": {"podCIDR": "10.244.1.0/24"}}));
        let wanted: BTreeSet<String> = wanted.iter().map(ToString::to_string).collect();
        eventually("the endpoints of the zone answer", || match answering(&n1.namespace, VIP, 80) {
            found if found == wanted => Ok(()),
            found => Err(found),
        });
    }
}
