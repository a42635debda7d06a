//! kube-rs over HTTPS, as an operator uses it.
#![expect(clippy::disallowed_methods, reason = "a test lives in real time")]

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{
    AttachParams, DeleteParams, DynamicObject, EvictParams, ListParams, LogParams, Patch, PatchParams, PostParams,
};
use kube::runtime::wait::{await_condition, conditions};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Discovery, ResourceExt};
use quorate_demo::cluster::Cluster;
use quorate_demo::scenario::failover::client;
use serde_json::{from_value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const DEADLINE: Duration = Duration::from_secs(180);
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) fn verbs_and_streams(cluster: &mut Cluster) -> Result<()> {
    let test = async {
        let client = client(&cluster.kubectl.kubeconfig).await?;
        list_everything(&client).await.context("discovery")?;
        verbs(&Api::default_namespaced(client.clone())).await.context("verbs")?;
        streams(&Api::default_namespaced(client)).await.context("streams")
    };
    within_deadline(test.boxed_local())
}

fn within_deadline(test: LocalBoxFuture<'_, Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(DEADLINE, test).await })?
}

fn same<T: PartialEq<U> + Debug, U: Debug>(found: T, wanted: U) -> Result<()> {
    ensure!(found == wanted, "{found:?}, not {wanted:?}");
    Ok(())
}

fn refusal<T: Debug>(outcome: kube::Result<T>) -> Result<String> {
    match outcome {
        Err(kube::Error::Api(status)) => Ok(format!("{} {}", status.code, status.reason)),
        other => bail!("not refused: {other:?}"),
    }
}

fn config_map(name: &str, test: &str) -> Result<ConfigMap> {
    Ok(from_value(json!({"metadata": {"name": name, "labels": {"test": test}}, "data": {"a": "1"}}))?)
}

async fn list_everything(client: &Client) -> Result<()> {
    let listable = |discovery: Discovery| -> Vec<_> {
        let all = discovery.groups_alphabetical().into_iter().flat_map(|group| group.recommended_resources());
        let mut all: Vec<_> = all.filter(|(_, can)| can.supports_operation("list")).map(|(kind, _)| kind).collect();
        all.sort_by_key(|kind| (kind.group.clone(), kind.plural.clone()));
        all
    };
    let kinds = listable(Discovery::new(client.clone()).run().await?);
    same(&listable(Discovery::new(client.clone()).run_aggregated().await?), &kinds)?;
    ensure!(kinds.iter().any(|kind| kind.kind == "Deployment"), "{kinds:?}");
    for kind in kinds {
        Api::<DynamicObject>::all_with(client.clone(), &kind)
            .list(&ListParams::default())
            .await
            .context(kind.plural)?;
    }
    Ok(())
}

async fn verbs(maps: &Api<ConfigMap>) -> Result<()> {
    let (post, patch) = (PostParams::default(), PatchParams::default());
    let mut first = config_map("first", "verbs")?;
    let created = maps.create(&post, &first).await?;
    same(&maps.get("first").await?, &created)?;
    same(&maps.get_metadata("first").await?.metadata, &created.metadata)?;
    same(refusal(maps.create(&post, &first).await)?, "409 AlreadyExists")?;
    first.data = from_value(json!({"a": "2"}))?;
    maps.replace("first", &post, &first).await?;
    same(refusal(maps.replace("first", &post, &created).await)?, "409 Conflict")?;
    maps.patch("first", &patch, &Patch::Merge(json!({"data": {"b": "3"}}))).await?;
    maps.patch("first", &patch, &Patch::Strategic(json!({"data": {"c": "4"}}))).await?;
    let applied = Patch::Apply(json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"b": "5"}}));
    same(refusal(maps.patch("first", &PatchParams::apply("operator"), &applied).await)?, "409 Conflict")?;
    let forced = maps.patch("first", &PatchParams::apply("operator").force(), &applied).await?;
    same(json!(forced.data), json!({"a": "2", "b": "5", "c": "4"}))?;

    let second = maps.create(&post, &config_map("second", "verbs")?).await?;
    let ours = ListParams::default().labels("test=verbs");
    let page = maps.list(&ours.clone().limit(1)).await?;
    let rest = maps.list(&ours.clone().continue_token(&page.metadata.continue_.context("no second page")?)).await?;
    same([page.items, rest.items], [[forced], [second]])?;
    maps.delete("first", &DeleteParams::default()).await?;
    same(refusal(maps.get("first").await)?, "404 NotFound")?;
    maps.delete_collection(&DeleteParams::default(), &ours).await?;
    same(maps.list(&ours).await?.items.len(), 0)
}

async fn streams(pods: &Api<Pod>) -> Result<()> {
    let container = json!({
        "name": "web", "image": "busybox:1", "command": ["sh", "-c", "echo begun; exec probe serve 80 page"],
        "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1},
    });
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});
    let pod =
        pods.create(&PostParams::default(), &from_value(json!({"metadata": {"name": "web"}, "spec": spec}))?).await?;
    await_condition(pods.clone(), "web", |pod: Option<&Pod>| quorate_demo::cluster::is_ready(&json!(pod))).await?;
    same(pods.logs("web", &LogParams { limit_bytes: Some(6), ..LogParams::default() }).await?, "begun\n")?;

    let with_input = AttachParams::default().stdin(true).stderr(false);
    let mut process = pods.exec("web", ["sh", "-c", "read word; echo got $word; exit 3"], &with_input).await?;
    let mut input = process.stdin().context("no input")?;
    input.write_all(b"it\n").await?;
    let mut output = String::new();
    process.stdout().context("no output")?.read_to_string(&mut output).await?;
    same(output, "got it\n")?;
    let status = process.take_status().context("no status")?.await.context("no status was sent")?;
    same(json!(status.details), json!({"causes": [{"reason": "ExitCode", "message": "3"}]}))?;

    let mut forwarder = pods.portforward("web", &[80]).await?;
    let mut connection = forwarder.take_stream(80).context("no stream")?;
    connection.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    same(answer.lines().last(), Some("web 127.0.0.1 page"))?;

    pods.evict("web", &EvictParams::default()).await?;
    await_condition(pods.clone(), "web", conditions::is_deleted(&pod.uid().context("no uid")?)).await?;
    Ok(())
}

/// Watchers of both sorts see every write once and in order while the members die.
pub(crate) fn failover(cluster: &mut Cluster) -> Result<()> {
    let test = async {
        let maps = Api::<ConfigMap>::default_namespaced(client(&cluster.kubectl.kubeconfig).await?);
        let paged = watcher::Config::default().labels("test=failover");
        let mut watchers = Vec::new();
        for config in [paged.clone(), paged.streaming_lists()] {
            let mut events = watcher(maps.clone(), config).default_backoff().boxed();
            while !matches!(events.next().await.context("the watcher has ended")??, watcher::Event::InitDone) {}
            watchers.push(tokio::spawn(names_until_last(events)));
        }
        let (killing, killed) = tokio::sync::oneshot::channel::<()>();
        let writer = tokio::spawn(write_until(maps.clone(), killing));
        tokio::task::block_in_place(|| cluster.kill_each_member())?;
        drop(killed);
        let written = writer.await??;
        for seen in watchers {
            same(&seen.await??, &written)?;
        }
        let listed = maps.list(&ListParams::default().labels("test=failover")).await?;
        same(listed.iter().map(ResourceExt::name_any).collect::<BTreeSet<_>>(), BTreeSet::from_iter(written))
    };
    within_deadline(test.boxed_local())
}

async fn names_until_last(
    mut events: futures::stream::BoxStream<'static, watcher::Result<watcher::Event<ConfigMap>>>,
) -> Result<Vec<String>> {
    let mut names: Vec<String> = Vec::new();
    while names.last().is_none_or(|name| name != "last") {
        match events.next().await.context("the watcher has ended")? {
            Ok(watcher::Event::Apply(map)) => names.push(map.name_any()),
            Ok(other) => bail!("the watch was not resumed where it had been: {other:?}"),
            // The watcher tries again by itself.
            Err(_outage) => {}
        }
    }
    Ok(names)
}

async fn write_until(maps: Api<ConfigMap>, killing: tokio::sync::oneshot::Sender<()>) -> Result<Vec<String>> {
    let mut pace = tokio::time::interval(WRITE_INTERVAL);
    let mut names: Vec<String> = Vec::new();
    while names.last().is_none_or(|name| name != "last") {
        let name = if killing.is_closed() { "last".to_owned() } else { format!("write-{}", names.len()) };
        loop {
            pace.tick().await;
            match maps.create(&PostParams::default(), &config_map(&name, "failover")?).await {
                Ok(_) => break,
                // An earlier attempt was made, and its answer lost.
                Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => break,
                Err(kube::Error::Api(status)) if status.code < 429 => bail!("{name}: {status}"),
                Err(_outage) => {}
            }
        }
        names.push(name);
    }
    Ok(names)
}
