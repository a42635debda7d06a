//! Pods across subnets, and the repair of what another program removed.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use serde_json::json;

use crate::lab::{DNS, PATIENCE, Room, admitted, ask_udp, dropped, eventually, run, serve, udp_client};
use crate::policies::resolves;
use crate::services::{VIP, service, slice};

#[test]
#[ignore = "needs root"]
fn nodes_without_a_shared_link_use_vxlan_and_the_others_route_directly() {
    const BYTES: usize = 1 << 20;
    let room = Room::new();
    let (mut n1, n2, n3) = (room.node(1), room.node(2), room.distant_node(3));
    let (a, b, c) = (n1.pod("a"), n2.pod("b"), n3.pod("c"));
    for pod in [&a, &b, &c] {
        pod.serve(8080);
    }
    for (from, to) in [(&a, &b), (&a, &c), (&c, &b)] {
        assert_eq!(admitted(&from.namespace, to.address, 8080), (to.name.clone(), from.address.to_string()));
    }
    assert_eq!(admitted(&n1.namespace, c.address, 8080).1, "10.244.1.1", "the node's address in the tunnel");
    let routes = n1.namespace.ip(&["route"]);
    assert!(routes.contains("10.244.2.0/24 via 172.31.0.12 dev eth0"), "{routes}");
    assert!(routes.contains("10.244.3.0/24 via 172.31.3.13 dev quorate-vxlan"), "{routes}");
    assert!(n1.namespace.ip(&["link", "show", "quorate-vxlan"]).contains("mtu 1350"));

    // Full segments fit into the tunnel.
    let (listener, to) = (c.namespace.inside(|| TcpListener::bind("0.0.0.0:9000").unwrap()), c.address);
    let sender = a.namespace.spawn(move || TcpStream::connect((to, 9000)).unwrap().write_all(&vec![0; BYTES]).unwrap());
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(stream.read_to_end(&mut Vec::new()).unwrap(), BYTES);
    sender.join().unwrap();

    n1.restart(&room.api);
    n1.namespace.ip(&["link", "del", "quorate-vxlan"]);
    admitted(&a.namespace, c.address, 8080);

    room.api.delete("nodes", None, "n3");
    eventually("the tunnel goes with its last peer", || match n1.tables() {
        tables if tables == "table ip quorate\n" => Ok(()),
        tables => Err(tables),
    });
    assert!(!n1.namespace.ip(&["link"]).contains("quorate-vxlan"));

    let metadata = json!({"name": "n2", "labels": {"quorate.io/vxlan": "always"}});
    let status = json!({"addresses": [{"type": "InternalIP", "address": n2.address}]});
    room.api.put("nodes", json!({"metadata": metadata, "spec": {"podCIDR": "10.244.2.0/24"}, "status": status}));
    eventually("the label forces the tunnel", || match n1.namespace.ip(&["route"]) {
        routes if routes.contains("10.244.2.0/24 via 172.31.0.12 dev quorate-vxlan") => Ok(()),
        routes => Err(routes),
    });
    admitted(&a.namespace, b.address, 8080);
}

#[test]
#[ignore = "needs root"]
fn the_tunnel_gets_its_hardware_address_back_and_follows_the_port_label() {
    let room = Room::new();
    let (n1, n2) = (room.node(1), room.distant_node(2));
    let (a, b) = (n1.pod("a"), n2.pod("b"));
    b.serve(8080);
    admitted(&a.namespace, b.address, 8080);
    n2.namespace.ip(&["link", "set", "quorate-vxlan", "address", "5e:00:00:00:00:01"]);
    admitted(&a.namespace, b.address, 8080);

    room.api.put("services", service(json!({})));
    room.api.put("endpointslices", slice(&[b.endpoint()]));
    assert_eq!(admitted(&n1.namespace, VIP, 80).1, "10.244.1.1", "the answer takes the tunnel too");

    n2.nft("add table ip nsx { chain in { type filter hook input priority -20; udp dport 8472 drop; }; }");
    for name in ["n1", "n2"] {
        let mut node = room.api.get("nodes", name).unwrap();
        node["metadata"]["labels"] = json!({"quorate.io/vxlan-port": "4789"});
        room.api.put("nodes", node);
    }
    admitted(&a.namespace, b.address, 8080);
}

#[test]
#[ignore = "needs root"]
fn flushed_rules_and_routes_come_back_without_a_change_in_the_api() {
    let room = Room::new();
    let (n1, n2) = (room.node(1), room.node(2));
    let (client, server) = (n1.pod("client"), n2.pod("server"));
    server.serve(8080);
    room.api.put("services", service(json!({})));
    room.api.put("endpointslices", slice(&[server.endpoint()]));
    admitted(&client.namespace, VIP, 80);
    n1.nft("flush ruleset");
    n1.namespace.ip(&["route", "del", "10.244.2.0/24"]);
    n1.namespace.ip(&["route", "del", &client.address.to_string()]);
    n1.namespace.ip(&["address", "del", &format!("{DNS}/32"), "dev", "lo"]);
    admitted(&client.namespace, VIP, 80);
    assert!(n1.namespace.ip(&["address", "show", "lo"]).contains(&DNS.to_string()));
}

#[test]
#[ignore = "needs root"]
fn pods_keep_their_network_where_iptables_drops_by_default() {
    let room = Room::new();
    let (mut n1, n2) = (room.node(1), room.node(2));
    let (a, b) = (n1.pod("a"), n2.pod("b"));
    b.serve(8080);
    serve(&n1.namespace, "node", 9099);
    room.api.put("services", service(json!({"ports": [{"name": "http", "port": 80, "nodePort": 30080}]})));
    room.api.put("endpointslices", slice(&[b.endpoint()]));
    let name = n1.namespace.name.clone();
    let iptables =
        |words: &str| run(&[vec!["ip", "netns", "exec", &name, "iptables"], words.split(' ').collect()].concat());
    // As ufw has it; Docker sets the last one.
    for words in ["-A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT", "-P INPUT DROP", "-P FORWARD DROP"] {
        iptables(words);
    }
    admitted(&a.namespace, b.address, 8080);
    admitted(&room.switch, n1.address, 30080);
    eventually("DNS answers", || (resolves(&a.namespace) == (true, true)).then_some(()).ok_or("not yet"));
    dropped(&a.namespace, n1.address, 9099);
    let listing = iptables("-S");
    n1.restart(&room.api);
    n1.loaded();
    dropped(&room.switch, n1.address, 9099);
    assert_eq!(iptables("-S"), listing, "no rule is added twice");
    n1.stop();
    n1.remove();
    assert!(!iptables("-S").contains("quorate"));
}

#[test]
#[ignore = "needs root"]
fn a_udp_flow_that_began_while_a_host_port_was_closed_reaches_the_next_pod() {
    let room = Room::new();
    let n1 = room.node(1);
    n1.loaded();
    let (socket, node): (_, Ipv4Addr) = (udp_client(&room.switch), n1.address);
    assert!(ask_udp(&socket, node, 8125).is_err());
    let a = n1.pod_with("a", json!({"portMappings": [{"hostPort": 8125, "containerPort": 8080, "protocol": "udp"}]}));
    a.serve(8080);
    let answer = eventually("the host port answers", || ask_udp(&socket, node, 8125));
    assert_eq!(answer.0, "a");
}
