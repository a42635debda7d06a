//! An administrator undoes mistakes in a namespace whose StatefulSet has grown since, and deletes the claims that it scales away.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_apiserver_pki::identity::{Identity, MASTERS};
use quorate_env::{Env, Random};
use quorate_operations::undo::kinds::Kinds;
use quorate_operations::undo::past::{History, Item, Keep, Past, Subject, When};
use quorate_operations::undo::stash::Stash;
use quorate_operations::undo::{apply, facts, plan};
use quorate_reflector::client::Client;
use serde_json::Value;

use super::manifests::{namespace, object};
use super::{Users, claims, path};
use crate::balancer::Balancer;
use crate::history::{CONFIG_MAPS, Change, STATEFUL_SETS};
use crate::object::{key, uid};
use crate::world::{Context, USERS};

const NAMESPACE: &str = "undone";
const TIMEOUT: Duration = Duration::from_secs(4);
const RETRY: Duration = Duration::from_secs(1);
/// They outlast every outage that a plan can have.
const ATTEMPTS_MAX: u32 = 120;

fn prices() -> Value {
    object("v1", "ConfigMap", NAMESPACE, "prices", Value::Null)
}

fn ledger() -> Value {
    let mut set = claims::ledger();
    set["metadata"]["namespace"] = NAMESPACE.into();
    set["spec"]["replicas"] = 1.into();
    set
}

pub(super) fn initial_objects() -> Vec<Value> {
    vec![namespace(NAMESPACE), prices(), ledger()]
}

/// The set grows. Then the namespace is undone twice: beside the set, and beside the pods that its deletion has orphaned.
pub(super) async fn act(users: &Users<'_>, round: u32, random: &Random) -> anyhow::Result<()> {
    match round {
        0 => {
            let replicas = 2 + random.below(2);
            users.admin.update(&path(&ledger()), &|set| set["spec"]["replicas"] = replicas.into()).await.map(drop)
        }
        1 => delete_and_undo(users, CONFIG_MAPS, &prices(), random).await,
        _ => delete_and_undo(users, STATEFUL_SETS, &ledger(), random).await,
    }
}

async fn delete_and_undo(users: &Users<'_>, resource: &str, manifest: &Value, random: &Random) -> anyhow::Result<()> {
    let Users { context, cluster, .. } = users;
    let current = || context.recorder.cluster(cluster.name).state.get(resource, &key(manifest)).cloned();
    let original = current().with_context(|| format!("{} is missing", key(manifest)))?;

    let identity = Identity::new("admin", &[MASTERS]).authenticated();
    let transport = Balancer::start(USERS, &cluster.members, 0, context).transport(identity);
    let env = Env { clock: context.clock.clone(), random: Random::seeded(random.below(u64::MAX)) };
    let client = Client::new(context.tap(cluster.name, "undo").client(transport), env).with_timeout(TIMEOUT);
    let log = Log { context, cluster: cluster.name };

    let mut last = None;
    for _ in 0..ATTEMPTS_MAX {
        match current() {
            Some(found) if uid(&found) == uid(&original) => claims::delete(context, cluster, &original, "Orphan").await,
            Some(_) if matches!(last, Some(Ok(()))) => return Ok(()),
            _ => last = Some(undo(&client, &log).await),
        }
        context.clock.sleep(RETRY).await;
    }
    bail!("{} is not restored: {last:?}", key(manifest))
}

async fn undo(client: &Client, log: &Log<'_>) -> anyhow::Result<()> {
    let kinds = Kinds::discover(client).await?;
    let facts =
        facts::read(client, log, &kinds, &Subject::namespace(NAMESPACE), Timestamp::UNIX_EPOCH, Stash::default())
            .await?;
    let plan = plan::plan(&facts, plan::Options::default(), client.env().clock.wall())?;
    ensure!(plan.held() == 0, "{plan}");

    let outcome = apply::run(client, plan, &|_waiting| {}).await;
    ensure!(outcome.failures.is_empty(), "{:?}", outcome.failures);
    Ok(())
}

/// Stands in for a member's backups, which need a process and a disk. Every time means the moment at which the set first ran.
struct Log<'a> {
    context: &'a Context,
    cluster: &'static str,
}

impl History for Log<'_> {
    fn ask<'a>(&'a self, subject: &'a Subject, when: When, keep: Keep<'a>) -> BoxFuture<'a, anyhow::Result<Past>> {
        let cluster = self.context.recorder.cluster(self.cluster);
        let mut changes =
            cluster.log.iter().filter(|change| change.key.split('/').any(|part| part == subject.namespace));

        let mut state = BTreeMap::new();
        for change in changes.by_ref() {
            state.insert((&change.resource, &change.key), change);
            if change.new.as_ref().is_some_and(|new| new["status"]["readyReplicas"] == 1) {
                break;
            }
        }

        let later = changes.filter(|_| matches!(when, When::Since(_)));
        let items = state.into_values().chain(later).filter_map(item).filter_map(|item| keep(item).transpose());
        let items = items.collect::<anyhow::Result<_>>();
        std::future::ready(items.map(|items| Past { from: Timestamp::UNIX_EPOCH.to_string(), complete: true, items }))
            .boxed()
    }
}

fn item(change: &Change) -> Option<Item> {
    let (group, resource) = change.resource.split_once('/')?;
    Some(Item {
        group: if group == "core" { "" } else { group }.to_owned(),
        resource: resource.to_owned(),
        name: change.key.rsplit('/').next()?.to_owned(),
        revision: change.revision,
        time: Some((Timestamp::UNIX_EPOCH + change.at).to_string()),
        object: change.new.as_deref().cloned().unwrap_or_default(),
    })
}
