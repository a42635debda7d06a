//! WireGuard between nodes. `n1` and `n2` use the kernel's if it has one, and `n3` always runs it in user space.

use serde_json::json;

use crate::lab::{Node, Room, admitted, ask_udp, dropped, eventually, udp_client};

fn keys(room: &Room, node: &str) -> String {
    let node = room.api.get("nodes", node).unwrap();
    node["metadata"]["annotations"]["quorate.io/wireguard-keys"].as_str().unwrap_or_default().to_owned()
}

/// Restarts a node with a key that is due for rotation.
fn age_key(node: &mut Node, room: &Room) {
    node.stop();
    let path = node.config().state_dir.join("wireguard-keys.json");
    let mut stored: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    stored["since"] = json!(0);
    std::fs::write(path, stored.to_string()).unwrap();
    node.restart_with_key_lifetime(&room.api, std::time::Duration::from_secs(10));
}

#[test]
#[ignore = "needs root"]
fn pods_talk_only_through_the_tunnel_also_across_a_rotation_and_without_the_agent() {
    let room = Room::new();
    let (mut n1, n2, n3) = (room.node(1), room.node(2), room.distant_node(3));
    let (a, b, c) = (n1.pod("a"), n2.pod("b"), n3.pod("c"));
    n3.namespace.ip(&["tuntap", "add", "quorate-wg", "mode", "tun"]);
    let demanding = json!({"name": "n4", "annotations": {"quorate.io/encrypt-pod-traffic": "true"}});
    room.api.put("nodes", json!({"metadata": demanding}));
    for node in ["n1", "n2", "n3"] {
        eventually("a published key", || if keys(&room, node).is_empty() { Err(node) } else { Ok(()) });
    }
    n1.nft("table ip wire { chain out { type filter hook postrouting priority 200; oifname eth0 udp dport != 51871 counter; oifname eth0 tcp dport 8080 counter; }; }");
    for to in [&b, &c] {
        to.serve(8080);
        assert_eq!(admitted(&a.namespace, to.address, 8080), (to.name.clone(), a.address.to_string()));
    }
    assert_eq!(admitted(&n1.namespace, b.address, 8080).1, "10.244.1.1", "the node's address in the tunnel");
    assert!(n1.namespace.ip(&["link", "show", "quorate-wg"]).contains("mtu 1340"));

    // A rotation waits for peers that are not Ready.
    for name in ["n2", "n3"] {
        let mut node = room.api.get("nodes", name).unwrap();
        node["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
        room.api.put("nodes", node);
    }
    let (old, client) = (keys(&room, "n1"), udp_client(&a.namespace));
    age_key(&mut n1, &room);
    eventually("the next key replaces the old one", || match keys(&room, "n1") {
        keys if keys.contains(&old) => Err(keys),
        _ => Ok(()),
    });
    for to in [&b, &c] {
        eventually("an answer with the new key", || ask_udp(&client, to.address, 8080));
    }

    n1.stop();
    n1.namespace.ip(&["link", "delete", "quorate-wg"]);
    n1.namespace.ip(&["route", "add", "10.244.2.0/24", "via", &n2.address.to_string()]);
    dropped(&a.namespace, b.address, 8080);
    assert_eq!(n1.nft("list table ip wire").matches("packets 0 ").count(), 2, "nothing left in clear text");
    n1.remove();
    assert_eq!(n1.tables(), "table ip wire\n");
}
