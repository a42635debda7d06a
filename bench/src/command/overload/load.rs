//! Open-loop load: requests are sent at a fixed rate, whether or not earlier ones were answered.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::NAMESPACE;
use crate::command::pods;
use crate::connection::{Answer, Call, Client, Pool};
use crate::kubeconfig::Target;
use crate::latency::Latencies;
use crate::load::count;

const TENANTS: usize = 16;
const CONNECTIONS_EACH: usize = 4;
/// The ConfigMaps of each tenant.
const OBJECTS: usize = 64;
/// One request in so many lists them; the others replace one.
const LIST_EVERY: usize = 5;
const CAPACITY_CLIENTS: usize = 128;
const CAPACITY_DURATION: Duration = Duration::from_secs(10);
const ADMINISTRATOR_PER_SECOND: f64 = 10.0;
const UNANSWERED_MAX: usize = 30_000;
const SEND_PERIOD: Duration = Duration::from_millis(5);

/// What became of the requests.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Of those that succeeded.
    pub(super) latencies: Latencies,
    pub(super) shed: usize,
    pub(super) failed: usize,
    pub(super) unsent: usize,
    pub(super) first_error: Option<String>,
}

impl Tally {
    fn add(&mut self, answer: Result<Answer>) {
        let error = match answer {
            Ok(answer) if answer.status.is_success() => return self.latencies.record(answer.elapsed),
            Ok(answer) if answer.status == StatusCode::TOO_MANY_REQUESTS => {
                self.shed += 1;
                return;
            }
            Ok(answer) => format!("{}: {}", answer.status, answer.text()),
            Err(error) => format!("{error:#}"),
        };
        self.failed += 1;
        self.first_error.get_or_insert(error);
    }
}

/// Sends `rate` requests a second, and waits for their answers.
pub(super) async fn offer(
    rate: f64,
    duration: Duration,
    request: impl Fn(usize) -> Result<(Client, Call)>,
) -> Result<Tally> {
    let (started, mut number) = (Instant::now(), 0);
    let (mut unanswered, mut tally) = (JoinSet::new(), Tally::default());
    while started.elapsed() < duration {
        let due = started.elapsed().as_secs_f64() * rate;
        while count(number) < due {
            if unanswered.len() < UNANSWERED_MAX {
                let (mut client, call) = request(number)?;
                unanswered.spawn(async move { client.send(call).await });
            } else {
                tally.unsent += 1;
            }
            number += 1;
        }
        while let Some(answer) = unanswered.try_join_next() {
            tally.add(answer?);
        }
        tokio::time::sleep(SEND_PERIOD).await;
    }
    while let Some(answer) = unanswered.join_next().await {
        tally.add(answer?);
    }
    Ok(tally)
}

/// On a thread of its own, so that the time in this program's queue behind the tenants does not count as the server's.
pub(super) async fn administer(target: Target, duration: Duration) -> Result<Tally> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let work = async move {
        let admin = Pool::open(&target, 1).await?;
        offer(ADMINISTRATOR_PER_SECOND, duration, |number| administrators_request(&admin, number)).await
    };
    tokio::task::spawn_blocking(move || runtime.block_on(work)).await?
}

/// Reads and writes in turns.
fn administrators_request(admin: &Pool, number: usize) -> Result<(Client, Call)> {
    let call = if number.is_multiple_of(2) {
        admin.prepare(Method::GET, "/api/v1/nodes?limit=10", None)?
    } else {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/c0");
        admin.prepare(Method::PUT, &path, Some(&config_map(0, number)))?
    };
    Ok((admin.client(0), call))
}

fn config_map(index: usize, version: usize) -> Value {
    json!({"metadata": {"name": format!("c{index}")}, "data": {"payload": format!("{version:01024}")}})
}

/// Service accounts, each with a namespace of its own: the path of its ConfigMaps, and its connections.
pub(super) struct Tenants(Vec<(String, Pool)>);

impl Tenants {
    pub(super) async fn create(admin: &Pool, kubeconfig: &Path) -> Result<Self> {
        let mut tenants = Vec::new();
        for tenant in 0..TENANTS {
            let namespace = format!("{NAMESPACE}-{tenant}");
            pods::collection(admin, &namespace).await?;
            let subjects = json!([{"kind": "ServiceAccount", "name": "default", "namespace": namespace}]);
            let role = json!({"kind": "ClusterRole", "name": "edit"});
            let binding = json!({"metadata": {"name": "edit"}, "roleRef": role, "subjects": subjects});
            admin
                .ensure(&format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings"), &binding)
                .await?;
            let path = format!("/api/v1/namespaces/{namespace}/configmaps");
            for index in 0..OBJECTS {
                admin.ensure(&path, &config_map(index, 0)).await?;
            }
            let issue = format!("/api/v1/namespaces/{namespace}/serviceaccounts/default/token");
            let answer = admin.client(0).send(admin.prepare(Method::POST, &issue, Some(&json!({"spec": {}})))?).await?;
            let answer: Value = serde_json::from_str(&answer.text())?;
            let token = answer["status"]["token"].as_str().with_context(|| format!("no token: {answer}"))?;
            tenants.push((path, Pool::open(&Target::bearing(kubeconfig, token)?, CONNECTIONS_EACH).await?));
        }
        Ok(Self(tenants))
    }

    pub(super) fn request(&self, number: usize) -> Result<(Client, Call)> {
        let ((path, pool), own) = (&self.0[number % TENANTS], number / TENANTS);
        let call = if number.is_multiple_of(LIST_EVERY) {
            pool.prepare(Method::GET, path, None)?
        } else {
            let index = own % OBJECTS;
            pool.prepare(Method::PUT, &format!("{path}/c{index}"), Some(&config_map(index, number)))?
        };
        Ok((pool.client(own), call))
    }

    /// The requests a second that the server serves to a closed loop.
    pub(super) async fn capacity(&self) -> Result<f64> {
        let (started, mut unanswered, mut tally) = (Instant::now(), JoinSet::new(), Tally::default());
        for number in 0.. {
            if unanswered.len() >= CAPACITY_CLIENTS {
                tally.add(unanswered.join_next().await.context("no request is under way")??);
            }
            if started.elapsed() >= CAPACITY_DURATION {
                break;
            }
            let (mut client, call) = self.request(number)?;
            unanswered.spawn(async move { client.send(call).await });
        }
        ensure!(tally.latencies.count() > tally.failed, "most requests failed: {:?}", tally.first_error);
        Ok(count(tally.latencies.count()) / started.elapsed().as_secs_f64())
    }
}
