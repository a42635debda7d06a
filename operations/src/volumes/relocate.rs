//! Carries out `recover` and `move`.
//!
//! One conditional write gives a volume to its new node. Before it, the command only holds the volume, and the hold expires
//! unless it is renewed. After it, the controllers and the nodes do the rest. So the command may be killed at any point.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use jiff::Timestamp;
use quorate_api::quorate::volumes::annotations;
use quorate_api::quorate::volumes::node::{self, Outcome, Task, VOLUMES_DIRECTORY};
use quorate_api::quorate::volumes::volume::{
    self, BACKUP_REQUEST, FILL, FORMER_NODES, Fill, GENERATION, MOVING_UNTIL, NODE,
};
use quorate_reflector::client::{Client, Request, Resource, text};
use quorate_restic::record::Record;
use serde_json::{Value, json};

use super::plan::{Cluster, Mode, Transfer, cannot_restore};
use super::{NODES, POLL, VOLUMES, awaits_restore, claim_of, is_lost, name, owner, uses};

const PODS: Resource = Resource::new("v1", "pods", "Pod");
const HOLD: Duration = Duration::from_secs(60);
const HOLD_LOST: &str =
    "the hold on the volume has expired, or another backup was requested; check this machine's clock";
const RENEW_PERIOD: Duration = Duration::from_secs(10);
const CONFLICTS_MAX: usize = 10;
/// How long a node may report that a restore fails before the command stops waiting for it.
const FAILURE_LIMIT: Duration = Duration::from_secs(30);

/// `namespace` is empty for all.
pub async fn read(client: &Client, namespace: &str) -> anyhow::Result<Cluster> {
    let mut volumes = client.list(&VOLUMES, "", "").await?.items;
    volumes.retain(|volume| owner(volume).is_some() && volume["status"]["phase"] == "Bound");
    volumes.retain(|volume| namespace.is_empty() || volume["spec"]["claimRef"]["namespace"] == namespace);

    let nodes = client.list(&NODES, "", "").await?.items;
    Ok(Cluster { nodes, volumes, pods: client.list(&PODS, namespace, "").await?.items })
}

#[derive(Debug)]
pub struct Relocation<'a> {
    pub client: &'a Client,
    pub mode: Mode,
    /// For the backups of one move, and for each restore.
    pub timeout: Duration,
    pub progress: fn(&str),
}

impl Relocation<'_> {
    /// Returns once the data is in place. Moves go one at a time, so that one application is down at a time.
    pub async fn run(&self, transfers: &[Transfer]) -> anyhow::Result<()> {
        if self.mode != Mode::Recover {
            for transfer in transfers {
                self.hand_over(transfer).await?;
                self.await_restore(transfer).await?;
            }
            return Ok(());
        }

        for transfer in transfers {
            self.switch(transfer, None).await?;
        }
        for transfer in transfers {
            self.await_restore(transfer).await?;
        }
        Ok(())
    }

    async fn hand_over(&self, transfer: &Transfer) -> anyhow::Result<()> {
        let env = self.client.env();
        let volumes: Vec<&Value> = transfer.volumes.iter().filter(|volume| !awaits_restore(volume)).collect();
        if volumes.is_empty() {
            return self.switch(transfer, None).await;
        }

        let id = format!("move-{}", env.random.uuid());
        let steps = async {
            let backed_up = env.clock.timeout(self.timeout, self.back_up_stopped(transfer, &volumes, &id)).await;
            let token = backed_up.ok().context("the time is up; raise --timeout")??;
            self.switch(transfer, Some(&token)).await
        };
        let Err(error) = steps.await else { return Ok(()) };

        let release = json!({"metadata": {"annotations": {MOVING_UNTIL: null, BACKUP_REQUEST: null}}});
        for volume in volumes {
            let released =
                self.update(volume, |live| Ok(request_of(live).starts_with(&id).then(|| release.clone()))).await;
            if let Err(error) = released {
                (self.progress)(&format!("{error:#}"));
            }
        }
        Err(error.context("the move did not finish, and no data was lost"))
    }

    /// Returns the request of the last backup. Every request begins with `id`, which also marks the hold as this command's.
    async fn back_up_stopped(&self, transfer: &Transfer, volumes: &[&Value], id: &str) -> anyhow::Result<String> {
        let clock = &self.client.env().clock;

        // What can be refused is tried before any pod is stopped.
        for volume in volumes {
            let patch = switch_patch(volume, &transfer.target, clock.wall());
            let trial = Request::merge_patch(&VOLUMES.path("", name(volume)), &patch).query("dryRun", "All");
            self.client
                .request(&trial)
                .await
                .context("the volume cannot change its node; are all members upgraded?")?;
        }
        for pod in self.pods_of(volumes).await? {
            self.stop(&pod, &["All"]).await?;
        }

        (self.progress)("backing up while the pods run");
        for volume in volumes {
            let request = |live: &Value| {
                ensure!(!is_held(live), "another move has it");
                Ok(Some(json!({"metadata": {"annotations": {BACKUP_REQUEST: id}}})))
            };
            self.update(volume, request).await?;
        }
        // A volume that is too busy to be copied now can still be copied once its pods have stopped.
        if let Err(error) = self.await_backups(volumes, id).await
            && !error.to_string().contains(volume::TOO_BUSY)
        {
            return Err(error);
        }

        self.hold(volumes, id, None).await?;
        let renew = async {
            loop {
                clock.sleep(RENEW_PERIOD).await;
                if let Err(error) = self.hold(volumes, id, None).await {
                    return error;
                }
            }
        };
        let last_backup = async {
            self.stop_pods(volumes).await?;

            (self.progress)("backing up for the last time");
            let token = format!("{id}-last");
            self.hold(volumes, id, Some(&token)).await?;
            self.await_backups(volumes, &token).await.map(|()| token)
        };
        tokio::select! {
            error = renew => Err(error),
            token = last_backup => token,
        }
    }

    /// Keeps further pods from mounting the volumes. A hold that expires takes the request along, so it is never resumed.
    async fn hold(&self, volumes: &[&Value], id: &str, new_request: Option<&str>) -> anyhow::Result<()> {
        for volume in volumes {
            let renewal = |live: &Value| {
                ensure!(request_of(live).starts_with(id), "{HOLD_LOST}");
                let until = self.client.env().clock.wall() + HOLD;
                let request = new_request.unwrap_or(request_of(live));
                Ok(Some(json!({"metadata": {"annotations": {MOVING_UNTIL: until, BACKUP_REQUEST: request}}})))
            };
            self.update(volume, renewal).await?;
        }
        Ok(())
    }

    async fn await_backups(&self, volumes: &[&Value], token: &str) -> anyhow::Result<()> {
        for volume in volumes {
            loop {
                let live = self.live(volume).await?;
                let record = Record::of(&live);
                if record.last.is_some_and(|backup| backup.request == token) {
                    break;
                }
                if let Some(failure) = record.failure.filter(|failure| failure.request == token) {
                    bail!("claim {} was not backed up: {}", claim_of(volume), failure.message);
                }
                ensure!(request_of(&live) == token, "{HOLD_LOST}");
                self.client.env().clock.sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// The pods that have, or may be about to get, one of these volumes of one namespace.
    async fn pods_of(&self, volumes: &[&Value]) -> anyhow::Result<Vec<Value>> {
        let mut pods = self.client.list(&PODS, text(volumes[0], "/spec/claimRef/namespace"), "").await?.items;
        pods.retain(|pod| !text(pod, "/spec/nodeName").is_empty() && volumes.iter().any(|volume| uses(pod, volume)));
        Ok(pods)
    }

    /// Their replacements wait for the volumes.
    async fn stop_pods(&self, volumes: &[&Value]) -> anyhow::Result<()> {
        let pods = self.pods_of(volumes).await?;
        for pod in &pods {
            (self.progress)(&format!("stopping pod {}", name(pod)));
            self.stop(pod, &[]).await?;
        }

        let stopping: BTreeSet<&str> = pods.iter().map(|pod| text(pod, "/metadata/uid")).collect();
        while self.pods_of(volumes).await?.iter().any(|pod| stopping.contains(text(pod, "/metadata/uid"))) {
            self.client.env().clock.sleep(POLL).await;
        }
        Ok(())
    }

    async fn stop(&self, pod: &Value, dry_run: &[&str]) -> anyhow::Result<()> {
        // Without a grace period the object would vanish before the processes do.
        let grace = pod["spec"]["terminationGracePeriodSeconds"].as_u64().map(|seconds| seconds.max(1));
        let options =
            json!({"preconditions": {"uid": pod["metadata"]["uid"]}, "gracePeriodSeconds": grace, "dryRun": dry_run});
        let path = PODS.path(text(pod, "/metadata/namespace"), name(pod));
        let request = if self.mode == (Mode::Move { force: true }) {
            Request::delete(&path, &options)
        } else {
            let metadata = json!({"name": name(pod)});
            let eviction =
                json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options});
            Request::post(&format!("{path}/eviction"), &eviction)
        };

        match self.client.attempt(&request).await {
            Err(error) if error.is_throttled() => bail!("pod {}: {error} Pass --force to stop it anyway", name(pod)),
            Err(error) if !error.is_not_found() && !error.is_conflict() => bail!("pod {}: {error}", name(pod)),
            _ => Ok(()),
        }
    }

    /// `token` is the request of a move's last backup.
    async fn switch(&self, transfer: &Transfer, token: Option<&str>) -> anyhow::Result<()> {
        let target = self.client.request(&Request::get(&NODES.path("", name(&transfer.target)))).await?;
        if let Some(why) = cannot_restore(&target) {
            bail!("node {:?} {why}", name(&target));
        }

        for volume in &transfer.volumes {
            let source = self.client.get(&NODES.path("", owner(volume).unwrap_or_default())).await?;
            let patch = |live: &Value| {
                let may_leave = match token {
                    _ if awaits_restore(live) => true,
                    Some(token) => is_held(live) && request_of(live) == token,
                    None => self.mode == Mode::Recover && is_lost(source.as_ref()),
                };
                ensure!(may_leave, "its pods may have written to it meanwhile; run the command again");
                Ok(Some(switch_patch(live, &target, self.client.env().clock.wall())))
            };
            self.update(volume, patch).await?;
            (self.progress)(&format!("{}: restoring on {}", claim_of(volume), name(&target)));
        }
        Ok(())
    }

    async fn await_restore(&self, transfer: &Transfer) -> anyhow::Result<()> {
        let target = name(&transfer.target);
        for volume in &transfer.volumes {
            let restored = self.client.env().clock.timeout(self.timeout, self.restored(volume, target)).await;
            restored.unwrap_or_else(|_| Err(anyhow!("the time is up"))).with_context(|| {
                format!(
                    "claim {} is not restored yet; node {target:?} keeps trying, or choose another with --to",
                    claim_of(volume)
                )
            })?;
            (self.progress)(&format!("{}: the data is on {target}", claim_of(volume)));
        }
        Ok(())
    }

    async fn restored(&self, volume: &Value, target: &str) -> anyhow::Result<()> {
        let clock = &self.client.env().clock;
        let mut failing_since = None;
        loop {
            let live = self.live(volume).await?;
            ensure!(owner(&live) == Some(target), "another command has given it to another node");
            if !awaits_restore(&live) {
                return Ok(());
            }

            let node = self.client.request(&Request::get(&NODES.path("", target))).await?;
            let request = node::Request::of(&annotations(&node), name(volume));
            if let Some(node::Request { task: Task::Provide(_), outcome: Some(Outcome::Failed(error)) }) = request {
                let since = *failing_since.get_or_insert(clock.now());
                ensure!(clock.now() < since + FAILURE_LIMIT, "{error}");
            }
            clock.sleep(POLL).await;
        }
    }

    async fn live(&self, volume: &Value) -> anyhow::Result<Value> {
        let live = self.client.get(&VOLUMES.path("", name(volume))).await?;
        let live = live.filter(|live| live["spec"]["claimRef"]["uid"] == volume["spec"]["claimRef"]["uid"]);
        live.with_context(|| format!("claim {} was deleted", claim_of(volume)))
    }

    /// Applies the merge patch that `change` derives from the live volume, unless its owner has changed since the plan.
    async fn update(
        &self,
        volume: &Value,
        change: impl Fn(&Value) -> anyhow::Result<Option<Value>>,
    ) -> anyhow::Result<()> {
        let claim = claim_of(volume);
        let generation = |volume: &Value| volume::generation(&annotations(volume));

        for _ in 0..CONFLICTS_MAX {
            let live = self.live(volume).await?;
            ensure!(generation(&live) == generation(volume), "claim {claim} has a new node; see `quorate volume list`");
            let Some(mut patch) = change(&live).with_context(|| format!("claim {claim}"))? else { return Ok(()) };

            patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
            match self.client.patch(&VOLUMES.path("", name(volume)), &patch).await {
                Err(error) if error.is_conflict() => {}
                written => return written.map(drop).with_context(|| format!("claim {claim}")),
            }
        }
        bail!("the volume of claim {claim} keeps changing; run the command again")
    }
}

fn request_of(volume: &Value) -> &str {
    text(&volume["metadata"]["annotations"][BACKUP_REQUEST], "")
}

fn is_held(volume: &Value) -> bool {
    volume["metadata"]["annotations"][MOVING_UNTIL].is_string()
}

fn switch_patch(volume: &Value, target: &Value, now: Timestamp) -> Value {
    let old = annotations(volume);
    let mut former = volume::former_nodes(&old);
    former.extend(owner(volume));
    former.remove(name(target));

    // A counter would repeat itself after a restore of the store, and match a directory that a node still has.
    let generation = volume::generation(&old).saturating_add(1).max(now.as_second().unsigned_abs());

    let directory = text(&target["metadata"]["annotations"][VOLUMES_DIRECTORY], "");
    let hostname = target["metadata"]["labels"]["kubernetes.io/hostname"].as_str().unwrap_or(name(target));
    json!({
        "metadata": {"annotations": {
            NODE: name(target), GENERATION: generation.to_string(), FILL: Fill::Backup.to_string(),
            FORMER_NODES: volume::former_nodes_value(former), MOVING_UNTIL: null, BACKUP_REQUEST: null,
        }},
        "spec": {"local": {"path": format!("{directory}/{}", name(volume))}, "nodeAffinity": volume::node_affinity(hostname)},
    })
}
