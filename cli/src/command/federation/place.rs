//! `quorate federation place`: creates the Placement of a namespace, or changes what its flags name.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use quorate_api::patch::merge;
use quorate_federation::client::{Client, Error, Request, Resource, items, text};
use quorate_federation::cluster::CLUSTERS;
use quorate_federation::placement::{PLACEMENTS, is_system_namespace};
use quorate_federation::propagate::preview::Preview;
use serde_json::{Value, json};

use super::dry_run;
use super::join::{Hub, POLL, ensure_stays};
use crate::{command, flags};

const NAMESPACES: Resource = Resource::new("v1", "namespaces", "Namespace");
const MANAGER: &str = "quorate";
const REPLACE: &str = "place keeps the earlier settings, so give --replace to drop them";
/// What `--replace` resets. Without `allowClusterObjects` and `runInEachCluster`, an operator would lose its roles.
const FLAG_FIELDS: [&str; 14] = [
    "strategy",
    "divide",
    "atMostOne",
    "clusters",
    "clusterGroups",
    "placeByFit",
    "clusterCount",
    "minRegions",
    "failover",
    "moveClaims",
    "reuseClaims",
    "adopt",
    "moveTimeout",
    "deletionPolicy",
];
const CHOICE_FIELDS: [&str; 4] = ["clusters", "divide", "clusterGroups", "clusterCount"];
const DECISION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct Place {
    /// A namespace on the hub.
    namespace: String,
    /// Copy everything to each cluster. This is the default.
    #[arg(long, group = "strategy")]
    duplicate: bool,
    /// Divide the replicas of workloads by these weights, or equally if none are given.
    #[arg(long, group = "strategy", value_name = "CLUSTER=WEIGHT", value_delimiter = ',', num_args = 0..=1, value_parser = share)]
    divide: Option<Vec<(String, u32)>>,
    /// Divide the replicas of workloads by the clusters' free CPU and memory.
    #[arg(long, group = "strategy")]
    divide_by_capacity: bool,
    /// Copy everything to a home cluster that a hash ring chooses.
    #[arg(long, group = "strategy")]
    hashed: bool,
    /// Run in one cluster, and stop the old copy before a new one starts.
    #[arg(long, conflicts_with_all = ["duplicate", "divide", "divide_by_capacity", "count", "min_regions"])]
    at_most_one: bool,
    /// How long an at-most-one workload runs without contact with the hub, from 5s to 10m [default: 10s].
    #[arg(long, value_name = "DURATION", requires = "at_most_one", value_parser = flags::duration)]
    lease: Option<Duration>,
    /// Use only these clusters.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    clusters: Vec<String>,
    /// Use only clusters with these labels.
    #[arg(long, short = 'l', value_name = "KEY=VALUE", value_delimiter = ',', value_parser = pair)]
    selector: Vec<(String, String)>,
    /// Use these clusters before the others, which get the overflow. Repeat it for further groups.
    #[arg(long, value_name = "NAME,...", conflicts_with = "divide_by_capacity")]
    prefer: Vec<String>,
    /// Send new Jobs and divided replicas only to clusters whose nodes can take them.
    #[arg(long)]
    by_fit: bool,
    /// How many clusters to use [default: 1 with --hashed, otherwise all].
    #[arg(long, value_name = "N")]
    count: Option<u32>,
    /// Spread over at least this many regions.
    #[arg(long, value_name = "N")]
    min_regions: Option<u32>,
    /// Move away from a cluster that has been unreachable this long [default: never; the lease with --at-most-one].
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    failover_after: Option<Duration>,
    /// Move back once the cluster has been reachable for 5 minutes, without waiting for a rebalance.
    #[arg(long, requires = "failover_after")]
    automatic_failback: bool,
    /// Let workloads with PersistentVolumeClaims move. Their data does not move.
    #[arg(long)]
    move_claims: bool,
    /// Let them return to the claims that they left in a cluster, which lack what was written elsewhere since.
    #[arg(long, requires = "move_claims")]
    reuse_claims: bool,
    /// Take over objects of the same name that already exist in a member cluster. A later change of clusters ends that.
    #[arg(long)]
    adopt: bool,
    /// Empty the old cluster of a move after this long, even if the replacements are not ready [default: never].
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    move_timeout: Option<Duration>,
    /// Whether the copies without data are deleted with the Placement [default: Delete].
    #[arg(long, value_name = "POLICY", value_parser = ["Delete", "Orphan"])]
    deletion_policy: Option<String>,
    /// Send the cluster-scoped objects of the namespace's Helm releases to its clusters, such as roles and webhooks
    /// [default: as before].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_cluster_objects: Option<bool>,
    /// Run these Jobs once in each cluster instead of dividing them, such as a hook that prepares its cluster
    /// [default: as before].
    #[arg(long, value_name = "JOB", value_delimiter = ',')]
    run_in_each_cluster: Vec<String>,
    /// Reset the settings whose flags are not given, except those that say "as before". Otherwise they are kept.
    #[arg(long)]
    replace: bool,
    /// Print what would start, stop and be kept, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    hub: Hub,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected a name, \"=\" and a value")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

fn share(text: &str) -> Result<(String, u32), String> {
    let parsed = pair(text).ok().and_then(|(name, weight)| Some((name, weight.parse().ok()?)));
    parsed.ok_or_else(|| "expected a cluster and a whole number (example: eu=2,us=1)".to_owned())
}

pub(super) fn run(flags: &Place) -> anyhow::Result<()> {
    command::block_on(Box::pin(place(flags)))
}

/// The spec `old` with what the flags say.
fn spec(flags: &Place, old: &Value) -> anyhow::Result<Value> {
    let mut spec = if old.is_object() { old.clone() } else { json!({}) };
    if flags.replace {
        remove(&mut spec, &FLAG_FIELDS);
    }

    let is_divided = flags.divide.is_some() || flags.divide_by_capacity;
    if is_divided || flags.duplicate || flags.hashed {
        ensure!(flags.hashed || spec["atMostOne"].is_null(), "{} runs at-most-one; {REPLACE}", flags.namespace);
        remove(&mut spec, &["divide"]);
        spec["strategy"] = json!(if flags.hashed { "Hashed" } else { "Duplicate" });
    }
    if is_divided {
        spec["strategy"] = json!("Divide");
        spec["divide"]["by"] = json!(if flags.divide_by_capacity { "FreeCapacity" } else { "Weight" });
    }
    if let Some(shares) = flags.divide.as_ref().filter(|shares| !shares.is_empty()) {
        // No flag sets a cluster's minimum and maximum.
        let known = if flags.replace { &[] } else { items(old, "/divide/clusters") };
        let share = |(name, weight): &(String, u32)| {
            let known = known.iter().find(|share| share["name"] == *name).unwrap_or(&Value::Null);
            merge::apply(known, &json!({"name": name, "weight": weight}))
        };
        spec["divide"]["clusters"] = shares.iter().map(share).collect();
    }

    if !flags.clusters.is_empty() {
        spec["clusters"]["names"] = json!(flags.clusters);
    }
    if !flags.prefer.is_empty() {
        spec["clusterGroups"] =
            flags.prefer.iter().map(|it| json!({"names": it.split(',').collect::<Vec<_>>()})).collect();
    }
    if !flags.selector.is_empty() {
        spec["clusters"]["selector"] =
            json!({"matchLabels": flags.selector.iter().cloned().collect::<BTreeMap<_, _>>()});
    }
    if !flags.run_in_each_cluster.is_empty() {
        spec["runInEachCluster"] =
            flags.run_in_each_cluster.iter().map(|job| json!({"kind": "Job", "name": job})).collect();
    }
    if let Some(after) = flags.failover_after {
        spec["failover"]["after"] = json!(period(after));
    }
    if flags.automatic_failback {
        spec["failover"]["failback"] = json!("Automatic");
    }
    if let Some(lease) = flags.lease {
        ensure!(lease.subsec_nanos() == 0, "--lease must be a whole number of seconds");
        spec["atMostOne"]["leaseSeconds"] = json!(lease.as_secs());
    } else if flags.at_most_one && spec["atMostOne"].is_null() {
        spec["atMostOne"] = json!({});
    }

    let given = [
        ("clusterCount", json!(flags.count)),
        ("minRegions", json!(flags.min_regions)),
        ("moveClaims", json!(flags.move_claims.then_some(true))),
        ("reuseClaims", json!(flags.reuse_claims.then_some(true))),
        ("placeByFit", json!(flags.by_fit.then_some(true))),
        ("allowClusterObjects", json!(flags.allow_cluster_objects)),
        ("moveTimeout", json!(flags.move_timeout.map(period))),
        ("deletionPolicy", json!(flags.deletion_policy)),
    ];
    for (field, value) in given.into_iter().filter(|(_, value)| !value.is_null()) {
        spec[field] = value;
    }

    // Nobody has asked to take over the objects of other clusters.
    if flags.adopt {
        spec["adopt"] = json!(true);
    } else if CHOICE_FIELDS.iter().any(|field| spec[field] != old[field]) {
        remove(&mut spec, &["adopt"]);
    }

    // Without the field, the hub would ask for a choice.
    let fails_over = !spec["failover"].is_null() || !spec["atMostOne"].is_null();
    if fails_over && spec["moveClaims"] == true && spec["reuseClaims"].is_null() {
        spec["reuseClaims"] = json!(false);
    }
    Ok(spec)
}

fn remove(spec: &mut Value, fields: &[&str]) {
    if let Some(spec) = spec.as_object_mut() {
        spec.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

fn period(duration: Duration) -> String {
    match (duration.as_secs(), duration.subsec_nanos()) {
        (seconds, 0) => format!("{seconds}s"),
        (seconds, nanos) if nanos % 1_000_000 == 0 => format!("{seconds}s{}ms", nanos / 1_000_000),
        (seconds, nanos) => format!("{seconds}s{nanos}ns"),
    }
}

/// Fails with the next step unless the cluster has joined.
pub(super) async fn cluster(hub: &Client, name: &str) -> anyhow::Result<Value> {
    let found = if name.is_empty() { None } else { hub.get(&CLUSTERS.path("", name)).await? };
    found.with_context(|| format!("there is no cluster {name:?}; `kubectl get clusters` lists the members"))
}

async fn place(flags: &Place) -> anyhow::Result<()> {
    let (hub, namespace) = (flags.hub.connect().await?, &flags.namespace);
    ensure!(!is_system_namespace(namespace), "{namespace} is a system namespace, which is never copied");
    if namespace.is_empty() || hub.get(&NAMESPACES.path("", namespace)).await?.is_none() {
        bail!("the hub has no namespace {namespace:?}; create it with `kubectl create namespace`");
    }
    let weighted = flags.divide.iter().flatten().map(|(name, _)| name).filter(|name| *name != "*");
    let preferred = flags.prefer.iter().flat_map(|group| group.split(','));
    for name in flags.clusters.iter().chain(weighted).map(String::as_str).chain(preferred) {
        ensure_stays(&cluster(&hub, name).await?, name)?;
    }
    let path = PLACEMENTS.path(namespace, namespace);
    let old = hub.get(&path).await?.map(|mut old| old["spec"].take());
    let spec = spec(flags, old.as_ref().unwrap_or(&Value::Null))?;
    let write = match &old {
        Some(old) => {
            Request::merge_patch(&path, &json!({"spec": merge::diff(old, &spec)})).query("fieldManager", MANAGER)
        }
        None => creation(namespace, &spec),
    };

    let outcome = async {
        if flags.dry_run {
            return dry_run::print(&hub, Preview::place(&hub, namespace, write).await?).await;
        }
        Ok(command::print(&store(&hub, namespace, &write).await?)?)
    };
    let may_conflict = old.is_some() && !flags.replace;
    Box::pin(outcome).await.map_err(|error| match error.downcast_ref().and_then(Error::code) {
        Some(422) if may_conflict => anyhow!("{error}; {REPLACE}"),
        _ => error,
    })
}

pub(super) fn creation(namespace: &str, spec: &Value) -> Request {
    let object = json!({
        "apiVersion": PLACEMENTS.api_version, "kind": PLACEMENTS.kind, "metadata": { "name": namespace }, "spec": spec,
    });
    Request::apply(&PLACEMENTS.path(namespace, namespace), MANAGER, &object)
}

/// Writes the Placement, and returns the hub's decision as a text.
pub(super) async fn store(hub: &Client, namespace: &str, write: &Request) -> anyhow::Result<String> {
    let path = PLACEMENTS.path(namespace, namespace);
    let generation = hub.request(write).await?["metadata"]["generation"].as_i64();
    let deadline = hub.env().clock.now() + DECISION_TIMEOUT;
    loop {
        let status = hub.get(&path).await?.context("the Placement was deleted")?["status"].take();
        if status["observedGeneration"].as_i64() >= generation {
            let scheduled = items(&status, "/conditions").iter().find(|condition| condition["type"] == "Scheduled");
            let problem = scheduled.map_or("", |condition| text(condition, "/message"));
            let clusters = text(&status, "/clusters").replace(',', ", ");
            ensure!(!clusters.is_empty(), "the Placement is stored, but {problem}");
            let warning = if problem.is_empty() { String::new() } else { format!("warning: {problem}\n") };
            return Ok(format!("namespace {namespace} is placed in {clusters}\n{warning}"));
        }
        ensure!(hub.env().clock.now() < deadline, "the Placement is stored, but the hub has not decided; see its log");
        hub.env().clock.sleep(POLL).await;
    }
}
