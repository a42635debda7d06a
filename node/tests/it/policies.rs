//! NetworkPolicies in the kernel. The unit tests of `policy` cover the combinations of selectors.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};

use serde_json::{Value, json};

use crate::lab::{
    DNS, Namespace, Node, Pod, Room, SILENCE, admitted, ask_tcp, ask_udp, dropped, eventually, serve, udp_client,
};
use crate::services::{VIP, service, slice};

fn room() -> Room {
    let room = Room::new();
    for name in ["default", "kube-system"] {
        room.api
            .put("namespaces", json!({"metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}}}));
    }
    room
}

fn describe(room: &Room, pod: &Pod, role: &str, web_port: u16) {
    let spec = json!({"nodeName": pod.node, "containers": [{"ports": [{"name": "web", "containerPort": web_port}]}]});
    let metadata = json!({"namespace": "default", "name": pod.name, "labels": {"role": role}});
    room.api.put("podpeers", json!({"metadata": metadata, "spec": spec, "status": {"podIP": pod.address}}));
}

/// A pod whose role is its name, and which serves on 8000 (`web`) and 8080.
fn pod(room: &Room, node: &Node, name: &str) -> Pod {
    let pod = node.pod(name);
    describe(room, &pod, name, 8000);
    pod.serve(8000);
    pod.serve(8080);
    pod
}

fn role(name: &str) -> Value {
    json!({"matchLabels": {"role": name}})
}

fn policy(room: &Room, spec: Value) {
    room.api.put("networkpolicies", json!({"metadata": {"namespace": "default", "name": "p"}, "spec": spec}));
}

fn egress(room: &Room, rules: Value) {
    policy(room, json!({"podSelector": role("client"), "policyTypes": ["Egress"], "egress": rules}));
}

#[test]
#[ignore = "needs root"]
fn ingress_follows_policies_and_labels_and_costs_nothing_without_them() {
    let room = room();
    let (n1, n2) = (room.node(1), room.node(2));
    let (db, near, far) = (pod(&room, &n1, "db"), pod(&room, &n1, "near"), pod(&room, &n2, "far"));
    admitted(&far.namespace, db.address, 8080);
    assert!(!room.api.was_asked_for("podpeers") && !room.api.was_asked_for("namespaces"));
    assert_eq!(n1.tables(), "table ip quorate\n");

    let rule = json!({"from": [{"podSelector": role("far")}], "ports": [{"port": 8080}]});
    policy(&room, json!({"podSelector": role("db"), "ingress": [rule]}));
    dropped(&near.namespace, db.address, 8080);
    admitted(&far.namespace, db.address, 8080);
    dropped(&far.namespace, db.address, 8000);
    assert!(ask_udp(&udp_client(&far.namespace), db.address, 8080).is_err());
    admitted(&n1.namespace, db.address, 8000);
    admitted(&db.namespace, near.address, 8080);
    assert_eq!(n2.tables(), "table ip quorate\n", "no pod of this node is isolated");

    describe(&room, &near, "far", 8000);
    describe(&room, &far, "other", 8000);
    admitted(&near.namespace, db.address, 8080);
    dropped(&far.namespace, db.address, 8080);

    room.api.delete("networkpolicies", Some("default"), "p");
    admitted(&far.namespace, db.address, 8000);
    assert_eq!(n1.tables(), "table ip quorate\n");
}

#[test]
#[ignore = "needs root"]
fn a_named_port_means_what_each_destination_says() {
    let room = room();
    let (n1, n2) = (room.node(1), room.node(2));
    let (client, s1, s2) = (pod(&room, &n1, "client"), pod(&room, &n1, "s1"), pod(&room, &n2, "s2"));
    describe(&room, &s2, "s2", 8080);
    egress(&room, json!([{"ports": [{"port": "web"}]}]));
    dropped(&client.namespace, s1.address, 8080);
    admitted(&client.namespace, s1.address, 8000);
    admitted(&client.namespace, s2.address, 8080);
    dropped(&client.namespace, s2.address, 8000);
}

#[test]
#[ignore = "needs root"]
fn an_isolated_pod_reaches_itself_through_its_service() {
    let room = room();
    let n1 = room.node(1);
    let (db, other) = (pod(&room, &n1, "db"), pod(&room, &n1, "other"));
    room.api.put("services", service(json!({})));
    room.api.put("endpointslices", slice(&[db.endpoint()]));
    admitted(&other.namespace, VIP, 80);
    policy(&room, json!({"podSelector": role("db"), "policyTypes": ["Ingress", "Egress"]}));
    dropped(&other.namespace, VIP, 80);
    admitted(&db.namespace, VIP, 80);
    admitted(&db.namespace, db.address, 8080);
}

/// Whether the node's DNS answers, by UDP and by TCP.
pub(crate) fn resolves(from: &Namespace) -> (bool, bool) {
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x07cluster\x05local\0\0\x06\0\x01";
    from.inside(|| {
        let udp = UdpSocket::bind("0.0.0.0:0").unwrap();
        udp.set_read_timeout(Some(SILENCE)).unwrap();
        udp.send_to(QUERY, (DNS, 53)).unwrap();
        let tcp = TcpStream::connect_timeout(&(DNS, 53).into(), SILENCE).and_then(|mut stream| {
            stream.set_read_timeout(Some(SILENCE))?;
            stream.write_all(&[&[0, u8::try_from(QUERY.len()).unwrap()], QUERY].concat())?;
            stream.read_exact(&mut [0; 2])
        });
        (udp.recv(&mut [0; 512]).is_ok(), tcp.is_ok())
    })
}

#[test]
#[ignore = "needs root"]
fn the_usual_rule_for_kube_dns_keeps_lookups_working_and_opens_nothing_else() {
    let room = room();
    let n1 = room.node(1);
    let client = pod(&room, &n1, "client");
    serve(&n1.namespace, "node", 9099);
    let await_dns = |wanted| {
        eventually("lookups follow the policy", || {
            let found = resolves(&client.namespace);
            (found == wanted).then_some(()).ok_or(found)
        });
    };
    egress(&room, json!([]));
    await_dns((false, false));
    dropped(&client.namespace, n1.address, 9099);
    let to = json!([{
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
    }]);
    egress(&room, json!([{"to": to, "ports": [{"port": 53, "protocol": "UDP"}]}]));
    await_dns((true, false));
    egress(&room, json!([{"to": to}]));
    await_dns((true, true));
    dropped(&client.namespace, DNS, 9099);
}

#[test]
#[ignore = "needs root"]
fn a_new_pod_waits_for_a_policy_that_the_watch_has_not_delivered() {
    let room = room();
    let mut n1 = room.node(1);
    let server = pod(&room, &n1, "server");
    room.api.stall(Some("networkpolicies"));
    egress(&room, json!([]));
    let metadata = json!({"namespace": "default", "name": "client", "labels": {"role": "client"}});
    room.api.put("podpeers", json!({"metadata": metadata, "spec": {"nodeName": "n1"}}));
    let client = std::thread::scope(|scope| {
        let adding = scope.spawn(|| n1.pod("client"));
        eventually("the pod is looked up", || room.api.was_asked_for("podpeers").then_some(()).ok_or("not yet"));
        assert!(!adding.is_finished());
        room.api.stall(None);
        adding.join().unwrap()
    });
    let is_isolated = || assert_eq!(ask_tcp(&client.namespace, server.address, 8080), Err(ErrorKind::TimedOut));
    is_isolated();
    n1.stop();
    is_isolated();
    n1.restart(&room.api);
    is_isolated();

    n1.nft("flush ruleset");
    eventually("the rules come back", || n1.tables().contains("quorate_policy").then_some(()).ok_or("no table"));
    is_isolated();
    egress(&room, json!([{}]));
    admitted(&client.namespace, server.address, 8080);
    n1.stop();
    n1.remove();
    assert_eq!(n1.tables(), "");
}

#[test]
#[ignore = "needs root"]
fn ten_thousand_blocks_with_exceptions_and_port_ranges_are_enforced() {
    let room = room();
    let n1 = room.node(1);
    let (client, a, b) = (pod(&room, &n1, "client"), pod(&room, &n1, "a"), pod(&room, &n1, "b"));
    let far =
        |number: u32| json!({"ipBlock": {"cidr": format!("{}/32", Ipv4Addr::from_bits(0x6440_0000 + 2 * number))}});
    let pods = json!({"ipBlock": {"cidr": "10.244.0.0/16", "except": [format!("{}/32", b.address)]}});
    let to: Vec<Value> = (0..10_000).map(far).chain([pods]).collect();
    let ports =
        json!([{"port": 8070, "endPort": 8090}, {"port": 8080}, {"port": 1}, {"protocol": "SCTP", "port": 8000}]);
    egress(&room, json!([{"to": to, "ports": ports}]));
    dropped(&client.namespace, b.address, 8080);
    admitted(&client.namespace, a.address, 8080);
    dropped(&client.namespace, a.address, 8000);
}

#[test]
#[ignore = "needs root"]
fn a_pod_cannot_borrow_the_address_of_an_allowed_one() {
    let room = room();
    let n1 = room.node(1);
    let (db, allowed, other) = (pod(&room, &n1, "db"), pod(&room, &n1, "allowed"), pod(&room, &n1, "other"));
    policy(&room, json!({"podSelector": role("db"), "ingress": [{"from": [{"podSelector": role("allowed")}]}]}));
    dropped(&other.namespace, db.address, 8080);
    let receiver = db.namespace.inside(|| UdpSocket::bind("0.0.0.0:9000").unwrap());
    receiver.set_read_timeout(Some(crate::lab::PATIENCE)).unwrap();
    other.namespace.ip(&["address", "add", &format!("{}/32", allowed.address), "dev", "eth0"]);
    let (from, to) = (allowed.address, db.address);
    for (sender, text) in [(&other, b"forged"), (&allowed, b"honest")] {
        sender.namespace.inside(move || UdpSocket::bind((from, 0)).unwrap().send_to(text, (to, 9000)).unwrap());
    }
    let mut first = [0; 6];
    receiver.recv(&mut first).unwrap();
    assert_eq!(&first, b"honest");
}
