//! The compiled rules against a plain reading of the API, over seeded sequences of changes. `node/tests/it/policies.rs`
//! shows that the kernel takes the text and reads it the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::compile::{Chain, Direction, Interval, MAX_PORT_LISTS, Policy, Ports, Remote, Rule, bits};
use super::engine::{Engine, Operation, Sandbox};
use super::ruleset::statements;
use super::selection::{Element, Key, Pod, items, labels_of};
use crate::catalog::Protocol;
use crate::proxy::family::Family;

const NAMESPACES: [&str; 2] = ["x", "y"];
const PODS: u8 = 6;
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

#[derive(Debug, Clone, Copy)]
struct Packet {
    from: Ipv4Addr,
    to: Ipv4Addr,
    protocol: &'static str,
    port: u16,
}

/// Takes operations as nftables does: it refuses what is missing, duplicated or still in use.
#[derive(Default)]
struct Kernel {
    sets: BTreeMap<String, BTreeSet<Element>>,
    chains: BTreeMap<String, Arc<Chain>>,
    bindings: BTreeMap<(Direction, String), Option<String>>,
}

impl Kernel {
    fn apply(&mut self, operations: Vec<Operation>) {
        for operation in operations {
            let is_valid = match operation {
                Operation::AddSet(selection) => self.sets.insert(selection.name.clone(), BTreeSet::new()).is_none(),
                Operation::AddElements(set, list) => list.iter().all(|e| self.sets.get_mut(&set).unwrap().insert(*e)),
                Operation::DeleteElements(set, list) => list.iter().all(|e| self.sets.get_mut(&set).unwrap().remove(e)),
                Operation::AddChain(chain) => self.chains.insert(chain.name.clone(), chain).is_none(),
                Operation::Bind(direction, interface, chain) => {
                    self.bindings.insert((direction, interface), chain.map(|chain| chain.name.clone())).is_none()
                }
                Operation::Unbind(direction, interface) => self.bindings.remove(&(direction, interface)).is_some(),
                Operation::DeleteChain(name) => self.chains.remove(&name).is_some(),
                Operation::DeleteSet(name) => self.sets.remove(&name).is_some(),
            };
            assert!(is_valid && self.used().is_subset(&self.present()));
        }
        assert_eq!(self.used(), self.present(), "nothing is left unused");
    }

    fn present(&self) -> BTreeSet<&String> {
        self.sets.keys().chain(self.chains.keys()).collect()
    }

    fn used(&self) -> BTreeSet<&String> {
        let rules = || self.chains.values().flat_map(|chain| &chain.rules);
        let jumps = rules().filter_map(|rule| if let Rule::Jump(chain) = rule { Some(&chain.name) } else { None });
        let sets = rules().flat_map(Rule::selections).map(|selection| &selection.name);
        self.bindings.values().flatten().chain(jumps).chain(sets).collect()
    }

    fn admits(&self, direction: Direction, interface: &str, packet: Packet) -> bool {
        let chain = &self.bindings[&(direction, interface.to_owned())];
        chain.as_ref().is_none_or(|chain| self.verdict(chain, packet).expect("a pod's chain decides"))
    }

    fn verdict(&self, chain: &str, packet: Packet) -> Option<bool> {
        let within =
            |list: &[Interval], value: u128| list.iter().any(|(first, last)| (*first..=*last).contains(&value));
        let protocol = Protocol::parse(Some(packet.protocol)).unwrap();
        self.chains[chain].rules.iter().find_map(|rule| match rule {
            Rule::Drop => Some(false),
            Rule::Jump(next) => self.verdict(&next.name, packet),
            Rule::Accept(direction, remote, ports) => {
                let address = if *direction == Direction::Ingress { packet.from } else { packet.to };
                let remote = match remote {
                    Remote::Any => true,
                    Remote::Blocks(family, blocks) => *family == Family::V4 && within(blocks, bits(address.into())),
                    Remote::Pods(pods) => {
                        self.sets[&pods.name].contains(&Element { address: address.into(), port: None })
                    }
                };
                let port = match ports {
                    Ports::Any => true,
                    Ports::Numbers(of, ports) => *of == protocol && within(ports, packet.port.into()),
                    Ports::Named(named) => self.sets[&named.name]
                        .contains(&Element { address: packet.to.into(), port: Some((protocol, packet.port)) }),
                };
                (remote && port).then_some(true)
            }
        })
    }
}

/// The objects, read as the API reference describes them. It shares no code with what it checks.
#[derive(Default)]
struct Reference {
    policies: BTreeMap<Key, Value>,
    pods: BTreeMap<Ipv4Addr, Value>,
    namespaces: BTreeMap<String, Value>,
}

fn selects(selector: &Value, object: &Value) -> bool {
    let labels = &object["metadata"]["labels"];
    selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
        && items(&selector["matchExpressions"]).all(|expression| {
            let label = &labels[expression["key"].as_str().unwrap()];
            let is_listed = items(&expression["values"]).any(|value| value == label);
            match expression["operator"].as_str().unwrap() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "Exists" => !label.is_null(),
                _ => label.is_null(),
            }
        })
}

fn empty_or_any(list: &Value, matches: impl Fn(&Value) -> bool) -> bool {
    items(list).next().is_none() || items(list).any(matches)
}

impl Reference {
    fn admits(&self, direction: Direction, packet: Packet) -> bool {
        let (kind, rules, peers, own, other) = match direction {
            Direction::Ingress => ("Ingress", "ingress", "from", packet.to, packet.from),
            Direction::Egress => ("Egress", "egress", "to", packet.from, packet.to),
        };
        let pod = &self.pods[&own];
        let namespace = &pod["metadata"]["namespace"];
        let mut specs: Vec<&Value> =
            self.policies.iter().filter(|(key, _)| *namespace == key.0).map(|(_, policy)| &policy["spec"]).collect();
        specs.retain(|spec| selects(&spec["podSelector"], pod) && items(&spec["policyTypes"]).any(|it| it == kind));
        specs.is_empty()
            || specs.iter().flat_map(|spec| items(&spec[rules])).any(|rule| {
                empty_or_any(&rule[peers], |peer| self.is_peer(peer, namespace, other))
                    && empty_or_any(&rule["ports"], |port| self.is_port(port, packet))
            })
    }

    fn is_peer(&self, peer: &Value, own_namespace: &Value, address: Ipv4Addr) -> bool {
        let holds = |range: &Value| range.as_str().unwrap().parse::<Ipv4Net>().unwrap().contains(&address);
        if let Some(block) = peer.get("ipBlock") {
            return holds(&block["cidr"]) && !items(&block["except"]).any(holds);
        }
        let Some(pod) = self.pods.get(&address) else { return false };
        let namespace = &pod["metadata"]["namespace"];
        let in_scope = match &peer["namespaceSelector"] {
            Value::Null => namespace == own_namespace,
            selector => selects(selector, &self.namespaces[namespace.as_str().unwrap()]),
        };
        in_scope && selects(&peer["podSelector"], pod)
    }

    fn is_port(&self, port: &Value, packet: Packet) -> bool {
        let is_named = |pod: &Value| {
            items(&pod["spec"]["containers"][0]["ports"]).any(|own| {
                own["name"] == port["port"] && own["protocol"] == packet.protocol && own["containerPort"] == packet.port
            })
        };
        port["protocol"] == packet.protocol
            && match port["port"].as_u64() {
                Some(first) => (first..=port["endPort"].as_u64().unwrap_or(first)).contains(&packet.port.into()),
                None => port["port"].is_null() || self.pods.get(&packet.to).is_some_and(is_named),
            }
    }
}

struct Generator(StdRng);

impl Generator {
    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.0.random_range(0..from.len())].clone()
    }

    fn up_to(&mut self, most: usize, make: impl Fn(&mut Self) -> Value) -> Vec<Value> {
        (0..self.0.random_range(0..=most)).map(|_| make(self)).collect()
    }

    fn labels(&mut self) -> Value {
        self.pick(&[json!({}), json!({"a": "1"}), json!({"a": "2"}), json!({"a": "1", "b": "1"}), json!({"b": "2"})])
    }

    fn selector(&mut self) -> Value {
        let (operator, key) = (self.pick(&["In", "NotIn", "Exists", "DoesNotExist"]), self.pick(&["a", "b"]));
        let values = if operator.ends_with("In") { self.pick(&[json!(["1"]), json!(["1", "2"])]) } else { json!([]) };
        let expression = json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
        let labels = json!({"matchLabels": self.labels()});
        self.pick(&[json!({}), labels, expression])
    }

    fn peer(&mut self) -> Value {
        let ranges = ["10.0.0.0/30", "10.0.0.2/31", "10.0.0.4/32", "128.0.0.0/1"];
        match self.0.random_range(0..4) {
            0 => json!({"podSelector": self.selector()}),
            1 => json!({"namespaceSelector": self.selector()}),
            2 => json!({"namespaceSelector": self.selector(), "podSelector": self.selector()}),
            _ => json!({"ipBlock": {
                "cidr": self.pick(&["0.0.0.0/0", "10.0.0.0/29", "10.0.0.3/32"]),
                "except": self.up_to(2, |it| json!(it.pick(&ranges))),
            }}),
        }
    }

    fn rule(&mut self, peers: &str) -> Value {
        let ports = [json!({}), json!({"port": 80}), json!({"port": 81, "endPort": 82}), json!({"port": "web"})];
        let ports = self.up_to(2, |it| {
            let mut port = it.pick(&ports);
            port["protocol"] = json!(it.pick(&["TCP", "UDP"]));
            port
        });
        json!({peers: self.up_to(2, Self::peer), "ports": ports})
    }

    fn policy(&mut self, namespace: &str) -> Value {
        json!({"metadata": {"namespace": namespace}, "spec": {
            "podSelector": self.selector(),
            "policyTypes": self.pick(&[json!(["Ingress"]), json!(["Egress"]), json!(["Ingress", "Egress"])]),
            "ingress": self.up_to(2, |it| it.rule("from")),
            "egress": self.up_to(2, |it| it.rule("to")),
        }})
    }
}

fn key(namespace: &str, name: impl ToString) -> Key {
    (namespace.to_owned(), name.to_string())
}

/// Pods 0 to 3 run on this node.
fn change_pod(number: u8, exists: bool, generator: &mut Generator, engine: &mut Engine, reference: &mut Reference) {
    let (namespace, address) = (NAMESPACES[usize::from(number % 2)], Ipv4Addr::new(10, 0, 0, number));
    let port =
        json!({"name": "web", "containerPort": generator.pick(&[80, 82]), "protocol": generator.pick(&["TCP", "UDP"])});
    let pod = json!({
        "metadata": {"namespace": namespace, "labels": generator.labels()},
        "spec": {"nodeName": if number < 4 { "own" } else { "other" }, "containers": [{"ports": [port]}]},
        "status": {"podIP": address},
    });
    engine.set_pod(key(namespace, number), Pod::of(&pod, "own").filter(|_| exists));
    let sandbox = Sandbox { pod: key(namespace, number), addresses: vec![address.into()] };
    engine.set_sandbox(&address.to_string(), (exists && number < 4).then_some(sandbox));
    reference.pods.remove(&address);
    reference.pods.extend(exists.then_some((address, pod)));
}

fn change_namespace(name: &str, generator: &mut Generator, engine: &mut Engine, reference: &mut Reference) {
    let namespace = json!({"metadata": {"labels": generator.labels()}});
    engine.set_namespace(name.to_owned(), Some(labels_of(&namespace)));
    reference.namespaces.insert(name.to_owned(), namespace);
}

/// Returns how many packets were dropped and how many admitted.
fn compare(kernel: &Kernel, reference: &Reference, seed: u64) -> [usize; 2] {
    let mut verdicts = [0, 0];
    for own in reference.pods.keys().copied().filter(|address| address.octets()[3] < 4) {
        for other in (0..PODS).map(|number| Ipv4Addr::new(10, 0, 0, number)).chain([OUTSIDE]) {
            for (protocol, port) in [("TCP", 80), ("TCP", 82), ("TCP", 83), ("UDP", 80), ("UDP", 81)] {
                for (direction, from, to) in [(Direction::Ingress, other, own), (Direction::Egress, own, other)] {
                    let packet = Packet { from, to, protocol, port };
                    let admitted = kernel.admits(direction, &own.to_string(), packet);
                    assert_eq!(admitted, reference.admits(direction, packet), "seed {seed}: {direction:?} {packet:?}");
                    verdicts[usize::from(admitted)] += 1;
                }
            }
        }
    }
    verdicts
}

#[test]
fn the_compiled_rules_admit_what_the_policies_say_after_every_change() {
    let (mut dropped, mut admitted) = (0, 0);
    for seed in 0..40 {
        let mut generator = Generator(StdRng::seed_from_u64(seed));
        let (mut engine, mut kernel, mut reference) = (Engine::new(None), Kernel::default(), Reference::default());
        for name in NAMESPACES {
            change_namespace(name, &mut generator, &mut engine, &mut reference);
        }
        for number in 0..PODS {
            change_pod(number, true, &mut generator, &mut engine, &mut reference);
        }
        for _ in 0..40 {
            let (namespace, exists) = (generator.pick(&NAMESPACES), generator.0.random_bool(0.8));
            match generator.0.random_range(0..10) {
                0..=4 => {
                    let (key, policy) = (key(namespace, generator.pick(&[1, 2])), generator.policy(namespace));
                    engine.set_policy(key.clone(), exists.then(|| Policy::of(&policy).unwrap()));
                    reference.policies.remove(&key);
                    reference.policies.extend(exists.then_some((key, policy)));
                }
                5..=7 => {
                    change_pod(generator.0.random_range(0..PODS), exists, &mut generator, &mut engine, &mut reference);
                }
                8 => change_namespace(namespace, &mut generator, &mut engine, &mut reference),
                _ => {
                    engine.forget_kernel();
                    kernel = Kernel::default();
                }
            }
            // Otherwise the change shares a transaction with the next one.
            if generator.0.random_bool(0.6) {
                kernel.apply(engine.take_operations());
                let verdicts = compare(&kernel, &reference, seed);
                (dropped, admitted) = (dropped + verdicts[0], admitted + verdicts[1]);
            }
        }
    }
    assert!(dropped > 10_000 && admitted > 10_000, "both verdicts are exercised: {dropped}, {admitted}");
}

fn with_one_local_pod(spec: Value) -> Engine {
    let mut engine = Engine::new(None);
    engine.set_pod(key("x", "db"), Some(Pod::default()));
    engine.set_sandbox("qpod1", Some(Sandbox { pod: key("x", "db"), addresses: vec![[10, 0, 0, 1].into()] }));
    engine.set_policy(key("x", "p"), Some(Policy::of(&json!({"metadata": {"namespace": "x"}, "spec": spec})).unwrap()));
    engine
}

#[test]
fn ten_thousand_peers_are_one_set_and_a_new_pod_is_one_element() {
    let rule = |number: u32| json!({"from": [{"podSelector": {"matchLabels": {"id": number.to_string()}}}]});
    let mut engine = with_one_local_pod(json!({"ingress": (0..10_000).map(rule).collect::<Vec<_>>()}));
    assert_eq!(statements(&engine.take_operations(), &[Family::V4]).lines().count(), 8);
    let pod = json!({"metadata": {"labels": {"id": "9999"}}, "status": {"podIP": "10.0.1.7"}});
    engine.set_pod(key("x", "client"), Pod::of(&pod, "own"));
    let operations = engine.take_operations();
    assert!(matches!(&operations[..], [Operation::AddElements(_, added)] if added.len() == 1), "{operations:?}");
}

#[test]
fn rules_beyond_the_bound_allow_nothing_and_are_reported() {
    let rules: Vec<Value> = (1..=MAX_PORT_LISTS + 2).map(|port| json!({"ports": [{"port": port}]})).collect();
    let mut engine = with_one_local_pod(json!({"ingress": rules}));
    let text = statements(&engine.take_operations(), &[Family::V4]);
    assert!(text.contains("tcp dport 1000 accept") && !text.contains("dport 1001"));
    assert_eq!(engine.truncated_policies().map(|(_, policy)| policy.left_out).collect::<Vec<_>>(), [2]);
}

#[test]
fn a_sandbox_whose_pod_is_unknown_is_allowed_nothing_where_a_policy_could_select_it() {
    let mut engine = with_one_local_pod(json!({"podSelector": {"matchLabels": {"a": "1"}}, "ingress": [{}]}));
    let mut kernel = Kernel::default();
    let packet = Packet { from: OUTSIDE, to: Ipv4Addr::new(10, 0, 0, 1), protocol: "TCP", port: 80 };
    kernel.apply(engine.take_operations());
    assert!(kernel.admits(Direction::Ingress, "qpod1", packet) && !engine.isolates());
    engine.set_pod(key("x", "db"), None);
    kernel.apply(engine.take_operations());
    assert!(!kernel.admits(Direction::Ingress, "qpod1", packet));
}

#[test]
fn a_block_allows_only_its_own_family_and_a_rule_without_addresses_allows_both() {
    let rules = |rule: Value| -> Vec<String> {
        let policy = Policy::of(&json!({"spec": {"ingress": [rule]}})).unwrap();
        policy.chains[&Direction::Ingress].rules.iter().flat_map(|rule| rule.spell(&Family::BOTH)).collect()
    };
    let block = |block: Value| rules(json!({"from": [{"ipBlock": block}]}));
    assert_eq!(block(json!({"cidr": "0.0.0.0/0"})), ["ip saddr 0.0.0.0-255.255.255.255 accept"]);
    assert_eq!(
        block(json!({"cidr": "::/0", "except": ["8000::/1"]})),
        ["ip6 saddr 0:0:0:0:0:0:0:0-7fff:ffff:ffff:ffff:ffff:ffff:ffff:ffff accept"]
    );
    assert_eq!(rules(json!({"ports": [{"port": 80}]})), ["tcp dport 80 accept"]);
    assert_eq!(rules(json!({"ports": [{"port": "http"}]})).len(), 2);
}
