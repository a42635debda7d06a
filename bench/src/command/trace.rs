//! `trace`: seeded gang Jobs of four tenants that ask for more devices than their QuotaPool has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_api::quorate::node::RUN_SECONDS_ANNOTATION;
use quorate_env::Random;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{ServerFlags, run_name};
use crate::connection::Pool;
use crate::load::{MAX_PREPARED, count};
use crate::ready::await_nodes;
use crate::report::Report;
use crate::watch::Watch;

const DEVICE: &str = "example.com/gpu";
const DEVICES_PER_NODE: usize = 8;
const TENANTS: usize = 4;
const DEMAND: f64 = 1.1;
const GANG_SIZES: [usize; 6] = [1, 2, 2, 4, 4, 8];
const DEVICES_PER_POD: [usize; 4] = [1, 2, 4, 8];
const SECONDS: [usize; 4] = [10, 15, 25, 40];
/// One tenant submits half of so many Jobs, then the next does, so that shares are lent and reclaimed.
const PHASE: usize = 50;
/// The devices count as busy or idle from then until the last Job arrives.
const WARM_UP: Duration = Duration::from_secs(5);
/// With no change to any Job for so long, the rest will never end.
const STALL: Duration = Duration::from_secs(300);

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[arg(long, value_name = "N", default_value_t = 2000)]
    jobs: usize,
    /// Begin once this many nodes are Ready. Each must have 8 of example.com/gpu, and quota pools must be installed.
    #[arg(long, value_name = "N", default_value_t = 100)]
    nodes: usize,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug)]
struct Job {
    arrives: Duration,
    tenant: usize,
    pods: usize,
    devices: usize,
    seconds: usize,
}

/// The first Jobs fill the pool at once; the others arrive at the rate of the demand.
fn jobs(flags: &Flags) -> Vec<Job> {
    let random = Random::seeded(flags.seed);
    let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap_or(0);
    let pick = |among: &[usize]| among[below(among.len())];
    let demand = count(flags.nodes * DEVICES_PER_NODE) * DEMAND;
    let (mut at_once, mut seconds) = (0, 0.0);
    let job = |number: usize| {
        let job = Job {
            arrives: Duration::from_secs_f64(seconds),
            tenant: if below(3) == 0 { number / PHASE % TENANTS } else { below(TENANTS) },
            pods: pick(&GANG_SIZES).min(flags.nodes.div_ceil(TENANTS)),
            devices: pick(&DEVICES_PER_POD),
            seconds: pick(&SECONDS),
        };
        at_once += job.pods * job.devices;
        if count(at_once) > demand {
            seconds += count(job.pods * job.devices * job.seconds) / demand;
        }
        job
    };
    (0..flags.jobs).map(job).collect()
}

impl Job {
    fn manifest(&self, number: usize, run: &str) -> Value {
        let devices = json!({DEVICE: self.devices});
        let container = json!({"name": "rank", "image": "busybox:1", "resources": {"limits": devices}});
        let labels = json!({"trace": run});
        let template = json!({
            "metadata": {"labels": labels, "annotations": {RUN_SECONDS_ANNOTATION: self.seconds.to_string()}},
            "spec": {
                "restartPolicy": "Never", "activeDeadlineSeconds": self.seconds * 2, "terminationGracePeriodSeconds": 1,
                "containers": [container],
            },
        });
        let spec = json!({
            "completionMode": "Indexed", "completions": self.pods, "parallelism": self.pods, "template": template,
            "scheduling": {"schedulingPolicy": {"gang": {}}, "disruptionMode": {"all": {}}},
            "podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]},
        });
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": format!("job-{number}"), "labels": labels}, "spec": spec})
    }
}

/// What the watch of the pods has shown. Keys are their names, which their Job's number makes unique.
#[derive(Debug, Default)]
struct Seen {
    /// The devices of each bound pod that has not ended.
    holding: BTreeMap<String, usize>,
    /// Each change of their sum, with its time.
    busy: Vec<(Duration, usize)>,
    evicted: BTreeSet<String>,
    /// Pods for which others were evicted, until they are bound.
    claimants: BTreeSet<String>,
    /// Claimants that lost their nomination.
    abandoned: BTreeSet<String>,
}

impl Seen {
    fn note(&mut self, name: String, spec: &Value, status: &Value, at: Duration) {
        let is_bound = spec["nodeName"].is_string();
        if status["conditions"].as_array().is_some_and(|all| all.iter().any(|own| own["type"] == "DisruptionTarget")) {
            self.evicted.insert(name.clone());
        }
        if !is_bound && status["nominatedNodeName"].is_string() {
            self.claimants.insert(name.clone());
        } else if self.claimants.remove(&name) && !is_bound {
            self.abandoned.insert(name.clone());
        }
        let devices = spec["containers"][0]["resources"]["limits"][DEVICE].as_str().and_then(|own| own.parse().ok());
        let holds = is_bound && status["phase"] != "Succeeded" && status["phase"] != "Failed";
        let new = devices.filter(|_| holds).unwrap_or(0);
        let old = if holds { self.holding.insert(name, new) } else { self.holding.remove(&name) };
        self.busy.push((at, self.busy.last().map_or(0, |(_, sum)| *sum) + new - old.unwrap_or(0)));
    }

    fn mean_busy(&self, from: Duration, until: Duration) -> f64 {
        let ends = self.busy.iter().skip(1).map(|(at, _)| *at).chain([until]);
        let spans =
            self.busy.iter().zip(ends).map(|((at, sum), end)| (end.min(until).saturating_sub(from.max(*at)), sum));
        spans.map(|(span, sum)| span.as_secs_f64() * count(*sum)).sum::<f64>()
            / until.saturating_sub(from).as_secs_f64()
    }
}

#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub(super) async fn run(flags: &Flags) -> Result<Report> {
    ensure!(
        [flags.jobs, flags.nodes].iter().all(|size| (1..=MAX_PREPARED).contains(size)),
        "sizes are 1 to {MAX_PREPARED}"
    );
    let (jobs, run) = (jobs(flags), run_name()?);
    let last = jobs.last().map_or(Duration::ZERO, |job| job.arrives);
    ensure!(last > WARM_UP, "{} Jobs do not keep {} nodes busy: raise --jobs", flags.jobs, flags.nodes);
    let pool = flags.server.open().await?;
    await_nodes(&pool, flags.nodes).await?;
    let namespaces = share(&pool, &run, flags.nodes * DEVICES_PER_NODE).await?;
    let of_run = |path: &str| Watch::open(&pool, format!("{path}?watch=true&labelSelector=trace%3D{run}"));
    let (mut pods, ended) = (of_run("/api/v1/pods").await?, of_run("/apis/batch/v1/jobs").await?);

    let (started, mut seen) = (Instant::now(), Seen::default());
    let submit = async {
        for (number, job) in jobs.iter().enumerate() {
            tokio::time::sleep(job.arrives.saturating_sub(started.elapsed())).await;
            let path = format!("/apis/batch/v1/namespaces/{}/jobs", namespaces[job.tenant]);
            pool.ensure(&path, &job.manifest(number, &run)).await?;
        }
        anyhow::Ok(())
    };
    let observe = async {
        loop {
            match pods.next::<Value, Value>(STALL * 2).await {
                Ok(all) => all
                    .into_iter()
                    .for_each(|pod| seen.note(pod.metadata.name, &pod.spec, &pod.status, started.elapsed())),
                Err(error) => break error,
            }
        }
    };
    let ((), complete) = tokio::select! {
        both = async { tokio::try_join!(submit, async { Ok(await_complete(ended, jobs.len()).await) }) } => both?,
        error = observe => return Err(error.context("the watch of the pods has ended")),
    };

    let mut report = Report::new(format!("trace of {} gang Jobs, {} nodes", flags.jobs, flags.nodes));
    let busy = seen.mean_busy(WARM_UP, last) / count(flags.nodes * DEVICES_PER_NODE);
    report.add("devices idle", (1.0 - busy) * 100.0, "%");
    report.add("pods evicted", count(seen.evicted.len()), "");
    report.add("claimants that did not use their eviction", count(seen.claimants.union(&seen.abandoned).count()), "");
    report.add("Jobs that did not complete", count(jobs.len() - complete), "");
    report.add("all complete", started.elapsed().as_secs_f64(), "s");
    Ok(report)
}

/// Makes the tenants and their pool, and returns their namespaces.
async fn share(pool: &Pool, run: &str, devices: usize) -> Result<Vec<String>> {
    let namespaces: Vec<String> = (0..TENANTS).map(|tenant| format!("bench-trace-{run}-{tenant}")).collect();
    for namespace in &namespaces {
        pool.ensure_namespace(namespace).await?;
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}});
        pool.ensure(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), &account).await?;
    }
    let tenants: Vec<Value> = namespaces
        .iter()
        .map(|namespace| json!({"namespace": namespace, "guarantee": {DEVICE: devices / TENANTS}}))
        .collect();
    let shared = json!({
        "apiVersion": "scheduling.quorate.io/v1alpha1", "kind": "QuotaPool", "metadata": {"name": format!("bench-trace-{run}")},
        "spec": {"capacity": {DEVICE: devices}, "tenants": tenants},
    });
    let created = pool.ensure("/apis/scheduling.quorate.io/v1alpha1/quotapools", &shared).await;
    created.context("cannot create the QuotaPool; run `quorate install quota-pools`")?;
    Ok(namespaces)
}

/// How many Jobs complete before the trace stalls.
async fn await_complete(mut watch: Watch<'_>, jobs: usize) -> usize {
    let mut complete = BTreeSet::new();
    while complete.len() < jobs
        && let Ok(arrived) = watch.next::<IgnoredAny, Value>(STALL).await
    {
        complete.extend(
            arrived.into_iter().filter(|job| job.status["completionTime"].is_string()).map(|job| job.metadata.name),
        );
    }
    complete.len()
}
