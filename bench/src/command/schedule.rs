//! `schedule`: pods from the first create until a watcher has seen the last one bound.

mod workload;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use http::header::{CONTENT_TYPE, HeaderValue};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use self::workload::Workload;
use super::pods::{CLIENTS, collection};
use super::{ServerFlags, run_name};
use crate::connection::{ANSWER_DEADLINE, Call, Pool};
use crate::load::{MAX_PREPARED, Outcome, Source, count, drive};
use crate::process;
use crate::ready::{await_nodes, ready_nodes};
use crate::report::Report;
use crate::watch::Watch;

const DEADLINE: Duration = Duration::from_secs(3600);
const EVENT_POLL: Duration = Duration::from_millis(500);
const DECISIONS: &str = "scheduler_scheduling_algorithm_duration_seconds_bucket{le=\"";

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[arg(long, value_enum)]
    workload: Workload,
    /// Node objects to create in a cluster that has none and runs no controllers; `heartbeats` awaits that many instead.
    #[arg(long, value_name = "N", default_value_t = 5000)]
    nodes: usize,
    #[arg(long, value_name = "N", default_value_t = 5000)]
    pods: usize,
}

#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let Flags { workload, nodes, pods, .. } = *flags;
    ensure!([nodes, pods].iter().all(|size| (1..=MAX_PREPARED).contains(size)), "sizes are 1 to {MAX_PREPARED}");
    if workload == Workload::Heartbeats {
        await_nodes(&flags.server.open().await?, nodes).await?;
    }
    // Opened after that wait: servers close connections that send no request for a minute.
    let pool = flags.server.open().await?;
    let namespace = format!("bench-schedule-{}", run_name()?);
    let path = collection(&pool, &namespace).await?;
    if workload != Workload::Heartbeats {
        create_nodes(&pool, nodes).await?;
    }
    let owner = workload.prepare(&pool, &namespace, nodes, pods).await?;
    // Not measured: the scheduler has started, and has seen the last node, once it binds this pod.
    let bound = |label: &str| format!("{path}?watch=true&fieldSelector=spec.nodeName!%3D&labelSelector=app%3D{label}");
    if workload != Workload::Heartbeats {
        let watch = Watch::open(&pool, bound("probe")).await?;
        pool.ensure(&path, &workload::probe(nodes - 1)).await?;
        await_bound(watch, 1).await?;
    }
    let creates = prepared(pods, |number| pool.prepare(Method::POST, &path, Some(&workload.pod(number, &owner))))?;
    let watch = Watch::open(&pool, bound("web")).await?;

    let (before, started) = (flags.server.meter()?, Instant::now());
    let (created, placed) = tokio::try_join!(send(&pool, creates), await_bound(watch, pods))?;
    let elapsed = started.elapsed().as_secs_f64();

    let mut report = Report::new(format!("{}, {nodes} nodes", workload.title()));
    report.add("created to bound", count(pods) / elapsed, "/s");
    report.add("all bound", elapsed, "s");
    report.add("create p99", created.latencies.percentile(99), "ms");
    if workload.has_gangs() {
        report.add("gangs bound in parts", count(split_gangs(&placed)), "");
    }
    if workload == Workload::Heartbeats {
        report.add("nodes not Ready", count(nodes.saturating_sub(ready_nodes(&pool).await?)), "");
        report.add("RSS", count(usize::try_from(process::memory(&flags.server.pid)?.resident)?) / 1024.0, "MB");
    } else {
        report.add("events", count(settled_events(&pool, &namespace).await?), "");
    }
    flags.server.add_cpu(&mut report, &before, pods)?;
    add_load(&mut report, workload, &placed, nodes);
    if let Some(seconds) = median_decision(&pool.get("/metrics").await?.text()) {
        report.add("decision p50, at most", seconds * 1e6, "µs");
    }
    Ok(report)
}

fn prepared(total: usize, request: impl Fn(usize) -> Result<Call>) -> Result<Vec<Source>> {
    let share = |client| {
        let mut requests = (client..total).step_by(CLIENTS).map(&request).collect::<Result<Vec<Call>>>()?.into_iter();
        Ok(Box::new(move || requests.next()) as Source)
    };
    (0..CLIENTS).map(share).collect()
}

async fn send(pool: &Pool, sources: Vec<Source>) -> Result<Outcome> {
    let outcome = drive(pool, sources, DEADLINE).await?;
    match &outcome.first_error {
        Some(error) => bail!("a request failed: {error}"),
        None => Ok(outcome),
    }
}

async fn create_nodes(pool: &Pool, nodes: usize) -> Result<()> {
    let create = |number| pool.prepare(Method::POST, "/api/v1/nodes", Some(&workload::node(number)));
    send(pool, prepared(nodes, create)?).await?;
    // Admission taints a new node, and no controller runs that would remove the taint.
    let untaint = |number| {
        let patch = json!({"spec": {"taints": null}});
        let mut request = pool.prepare(Method::PATCH, &format!("/api/v1/nodes/node-{number}"), Some(&patch))?;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/merge-patch+json"));
        Ok(request)
    };
    send(pool, prepared(nodes, untaint)?).await?;
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: String,
}

/// Each pod's node and its place in the order of the bindings, by the pod's number.
type Placed = BTreeMap<usize, (String, usize)>;

/// A gang that one transaction has bound has no other binding between its own.
fn split_gangs(placed: &Placed) -> usize {
    let places: Vec<usize> = placed.values().map(|(_, place)| *place).collect();
    let span = |gang: &[usize]| gang.iter().max().zip(gang.iter().min()).map(|(last, first)| last - first + 1);
    places.chunks(workload::GANG).filter(|gang| span(gang) != Some(gang.len())).count()
}

async fn await_bound(mut watch: Watch<'_>, pods: usize) -> Result<Placed> {
    let mut placed = BTreeMap::new();
    while placed.len() < pods {
        let arrived = watch.next::<Spec, IgnoredAny>(ANSWER_DEADLINE * 2).await;
        for pod in arrived.with_context(|| format!("only {} of {pods} pods were bound", placed.len()))? {
            let (number, place) = (pod.metadata.name.rsplit('-').next().unwrap_or_default().parse()?, placed.len());
            placed.entry(number).or_insert((pod.spec.node_name, place));
        }
    }
    Ok(placed)
}

/// Schedulers write events after the bindings; their cost belongs to the run.
#[expect(clippy::disallowed_methods, reason = "it waits for a real server")]
async fn settled_events(pool: &Pool, namespace: &str) -> Result<usize> {
    let mut last = None;
    loop {
        let page = pool.get(&format!("/api/v1/namespaces/{namespace}/events?limit=1")).await?;
        let page: Value = serde_json::from_str(&page.text())?;
        let remaining = page["metadata"]["remainingItemCount"].as_u64().unwrap_or(0);
        if last.replace(remaining) == Some(remaining) {
            return Ok(usize::try_from(remaining)? + page["items"].as_array().map_or(0, Vec::len));
        }
        tokio::time::sleep(EVENT_POLL).await;
    }
}

/// How evenly the measured pods' CPU requests lie on the nodes.
fn add_load(report: &mut Report, workload: Workload, placed: &Placed, nodes: usize) {
    let mut loads: BTreeMap<&str, f64> = BTreeMap::new();
    for (number, (node, _)) in placed {
        *loads.entry(node).or_default() += count(workload.millicores(*number));
    }
    let mean = loads.values().sum::<f64>() / count(nodes);
    let squares = loads.values().map(|load| load * load).sum::<f64>() / count(nodes);
    report.add("node load, standard deviation", (squares - mean * mean).max(0.0).sqrt(), "millicores");
    report.add("node load, highest", loads.values().copied().fold(0.0, f64::max), "millicores");
}

/// The upper bound of the bucket with the median, if the scheduler runs in the API server's process.
fn median_decision(metrics: &str) -> Option<f64> {
    let bucket = |line: &str| {
        let (bound, decisions) = line.strip_prefix(DECISIONS)?.split_once("\"} ")?;
        Some((bound.parse::<f64>().ok()?, decisions.parse::<f64>().ok()?))
    };
    let buckets: Vec<(f64, f64)> = metrics.lines().filter_map(bucket).collect();
    let all = buckets.last()?.1;
    buckets.into_iter().find(|(_, decisions)| decisions * 2.0 >= all).map(|(bound, _)| bound)
}
