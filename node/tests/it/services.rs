//! The service rules in the kernel: who answers, and as whom it sees the client.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::lab::{Namespace, PATIENCE, Pod, Room, admitted, answer, ask_tcp, ask_udp, dropped, eventually, udp_client};

pub(crate) const VIP: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 50);
/// With three endpoints, the chance that one of them gets none of so many connections is below one in a million.
const MANY: usize = 36;

pub(crate) fn service(spec: Value) -> Value {
    let mut object = json!({
        "metadata": {"namespace": "default", "name": "web"},
        "spec": {"clusterIP": VIP.to_string(), "clusterIPs": [VIP.to_string()],
                 "ports": [{"name": "http", "port": 80, "targetPort": 8080},
                           {"name": "echo", "port": 80, "protocol": "UDP"}]},
    });
    for (key, value) in spec.as_object().into_iter().flatten() {
        object["spec"][key] = value.clone();
    }
    object
}

pub(crate) fn slice(endpoints: &[Value]) -> Value {
    json!({
        "metadata": {"namespace": "default", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}, {"name": "echo", "port": 8080, "protocol": "UDP"}],
        "endpoints": endpoints,
    })
}

fn publish(room: &Room, spec: Value, pods: &[&Pod]) {
    let endpoints: Vec<Value> = pods.iter().map(|pod| pod.endpoint()).collect();
    room.api.put("services", service(spec));
    room.api.put("endpointslices", slice(&endpoints));
}

fn reachable(from: &Namespace, address: Ipv4Addr, port: u16) {
    eventually("the service answers", || ask_tcp(from, address, port));
}

fn refused(from: &Namespace, address: Ipv4Addr, port: u16) {
    eventually("the connection is refused", || match ask_tcp(from, address, port) {
        Err(ErrorKind::ConnectionRefused) => Ok(()),
        other => Err(other),
    });
}

pub(crate) fn answering(from: &Namespace, address: Ipv4Addr, port: u16) -> BTreeSet<String> {
    (0..MANY).map(|_| answer(from, address, port).0).collect()
}

fn names(pods: &[&Pod]) -> BTreeSet<String> {
    pods.iter().map(|pod| pod.name.clone()).collect()
}

#[test]
#[ignore = "needs root"]
fn a_cluster_ip_spreads_over_all_endpoints_and_keeps_the_clients_address() {
    let room = Room::new();
    let (n1, n2) = (room.node(1), room.node(2));
    let (a, b, c, client) = (n1.pod("a"), n1.pod("b"), n2.pod("c"), n1.pod("client"));
    for pod in [&a, &b, &c] {
        pod.serve(8080);
    }
    publish(&room, json!({}), &[&a, &b, &c]);
    for from in [&client.namespace, &n1.namespace, &n2.namespace] {
        reachable(from, VIP, 80);
        assert_eq!(answering(from, VIP, 80), names(&[&a, &b, &c]));
    }
    assert_eq!(answer(&client.namespace, VIP, 80).1, client.address.to_string());

    // One endpoint less: nobody is sent there any more, without a gap.
    publish(&room, json!({}), &[&a, &c]);
    eventually("b gets no more", || match answering(&client.namespace, VIP, 80) {
        seen if seen == names(&[&a, &c]) => Ok(()),
        seen => Err(seen),
    });
    // A port that the service does not have is refused, an address that no service has is silent.
    refused(&client.namespace, VIP, 81);
    refused(&n1.namespace, VIP, 81);
    assert_eq!(ask_tcp(&client.namespace, [10, 96, 9, 9], 80), Err(ErrorKind::TimedOut));
}

#[test]
#[ignore = "needs root"]
fn a_pod_reaches_itself_through_its_service() {
    let room = Room::new();
    let n1 = room.node(1);
    let a = n1.pod("a");
    a.serve(8080);
    publish(&room, json!({}), &[&a]);
    reachable(&a.namespace, VIP, 80);
    let (name, seen) = answer(&a.namespace, VIP, 80);
    assert_eq!(name, "a");
    assert_ne!(seen, a.address.to_string(), "a pod that sees itself as client answers itself directly");
}

#[test]
#[ignore = "needs root"]
fn without_endpoints_a_service_refuses_and_recovers() {
    let room = Room::new();
    let n1 = room.node(1);
    let (a, client) = (n1.pod("a"), n1.pod("client"));
    a.serve(8080);
    publish(&room, json!({"type": "NodePort"}), &[]);
    refused(&client.namespace, VIP, 80);
    refused(&n1.namespace, VIP, 80);
    publish(&room, json!({}), &[&a]);
    reachable(&client.namespace, VIP, 80);
    publish(&room, json!({}), &[]);
    refused(&client.namespace, VIP, 80);
    room.api.delete("services", Some("default"), "web");
    eventually("the address is nobody's", || match ask_tcp(&client.namespace, VIP, 80) {
        Err(ErrorKind::TimedOut) => Ok(()),
        other => Err(other),
    });
}

#[test]
#[ignore = "needs root"]
fn terminating_endpoints_serve_only_when_nobody_else_does() {
    let room = Room::new();
    let n1 = room.node(1);
    let (a, b, client) = (n1.pod("a"), n1.pod("b"), n1.pod("client"));
    a.serve(8080);
    b.serve(8080);
    let mut ending = b.endpoint();
    ending["conditions"] = json!({"ready": false, "serving": true, "terminating": true});
    room.api.put("services", service(json!({})));
    room.api.put("endpointslices", slice(&[a.endpoint(), ending.clone()]));
    reachable(&client.namespace, VIP, 80);
    assert_eq!(answering(&client.namespace, VIP, 80), names(&[&a]));
    room.api.put("endpointslices", slice(&[ending]));
    eventually("the last resort", || match ask_tcp(&client.namespace, VIP, 80) {
        Ok((name, _)) if name == "b" => Ok(()),
        other => Err(other),
    });
}

#[test]
#[ignore = "needs root"]
fn affinity_keeps_a_client_on_its_endpoint_until_that_goes() {
    let room = Room::new();
    let mut n1 = room.node(1);
    let (a, b, c, client) = (n1.pod("a"), n1.pod("b"), n1.pod("c"), n1.pod("client"));
    for pod in [&a, &b, &c] {
        pod.serve(8080);
    }
    let sticky = json!({"sessionAffinity": "ClientIP"});
    publish(&room, sticky.clone(), &[&a, &b, &c]);
    reachable(&client.namespace, VIP, 80);
    let first = answer(&client.namespace, VIP, 80).0;
    assert_eq!(answering(&client.namespace, VIP, 80), BTreeSet::from([first.clone()]));

    // The memory survives the agent.
    n1.restart(&room.api);
    n1.loaded();
    assert_eq!(answering(&client.namespace, VIP, 80), BTreeSet::from([first.clone()]));

    let rest: Vec<&Pod> = [&a, &b, &c].into_iter().filter(|pod| pod.name != first).collect();
    publish(&room, sticky, &rest);
    eventually("the client moves", || match ask_tcp(&client.namespace, VIP, 80) {
        Ok((name, _)) if name != first => Ok(()),
        other => Err(other),
    });
    let second = answer(&client.namespace, VIP, 80).0;
    assert_eq!(answering(&client.namespace, VIP, 80), BTreeSet::from([second]));
}

#[test]
#[ignore = "needs root"]
fn node_ports_work_on_every_node_from_outside() {
    let room = Room::new();
    let (n1, n2) = (room.node(1), room.node(2));
    let a = n1.pod("a");
    a.serve(8080);
    let ports = json!([{"name": "http", "port": 80, "nodePort": 30080}]);
    publish(&room, json!({"type": "NodePort", "ports": ports.clone()}), &[&a]);
    for node in [&n1, &n2] {
        reachable(&room.switch, node.address, 30080);
        let (name, seen) = answer(&room.switch, node.address, 30080);
        assert_eq!((name.as_str(), seen), ("a", node.address.to_string()), "the answer must pass the node again");
    }
    // Policy Local: the client's own address, and only where an endpoint is.
    publish(&room, json!({"type": "NodePort", "ports": ports, "externalTrafficPolicy": "Local"}), &[&a]);
    eventually("the client's address is kept", || match ask_tcp(&room.switch, n1.address, 30080) {
        Ok((_, seen)) if seen == "172.31.0.1" => Ok(()),
        other => Err(other),
    });
    eventually("no endpoint here, no answer", || match ask_tcp(&room.switch, n2.address, 30080) {
        Err(ErrorKind::TimedOut) => Ok(()),
        other => Err(other),
    });
    let (name, _) = answer(&n2.namespace, n2.address, 30080);
    assert_eq!(name, "a", "the node itself may go to any endpoint");
}

#[test]
#[ignore = "needs root"]
fn external_addresses_lead_to_the_endpoints() {
    let room = Room::new();
    let n1 = room.node(1);
    let (a, client) = (n1.pod("a"), n1.pod("client"));
    a.serve(8080);
    let external = Ipv4Addr::new(192, 0, 2, 7);
    room.switch.ip(&["route", "add", "192.0.2.7", "via", &n1.address.to_string()]);
    publish(&room, json!({"externalIPs": [external.to_string()]}), &[&a]);
    reachable(&client.namespace, external, 80);
    reachable(&room.switch, external, 80);
}

#[test]
#[ignore = "needs root"]
fn internal_policy_local_means_this_node_only() {
    let room = Room::new();
    let (n1, n2) = (room.node(1), room.node(2));
    let (a, b) = (n1.pod("a"), n2.pod("b"));
    let (near, far) = (n1.pod("near"), n2.pod("far"));
    a.serve(8080);
    b.serve(8080);
    let local = json!({"internalTrafficPolicy": "Local"});
    publish(&room, local.clone(), &[&a, &b]);
    reachable(&near.namespace, VIP, 80);
    reachable(&far.namespace, VIP, 80);
    assert_eq!(answering(&near.namespace, VIP, 80), names(&[&a]));
    assert_eq!(answering(&far.namespace, VIP, 80), names(&[&b]));
    publish(&room, local, &[&a]);
    eventually("no endpoint here, no answer", || match ask_tcp(&far.namespace, VIP, 80) {
        Err(ErrorKind::TimedOut) => Ok(()),
        other => Err(other),
    });
}

#[test]
#[ignore = "needs root"]
fn a_udp_client_leaves_an_endpoint_that_went_away() {
    let room = Room::new();
    let n1 = room.node(1);
    let (a, b, client) = (n1.pod("a"), n1.pod("b"), n1.pod("client"));
    a.serve(8080);
    b.serve(8080);
    publish(&room, json!({}), &[&a]);
    let socket = udp_client(&client.namespace);
    eventually("the first answer", || match ask_udp(&socket, VIP, 80) {
        Ok((name, _)) if name == "a" => Ok(()),
        other => Err(other),
    });
    publish(&room, json!({}), &[&b]);
    eventually("the same flow moves", || match ask_udp(&socket, VIP, 80) {
        Ok((name, _)) if name == "b" => Ok(()),
        other => Err(other),
    });
}

#[test]
#[ignore = "needs root"]
fn endpoints_made_by_hand_serve_without_a_slice() {
    let room = Room::new();
    let n1 = room.node(1);
    let (a, client) = (n1.pod("a"), n1.pod("client"));
    a.serve(8080);
    room.api.put("services", service(json!({"ports": [{"port": 80, "targetPort": 8080}]})));
    room.api.put(
        "endpoints",
        json!({"metadata": {"namespace": "default", "name": "web"},
               "subsets": [{"addresses": [{"ip": a.address.to_string()}], "ports": [{"port": 8080}]}]}),
    );
    reachable(&client.namespace, VIP, 80);
}

#[test]
#[ignore = "needs root"]
fn a_restarted_agent_replaces_rules_of_another_version() {
    let room = Room::new();
    let mut n1 = room.node(1);
    let a = n1.pod("a");
    a.serve(8080);
    publish(&room, json!({}), &[&a]);
    reachable(&n1.namespace, VIP, 80);
    n1.stop();
    let foreign = "delete table ip quorate; add table ip quorate; add map ip quorate pools { type ipv4_addr : mark; }";
    crate::lab::run(&["ip", "netns", "exec", &n1.namespace.name, "nft", foreign]);
    assert!(ask_tcp(&n1.namespace, VIP, 80).is_err());
    n1.restart(&room.api);
    reachable(&n1.namespace, VIP, 80);
}

#[test]
#[ignore = "needs root"]
fn connections_to_the_api_end_with_a_lost_member_and_outlast_one_that_only_leaves() {
    let room = Room::new();
    let n1 = room.node(1);
    let n2 = room.node(2);
    let leaving = n2.pod("leaving");
    let lost = n2.pod("lost");
    let client = n1.pod("client");

    let publish = |members: &[Value]| {
        let mut service = service(json!({}));
        let mut slice = slice(members);
        service["metadata"]["name"] = json!("kubernetes");
        slice["metadata"]["labels"]["kubernetes.io/service-name"] = json!("kubernetes");
        room.api.put("services", service);
        room.api.put("endpointslices", slice);
    };
    // Both ends, once the rules lead to this member.
    let connect = |from: &Namespace, member: &TcpListener| {
        eventually("the member has a connection", || {
            let near = from.inside(|| TcpStream::connect_timeout(&(VIP, 80).into(), PATIENCE / 10))?;
            member.accept().map(|(far, _)| (near, far))
        })
    };
    let [first, second] = [&leaving, &lost].map(|pod| {
        let listener = pod.namespace.inside(|| TcpListener::bind("0.0.0.0:8080").unwrap());
        listener.set_nonblocking(true).unwrap();
        listener
    });

    publish(&[leaving.endpoint()]);
    let (mut kept, _far) = connect(&client.namespace, &first);
    publish(&[lost.endpoint()]);
    let mut watches = vec![connect(&client.namespace, &second), connect(&n1.namespace, &second)];
    let address = lost.address;
    let direct = client.namespace.inside(move || TcpStream::connect((address, 8080))).unwrap();
    watches.push((direct, eventually("the member has the direct connection", || second.accept()).0));
    lost.namespace.ip(&["link", "set", "eth0", "down"]);
    publish(&[]);

    for (mut watch, _far) in watches {
        watch.set_read_timeout(Some(PATIENCE)).unwrap();
        assert_eq!(watch.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
    }
    kept.set_nonblocking(true).unwrap();
    assert_eq!(kept.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
#[ignore = "needs root"]
fn connections_to_a_node_s_pods_are_reset_once_it_is_both_silent_and_not_ready() {
    let room = Room::new();
    let near = room.node(1);
    let far = room.node(2);
    let client = near.pod("client");
    let server = far.pod("server");
    let report = |status: &str| {
        let mut node = room.api.get("nodes", "n2").unwrap();
        node["status"]["conditions"] = json!([{"type": "Ready", "status": status}]);
        room.api.put("nodes", node);
    };
    let is_lost = || near.nft("list set ip quorate lost_pods").contains("10.244.2.0/24");

    // A node is probed only for its endpoints, and must have answered once.
    let _listener = server.namespace.inside(|| TcpListener::bind("0.0.0.0:8080").unwrap());
    let probed = far.namespace.inside(|| TcpListener::bind("0.0.0.0:10250").unwrap());
    publish(&room, json!({}), &[&server]);
    report("Unknown");
    probed.accept().unwrap();
    let connect = || client.namespace.inside(|| TcpStream::connect_timeout(&(VIP, 80).into(), PATIENCE / 10));
    let mut connection = eventually("the client connects", connect);
    assert!(!is_lost(), "its probes succeed");

    far.namespace.ip(&["link", "set", "eth0", "down"]);
    eventually("the node is lost", || is_lost().then_some(()).ok_or("not yet"));
    connection.write_all(b"?").unwrap();
    connection.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(connection.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert!(near.nft("list set ip quorate lost_pods").contains("expires"), "it would outlive the agent");

    report("True");
    eventually("the control plane still hears it", || (!is_lost()).then_some(()).ok_or("not yet"));
}

#[test]
#[ignore = "needs root"]
fn beside_another_proxy_only_a_reserved_service_gets_its_node_port() {
    let room = Room::new();
    let mut node = room.node(1);
    let admitted_node = room.node(2);
    let stranger = room.node(3);
    node.restart_without_proxy(&room.api);
    let server = node.pod("server");
    server.serve(8080);
    // As under Docker, with kube-proxy's exceptions.
    node.nft(
        "add table ip host; add chain ip host forward { type filter hook forward priority 0; policy drop; }; \
         add rule ip host forward meta mark & 0x4000 != 0 accept; add rule ip host forward ct state established accept",
    );

    let mut gateway = service(json!({"type": "NodePort", "ports": [{"name": "http", "port": 80, "nodePort": 30080}]}));
    gateway["metadata"]["annotations"] =
        json!({"quorate.io/node-port-source-ranges": format!("{}/32", admitted_node.address)});
    gateway["metadata"]["labels"] = json!({"service.kubernetes.io/service-proxy-name": "quorate"});
    room.api.put("services", gateway.clone());
    room.api.put("endpointslices", slice(&[server.endpoint()]));
    assert_eq!(admitted(&admitted_node.namespace, node.address, 30080).0, "server");
    dropped(&stranger.namespace, node.address, 30080);

    gateway["metadata"]["labels"] = json!({});
    room.api.put("services", gateway);
    let is_refused = || ask_tcp(&admitted_node.namespace, node.address, 30080) == Err(ErrorKind::ConnectionRefused);
    eventually("the port is the other proxy's", || is_refused().then_some(()).ok_or("not yet"));
    dropped(&stranger.namespace, node.address, 30080);
}
