//! The two servers, and how a script is played on one. Neither has controllers, a scheduler or a node, so that only the
//! requests change anything.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, stream};

use super::cache::{self, Cache};
use super::case::{Case, Effect, Script};
use super::exchange::{Chosen, Clients, refusal};
use super::normal;
use crate::peer::{self, Server};
use quorate_lab::interrupt;

/// The webhooks of the seeds lead nowhere, and the peer would go on calling them for a while after they are deleted.
pub(super) const PLUGINS_OFF: [&str; 2] = ["MutatingAdmissionWebhook", "ValidatingAdmissionWebhook"];
const READY_DEADLINE: Duration = Duration::from_secs(240);
const READY_POLL: Duration = Duration::from_millis(200);
/// The peer's admission plugins see fixtures through informers, whose progress no request reveals.
const INFORMER_LAG: Duration = Duration::from_millis(200);
/// Controllers inside the server answer writes of these with writes of their own, which are given that time, too.
const RECONCILED: [&str; 3] = ["/apiservices", "/customresourcedefinitions", "/flowschemas"];
/// What the peer is given after every write when a script is played again.
const LONG_LAG: Duration = Duration::from_secs(1);
/// Each takes up to minutes, and so many differences are no accident.
const MAX_REPLAYS: usize = 4;
const ESTABLISHED_POLLS: usize = 25;
const REQUESTS_IN_FLIGHT: usize = 4;

/// For each case of a script its answer as JSON text, or nothing if it was not sent.
pub(super) type Answers = Vec<Option<String>>;

/// A running server.
pub(super) struct Side {
    clients: Clients,
    server: Server,
}

impl Side {
    pub(super) async fn quorate(binary: &Path, directory: &Path, service_cidr: &str) -> Result<Self> {
        let flags = [
            "--without",
            "scheduler,controllers,dns,metrics",
            "--legacy-apis",
            "false",
            "--pod-groups=false",
            "--binding-guards=off",
            "--service-cidr",
            service_cidr,
        ];
        Self::ready(Server::quorate_from(binary, directory, None, &flags)?).await
    }

    async fn ready(mut server: Server) -> Result<Self> {
        let (started, nothing) = (Instant::now(), Chosen::default());
        let clients = loop {
            let why = match Clients::open(&server.kubeconfig).await {
                Ok(clients) => match refusal(&clients.send(&Case::get("", "/readyz"), &nothing).await) {
                    None => break clients,
                    Some(refusal) => refusal,
                },
                Err(error) => error.to_string(),
            };
            let process = &mut server.process;
            let may_come = process.is_running() && started.elapsed() < READY_DEADLINE;
            ensure!(may_come, "{} is not ready: {why}\n{}", process.name, process.log_tail());
            interrupt::check()?;
            tokio::time::sleep(READY_POLL).await;
        };
        for case in super::generate::namespace(super::kinds::NAMESPACE) {
            let refused = refusal(&clients.send(&case, &nothing).await);
            ensure!(refused.is_none(), "{}: {}: {refused:?}", server.process.name, case.name);
        }
        Ok(Self { clients, server })
    }

    /// Sends the wanted cases and, if there is one, all that have an effect.
    pub(super) async fn play(&mut self, script: &Script, wanted: &[bool]) -> Result<Answers> {
        self.play_pausing(script, wanted, |case| is_followed_up(case).then_some(INFORMER_LAG)).await
    }

    async fn play_pausing(
        &mut self,
        script: &Script,
        wanted: &[bool],
        pause_after: fn(&Case) -> Option<Duration>,
    ) -> Result<Answers> {
        let mut answers = vec![None; wanted.len()];
        if !wanted.contains(&true) {
            return Ok(answers);
        }
        let is_due = |(at, case): &(usize, &Case)| wanted[*at] || case.effect != Effect::None;
        let due: Vec<(usize, &Case)> = script.cases.iter().enumerate().filter(is_due).collect();
        let mut chosen = Chosen::default();
        let mut skipped: &[Effect] = &[];
        for batch in due.chunk_by(|(_, a), (_, b)| a.effect == Effect::None && b.effect == Effect::None) {
            interrupt::check()?;
            if skipped.contains(&batch[0].1.effect) {
                continue;
            }
            let sent = stream::iter(batch).map(|(_, case)| self.clients.send(case, &chosen));
            let received: Vec<_> = sent.buffered(REQUESTS_IN_FLIGHT).collect().await;
            for (&(at, case), mut answer) in batch.iter().zip(received) {
                match case.effect {
                    Effect::Create if refusal(&answer).is_some() => {
                        skipped = if case.must_succeed { &[Effect::Write, Effect::None] } else { &[Effect::Write] };
                    }
                    Effect::Create | Effect::Write => chosen.note(&mut answer),
                    Effect::Fixture | Effect::None => {}
                }
                if let Some(pause) = pause_after(case)
                    && refusal(&answer).is_none()
                {
                    tokio::time::sleep(pause).await;
                    self.await_established(&answer["body"]).await;
                }
                answers[at] = Some(normal::without_present_times(&answer.to_string()));
            }
        }
        let process = &mut self.server.process;
        ensure!(process.is_running(), "{} ended during {}:\n{}", process.name, script.subject, process.log_tail());
        Ok(answers)
    }

    /// kube-apiserver establishes a definition in two writes of its own. One that never settles shows as a difference.
    async fn await_established(&self, written: &serde_json::Value) {
        let name = written["metadata"]["name"].as_str();
        let Some(name) = name.filter(|_| written["kind"] == "CustomResourceDefinition") else { return };
        let read = Case::get("", &format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}"));
        for _ in 0..ESTABLISHED_POLLS {
            let answer = self.clients.send(&read, &Chosen::default()).await;
            let conditions = answer["body"]["status"]["conditions"].as_array();
            let is_settled = conditions.is_some_and(|all| all.iter().all(|one| one["reason"] != "Installing"));
            if is_settled || refusal(&answer).is_some() {
                return;
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }

    pub(super) fn stop(mut self) -> Result<()> {
        self.server.process.stop_well()
    }
}

fn is_followed_up(case: &Case) -> bool {
    match case.effect {
        Effect::None => false,
        Effect::Fixture => case.must_succeed,
        Effect::Create | Effect::Write => RECONCILED.iter().any(|resource| case.path.contains(resource)),
    }
}

/// kube-apiserver, started when the first answer is missing from the cache.
pub(super) struct Peer {
    /// `v1.37.2`.
    pub(super) version: String,
    programs: PathBuf,
    directory: PathBuf,
    flags: String,
    is_fresh: bool,
    side: Option<Side>,
    replays: usize,
}

impl Peer {
    pub(super) fn new(directory: PathBuf, service_cidr: &str, is_fresh: bool) -> Result<Self> {
        let programs = peer::programs(&["kube-apiserver", "etcd"])?;
        let version = programs.file_name().context("no version of the peer")?.to_string_lossy().into_owned();
        let off = PLUGINS_OFF.join(",");
        let flags = format!(
            "--allow-privileged --enable-admission-plugins=NodeRestriction --disable-admission-plugins={off} \
             --enable-priority-and-fairness=true --feature-gates=CBORServingAndStorage=true,ShardedListAndWatch=true \
             --service-cluster-ip-range={service_cidr}"
        );
        Ok(Self { version, programs, directory, flags, is_fresh, side: None, replays: 0 })
    }

    pub(super) fn cache(&self, subject: &str) -> Result<Cache> {
        Cache::open(&format!("{} {}", self.version, self.flags), subject)
    }

    pub(super) async fn play(&mut self, script: &Script, wanted: &[bool], cache: &mut Cache) -> Result<Answers> {
        let keys = cache::keys(script);
        let is_missing = |(key, wanted): (&String, &bool)| *wanted && (self.is_fresh || cache.get(key).is_none());
        let missing: Vec<bool> = keys.iter().zip(wanted).map(is_missing).collect();
        if missing.contains(&true) {
            let answers = self.started().await?.play(script, &missing).await?;
            for (at, answer) in answers.into_iter().enumerate().filter(|(at, _)| missing[*at]) {
                cache.insert(&keys[at], answer.unwrap_or_default());
            }
        }
        Ok(keys.iter().map(|key| cache.get(key).filter(|answer| !answer.is_empty()).map(str::to_owned)).collect())
    }

    /// Whether a difference is worth a [`Peer::replay`]. A run from the cache alone is to stay quick.
    pub(super) fn may_replay(&self) -> bool {
        self.side.is_some() && self.replays < MAX_REPLAYS
    }

    /// Plays slowly, and on a new server, since scripts leave objects in their namespaces.
    pub(super) async fn replay(&mut self, script: &Script, wanted: &[bool]) -> Result<Answers> {
        self.replays += 1;
        self.side = None;
        std::fs::remove_dir_all(&self.directory).with_context(|| self.directory.display().to_string())?;
        let side = self.started().await?;
        side.play_pausing(script, wanted, |case| (case.effect != Effect::None).then_some(LONG_LAG)).await
    }

    async fn started(&mut self) -> Result<&mut Side> {
        let side = match self.side.take() {
            Some(side) => side,
            None => Side::ready(Server::kube_apiserver_with(&self.programs, &self.directory, &self.flags)?).await?,
        };
        Ok(self.side.insert(side))
    }
}
