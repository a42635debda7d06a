//! `/stats/summary`: the use of CPU, memory, disk, network and processes, in the form of the kubelet's Summary API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_env::blocking;
use serde_json::{Value, json};

use super::{Node, Refusal};
use crate::host::machine::{FileSystem, Levels, memory_use};
use crate::pod_spec::resources::Amounts;
use crate::pod_spec::{PodKey, container};
use crate::runtime::{Disk, Usage};
use crate::usage::stats::interfaces::{self, Interface};
use crate::usage::stats::{Collector, PodStats, node_usage};
use crate::volumes::persistent::VolumeUsage;

/// CPU rates over less time than this are noise, so the previous rate is reported again.
const RATE_WINDOW_MIN: Duration = Duration::from_secs(1);

/// CPU counters with the rates (in nanocores) that were derived from them, by container id. The node's key is empty.
type Samples = BTreeMap<String, (Usage, Option<u64>)>;

pub(super) struct Summaries {
    collector: Collector,
    started: Timestamp,
    /// Locked for a whole request, so that requests cannot multiply the walks over the disk.
    samples: tokio::sync::Mutex<Samples>,
}

impl Summaries {
    pub(super) fn new(collector: Collector, started: Timestamp) -> Self {
        Self { collector, started, samples: tokio::sync::Mutex::default() }
    }
}

pub(super) async fn summary(
    State(node): State<Node>,
    Extension(summaries): Extension<Arc<Summaries>>,
    Query(query): Query<BTreeMap<String, String>>,
) -> Result<Response, Refusal> {
    let failed = |error: &dyn std::fmt::Display| Refusal::internal(format!("failed to get node stats: {error}"));
    let with_disk = query.get("only_cpu_and_memory").is_none_or(|only| only != "true");
    let mut samples = summaries.samples.lock().await;
    let pods = node.pods.all();
    let stats = summaries.collector.pods(&pods, with_disk).await.map_err(|error| failed(&error))?;
    let levels = summaries.collector.levels().await.map_err(|error| failed(&error))?;
    let usage = node_usage(&node.runtime, &node.env.clock).await.map_err(|error| failed(&error))?;
    let time = json!(Time(usage.at));
    let mut writer = Writer { previous: &samples, samples: Samples::new(), levels, with_disk, time };
    let mut whole = writer.node(usage);
    if !node.runtime.is_simulated() {
        let (used, anonymous) = memory_use().await.map_err(|error| failed(&error))?;
        whole["memory"]["usageBytes"] = json!(used);
        whole["memory"]["rssBytes"] = json!(anonymous);
        if with_disk {
            whole["network"] = writer.network(&blocking(|| interfaces::of_process("self")).await);
        }
    }
    whole["nodeName"] = json!(node.config.name);
    whole["startTime"] = json!(Time(summaries.started));
    let pods: Vec<Value> =
        pods.iter().filter_map(|pod| Some(writer.pod(pod, stats.get(pod.metadata.uid.as_ref()?)?))).collect();
    let next = writer.samples;
    *samples = next;
    Ok(([(header::CONTENT_TYPE, "application/json")], json!({"node": whole, "pods": pods}).to_string()).into_response())
}

fn persistent_volume(usage: &VolumeUsage, namespace: &str) -> Value {
    let mut shown = json!({
        "name": usage.name, "time": Time(usage.time),
        "capacityBytes": usage.capacity_bytes, "availableBytes": usage.available_bytes, "usedBytes": usage.used_bytes,
        "inodes": usage.inodes, "inodesFree": usage.inodes_free, "inodesUsed": usage.inodes_used(),
    });
    if let Some(claim) = &usage.claim {
        shown["pvcRef"] = json!({"name": claim, "namespace": namespace});
    }
    shown
}

struct Writer<'a> {
    previous: &'a Samples,
    samples: Samples,
    levels: Levels,
    with_disk: bool,
    time: Value,
}

impl Writer<'_> {
    /// The rate since the previous request, or else since `started`.
    fn rate(&mut self, id: &str, usage: Usage, started: Option<Timestamp>) -> Option<u64> {
        let at_start = started.map(|at| (Usage { cpu: Duration::ZERO, memory_bytes: 0, at }, None));
        let sample = match self.previous.get(id).copied().or(at_start) {
            Some((before, rate)) => match Duration::try_from(usage.at.duration_since(before.at)) {
                Ok(passed) if passed >= RATE_WINDOW_MIN => {
                    let nanocores = usage.cpu.saturating_sub(before.cpu).as_nanos() * 1_000_000_000 / passed.as_nanos();
                    (usage, u64::try_from(nanocores).ok())
                }
                _ => (before, rate),
            },
            None => (usage, None),
        };
        self.samples.insert(id.to_owned(), sample);
        sample.1
    }

    fn cpu(&self, total: Duration, rate: Option<u64>) -> Value {
        let mut cpu = json!({"time": self.time, "usageCoreNanoSeconds": u64::try_from(total.as_nanos()).ok()});
        if let Some(rate) = rate {
            cpu["usageNanoCores"] = json!(rate);
        }
        cpu
    }

    fn memory(&self, working_set: u64, limit: Option<i64>) -> Value {
        let mut memory = json!({"time": self.time, "workingSetBytes": working_set});
        if let Some(limit) = limit {
            memory["availableBytes"] = json!(limit.unsigned_abs().saturating_sub(working_set));
        }
        memory
    }

    fn disk(&self, on: FileSystem, used: Disk) -> Value {
        json!({
            "time": self.time, "capacityBytes": on.bytes.whole, "availableBytes": on.bytes.left, "usedBytes": used.bytes,
            "inodes": on.inodes.whole, "inodesFree": on.inodes.left, "inodesUsed": used.inodes,
        })
    }

    /// As upstream, `eth0` is also shown at the top.
    fn network(&self, interfaces: &[Interface]) -> Value {
        let shown = |Interface { name, received, sent }: &Interface| {
            json!({
                "name": name, "rxBytes": received.bytes, "rxErrors": received.errors,
                "txBytes": sent.bytes, "txErrors": sent.errors,
            })
        };
        let mut network = interfaces.iter().find(|own| own.name == "eth0").map_or_else(|| json!({"name": ""}), shown);
        network["time"] = self.time.clone();
        network["interfaces"] = interfaces.iter().map(shown).collect();
        network
    }

    fn node(&mut self, usage: Usage) -> Value {
        let Levels { memory, pids, node_disk, image_disk } = self.levels;
        let rate = self.rate("", usage, None);
        let memory = self.memory(memory.whole.abs_diff(memory.left), Some(memory.whole));
        let mut node = json!({"cpu": self.cpu(usage.cpu, rate), "memory": memory});
        if self.with_disk {
            let whole = |on: FileSystem| {
                let (bytes, inodes) =
                    (on.bytes.whole.abs_diff(on.bytes.left), on.inodes.whole.abs_diff(on.inodes.left));
                self.disk(on, Disk { bytes, inodes })
            };
            node["fs"] = whole(node_disk);
            node["runtime"] = json!({"imageFs": whole(image_disk), "containerFs": whole(image_disk)});
            node["rlimit"] = json!({"time": self.time, "maxpid": pids.whole, "curproc": pids.whole - pids.left});
        }
        node
    }

    fn pod(&mut self, pod: &Pod, stats: &PodStats) -> Value {
        let Levels { node_disk, image_disk, .. } = self.levels;
        let (mut containers, mut total, mut total_rate) = (Vec::new(), Duration::ZERO, 0);
        for own in &stats.containers {
            let rate = self.rate(&own.id, own.usage, Some(own.started));
            total += own.usage.cpu;
            total_rate += rate.unwrap_or(0);
            let limit =
                container(pod, &own.name).and_then(|(_, spec)| Amounts::of(spec.resources.as_ref()).memory_limit);
            let mut shown = json!({
                "name": own.name, "startTime": Time(own.started),
                "cpu": self.cpu(own.usage.cpu, rate), "memory": self.memory(own.usage.memory_bytes, limit),
            });
            if self.with_disk {
                shown["rootfs"] = self.disk(image_disk, own.rootfs);
                shown["logs"] = self.disk(node_disk, own.logs);
            }
            containers.push(shown);
        }
        let PodKey { uid, namespace, name } = PodKey::of(pod);
        let mut shown = json!({
            "podRef": {"name": name, "namespace": namespace, "uid": uid}, "startTime": Time(stats.started),
            "containers": containers, "cpu": self.cpu(total, Some(total_rate)), "memory": self.memory(stats.memory_bytes, None),
        });
        if !stats.interfaces.is_empty() {
            shown["network"] = self.network(&stats.interfaces);
        }
        if self.with_disk {
            let volume = |(name, used): &(String, Disk)| {
                let mut volume = self.disk(node_disk, *used);
                volume["name"] = json!(name);
                volume
            };
            let persistent = stats.persistent.iter().map(|usage| persistent_volume(usage, &namespace));
            shown["volume"] = stats.volumes.iter().map(volume).chain(persistent).collect();
            shown["ephemeral-storage"] = self.disk(node_disk, stats.rootfs() + stats.logs_and_volumes());
            shown["process_stats"] = stats.processes.map_or_else(|| json!({}), |count| json!({"process_count": count}));
        }
        shown
    }
}
