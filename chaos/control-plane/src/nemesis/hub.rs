//! What an administrator does to a federation: drains, renames, and restores of the hub.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::{join_all, try_join_all};
use http::Method;
use quorate_api::quorate::federation::DRAIN_TAINT;
use quorate_federation::cluster::API_VERSION as FEDERATION;
use quorate_raft_store::backup::BUMP_REVISION;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{Evidence, Nemesis, REQUEST_LIMIT};
use crate::history::{CLUSTERS, CONFIG_MAPS, HUB, RESTORE_REPORT, Restore};
use crate::object::{items, text};
use crate::plan::FaultKind;
use crate::user::User;
use crate::workload::adoption::{is_adopted, sites};
use crate::workload::{SHOP, join};
use crate::world::{Cluster, Context, World};

const RETRY: Duration = Duration::from_secs(1);
/// They outlast every outage that a plan can have.
const ATTEMPTS_MAX: u32 = 120;
/// Longer than a user's timeout, so that no request is sent to the old hub and answered after the restore.
const DOWNTIME: Duration = Duration::from_secs(5);
/// How long a restored hub runs at least without a confirmation.
const UNCONFIRMED: Duration = Duration::from_secs(8);

impl Nemesis<'_> {
    pub(super) async fn drain(&self) -> anyhow::Result<Evidence> {
        let drained = self.cluster_running(SHOP);
        let is_cordoned =
            |cluster: &&Cluster| self.planned.kind == FaultKind::DrainOntoUnready && cluster.name != drained.name;
        let cordoned = || self.world.managed().iter().filter(is_cordoned);
        try_join_all(cordoned().map(|cluster| set_cordoned(cluster, true))).await?;
        set_drained(self.world, drained, true).await?;
        self.wait().await;
        try_join_all(cordoned().map(|cluster| set_cordoned(cluster, false))).await?;
        set_drained(self.world, drained, false).await?;
        Ok(Some(drained.name.to_owned()))
    }

    /// Waits for the adoption, since a hub cannot know of data in a cluster that has left before.
    pub(super) async fn rename(&self) -> anyhow::Result<Evidence> {
        let Context { clock, recorder, .. } = &self.world.context;
        let admin = &self.world.clusters[0].admin;
        let [site, _] = sites(&self.world.context);
        let has_left = || recorder.cluster(HUB).state.get(CLUSTERS, site).is_none();

        let mut is_leaving = false;
        for _ in 0..ATTEMPTS_MAX {
            if has_left() {
                self.wait().await;
                // Names break ties, so the two clusters change their order.
                let name = if site == "east" { "zurich" } else { "austin" };
                join(admin, name, site).await?;
                return Ok(Some(format!("{site} to {name}")));
            }

            is_leaving |= is_adopted(&recorder.cluster(site).state);
            if is_leaving {
                admin.send(Method::DELETE, &format!("/apis/{FEDERATION}/clusters/{site}"), &Value::Null).await;
            }
            clock.sleep(RETRY).await;
        }
        bail!("{site} {}", if is_leaving { "does not leave" } else { "is not adopted" })
    }

    /// The backup is as old as the fault lasts.
    pub(super) async fn restore_hub(&self) -> anyhow::Result<Evidence> {
        let (hub, context) = (&self.world.clusters[0], &self.world.context);
        let backup = self.back_up(hub).await?;
        let backed_up = context.recorder.now();
        self.wait().await;
        let mut turns = Vec::new();
        for member in &hub.members {
            turns.push(member.turn.lock().await);
        }
        join_all(hub.members.iter().map(|member| member.kill(false))).await;
        context.clock.sleep(DOWNTIME).await;
        let mut saved = 0;
        for member in &hub.members {
            saved = member.restore(backup.path())?.from.0;
        }
        let at = context.recorder.now();
        let restored = context.recorder.cluster(HUB).restored(saved, BUMP_REVISION, at);
        let lost = std::mem::replace(&mut *context.recorder.cluster(HUB), restored);
        let evidence = format!("from revision {saved} of {}", lost.head);
        context.recorder.history().restore = Some(Restore { lost, backed_up, at, confirmed: None });
        join_all(hub.members.iter().map(|member| self.restart(member))).await;
        drop(turns);
        context.clock.sleep(UNCONFIRMED).await;
        if self.planned.kind == FaultKind::RestoreHub {
            start_confirming(hub, context);
        }
        Ok(Some(evidence))
    }

    /// The store reads backups only from files, so this is the one real file of a run.
    async fn back_up(&self, hub: &Cluster) -> anyhow::Result<NamedTempFile> {
        let clock = &self.world.context.clock;
        for _ in 0..ATTEMPTS_MAX {
            // A member that is not ready also saves entries that may never be committed.
            if let Some(leader) = hub.leader().filter(|leader| leader.is_ready())
                && let (Ok(_turn), Some(process)) = (leader.turn.try_lock(), leader.process())
                && let Ok(Ok(mut snapshot)) = clock.timeout(REQUEST_LIMIT, Box::pin(process.store.snapshot())).await
            {
                let mut file = NamedTempFile::new().context("cannot create a file for the backup")?;
                while let Some(piece) = snapshot.next().await? {
                    file.write_all(&piece)?;
                }
                return Ok(file);
            }
            clock.sleep(RETRY).await;
        }
        bail!("the hub takes no snapshot")
    }
}

/// An administrator who confirms each list that the hub shows. It lists a member only once it has reached it.
fn start_confirming(hub: &Cluster, context: &Context) {
    let (admin, own) = (User::new(&hub.members, context), context.clone());
    let path = format!("/api/v1/namespaces/{}", RESTORE_REPORT.replace('/', "/configmaps/"));
    context.scope.spawn_until_cancelled("confirmation", async move {
        loop {
            let report = own.recorder.cluster(HUB).state.get(CONFIG_MAPS, RESTORE_REPORT).cloned().unwrap_or_default();
            let [held, token] = ["held", "token"].map(|field| text(&report["data"][field]));
            if !held.is_empty() && !token.is_empty() {
                let now = own.recorder.now();
                if let Some(restore) = &mut own.recorder.history().restore {
                    restore.confirmed.get_or_insert(now);
                }
                admin.send(Method::PATCH, &path, &json!({"data": {"confirm": token}})).await;
            }
            own.clock.sleep(RETRY).await;
        }
    });
}

/// A restore brings back the drains of its backup.
pub(super) async fn undo_drains(world: &World) -> anyhow::Result<()> {
    for cluster in world.managed() {
        let has_taints = |object: &Value| !items(&object["spec"]["taints"]).is_empty();
        let is_drained = world.context.recorder.cluster(HUB).state.get(CLUSTERS, cluster.name).is_some_and(has_taints);
        if is_drained {
            set_drained(world, cluster, false).await?;
        }
    }
    Ok(())
}

async fn set_drained(world: &World, cluster: &Cluster, is_drained: bool) -> anyhow::Result<()> {
    let taints = Vec::from_iter(is_drained.then(|| json!({"key": DRAIN_TAINT, "effect": "NoExecute"})));
    let path = format!("/apis/{FEDERATION}/clusters/{}", cluster.name);
    let exists = world.clusters[0].admin.update(&path, &|object| object["spec"]["taints"] = json!(taints)).await?;
    ensure!(exists, "{path} does not exist");
    Ok(())
}

async fn set_cordoned(cluster: &Cluster, is_cordoned: bool) -> anyhow::Result<()> {
    for node in &cluster.nodes {
        let path = format!("/api/v1/nodes/{}", node.host);
        let exists = cluster.admin.update(&path, &|node| node["spec"]["unschedulable"] = json!(is_cordoned)).await?;
        ensure!(exists, "{path} does not exist");
    }
    Ok(())
}
