//! `/metrics/cadvisor`: the counters of the machine, of each pod and of each container, under cAdvisor's names and labels.
//!
//! They are read from the kernel at each scrape, so nothing is measured while nobody scrapes, and samples need no timestamps.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use jiff::Timestamp;
use quorate_env::blocking;

use self::page::{Row, families};
use super::exposition::{self, Family, GAUGE, labels};
use super::{Node, Refusal, Sources};
use crate::host::cgroup::{Cgroups, Sample, Sampler};
use crate::host::machine::Capacity;
use crate::pod_spec::host_network;
use crate::runtime::{ContainerState, Runtime, Usage};
use crate::usage::stats::{interfaces, node_usage};

mod page;

/// The image of each sandbox, by its id. Locked for a whole scrape, so that scrapes cannot multiply the threads that read files.
pub(super) type SandboxImages = tokio::sync::Mutex<BTreeMap<String, String>>;

/// A cgroup that is to be read.
struct Target {
    cgroup: PathBuf,
    kind: Kind,
    /// The runtime's id of a container or a sandbox.
    id: String,
    labels: String,
    started: Option<Timestamp>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Machine,
    Pod,
    /// Has only the traffic of its pod. Its idle process counts as a part of the pod.
    Sandbox,
    Container,
}

pub(super) async fn metrics(
    State(node): State<Node>,
    Extension(sources): Extension<Arc<Sources>>,
) -> Result<Response, Refusal> {
    let failed = |error: &dyn std::fmt::Display| Refusal::internal(format!("failed to get container stats: {error}"));
    let cgroups = sources.host.as_ref().map(|host| &host.cgroups);
    let mut images = sources.sandbox_images.lock().await;
    let targets = targets(&node, cgroups, &mut images).await?;
    let whole = node_usage(&node.runtime, &node.env.clock).await.map_err(|error| failed(&error))?;
    let rows: Vec<Row> = if let Some(cgroups) = cgroups {
        let mut sampler = cgroups.sampler();
        blocking(move || targets.into_iter().filter_map(|target| read(&mut sampler, target, whole)).collect()).await
    } else {
        let used = node.runtime.usage().await.map_err(|error| failed(&error))?;
        let row = |Target { kind, id, labels, started, .. }| {
            let usage = if kind == Kind::Machine { whole } else { *used.get(&id)? };
            Some(Row { labels, started, sample: completed(Sample::default(), usage), interfaces: Vec::new() })
        };
        targets.into_iter().filter_map(row).collect()
    };
    let capacity =
        sources.capacity.get_or_try_init(|| Capacity::of(node.config.host())).await.map_err(|error| failed(&error))?;
    let devices = page::devices(&rows).await;
    let machine = [
        Family::new("machine_cpu_cores", GAUGE, "Logical CPUs.").with(&[], capacity.cpu_milli / 1000),
        Family::new("machine_memory_bytes", GAUGE, "Memory.").with(&[], capacity.memory_bytes),
    ];
    // One metric at a time: the whole page of a full node has megabytes.
    let page = families(rows, devices, node.env.clock.wall()).chain(machine);
    let chunks = futures::stream::iter(page.map(|family| Ok::<_, Infallible>(family.text())));
    Ok(exposition::response(Body::from_stream(chunks)))
}

async fn targets(
    node: &Node,
    cgroups: Option<&Cgroups>,
    images: &mut BTreeMap<String, String>,
) -> Result<Vec<Target>, Refusal> {
    let observed = super::observed(node).await?;
    let live: BTreeSet<&String> = observed.values().flat_map(|pod| &pod.sandboxes).map(|sandbox| &sandbox.id).collect();
    images.retain(|id, _| live.contains(id));
    let mut targets = Vec::new();
    let mut add = |kind, cgroup: PathBuf, [namespace, pod]: [&str; 2], [container, id, image]: [&str; 3], started| {
        let path = cgroup.to_string_lossy();
        let names = [("container", container), ("id", &path), ("image", image), ("name", id)];
        let labels = labels(&[&names[..], &[("namespace", namespace), ("pod", pod)]].concat());
        targets.push(Target { cgroup, kind, id: id.to_owned(), labels, started });
    };
    add(Kind::Machine, "/".into(), [""; 2], [""; 3], None);
    for pod in node.pods.all() {
        let Some(held) = pod.metadata.uid.as_ref().and_then(|uid| observed.get(uid)) else { continue };
        let Some(sandbox) = held.sandboxes.iter().find(|sandbox| sandbox.ready) else { continue };
        let names = [sandbox.namespace.as_str(), &sandbox.name];
        let parent = cgroups.map_or_else(|| Path::new("/").join(&sandbox.uid), |cgroups| cgroups.pod_path(&pod));
        let child = |id: &str| cgroups.map_or_else(|| parent.join(id), |cgroups| cgroups.container_path(&parent, id));
        add(Kind::Pod, parent.clone(), names, [""; 3], Some(sandbox.created_at));
        // Otherwise each such pod would report all traffic of the machine as its own.
        if !host_network(&pod)
            && let Some(image) = sandbox_image(node, images, &sandbox.id).await
        {
            add(Kind::Sandbox, child(&sandbox.id), names, ["", &sandbox.id, &image], None);
        }
        for own in held.containers.iter().filter(|own| own.state == ContainerState::Running) {
            add(Kind::Container, child(&own.id), names, [&own.name, &own.id, &own.image], own.started_at);
        }
    }
    Ok(targets)
}

/// Queries select containers by a non-empty `image`, also for their traffic.
async fn sandbox_image(node: &Node, known: &mut BTreeMap<String, String>, id: &str) -> Option<String> {
    let Runtime::Cri(runtime) = &node.runtime else { return None };
    if !known.contains_key(id) {
        let image = runtime.sandbox_image(id).await;
        let image = image.inspect_err(|error| tracing::debug!(%error, id, "cannot get the image of a sandbox")).ok()?;
        known.insert(id.to_owned(), image);
    }
    known.get(id).cloned()
}

fn read(sampler: &mut Sampler, target: Target, machine: Usage) -> Option<Row> {
    let Target { cgroup, kind, labels, started, .. } = target;
    let (sample, interfaces) = match kind {
        Kind::Machine => {
            (completed(sampler.sample(&cgroup).unwrap_or_default(), machine), interfaces::of_process("self"))
        }
        Kind::Sandbox => (Sample::default(), interfaces::of_process(sampler.process(&cgroup)?)),
        Kind::Pod | Kind::Container => (sampler.sample(&cgroup)?, Vec::new()),
    };
    Some(Row { labels, started, sample, interfaces })
}

/// The root of cgroup version 2 has no memory counters, and a simulated container has no cgroup.
fn completed(mut sample: Sample, usage: Usage) -> Sample {
    sample.cpu.total = sample.cpu.total.or(u64::try_from(usage.cpu.as_nanos()).ok());
    sample.memory.working_set = sample.memory.working_set.or(Some(usage.memory_bytes));
    sample
}
