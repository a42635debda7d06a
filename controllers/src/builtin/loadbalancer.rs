//! Gives LoadBalancer Services the addresses of the nodes, whose proxies then serve the Service's ports there.
//!
//! All Services share these addresses, so each port goes to one Service, and none gets a port that the machines need.
//! A Service with another class, or with addresses that another controller wrote, is left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::int_or_string::IntOrString;
use quorate_api::name::ObjectKey;
use quorate_api::quorate::network::{VXLAN_PORT_LABEL, WIREGUARD_KEYS_ANNOTATION};
use quorate_api::quorate::node::{self, ADDRESSES_ANNOTATION};
use serde_json::{Value, json};

use super::reference;
use super::slices::SERVICE_LABEL;
use crate::body::Body;
use crate::control_loop::Pure;
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::{Condition, Node, Projected, Service, ServicePort, condition};
use crate::plan::{Action, Event, Patch, PatchKind, Plan, Target};

const CLASS: &str = "quorate.io/nodes";
/// Its message lists the addresses that this controller wrote, which tells them from another controller's.
const CONDITION: &str = "quorate.io/NodeAddresses";
const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// Addresses of one Service in each family. Every node programs each of them for each port.
const MAX_ADDRESSES: usize = 100;
/// Ports of the machines themselves: SSH, the store, the API server, the node's server and VXLAN.
const RESERVED: [(&str, i32); 6] =
    [("TCP", 22), ("TCP", 2379), ("TCP", 2380), ("TCP", 6443), ("TCP", 10250), ("UDP", 8472)];
/// Reserved only while a node uses it, because Services of earlier releases may have this port.
const WIREGUARD_PORT: (&str, i32) = ("UDP", 51871);
const NODE_PORTS: std::ops::RangeInclusive<i32> = 30_000..=32_767;

pub(crate) fn controller() -> Pure {
    Pure {
        name: "load_balancer",
        kind: Kind::Service,
        account: "service-controller",
        component: "service-controller",
        wakes,
        plan: |pass, key| {
            pass.cache.services.get(key).map_or_else(Plan::nothing, |service| plan(&pass.cache, &service, pass.now))
        },
    }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    let all = || served_here(cache).iter().map(|service| service.key()).collect::<Vec<_>>();
    match change {
        Change::Service(delta)
            if delta.states().any(|service| is_ours(service) || own_condition(service).is_some()) =>
        {
            let claim = |service: &Arc<Service>| (service.spec.ports.clone(), is_ours(service), has_addresses(service));
            let is_same = delta.old.as_ref().map(claim) == delta.new.as_ref().map(claim);
            (if is_same { Vec::new() } else { all() }).into_iter().chain([delta.key.clone()]).collect()
        }
        Change::Node(delta) if delta.old.as_deref().map(addresses_of) != delta.new.as_deref().map(addresses_of) => {
            all()
        }
        Change::Node(delta) if tunnel_ports(delta.old.as_deref()) != tunnel_ports(delta.new.as_deref()) => all(),
        Change::EndpointSlice(delta) => {
            let services = delta
                .states()
                .filter_map(|slice| cache.services.find(slice.namespace(), slice.labels().get(SERVICE_LABEL)?));
            services.filter(|service| is_local(service) && is_ours(service)).map(|service| service.key()).collect()
        }
        _ => Vec::new(),
    }
}

fn own_condition(service: &Service) -> Option<&Condition> {
    condition(&service.status.conditions, CONDITION)
}

fn has_addresses(service: &Service) -> bool {
    !service.status.load_balancer.ingress.is_empty()
}

fn is_local(service: &Service) -> bool {
    service.spec.external_traffic_policy == "Local"
}

fn is_ours(service: &Service) -> bool {
    let written = own_condition(service).map_or("", |condition| &condition.message);
    let was_written = |ip: &str| !ip.is_empty() && written.split([' ', ',']).any(|word| word == ip);
    service.spec.kind == "LoadBalancer"
        && service.spec.load_balancer_class.as_deref().is_none_or(|class| class == CLASS)
        && service.status.load_balancer.ingress.iter().all(|ingress| was_written(&ingress.ip))
}

fn served_here(cache: &Cache) -> Vec<Arc<Service>> {
    cache.services.linked(&Link::LoadBalancer).into_iter().filter(|service| is_ours(service)).collect()
}

/// The first of each family; none if the node should get no traffic.
fn addresses_of(node: &Node) -> Vec<IpAddr> {
    let is_ready = condition(&node.status.conditions, "Ready").is_some_and(|ready| ready.status == "True");
    let serves = is_ready && !node.is_deleting() && !node.labels().contains_key(EXCLUDED_LABEL);
    if !serves {
        return Vec::new();
    }

    let internal = node.status.addresses.iter().filter(|address| address.kind == "InternalIP");
    let published = node.annotations().get(ADDRESSES_ANNOTATION).map(String::as_str);
    let all = node::addresses(published, internal.map(|address| address.address.as_str()));
    all.iter().find(|ip| ip.is_ipv4()).into_iter().chain(all.iter().find(|ip| ip.is_ipv6())).copied().collect()
}

fn vxlan_port(node: &Node) -> Option<(&'static str, i32)> {
    // Nodes ignore a port of a system service.
    Some(("UDP", node.labels().get(VXLAN_PORT_LABEL)?.parse().ok().filter(|port| *port >= 1024)?))
}

fn wireguard_port(node: &Node) -> Option<(&'static str, i32)> {
    node.annotations().contains_key(WIREGUARD_KEYS_ANNOTATION).then_some(WIREGUARD_PORT)
}

fn tunnel_ports(node: Option<&Node>) -> [Option<(&'static str, i32)>; 2] {
    [node.and_then(vxlan_port), node.and_then(wireguard_port)]
}

fn has_family(service: &Service, address: IpAddr) -> bool {
    let (families, family) = (&service.spec.ip_families, if address.is_ipv4() { "IPv4" } else { "IPv6" });
    families.iter().any(|own| own == family) || (families.is_empty() && address.is_ipv4())
}

/// Why a Service gets no address: the reason, and a message with the next step.
type Refusal = (&'static str, String);

fn port_of(port: &ServicePort) -> (&str, i32) {
    (if port.protocol.is_empty() { "TCP" } else { &port.protocol }, port.port)
}

/// Services that have addresses keep their ports; the others are served in the order of their creation.
fn check_ports(cache: &Cache, service: &Service) -> Result<(), Refusal> {
    let api = cache.services.find("default", "kubernetes");
    let api_port = api.iter().flat_map(|api| &api.spec.ports).find_map(|port| match port.target_port {
        Some(IntOrString::Int(number)) => Some(("TCP", number)),
        _ => None,
    });
    let nodes = cache.nodes.all();
    let tunnels = nodes.iter().flat_map(|node| tunnel_ports(Some(node.as_ref()))).flatten();
    let reserved: BTreeSet<(&str, i32)> = RESERVED.into_iter().chain(api_port).chain(tunnels).collect();
    let mut all = served_here(cache);
    all.sort_by_key(|other| (!has_addresses(other), other.created()));
    let mut taken: BTreeMap<(&str, i32), &Service> = BTreeMap::new();
    for other in &all {
        let refusal = other.spec.ports.iter().map(port_of).find_map(|port @ (protocol, number)| {
            if reserved.contains(&port) || NODE_PORTS.contains(&number) {
                return Some((
                    "PortReserved",
                    format!("port {number}/{protocol} is reserved on nodes; choose another"),
                ));
            }
            let holder = taken.get(&port).map(|holder| format!("{}/{}", holder.namespace(), holder.name()))?;
            Some(("PortInUse", format!("port {number}/{protocol} is in use by the Service {holder}; choose another")))
        });
        if other.key() == service.key() {
            return refusal.map_or(Ok(()), Err);
        }
        if refusal.is_none() {
            taken.extend(other.spec.ports.iter().map(|port| (port_of(port), other.as_ref())));
        }
    }
    Ok(())
}

fn addresses(cache: &Cache, service: &Service) -> Result<Vec<String>, Refusal> {
    check_ports(cache, service)?;
    let slices = cache.endpoint_slices.linked(&Link::Service(service.key()));
    let ready = slices.iter().flat_map(|slice| slice.endpoints()).filter(|it| it.conditions.ready != Some(false));
    let hosts: BTreeSet<&str> = ready.filter_map(|endpoint| endpoint.node_name.as_deref()).collect();
    let nodes = cache.nodes.all();
    let serving = nodes.iter().filter(|node| !is_local(service) || hosts.contains(node.name()));
    let (sorted, other_family): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) =
        serving.flat_map(|node| addresses_of(node)).partition(|address| has_family(service, *address));
    let requested = &service.spec.load_balancer_ip;
    let chosen = sorted.iter().map(ToString::to_string).filter(|ip| requested.is_empty() || ip == requested);
    let (ipv6, ipv4): (Vec<String>, Vec<String>) = chosen.partition(|ip| ip.contains(':'));
    let chosen: Vec<String> = [ipv4, ipv6].into_iter().flat_map(|all| all.into_iter().take(MAX_ADDRESSES)).collect();
    match chosen.is_empty() {
        false => Ok(chosen),
        true if !sorted.is_empty() => Err((
            "AddressUnavailable",
            "spec.loadBalancerIP is not the address of a node that can serve; remove it".into(),
        )),
        true if !other_family.is_empty() => Err((
            "AddressUnavailable",
            "no node has an address of the Service's IP family; start nodes with --node-ipv6".into(),
        )),
        true if is_local(service) => Err(("NoNodes", "waiting for a ready endpoint on a ready node".into())),
        true => Err(("NoNodes", format!("waiting for a ready node without the label {EXCLUDED_LABEL}"))),
    }
}

fn plan(cache: &Cache, service: &Service, now: Timestamp) -> Plan {
    let current = own_condition(service);
    if !is_ours(service) {
        let withdrawal = json!({"conditions": [{"type": CONDITION, "$patch": "delete"}]});
        return Plan::of(current.map(|_| patch(service, withdrawal)).into_iter().collect());
    }
    let (status, (reason, message), addresses) = match addresses(cache, service) {
        Ok(addresses) => ("True", ("Assigned", format!("served on {}", addresses.join(", "))), addresses),
        Err(refusal) => ("False", refusal, Vec::new()),
    };
    let is_listed = service.status.load_balancer.ingress.iter().map(|ingress| &ingress.ip).eq(&addresses);
    if is_listed && current.is_some_and(|current| current.message == message) {
        return Plan::nothing();
    }
    let served = Condition::new(CONDITION, (status, reason, &message), now).after(&service.status.conditions);
    let ingress: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"})).collect();
    let written = json!({"loadBalancer": {"ingress": ingress}, "conditions": [served.to_json()]});
    let warning = addresses.is_empty();
    let note = Event {
        about: reference(Kind::Service, service),
        warning,
        reason: if warning { "SyncLoadBalancerFailed" } else { "EnsuredLoadBalancer" },
        action: "EnsureLoadBalancer",
        text: message,
    };
    Plan::of(vec![patch(service, written), Action::Event(note)])
}

/// With the version as precondition, so that what another controller has just written is not replaced.
fn patch(service: &Service, status: Value) -> Action {
    Action::Patch(Patch {
        target: Target::namespaced(Kind::Service.resource(), service.namespace(), service.name()),
        subresource: Some("status"),
        kind: PatchKind::Strategic,
        body: Body::at_version(service.resource_version()).with("status", status),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    fn cluster() -> Cache {
        let cache = Cache::default();
        for (last, ready, labels) in [
            (1, "True", json!({})),
            (2, "True", json!({})),
            (3, "False", json!({})),
            (4, "True", json!({EXCLUDED_LABEL: ""})),
        ] {
            let status = json!({
                "conditions": [{"type": "Ready", "status": ready}],
                "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{last}")}],
            });
            let metadata = json!({"name": format!("n{last}"), "labels": labels});
            cache.nodes.put(from_value(json!({"metadata": metadata, "status": status})).unwrap());
        }
        cache
    }

    /// Stores the Service, and then the status that the plan writes; returns the message of its condition.
    fn settle(cache: &Cache, name: &str, mut spec: Value, status: Value) -> Option<String> {
        spec["type"] = json!("LoadBalancer");
        let mut object = json!({"metadata": {"namespace": "a", "name": name}, "spec": spec, "status": status});
        let actions = |object: &Value| {
            let service = cache.services.put(from_value(object.clone()).unwrap()).new.unwrap();
            plan(cache, &service, Timestamp::UNIX_EPOCH).actions
        };
        let Action::Patch(patch) = actions(&object).first()?.clone() else { panic!("the status comes first") };
        object["status"] = patch.body["status"].clone();
        assert_eq!(actions(&object), [], "a second pass changes nothing");
        Some(object["status"]["conditions"][0]["message"].as_str()?.to_owned())
    }

    #[test]
    fn a_service_gets_the_addresses_of_its_families() {
        let cache = cluster();
        let on = |families: Value| settle(&cache, "web", json!({"ipFamilies": families}), json!({})).unwrap();
        assert!(on(json!(["IPv6"])).ends_with("--node-ipv6"));
        let addresses = ["192.0.2.1", "2001:db8::1"].map(|address| json!({"type": "InternalIP", "address": address}));
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}], "addresses": addresses});
        cache.nodes.put(from_value(json!({"metadata": {"name": "n1"}, "status": status})).unwrap());
        assert_eq!(on(json!(["IPv6"])), "served on 2001:db8::1");
        assert_eq!(on(json!(["IPv4"])), "served on 192.0.2.1, 192.0.2.2");
        assert_eq!(on(json!(["IPv6", "IPv4"])), "served on 192.0.2.1, 192.0.2.2, 2001:db8::1");
    }

    #[test]
    fn a_port_goes_to_one_service_on_the_ready_nodes() {
        let cache = cluster();
        let on = |name, port: Value| settle(&cache, name, json!({"ports": [port]}), json!({})).unwrap();
        assert_eq!(on("web", json!({"port": 80})), "served on 192.0.2.1, 192.0.2.2");
        assert_eq!(on("late", json!({"port": 80})), "port 80/TCP is in use by the Service a/web; choose another");
        assert_eq!(on("udp", json!({"port": 80, "protocol": "UDP"})), "served on 192.0.2.1, 192.0.2.2");
        assert_eq!(on("ssh", json!({"port": 22})), "port 22/TCP is reserved on nodes; choose another");
        let gone = Change::Service(cache.services.remove(&ObjectKey::namespaced("a", "web"), 1));
        assert!(wakes(&cache, &gone).contains(&ObjectKey::namespaced("a", "late")));
        assert_eq!(on("late", json!({"port": 80})), "served on 192.0.2.1, 192.0.2.2");
    }

    #[test]
    fn the_port_that_a_node_has_chosen_for_vxlan_is_reserved() {
        let cache = cluster();
        let on = || settle(&cache, "web", json!({"ports": [{"port": 4789, "protocol": "UDP"}]}), json!({})).unwrap();
        assert_eq!(on(), "served on 192.0.2.1, 192.0.2.2");
        let node = json!({"metadata": {"name": "n9", "labels": {VXLAN_PORT_LABEL: "4789"}}});
        cache.nodes.put(from_value(node).unwrap());
        assert_eq!(on(), "port 4789/UDP is reserved on nodes; choose another");
    }

    #[test]
    fn the_port_of_wireguard_is_reserved_only_while_a_node_has_a_key() {
        let cache = cluster();
        let on = || settle(&cache, "vpn", json!({"ports": [{"port": 51871, "protocol": "UDP"}]}), json!({})).unwrap();
        let woken_by = |annotations: Value| {
            let node = json!({"metadata": {"name": "n9", "annotations": annotations}});
            wakes(&cache, &Change::Node(cache.nodes.put(from_value(node).unwrap())))
        };
        assert_eq!(woken_by(json!({})), []);
        assert_eq!(on(), "served on 192.0.2.1, 192.0.2.2");
        assert_eq!(woken_by(json!({WIREGUARD_KEYS_ANNOTATION: "first"})), [ObjectKey::namespaced("a", "vpn")]);
        assert_eq!(on(), "port 51871/UDP is reserved on nodes; choose another");
        assert_eq!(woken_by(json!({WIREGUARD_KEYS_ANNOTATION: "first,next"})), []);
        assert_eq!(woken_by(json!({})), [ObjectKey::namespaced("a", "vpn")]);
        assert_eq!(on(), "served on 192.0.2.1, 192.0.2.2");
    }

    #[test]
    fn local_traffic_goes_to_nodes_with_an_endpoint() {
        let (cache, spec) = (cluster(), json!({"externalTrafficPolicy": "Local"}));
        let waiting = settle(&cache, "web", spec.clone(), json!({}));
        assert_eq!(waiting.unwrap(), "waiting for a ready endpoint on a ready node");
        let metadata = json!({"namespace": "a", "name": "web-1", "labels": {SERVICE_LABEL: "web"}});
        cache
            .endpoint_slices
            .put(from_value(json!({"metadata": metadata, "endpoints": [{"nodeName": "n2"}]})).unwrap());
        assert_eq!(settle(&cache, "web", spec, json!({})).unwrap(), "served on 192.0.2.2");
    }

    #[test]
    fn services_of_other_controllers_are_left_alone() {
        let cache = cluster();
        assert_eq!(settle(&cache, "classed", json!({"loadBalancerClass": "example.com/lb"}), json!({})), None);
        let status = json!({"loadBalancer": {"ingress": [{"ip": "198.51.100.1"}]}});
        assert_eq!(settle(&cache, "taken", json!({}), status), None);
    }
}
