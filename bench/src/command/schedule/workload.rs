//! The nodes and pods of each row of the scheduling benchmark.

use anyhow::Result;
use http::Method;
use serde_json::{Value, json};

use super::{prepared, send};
use crate::connection::Pool;

const HOST: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";
const NODE_MILLICORES: usize = 32_000;
/// So many pods fill a node before a preemption.
const VICTIMS_PER_NODE: usize = 4;
pub(super) const GANG: usize = 500;
const GANG_POD_BYTES: usize = 15 << 10;
const FRAGMENTS_PER_NODE: usize = 20;
const DEVICES_PER_NODE: usize = 8;
const DRIVER: &str = "gpu.example.com";
const RESOURCE_API: &str = "/apis/resource.k8s.io/v1";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Workload {
    Alike,
    /// Each pod with other requests.
    Mixed,
    /// Required, by host: at most as many pods as nodes.
    AntiAffinity,
    ZoneSpread,
    HostSpread,
    /// Pods of one ReplicaSet behind a Service, which are spread by default.
    Deployment,
    /// Each pod preempts one of the four that fill every node.
    Preemption,
    /// Pods that are alike, on nodes that run already.
    Heartbeats,
    /// Pods of 16 KiB in PodGroups of 500.
    Gangs,
    /// Pods of one ReplicaSet, created on their nodes so that each is five eighths full: the cluster for a plan of moves.
    Fragments,
    /// Each pod claims one of a node's eight devices, by a selector.
    Devices,
    /// Pods in PodGroups of 500, each group in one zone, and each pod with all eight devices of a node.
    DeviceGangs,
}

impl Workload {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Alike => "alike",
            Self::Mixed => "mixed requests",
            Self::AntiAffinity => "anti-affinity",
            Self::ZoneSpread => "zone spread",
            Self::HostSpread => "host spread",
            Self::Deployment => "Deployment behind a Service",
            Self::Preemption => "preemption",
            Self::Heartbeats => "with heartbeats",
            Self::Gangs => "gangs of 500",
            Self::Fragments => "fragments",
            Self::Devices => "device claims",
            Self::DeviceGangs => "gangs of 500 with devices",
        }
    }

    pub(super) fn has_gangs(self) -> bool {
        matches!(self, Self::Gangs | Self::DeviceGangs)
    }

    pub(super) fn millicores(self, number: usize) -> usize {
        match self {
            Self::Mixed => 50 + number * 7919 % 1951,
            Self::Preemption => NODE_MILLICORES / VICTIMS_PER_NODE,
            Self::Fragments => 1000,
            _ => 100,
        }
    }

    /// Creates what the pods need; returns their `ownerReferences`.
    pub(super) async fn prepare(self, pool: &Pool, namespace: &str, nodes: usize, pods: usize) -> Result<Value> {
        let core = format!("/api/v1/namespaces/{namespace}");
        if self == Self::Preemption {
            let class = json!({"metadata": {"name": "bench-high"}, "value": 1000});
            pool.ensure("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await?;
            let victim = |number| {
                let mut victim = pod("victim", number, self.millicores(number), 128);
                victim["spec"]["nodeName"] = json!(format!("node-{}", number % nodes));
                pool.prepare(Method::POST, &format!("{core}/pods"), Some(&victim))
            };
            send(pool, prepared(nodes * VICTIMS_PER_NODE, victim)?).await?;
        }
        match self {
            Self::Devices => create_devices(pool, namespace, nodes, pods, 1).await?,
            Self::DeviceGangs => create_devices(pool, namespace, nodes, pods, DEVICES_PER_NODE).await?,
            _ => {}
        }
        for gang in (0..pods.div_ceil(GANG)).filter(|_| self.has_gangs()) {
            let mut spec = json!({"schedulingPolicy": {"gang": {"minCount": GANG.min(pods - gang * GANG)}}});
            if self == Self::DeviceGangs {
                spec["schedulingConstraints"] = json!({"topology": [{"key": ZONE}]});
            }
            let group = json!({"metadata": {"name": format!("gang-{gang}")}, "spec": spec});
            pool.ensure(&format!("/apis/scheduling.k8s.io/v1beta1/namespaces/{namespace}/podgroups"), &group).await?;
        }
        if !matches!(self, Self::Deployment | Self::Fragments) {
            return Ok(Value::Null);
        }
        let (name, labels) = (json!({"name": "web"}), json!({"app": "web"}));
        let service = json!({"metadata": name, "spec": {"selector": labels, "ports": [{"port": 80}]}});
        pool.ensure(&format!("{core}/services"), &service).await?;
        let template = json!({"metadata": {"labels": labels}, "spec": pod("web", 0, self.millicores(0), 128)["spec"]});
        let set = json!({"metadata": name, "spec": {"selector": {"matchLabels": labels}, "template": template}});
        let sets = format!("/apis/apps/v1/namespaces/{namespace}/replicasets");
        pool.ensure(&sets, &set).await?;
        let set: Value = serde_json::from_str(&pool.get(&format!("{sets}/web")).await?.text())?;
        let uid = &set["metadata"]["uid"];
        Ok(json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": true}]))
    }

    pub(super) fn pod(self, number: usize, owners: &Value) -> Value {
        let mebibytes = if self == Self::Mixed { 64 + number * 104_729 % 4033 } else { 128 };
        let mut pod = pod("web", number, self.millicores(number), mebibytes);
        let selector = json!({"matchLabels": {"app": "web"}});
        let spread = |key: &str| json!([{"topologyKey": key, "labelSelector": selector, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]);
        if self.has_gangs() {
            pod["spec"]["schedulingGroup"] = json!({"podGroupName": format!("gang-{}", number / GANG)});
        }
        match self {
            Self::Alike | Self::Mixed | Self::Heartbeats => {}
            Self::Devices | Self::DeviceGangs => {
                pod["spec"]["resourceClaims"] = json!([{"name": "gpu", "resourceClaimName": format!("gpu-{number}")}]);
            }
            Self::AntiAffinity => {
                let terms = json!([{"topologyKey": HOST, "labelSelector": selector}]);
                pod["spec"]["affinity"] =
                    json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
            }
            Self::ZoneSpread => pod["spec"]["topologySpreadConstraints"] = spread(ZONE),
            Self::HostSpread => pod["spec"]["topologySpreadConstraints"] = spread(HOST),
            Self::Deployment => pod["metadata"]["ownerReferences"] = owners.clone(),
            Self::Gangs => pod["metadata"]["annotations"] = json!({"ballast": "x".repeat(GANG_POD_BYTES)}),
            Self::Fragments => {
                pod["metadata"]["ownerReferences"] = owners.clone();
                pod["spec"]["nodeName"] = json!(format!("node-{}", number / FRAGMENTS_PER_NODE));
            }
            Self::Preemption => pod["spec"]["priorityClassName"] = json!("bench-high"),
        }
        pod
    }
}

/// A class, a slice for each node, and a claim of `count` devices for each pod, since no controller runs to create them.
async fn create_devices(pool: &Pool, namespace: &str, nodes: usize, pods: usize, count: usize) -> Result<()> {
    let selectors = |expression: String| json!([{"cel": {"expression": expression}}]);
    let class =
        json!({"metadata": {"name": "gpu"}, "spec": {"selectors": selectors(format!("device.driver == '{DRIVER}'"))}});
    pool.ensure(&format!("{RESOURCE_API}/deviceclasses"), &class).await?;
    let device = |index| json!({"name": format!("gpu-{index}"), "attributes": {"model": {"string": "large"}}, "capacity": {"memory": {"value": "80Gi"}}});
    let devices: Value = (0..DEVICES_PER_NODE).map(device).collect();
    let slice = |number| {
        let name = format!("node-{number}");
        let whole = json!({"name": name, "generation": 1, "resourceSliceCount": 1});
        let slice = json!({"metadata": {"name": name}, "spec": {"driver": DRIVER, "nodeName": name, "pool": whole, "devices": devices}});
        pool.prepare(Method::POST, &format!("{RESOURCE_API}/resourceslices"), Some(&slice))
    };
    send(pool, prepared(nodes, slice)?).await?;
    let large = selectors(format!("device.capacity['{DRIVER}'].memory.compareTo(quantity('40Gi')) >= 0"));
    let requests = json!([{"name": "gpu", "exactly": {"deviceClassName": "gpu", "count": count, "selectors": large}}]);
    let claim = |number| {
        let claim = json!({"metadata": {"name": format!("gpu-{number}")}, "spec": {"devices": {"requests": requests}}});
        pool.prepare(Method::POST, &format!("{RESOURCE_API}/namespaces/{namespace}/resourceclaims"), Some(&claim))
    };
    send(pool, prepared(pods, claim)?).await.map(drop)
}

/// Without a grace period, since no node agent confirms a deletion.
fn pod(app: &str, number: usize, millicores: usize, mebibytes: usize) -> Value {
    let requests = json!({"cpu": format!("{millicores}m"), "memory": format!("{mebibytes}Mi")});
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": format!("{app}-{number}"), "labels": {"app": app}},
        "spec": {
            "automountServiceAccountToken": false,
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": app, "image": "registry.example.com/web:1", "resources": {"requests": requests}}],
        },
    })
}

/// Requests nothing, and fits on one node only.
pub(super) fn probe(node: usize) -> Value {
    let mut probe = pod("probe", 0, 0, 0);
    probe["spec"]["nodeSelector"] = json!({HOST: format!("node-{node}")});
    probe
}

pub(super) fn node(number: usize) -> Value {
    let name = format!("node-{number}");
    let size = json!({"cpu": format!("{NODE_MILLICORES}m"), "memory": "128Gi", "pods": "110"});
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {HOST: name, ZONE: format!("zone-{}", number % 3)}},
        "status": {"capacity": size, "allocatable": size, "conditions": [{"type": "Ready", "status": "True"}]},
    })
}
