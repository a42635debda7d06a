//! Carries out `recover` and `move`.
//!
//! One conditional write gives a volume to its new node. A move holds the volume from before its pods stop until the data is in
//! place and their replacements are scheduled, so no pod writes meanwhile, and a failure can send it back to the directory that
//! it came from. The hold expires unless it is renewed, and the controllers and the nodes then finish what was begun. So the
//! command may be killed at any point.

mod checks;
mod switch;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_api::quorate::volumes::annotations;
use quorate_api::quorate::volumes::node::{self, Outcome, Task};
use quorate_api::quorate::volumes::volume::{self, BACKUP_REQUEST, Fill, MOVING_UNTIL};
use quorate_reflector::client::{Client, Request, Resource, text};
use quorate_restic::record::Record;
use serde_json::{Value, json};

use self::switch::Switch;
use super::plan::{Cluster, Mode, Transfer, cannot_restore};
use super::{
    NODES, POLL, VOLUMES, answers_checks, awaits_restore, claim_of, fit, is_lost, moved_from, name, owner, uses,
};

const PODS: Resource = Resource::new("v1", "pods", "Pod");
const HOLD: Duration = Duration::from_secs(60);
const HOLD_LOST: &str =
    "the hold on the volume has expired, or another move or backup was requested; check this machine's clock";
const TIME_IS_UP: &str = "the time is up; raise --timeout";
const RENEW_PERIOD: Duration = Duration::from_secs(10);
const CONFLICTS_MAX: usize = 10;
/// From this feature level on, the controllers know [`Fill::Kept`].
const KEPT_LEVEL: u64 = 10;
/// In the failure of a backup for which the node has no space to copy the volume.
const NO_SPACE: [&str; 2] = ["disk space", "No space left on device"];
/// How long a restore may keep failing, or a pod stay unscheduled, before the command stops waiting for it.
const FAILURE_LIMIT: Duration = Duration::from_secs(30);

/// `namespace` is empty for all.
pub async fn read(client: &Client, namespace: &str) -> anyhow::Result<Cluster> {
    let mut volumes = client.list(&VOLUMES, "", "").await?.items;
    volumes.retain(|volume| volume["status"]["phase"] == "Bound");
    volumes.retain(|volume| namespace.is_empty() || volume["spec"]["claimRef"]["namespace"] == namespace);
    let (volumes, other_volumes) = volumes.into_iter().partition(|volume| owner(volume).is_some());

    let nodes = client.list(&NODES, "", "").await?.items;
    let mut cluster = Cluster { nodes, volumes, other_volumes, ..Cluster::default() };
    let mut add = |pod: Value| {
        cluster.requested.entry(text(&pod, "/spec/nodeName").to_owned()).or_default().add(&fit::requests(&pod));
        if namespace.is_empty() || pod["metadata"]["namespace"] == namespace {
            cluster.pods.push(pod);
        }
    };
    client.list_each(&PODS, "", "", &mut add).await?;
    Ok(cluster)
}

#[derive(Debug)]
pub struct Relocation<'a> {
    pub client: &'a Client,
    pub mode: Mode,
    /// For the backups of one move, and for each restore.
    pub timeout: Duration,
    pub skips_checks: bool,
    pub progress: fn(&str),
}

impl Relocation<'_> {
    /// Returns once the data is in place. Moves go one at a time, so that one application is down at a time.
    pub async fn run(&self, transfers: &[Transfer]) -> anyhow::Result<()> {
        if self.mode != Mode::Recover {
            for transfer in transfers {
                Box::pin(self.move_or_return(transfer)).await?;
            }
            return Ok(());
        }

        for transfer in transfers {
            self.switch(transfer, None).await?;
        }
        for transfer in transfers {
            let target = name(&transfer.target);
            let restored = self.await_data(&transfer.volumes, target).await;
            restored.with_context(|| format!("node {target:?} keeps trying; or choose another with --to"))?;
        }
        Ok(())
    }

    async fn move_or_return(&self, transfer: &Transfer) -> anyhow::Result<()> {
        // Every request for a backup begins with it, which also marks the hold as this command's.
        let id = format!("move-{}", self.client.env().random.uuid());

        let outcome = match Box::pin(self.hand_over(transfer, &id)).await {
            Ok(()) => Ok(()),
            Err(error) => Err(error.context(match Box::pin(self.return_to_source(transfer, &id)).await {
                Ok(()) => "the move failed, and the data is where it was".to_owned(),
                Err(why) => format!("the move failed, and no data was lost, but it was not undone ({why:#})"),
            })),
        };

        let release = json!({"metadata": {"annotations": {MOVING_UNTIL: null, BACKUP_REQUEST: null}}});
        for volume in &transfer.volumes {
            let released =
                self.update(volume, |live| Ok(request_of(live).starts_with(&id).then(|| release.clone()))).await;
            if let Err(error) = released {
                (self.progress)(&format!("{error:#}; its pods start within a minute"));
            }
        }
        outcome
    }

    async fn hand_over(&self, transfer: &Transfer, id: &str) -> anyhow::Result<()> {
        let clock = &self.client.env().clock;
        let all: Vec<&Value> = transfer.volumes.iter().collect();
        let filled: Vec<&Value> = transfer.volumes.iter().filter(|volume| !awaits_restore(volume)).collect();

        let deadline = clock.now() + self.timeout;
        let prepared = clock.timeout(self.timeout, self.prepare(transfer, &filled, id)).await;
        prepared.ok().context(TIME_IS_UP)??;

        self.hold(&all, id, None).await?;
        let renew = async {
            loop {
                clock.sleep(RENEW_PERIOD).await;
                if let Err(error) = self.hold(&all, id, None).await {
                    return error;
                }
            }
        };
        let steps = async {
            let token = format!("{id}-last");
            let left = deadline.saturating_duration_since(clock.now());
            clock.timeout(left, self.back_up_stopped(&filled, id, &token)).await.ok().context(TIME_IS_UP)??;

            self.switch(transfer, Some(&token)).await?;
            self.await_data(&transfer.volumes, name(&transfer.target)).await?;
            self.check_scheduled(transfer).await
        };
        tokio::select! {
            error = renew => Err(error),
            outcome = steps => outcome,
        }
    }

    /// Tries whatever can be refused, and makes a first backup. It stops no pod.
    async fn prepare(&self, transfer: &Transfer, filled: &[&Value], id: &str) -> anyhow::Result<()> {
        for volume in filled {
            let switch = Switch { source: None, target: &transfer.target, fill: Fill::Backup, is_reversible: true };
            let patch = switch.patch(volume, self.client.env().clock.wall());
            let trial = Request::merge_patch(&VOLUMES.path("", name(volume)), &patch).query("dryRun", "All");
            self.client
                .request(&trial)
                .await
                .context("the volume cannot change its node; are all members upgraded?")?;
        }
        for pod in self.pods_of(filled).await? {
            self.stop(&pod, &["All"]).await?;
        }
        self.check_nodes(transfer).await?;

        // This ends any earlier move, also one that was killed.
        let request = json!({"metadata": {"annotations": {BACKUP_REQUEST: id, MOVING_UNTIL: null}}});
        for volume in &transfer.volumes {
            self.update(volume, |live| check_unchanged(volume, live).map(|()| Some(request.clone()))).await?;
        }

        // A volume that is too busy or too large to be copied now is read in place once its pods have stopped.
        (self.progress)("backing up while the pods run");
        for volume in filled {
            let Err(error) = self.await_backup(volume, id).await else { continue };
            let source = self.client.get(&NODES.path("", owner(volume).unwrap_or_default())).await?;
            let cause = error.to_string();
            let lacks_space = NO_SPACE.iter().any(|words| cause.contains(words));
            if !(cause.contains(volume::TOO_BUSY) || (lacks_space && source.as_ref().is_some_and(answers_checks))) {
                return Err(error);
            }
        }

        // The backup may have taken hours.
        self.check_nodes(transfer).await
    }

    async fn back_up_stopped(&self, volumes: &[&Value], id: &str, token: &str) -> anyhow::Result<()> {
        self.stop_pods(volumes).await?;

        (self.progress)("backing up for the last time");
        self.hold(volumes, id, Some(token)).await?;
        for volume in volumes {
            self.await_backup(volume, token).await?;
        }
        Ok(())
    }

    /// Gives the volumes that have changed nodes back to the directories that they came from.
    async fn return_to_source(&self, transfer: &Transfer, id: &str) -> anyhow::Result<()> {
        let mut returning = Vec::new();
        for volume in &transfer.volumes {
            let live = self.live(volume).await?;
            if owner(&live) == owner(volume) && !awaits_restore(volume) {
                continue;
            }

            let source = moved_from(&live).context("its restore is pending; run the command again with --to")?;
            let is_ours = request_of(&live).starts_with(id);
            ensure!(transfer.is_whole && is_ours && is_held(&live), "run the command again, or with --to {source}");

            let node = self.client.get(&NODES.path("", source)).await?;
            let node = node.filter(|node| !is_lost(Some(node))).with_context(|| format!("node {source:?} is lost"))?;
            returning.push((live, node));
        }

        for (volume, node) in &returning {
            (self.progress)(&format!("{}: returning to {}", claim_of(volume), name(node)));
            let switch =
                Switch { source: None, target: node, fill: self.return_fill(node).await?, is_reversible: false };
            let patch = |live: &Value| {
                ensure!(is_held(live) && request_of(live).starts_with(id), "{HOLD_LOST}");
                Ok(Some(switch.patch(live, self.client.env().clock.wall())))
            };
            self.update(volume, patch).await?;
        }
        for (volume, node) in &returning {
            self.await_data(std::slice::from_ref(volume), name(node)).await?;
        }
        Ok(())
    }

    /// How a move's source gets the data back. During an upgrade it restores the last backup, which has the same data.
    async fn return_fill(&self, source: &Value) -> anyhow::Result<Fill> {
        let status = self.client.request(&Request::get(STATUS_PATH)).await?;
        let is_known = answers_checks(source) && status["featureLevel"].as_u64() >= Some(KEPT_LEVEL);
        Ok(if is_known { Fill::Kept } else { Fill::Backup })
    }

    /// Keeps further pods from mounting the volumes. A hold that expires takes the request along, so it is never resumed.
    async fn hold(&self, volumes: &[&Value], id: &str, new_request: Option<&str>) -> anyhow::Result<()> {
        for volume in volumes {
            let renewal = |live: &Value| {
                ensure!(request_of(live).starts_with(id), "{HOLD_LOST}");
                // The restore of an earlier command has ended since the plan, so pods may have written.
                if awaits_restore(volume) && !awaits_restore(live) && !is_held(live) {
                    return Ok(None);
                }

                let until = self.client.env().clock.wall() + HOLD;
                let request = new_request.unwrap_or(request_of(live));
                Ok(Some(json!({"metadata": {"annotations": {MOVING_UNTIL: until, BACKUP_REQUEST: request}}})))
            };
            self.update(volume, renewal).await?;
        }
        Ok(())
    }

    async fn await_backup(&self, volume: &Value, token: &str) -> anyhow::Result<()> {
        loop {
            let live = self.live(volume).await?;
            let record = Record::of(&live);
            if record.last.is_some_and(|backup| backup.request == token) {
                return Ok(());
            }
            if let Some(failure) = record.failure.filter(|failure| failure.request == token) {
                bail!("claim {} was not backed up: {}", claim_of(volume), failure.message);
            }
            ensure!(request_of(&live) == token, "{HOLD_LOST}");
            self.client.env().clock.sleep(POLL).await;
        }
    }

    /// The pods that have, or may be about to get, one of these volumes of one namespace.
    async fn pods_of(&self, volumes: &[&Value]) -> anyhow::Result<Vec<Value>> {
        let Some(first) = volumes.first() else { return Ok(Vec::new()) };
        let mut pods = self.client.list(&PODS, text(first, "/spec/claimRef/namespace"), "").await?.items;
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
            let is_resumed = token.is_some() && owner(volume) == Some(name(&target));
            if !is_resumed {
                self.switch_one(volume, &target, transfer.fill.clone(), token).await?;
            }
            (self.progress)(&format!("{}: restoring on {}", claim_of(volume), name(&target)));
        }
        Ok(())
    }

    async fn switch_one(
        &self,
        volume: &Value,
        target: &Value,
        mut fill: Fill,
        token: Option<&str>,
    ) -> anyhow::Result<()> {
        if token.is_some() && awaits_restore(volume) && moved_from(volume) == Some(name(target)) {
            fill = self.return_fill(target).await?;
        }
        let source = self.client.get(&NODES.path("", owner(volume).unwrap_or_default())).await?;
        let switch = Switch { source: source.as_ref(), target, fill, is_reversible: token.is_some() };

        let patch = |live: &Value| {
            check_unchanged(volume, live)?;
            let is_superseded = volume::newer_generation(&annotations(live)).is_some();
            let may_leave = match token {
                _ if awaits_restore(live) => true,
                Some(token) => is_held(live) && request_of(live) == token,
                None => is_superseded || is_unfilled(live) || is_lost(source.as_ref()),
            };
            ensure!(may_leave, "its pods may have written to it meanwhile; run the command again");
            Ok(Some(switch.patch(live, self.client.env().clock.wall())))
        };
        self.update(volume, patch).await
    }

    async fn await_data(&self, volumes: &[Value], target: &str) -> anyhow::Result<()> {
        for volume in volumes {
            let restored = self.client.env().clock.timeout(self.timeout, self.restored(volume, target)).await;
            let restored = restored.unwrap_or_else(|_| Err(anyhow!(TIME_IS_UP)));
            restored.with_context(|| format!("claim {} is not restored on node {target:?}", claim_of(volume)))?;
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
            if !is_unfilled(&live) {
                return Ok(());
            }

            let node = self.client.request(&Request::get(&NODES.path("", target))).await?;
            let failure = match node::Request::of(&annotations(&node), name(volume)) {
                Some(node::Request { task: Task::Provide(_), outcome: Some(Outcome::Failed(error)) }) => Some(error),
                _ => cannot_restore(&node).map(|why| format!("the node {why}")),
            };
            if let Some(error) = failure {
                let since = *failing_since.get_or_insert(clock.now());
                // The source still has a move's data, so the node's advice on giving it up does not apply.
                let cause = error.split(". To give up").next().filter(|_| self.mode != Mode::Recover);
                ensure!(clock.now() < since + FAILURE_LIMIT, "{}", cause.unwrap_or(&error));
            }
            clock.sleep(POLL).await;
        }
    }

    async fn live(&self, volume: &Value) -> anyhow::Result<Value> {
        let live = self.client.get(&VOLUMES.path("", name(volume))).await?;
        let live = live.filter(|live| live["spec"]["claimRef"]["uid"] == volume["spec"]["claimRef"]["uid"]);
        live.with_context(|| format!("claim {} was deleted", claim_of(volume)))
    }

    /// Applies the merge patch that `change` derives from the live volume.
    async fn update(
        &self,
        volume: &Value,
        change: impl Fn(&Value) -> anyhow::Result<Option<Value>>,
    ) -> anyhow::Result<()> {
        let claim = claim_of(volume);

        for _ in 0..CONFLICTS_MAX {
            let live = self.live(volume).await?;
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

fn is_unfilled(volume: &Value) -> bool {
    matches!(Fill::of(&annotations(volume)), Some(Fill::Backup | Fill::Kept))
}

/// Fails if the plan no longer applies to the volume.
fn check_unchanged(planned: &Value, live: &Value) -> anyhow::Result<()> {
    let state = |volume: &Value| {
        let annotations = annotations(volume);
        (volume::generation(&annotations), volume::newer_generation(&annotations))
    };
    ensure!(state(planned) == state(live), "it has a new node, or newer data was found; see `quorate volume list`");
    Ok(())
}
