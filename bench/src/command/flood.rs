//! `flood`: the costliest requests of a namespace's user and of a client without credentials, and meanwhile an administrator
//! on new connections.

mod clients;
mod requests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::connection::{ANSWER_DEADLINE, Pool};
use crate::kubeconfig::Target;
use crate::latency::Latencies;
use crate::load::count;
use crate::process;
use crate::ready::await_ready;
use crate::report::Report;
use requests::{NAMESPACE, THINGS};

/// Between two of the administrator's connections.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    /// An administrator's kubeconfig.
    #[arg(long, value_name = "FILE")]
    kubeconfig: PathBuf,
    /// The server's process.
    #[arg(long, value_name = "PID")]
    pid: u32,
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    duration: u64,
    /// Clients for each kind of request.
    #[arg(long, value_name = "N", default_value_t = 4)]
    clients: usize,
    /// Only the kinds of load whose name contains this.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
}

/// How often each kind of load had which outcome.
#[derive(Clone, Debug, Default)]
struct Tally(Arc<Mutex<BTreeMap<&'static str, BTreeMap<String, usize>>>>);

impl Tally {
    fn add(&self, load: &'static str, outcome: &str) {
        let mut loads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *loads.entry(load).or_default().entry(outcome.to_owned()).or_default() += 1;
    }
}

#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub(super) async fn run(flags: &Flags) -> Result<Report> {
    await_ready(&flags.kubeconfig, || true).await?;
    let admin = Target::load(&flags.kubeconfig)?;
    let pool = Pool::open(&admin, 1).await?;
    let user = Target::bearing(&flags.kubeconfig, &make_user(&pool).await?)?;
    let seeds = requests::seed(&Pool::open(&user, 1).await?).await?;
    let (tally, mut load) = (Tally::default(), JoinSet::new());
    for kind in requests::all(&seeds).into_iter().filter(|kind| kind.name.contains(&flags.only)) {
        for _ in 0..flags.clients {
            load.spawn(clients::repeat(user.clone(), kind.clone(), tally.clone()));
        }
    }
    for hoard in clients::HOARDS.into_iter().filter(|hoard| hoard.name.contains(&flags.only)) {
        load.spawn(hoard.run(user.clone(), tally.clone()));
    }
    ensure!(!load.is_empty(), "--only {:?} matches no kind of load", flags.only);

    let (end, mut peak, mut probes) = (Instant::now() + Duration::from_secs(flags.duration), 0, JoinSet::new());
    // On a schedule, so that a slow answer does not hide the ones that would have been slow behind it.
    while Instant::now() < end
        && let Ok(memory) = process::memory(&[flags.pid])
    {
        peak = memory.peak;
        probes.spawn(probe(admin.clone(), probes.len()));
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    let outcomes = probes.join_all().await;
    load.shutdown().await;
    let last = process::memory(&[flags.pid]).ok();
    let name = format!("flood for {} s", flags.duration);
    Ok(report(name, last.is_some(), last.map_or(peak, |memory| memory.peak), &outcomes, &tally))
}

fn report(name: String, is_alive: bool, peak_kib: u64, outcomes: &[Result<Duration>], tally: &Tally) -> Report {
    let mut latencies = Latencies::default();
    for outcome in outcomes {
        latencies.record(outcome.as_ref().map_or(ANSWER_DEADLINE, |elapsed| *elapsed));
    }
    let errors: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
    let mut report = Report::new(name);
    report.add("alive", f64::from(u8::from(is_alive)), "");
    report.add("peak resident memory", f64::from(u32::try_from(peak_kib >> 10).unwrap_or(u32::MAX)), "MiB");
    report.add("administrator's new connections", count(outcomes.len()), "");
    report.add("of which failed", count(errors.len()), "");
    report.add("administrator's p50", latencies.percentile(50), "ms");
    report.add("administrator's p99", latencies.percentile(99), "ms");
    if let Some(first) = errors.first() {
        report.note(format!("first failure, counted as 60 s: {first:#}"));
    }
    for (load, outcomes) in tally.0.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        let outcomes: Vec<_> = outcomes.iter().map(|(outcome, times)| format!("{times} × {outcome}")).collect();
        report.note(format!("{load}: {}", outcomes.join(", ")));
    }
    report
}

/// From before the dial to the end of the answer; reads and writes alternate.
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
async fn probe(admin: Target, number: usize) -> Result<Duration> {
    let started = Instant::now();
    let pool = tokio::time::timeout(ANSWER_DEADLINE, Pool::open(&admin, 1)).await.context("no handshake in time")??;
    let path = "/api/v1/namespaces/default/configmaps";
    let request = match number % 2 {
        0 => pool.prepare(Method::GET, &format!("{path}?limit=1"), None)?,
        _ => pool.prepare(Method::POST, path, Some(&json!({"metadata": {"generateName": "probe-"}})))?,
    };
    let answer = pool.client(0).send(request).await?;
    if !answer.status.is_success() {
        bail!("{}: {}", answer.status, answer.text());
    }
    Ok(started.elapsed())
}

/// Gives the token of a service account that may edit pods, ConfigMaps and schemaless custom objects in one namespace.
async fn make_user(pool: &Pool) -> Result<String> {
    pool.ensure_namespace(NAMESPACE).await?;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let spec = json!({
        "group": "bench.example.com", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    });
    let definition = json!({"metadata": {"name": "things.bench.example.com"}, "spec": spec});
    pool.ensure("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await?;
    let (rbac, metadata) =
        (format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"), json!({"name": "user"}));
    let rule =
        json!({"apiGroups": ["", "bench.example.com"], "resources": ["pods", "configmaps", "things"], "verbs": ["*"]});
    pool.ensure(&format!("{rbac}/roles"), &json!({"metadata": metadata, "rules": [rule]})).await?;
    let subjects = json!([{"kind": "ServiceAccount", "name": "user", "namespace": NAMESPACE}]);
    let binding = json!({"metadata": metadata, "roleRef": {"kind": "Role", "name": "user"}, "subjects": subjects});
    pool.ensure(&format!("{rbac}/rolebindings"), &binding).await?;
    let accounts = format!("/api/v1/namespaces/{NAMESPACE}/serviceaccounts");
    pool.ensure(&accounts, &json!({"metadata": metadata})).await?;
    await_served(pool, THINGS).await?;
    let wanted = json!({"spec": {"expirationSeconds": 86_400}});
    let answer =
        pool.client(0).send(pool.prepare(Method::POST, &format!("{accounts}/user/token"), Some(&wanted))?).await?;
    let issued: Value = serde_json::from_str(&answer.text())?;
    Ok(issued["status"]["token"].as_str().with_context(|| format!("no token: {issued}"))?.to_owned())
}

#[expect(clippy::disallowed_methods, reason = "it waits for a real server")]
async fn await_served(pool: &Pool, path: &str) -> Result<()> {
    let deadline = Instant::now() + ANSWER_DEADLINE;
    while !pool.get(path).await?.status.is_success() {
        ensure!(Instant::now() < deadline, "{path} is not served");
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    Ok(())
}
