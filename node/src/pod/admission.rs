//! Whether the node takes a pod that is bound to it. The scheduler has looked before it bound one; nobody has where a pod was made
//! with the node's name. Upstream's rules and words: the kubelet's lifecycle handlers, and the scheduler's `AdmissionCheck`.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Node, Pod, PodSpec};
use quorate_api::placement::{Taint, Toleration, chooses_node};
use quorate_api::requests::{AmountError, CPU, HostPort, MEMORY, PODS, Resources, host_ports, pod_requests};
use serde_json::{Map, Value, json};

use super::config::wants_strict_groups;
use crate::host::huge_pages;
use crate::host::machine::Pressure;
use crate::pod_spec::fields::Allocatable;
use crate::pod_spec::resources::from_claim;
use crate::pod_spec::{Qos, containers, is_critical, qos, spec};

const OS: &str = "linux";
const OS_LABEL: &str = "kubernetes.io/os";
const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
const NAMESPACED_SYSCTLS: [(&str, &str); 5] =
    [("kernel.shm*", "ipc"), ("kernel.msg*", "ipc"), ("kernel.sem", "ipc"), ("fs.mqueue.*", "ipc"), ("net.*", "net")];
const SAFE_IPC_SYSCTL: &str = "kernel.shm_rmid_forced";
/// Of kernels since 5.15.
const SAFE_NET_SYSCTLS: [&str; 13] = [
    "net.ipv4.ip_local_port_range",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_notsent_lowat",
];

/// Why a pod is not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reason: Cow<'static, str>,
    pub message: String,
}

impl Refusal {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason: reason.into(), message: message.into() }
    }

    fn predicate(name: &'static str, why: &str) -> Self {
        Self::new(name, format!("Predicate {name} failed: {why}"))
    }
}

/// What the machine has beside its Node object.
#[derive(Clone, Copy, Debug, Default)]
pub struct Machine {
    pub has_apparmor: bool,
}

/// The pods that the node has taken, by uid, and what each keeps of it.
#[derive(Debug, Default)]
pub struct Taken {
    shares: BTreeMap<String, Share>,
    pub(crate) allowed_unsafe_sysctls: Vec<String>,
}

/// A deferred resize. The smallest rank is served first: by priority, then Guaranteed pods, then by the time of asking.
#[derive(Debug)]
struct Deferred {
    rank: (Reverse<i32>, bool, u64),
    wanted: Resources,
}

#[derive(Debug)]
struct Share {
    requests: Resources,
    ports: BTreeSet<HostPort>,
    deferred: Option<Deferred>,
}

impl Share {
    fn of(pod: &Pod, fields: &Map<String, Value>) -> Result<Self, AmountError> {
        Ok(Self { requests: taken_from_node(pod, pod_requests(fields)?), ports: host_ports(fields), deferred: None })
    }
}

fn taken_from_node(pod: &Pod, mut requests: Resources) -> Resources {
    from_claim(pod).for_each(|mapping| requests.set(&mapping.resource_name, 0));
    requests.set(PODS, 1);
    requests
}

impl Taken {
    /// Whoever was here before is not asked again.
    pub fn keep(&mut self, uid: &str, pod: &Pod) {
        // A resize that is still pending holds nothing.
        let mut pod = pod.clone();
        super::resize::Sizes::reported(&pod).apply_to(&mut pod);
        match Share::of(&pod, &fields(&pod)) {
            Ok(share) => drop(self.shares.insert(uid.to_owned(), share)),
            Err(error) => tracing::warn!(%error, uid, "what a pod takes of the node is not counted"),
        }
    }

    /// Take the pod if the node, as the API has shown it last, can have it beside the others.
    pub fn judge(&mut self, uid: &str, pod: &Pod, node: Option<&Node>, machine: Machine) -> Result<(), Refusal> {
        let fields = fields(pod);
        self.check_features(pod, machine)?;
        node.map_or(Ok(()), |node| check_groups_policy(pod, node))?;
        let share =
            Share::of(pod, &fields).map_err(|error| Refusal::new("UnexpectedAdmissionError", error.to_string()))?;
        if let Some(node) = node {
            self.check_resources(&share, node)?;
            check_placement(&fields, node)?;
        }
        if self
            .shares
            .values()
            .flat_map(|other| &other.ports)
            .any(|held| share.ports.iter().any(|p| p.conflicts_with(held)))
        {
            return Err(Refusal::predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports"));
        }
        node.map_or(Ok(()), |node| check_taints(&fields, node))?;
        self.shares.insert(uid.to_owned(), share);
        Ok(())
    }

    /// Allocates what a pod's specification requests now, if that fits beside the other pods. The reason of a refusal is
    /// that of the condition `PodResizePending`.
    pub(super) fn resize(&mut self, uid: &str, pod: &Pod, node: &Allocatable) -> Result<(), Refusal> {
        let (wanted, asked) = (taken_from_node(pod, requests(pod)), self.withdraw_resize(uid));
        let limits = [(CPU, node.cpu_milli), (MEMORY, node.memory_bytes)];
        if let Some((name, capacity)) = limits.into_iter().find(|(name, capacity)| wanted.get(name) > *capacity) {
            let requested = wanted.get(name);
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
            return Err(Refusal::new("Infeasible", message));
        }
        let waiting = || self.shares.iter().filter_map(|(uid, share)| Some((uid, share.deferred.as_ref()?)));
        let next = waiting().map(|(_, other)| other.rank.2 + 1).max().unwrap_or(0);
        let rank = (Reverse(spec(pod).priority.unwrap_or(0)), qos(pod) != Qos::Guaranteed, asked.unwrap_or(next));
        let grows = self
            .shares
            .get(uid)
            .is_some_and(|own| limits.iter().any(|(name, _)| wanted.get(name) > own.requests.get(name)));
        let yields = grows
            && waiting().any(|(other, its)| its.rank < rank && self.shortage(other, &its.wanted, limits).is_none());
        let message = self.shortage(uid, &wanted, limits);
        let message = message.or_else(|| yields.then(|| "Another pod's resize comes first".to_owned()));
        if let Some(share) = self.shares.get_mut(uid) {
            if message.is_some() {
                share.deferred = Some(Deferred { rank, wanted });
            } else {
                share.requests = wanted;
            }
        }
        message.map_or(Ok(()), |message| Err(Refusal::new("Deferred", message)))
    }

    /// Forgets a pod's deferred resize. Returns its place in the order of asking.
    pub(super) fn withdraw_resize(&mut self, uid: &str) -> Option<u64> {
        Some(self.shares.get_mut(uid)?.deferred.take()?.rank.2)
    }

    /// Why a pod cannot grow to `wanted` beside the others.
    fn shortage(&self, uid: &str, wanted: &Resources, limits: [(&str, i64); 2]) -> Option<String> {
        limits.into_iter().find_map(|(name, capacity)| {
            let others = self.shares.iter().filter(|(other, _)| *other != uid);
            let used = others.fold(0, |sum: i64, (_, share)| sum.saturating_add(share.requests.get(name)));
            let requested = wanted.get(name);
            let held = self.shares.get(uid).map_or(0, |share| share.requests.get(name));
            (requested > held && requested > capacity.saturating_sub(used)).then(|| {
                format!("Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}")
            })
        })
    }

    /// Whether the node can run the pod at all, whatever else it runs.
    pub(crate) fn check_features(&self, pod: &Pod, machine: Machine) -> Result<(), Refusal> {
        check_features(pod, machine, &self.allowed_unsafe_sysctls)
    }

    pub fn release(&mut self, uid: &str) {
        self.shares.remove(uid);
    }

    fn check_resources(&self, share: &Share, node: &Node) -> Result<(), Refusal> {
        // A new node has not told of itself yet.
        let Some(listed) = node.status.as_ref().and_then(|status| status.allocatable.as_ref()) else {
            return Ok(());
        };
        let allocatable = Resources::from_json(Some(&json!(listed)))
            .map_err(|error| Refusal::new("InvalidNodeInfo", error.to_string()))?;
        let mut used = Resources::default();
        self.shares.values().for_each(|other| used.add(&other.requests));
        let known = [PODS, CPU, MEMORY, EPHEMERAL_STORAGE];
        let others = share.requests.iter().map(|(name, _)| name).filter(|name| !known.contains(name));
        // Devices that the node does not know may be the cluster's.
        let others = others.filter(|name| name.starts_with(huge_pages::PREFIX) || listed.contains_key(*name));
        for name in known.into_iter().chain(others) {
            let (requested, used, capacity) = (share.requests.get(name), used.get(name), allocatable.get(name));
            if requested > 0 && requested > capacity.saturating_sub(used) {
                let message = format!(
                    "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
                );
                return Err(Refusal { reason: format!("OutOf{name}").into(), message });
            }
        }
        Ok(())
    }
}

fn fields(pod: &Pod) -> Map<String, Value> {
    match json!(pod) {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// What the pod's specification requests, whatever its status says.
pub(crate) fn requests(pod: &Pod) -> Resources {
    pod_requests(&Map::from_iter([("spec".to_owned(), sized_spec(pod))])).unwrap_or_default()
}

/// Only what counts for a pod's requests: a worker asks in each round, and most of a specification is about other things.
pub(super) fn sized_spec(pod: &Pod) -> Value {
    let sized = |containers: &[Container]| -> Vec<_> {
        containers
            .iter()
            .map(|own| json!({"name": own.name, "resources": own.resources, "restartPolicy": own.restart_policy}))
            .collect()
    };
    let own = spec(pod);
    json!({
        "containers": sized(&own.containers), "initContainers": sized(own.init_containers.as_deref().unwrap_or_default()),
        "resources": own.resources, "overhead": own.overhead,
    })
}

/// A node under pressure admits only critical pods. Under memory pressure alone it rejects just the BestEffort pods that
/// do not tolerate it.
pub(super) fn check_pressure(pod: &Pod, pressure: Pressure) -> Result<(), Refusal> {
    let conditions =
        [("DiskPressure", pressure.disk), ("MemoryPressure", pressure.memory), ("PIDPressure", pressure.pids)];
    let conditions: Vec<&str> = conditions.into_iter().filter(|(_, holds)| *holds).map(|(name, _)| name).collect();
    let tolerates_memory_pressure = || {
        let taint = Taint { key: "node.kubernetes.io/memory-pressure", value: "", effect: "NoSchedule" };
        spec(pod).tolerations.iter().flatten().any(|own| Toleration::from_json(&json!(own)).tolerates(taint))
    };
    let is_spared = conditions == ["MemoryPressure"] && (qos(pod) != Qos::BestEffort || tolerates_memory_pressure());
    if conditions.is_empty() || is_critical(pod) || is_spared {
        return Ok(());
    }
    Err(Refusal::new("Evicted", format!("The node had condition: [{}]. ", conditions.join(" "))))
}

fn check_features(pod: &Pod, machine: Machine, unsafe_sysctls: &[String]) -> Result<(), Refusal> {
    let own = spec(pod);
    if pod.metadata.labels.iter().flatten().any(|(key, value)| key == OS_LABEL && value != OS) {
        let message = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
        return Err(Refusal::new("PodOSSelectorNodeLabelDoesNotMatch", message));
    }
    if own.os.as_ref().is_some_and(|os| os.name != OS) {
        return Err(Refusal::new("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"));
    }
    let context = own.security_context.clone().unwrap_or_default();
    if let Some(why) = context.sysctls.iter().flatten().find_map(|sysctl| forbidden(&sysctl.name, &own, unsafe_sysctls))
    {
        return Err(Refusal::new("SysctlForbidden", format!("forbidden sysctl: {why}")));
    }
    if !machine.has_apparmor && wants_apparmor(pod) {
        let message = "Cannot enforce AppArmor: AppArmor is not enabled on the host";
        return Err(Refusal::new("AppArmor", message));
    }
    Ok(())
}

/// A node that has not reported yet asks its runtime before it creates the sandbox.
fn check_groups_policy(pod: &Pod, node: &Node) -> Result<(), Refusal> {
    let Some(status) = node.status.as_ref().filter(|status| status.allocatable.is_some()) else { return Ok(()) };
    let is_supported = status.features.as_ref().and_then(|features| features.supplemental_groups_policy) == Some(true);
    if wants_strict_groups(pod) && !is_supported {
        let message = "SupplementalGroupsPolicy=Strict is not supported in this node; it needs containerd 2.0 or later";
        return Err(Refusal::new("SupplementalGroupsPolicyNotSupported", message));
    }
    Ok(())
}

/// Whatever a pod may set must be its own, and matter to nobody else on the node.
fn forbidden(name: &str, spec: &PodSpec, unsafe_sysctls: &[String]) -> Option<String> {
    let name = name.replace('/', ".");
    let is_safe = name == SAFE_IPC_SYSCTL || SAFE_NET_SYSCTLS.contains(&name.as_str());
    let is_allowed = is_safe || unsafe_sysctls.iter().any(|pattern| matches_sysctl(pattern, &name));
    let Some(namespace) = sysctl_namespace(&name).filter(|_| is_allowed) else {
        return Some(format!("{name:?} not allowlisted"));
    };

    let is_shared = if namespace == "net" { spec.host_network } else { spec.host_ipc };
    (is_shared == Some(true)).then(|| format!("{name:?} not allowed with host {namespace} enabled"))
}

fn matches_sysctl(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

fn sysctl_namespace(name: &str) -> Option<&'static str> {
    NAMESPACED_SYSCTLS.into_iter().find(|(pattern, _)| matches_sysctl(pattern, name)).map(|(_, namespace)| namespace)
}

/// Parses one entry of `--allowed-unsafe-sysctls`.
pub fn sysctl_pattern(text: &str) -> Result<String, String> {
    let pattern = text.replace('/', ".");
    let prefix = pattern.strip_suffix('*').unwrap_or(&pattern);

    if !prefix.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-".contains(c)) {
        return Err("expected the name of a sysctl, or a prefix that ends in *".to_owned());
    }
    if sysctl_namespace(prefix).is_none() {
        let known = NAMESPACED_SYSCTLS.map(|(pattern, _)| pattern).join(", ");
        return Err(format!("it would affect the whole machine; only these sysctls are namespaced: {known}"));
    }
    Ok(pattern)
}

fn wants_apparmor(pod: &Pod) -> bool {
    let spec = spec(pod);
    let of_pod = spec.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    containers(pod).iter().any(|(_, container)| {
        let own = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
        own.or(of_pod).is_some_and(|profile| profile.type_ != "Unconfined")
    })
}

fn check_placement(pod: &Map<String, Value>, node: &Node) -> Result<(), Refusal> {
    let labels = node.metadata.labels.clone().unwrap_or_default();
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let spec = pod.get("spec").and_then(Value::as_object);
    if spec.is_some_and(|spec| !chooses_node(spec, name, &labels)) {
        return Err(Refusal::predicate("NodeAffinity", "node(s) didn't match Pod's node affinity/selector"));
    }
    Ok(())
}

/// Only what would end the pod at once counts here.
fn check_taints(pod: &Map<String, Value>, node: &Node) -> Result<(), Refusal> {
    let tolerations = pod.get("spec").and_then(|spec| spec.get("tolerations")).and_then(Value::as_array);
    let tolerates = |taint: Taint<'_>| {
        tolerations.is_some_and(|all| all.iter().any(|one| Toleration::from_json(one).tolerates(taint)))
    };
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let mut taints = taints.iter().filter(|taint| taint.effect == "NoExecute");
    let is_repelled = taints.any(|taint| {
        let value = taint.value.as_deref().unwrap_or_default();
        !tolerates(Taint { key: &taint.key, value, effect: &taint.effect })
    });
    if is_repelled {
        let why = "node(s) had taints that the pod didn't tolerate";
        return Err(Refusal::predicate("TaintToleration", why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> Node {
        let node = json!({
            "metadata": {"name": "n", "labels": {"disk": "ssd"}},
            "spec": {"taints": [{"key": "out", "effect": "NoExecute"}, {"key": "full", "effect": "NoSchedule"}]},
            "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "3"}},
        });
        serde_json::from_value(node).unwrap()
    }

    fn pod(spec: Value) -> Pod {
        let mut spec = spec;
        spec["tolerations"] =
            spec.get("tolerations").cloned().unwrap_or_else(|| json!([{"key": "out", "operator": "Exists"}]));
        let containers = spec.get("containers").cloned();
        spec["containers"] = containers.unwrap_or_else(|| json!([{"name": "c"}]));
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap()
    }

    fn told(taken: &mut Taken, uid: &str, spec: Value) -> String {
        match taken.judge(uid, &pod(spec), Some(&node()), Machine::default()) {
            Ok(()) => "taken".to_owned(),
            Err(refusal) => format!("{}: {}", refusal.reason, refusal.message),
        }
    }

    fn with_cpu(cpu: &str) -> Value {
        json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu, "example.com/unknown": "1"}}}]})
    }

    #[test]
    fn freed_resources_go_to_the_deferred_resize_of_the_highest_priority() {
        let sized = |cpu: &str, priority: i32| -> Pod {
            let containers = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
            serde_json::from_value(json!({"metadata": {}, "spec": {"priority": priority, "containers": containers}}))
                .unwrap()
        };
        let (mut taken, node) = (Taken::default(), Allocatable { cpu_milli: 4000, memory_bytes: 1 << 30 });
        for (uid, cpu) in [("large", "2"), ("low", "1"), ("high", "1")] {
            taken.keep(uid, &sized(cpu, 0));
        }
        let both = |taken: &mut Taken| {
            [("low", 0), ("high", 1)].map(|(uid, priority)| taken.resize(uid, &sized("3", priority), &node).is_ok())
        };
        assert_eq!(both(&mut taken), [false, false]);
        taken.release("large");
        assert_eq!(both(&mut taken), [false, true]);
    }

    #[test]
    fn pods_are_taken_while_there_is_room() {
        let mut taken = Taken::default();
        assert_eq!(told(&mut taken, "a", with_cpu("1500m")), "taken");
        let full = "OutOfcpu: Node didn't have enough resource: cpu, requested: 600, used: 1500, capacity: 2000";
        assert_eq!(told(&mut taken, "b", with_cpu("600m")), full);
        assert_eq!(told(&mut taken, "c", with_cpu("500m")), "taken");
        taken.release("a");
        assert_eq!(told(&mut taken, "b", with_cpu("600m")), "taken");
        taken.keep("d", &pod(with_cpu("2")));
        let full = "OutOfpods: Node didn't have enough resource: pods, requested: 1, used: 3, capacity: 3";
        assert_eq!(told(&mut taken, "e", json!({})), full);
    }

    #[test]
    fn what_a_pod_asks_of_its_node_is_there_or_it_is_refused() {
        let mut taken = Taken::default();
        let port = || json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]});
        assert_eq!(told(&mut taken, "first", port()), "taken");
        let apparmor = json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}});
        for (spec, reason) in [
            (
                port(),
                "NodePorts: Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports",
            ),
            (json!({"nodeSelector": {"disk": "ssd"}}), "taken"),
            (
                json!({"nodeSelector": {"disk": "tape"}}),
                "NodeAffinity: Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector",
            ),
            (
                json!({"tolerations": []}),
                "TaintToleration: Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate",
            ),
            (
                json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}}),
                "SysctlForbidden: forbidden sysctl: \"kernel.msgmax\" not allowlisted",
            ),
            (
                json!({"hostNetwork": true, "securityContext": {"sysctls": [{"name": "net/ipv4/tcp_rmem", "value": "1"}]}}),
                "SysctlForbidden: forbidden sysctl: \"net.ipv4.tcp_rmem\" not allowed with host net enabled",
            ),
            (
                json!({"os": {"name": "windows"}}),
                "PodOSNotSupported: Failed to admit pod as the OS field doesn't match node OS",
            ),
            (
                json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}}),
                "SupplementalGroupsPolicyNotSupported: SupplementalGroupsPolicy=Strict is not supported in this node; it \
                 needs containerd 2.0 or later",
            ),
            (apparmor, "AppArmor: Cannot enforce AppArmor: AppArmor is not enabled on the host"),
        ] {
            assert_eq!(told(&mut taken, "next", spec), reason);
            taken.release("next");
        }
    }
}
