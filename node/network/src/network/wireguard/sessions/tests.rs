//! Two devices and the wire between them. Node N has the address 192.0.2.N and the pods 10.0.N.0/24.

use std::collections::VecDeque;

use super::*;

struct Pair {
    devices: [Sessions; 2],
    /// Receiver and datagram.
    wire: VecDeque<(usize, Vec<u8>)>,
}

fn key(number: u8) -> PrivateKey {
    PrivateKey([number; 32])
}

fn endpoint(node: usize) -> SocketAddrV4 {
    format!("192.0.2.{node}:1").parse().unwrap()
}

fn packet(from: u8, to: u8) -> Vec<u8> {
    [&[0x45, 0, 0, 26, 0, 0, 0, 0, 64, 253, 0, 0, 10, 0, from, 2, 10, 0, to, 2][..], b"secret"].concat()
}

impl Pair {
    /// Node 0 has key 10, and node 1 key 20.
    fn new() -> Self {
        let mut pair = Self { devices: [Sessions::new(100), Sessions::new(200)], wire: VecDeque::new() };
        pair.configure(0, 10, &[20]);
        pair.configure(1, 20, &[10]);
        pair
    }

    fn configure(&mut self, node: usize, own: u8, others: &[u8]) {
        let range: ipnet::Ipv4Net = format!("10.0.{}.0/24", 1 - node).parse().unwrap();
        let keys = others.iter().map(|number| key(*number).public()).collect();
        let (endpoint, address) = (Some(endpoint(1 - node)), range.addr());
        let peer = Peer { name: "other".into(), keys, endpoint, ranges: vec![range], address, is_ready: true };
        self.devices[node].configure(&key(own), &[peer]);
        self.devices[node].tick(&mut Scratch::default(), |datagrams, _| transmit(&mut self.wire, node, datagrams));
    }

    fn send(&mut self, node: usize, packet: &[u8]) {
        let mut scratch = Scratch::default();
        self.devices[node].encrypt([packet].into_iter(), &mut scratch);
        transmit(&mut self.wire, node, &scratch.outgoing);
    }

    /// Empties the wire, and returns how many packets each node has received.
    fn deliver(&mut self) -> [usize; 2] {
        let (mut received, mut scratch) = ([0; 2], Scratch::default());
        while let Some((node, datagram)) = self.wire.pop_front() {
            assert!(!datagram.windows(6).any(|bytes| bytes == b"secret"));
            let packet = self.devices[node].decrypt(&datagram, endpoint(1 - node), &mut scratch);
            received[node] += usize::from(packet.is_some_and(|packet| packet.ends_with(b"secret")));
            transmit(&mut self.wire, node, &scratch.outgoing);
        }
        received
    }

    fn send_both_ways(&mut self) {
        self.send(0, &packet(0, 1));
        self.send(1, &packet(1, 0));
    }

    fn connected() -> Self {
        let mut pair = Self::new();
        pair.send(0, &packet(0, 1));
        assert_eq!(pair.deliver(), [0, 1], "the first packet waits for the handshake");
        pair
    }
}

fn transmit(wire: &mut VecDeque<(usize, Vec<u8>)>, from: usize, datagrams: &Datagrams) {
    wire.extend(
        datagrams.runs().flat_map(|(run, size)| run.chunks(size)).map(|datagram| (1 - from, datagram.to_vec())),
    );
}

#[test]
fn no_packet_is_lost_while_one_or_both_nodes_replace_their_keys() {
    let one: &[&[(usize, u8, &[u8])]] = &[&[(1, 20, &[10, 11])], &[(0, 11, &[20])], &[(1, 20, &[11])]];
    let both: &[&[(usize, u8, &[u8])]] = &[
        &[(0, 10, &[20, 21]), (1, 20, &[10, 11])],
        &[(0, 11, &[20, 21]), (1, 21, &[10, 11])],
        &[(0, 11, &[21]), (1, 21, &[11])],
    ];
    for steps in [one, both] {
        let mut pair = Pair::connected();
        for step in steps {
            pair.send_both_ways();
            for (node, own, others) in *step {
                pair.configure(*node, *own, others);
            }
            pair.send_both_ways();
            assert_eq!(pair.deliver(), [2, 2], "{step:?}");
        }
    }
}

#[test]
fn a_peer_cannot_use_other_sources_replay_or_go_on_with_a_withdrawn_key() {
    let mut pair = Pair::connected();
    pair.send(0, &packet(7, 1));
    pair.send(0, &packet(0, 7));
    assert_eq!(pair.deliver(), [0, 0]);
    pair.send(0, &packet(0, 1));
    pair.wire.push_back(pair.wire[0].clone());
    assert_eq!(pair.deliver(), [0, 1]);
    pair.configure(1, 20, &[12]);
    pair.send_both_ways();
    assert_eq!(pair.deliver(), [0, 0]);
}

#[test]
fn a_restarted_node_answers_an_old_session_with_a_handshake() {
    let mut pair = Pair::connected();
    pair.devices[1] = Sessions::new(300);
    pair.configure(1, 20, &[10]);
    for received in [0, 1] {
        pair.send(0, &packet(0, 1));
        assert_eq!(pair.deliver(), [0, received]);
    }
}
