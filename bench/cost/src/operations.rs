//! The measured operations, each by the user who makes it in a real cluster. They share one cluster, in a pod's order of life.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use quorate_apiserver_pki::identity::Identity;
use quorate_raft_store::{Op, Transaction};
use serde_json::json;

use crate::cluster::{Call, Cluster, JSON};
use crate::meter::{Cost, Meter};
use crate::objects::{self, NODE, pod_name};

/// Not counted: these fill caches and create metric series.
const WARM_UP: usize = 10;
const REPETITIONS: usize = 100;
const POD_COUNT: usize = WARM_UP + REPETITIONS;
const LISTS: usize = 5;
const WATCHERS: usize = 5;
const PUT_BYTES: usize = 256;
/// Lets the authorizers see what the last operation wrote. The clock is paused, so this takes no time.
const SETTLE: Duration = Duration::from_millis(100);

const PODS: &str = "/api/v1/namespaces/a/pods";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/a/deployments/web?fieldManager=deployer";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const APPLY_PATCH: &str = "application/apply-patch+yaml";

pub(crate) fn measure_all() -> Result<Vec<Cost>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build()?;
    runtime.block_on(async { measure(&Cluster::start().await?).await })
}

async fn measure(cluster: &Cluster) -> Result<Vec<Cost>> {
    let user = Identity::new("developer", &[]).authenticated();
    let scheduler = Identity::new("system:kube-scheduler", &[]).authenticated();
    let node = Identity::node(NODE);
    let pod = |number, subresource| format!("{PODS}/{}{subresource}", pod_name(number));
    set_up(cluster, &user, &node).await?;

    let create = |n| cluster.write(&user, Method::POST, PODS, JSON, &objects::pod(n));
    let get = |n| cluster.get(&user, &pod(n, ""));
    let bind = |n| cluster.write(&scheduler, Method::POST, &pod(n, "/binding"), JSON, &objects::binding(n));
    let report = |n| cluster.write(&node, Method::PATCH, &pod(n, "/status"), STRATEGIC_PATCH, &objects::running(n));
    let apply = |n| cluster.write(&user, Method::PATCH, DEPLOYMENT, APPLY_PATCH, &objects::deployment(n));
    let lease = format!("{LEASES}/{NODE}");
    let renew = |n| cluster.write(&node, Method::PATCH, &lease, MERGE_PATCH, &objects::renewal(n));

    Ok(vec![
        requests(cluster, "pod create", create).await?,
        requests(cluster, "GET", get).await?,
        listed_objects(cluster, &user).await?,
        requests(cluster, "binding", bind).await?,
        requests(cluster, "status patch", report).await?,
        watch_events(cluster, &user).await?,
        requests(cluster, "apply", apply).await?,
        requests(cluster, "heartbeat", renew).await?,
        puts(cluster).await?,
    ])
}

async fn set_up(cluster: &Cluster, user: &Identity, node: &Identity) -> Result<()> {
    let rights = json!({
        "metadata": {"name": "developer"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": user.user}],
    });

    cluster.create("/api/v1/namespaces", &json!({"metadata": {"name": "a"}})).await?;
    cluster.create("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await?;
    cluster.create("/apis/rbac.authorization.k8s.io/v1/namespaces/a/rolebindings", &rights).await?;
    cluster.create("/api/v1/nodes", &objects::node()).await?;
    cluster.write(node, Method::POST, LEASES, JSON, &objects::lease())?.finish().await
}

async fn requests(cluster: &Cluster, operation: &'static str, call: impl Fn(usize) -> Result<Call>) -> Result<Cost> {
    cluster.env.clock.sleep(SETTLE).await;
    let mut calls = (0..POD_COUNT).map(call).collect::<Result<Vec<Call>>>()?.into_iter();
    for call in calls.by_ref().take(WARM_UP) {
        call.finish().await.context(operation)?;
    }

    let meter = Meter::start(&cluster.disk);
    for call in calls {
        call.finish().await.context(operation)?;
    }
    Ok(meter.stop(operation, REPETITIONS))
}

async fn listed_objects(cluster: &Cluster, user: &Identity) -> Result<Cost> {
    cluster.get(user, PODS)?.finish().await?;
    let calls = (0..LISTS).map(|_| cluster.get(user, PODS)).collect::<Result<Vec<Call>>>()?;

    let meter = Meter::start(&cluster.disk);
    for call in calls {
        call.finish().await?;
    }
    Ok(meter.stop("listed object", LISTS * POD_COUNT))
}

/// Counts the delivery of a change of each pod to watchers that lag behind, without the writes.
async fn watch_events(cluster: &Cluster, user: &Identity) -> Result<Cost> {
    let path = format!("{PODS}?watch=true&resourceVersion={}", cluster.store.head());
    let mut watches = Vec::new();
    for _ in 0..WATCHERS {
        watches.push(cluster.get(user, &path)?.send().await?.into_body());
    }

    let label = json!({"metadata": {"labels": {"release": "next"}}});
    for number in 0..POD_COUNT {
        let path = format!("{PODS}/{}", pod_name(number));
        cluster.write(user, Method::PATCH, &path, MERGE_PATCH, &label)?.finish().await?;
    }

    let meter = Meter::start(&cluster.disk);
    for watch in &mut watches {
        let mut events = 0;
        while events < POD_COUNT {
            let frame = watch.frame().await.context("the watch has ended")?.map_err(|error| anyhow!(error))?;
            events += frame.data_ref().map_or(0, |lines| memchr::memchr_iter(b'\n', lines).count());
        }
    }
    Ok(meter.stop("watch event", WATCHERS * POD_COUNT))
}

async fn puts(cluster: &Cluster) -> Result<Cost> {
    let put = |number| {
        let op = Op::Put { key: format!("cost/{number:06}").into(), value: Bytes::from(vec![0; PUT_BYTES]), ttl: None };
        Transaction { then: vec![op], ..Transaction::default() }
    };
    let transactions: Vec<Transaction> = (0..REPETITIONS).map(put).collect();

    let meter = Meter::start(&cluster.disk);
    for transaction in transactions {
        cluster.store.commit(transaction).await?;
    }
    Ok(meter.stop("put", REPETITIONS))
}
