//! A member's machine: its disk, and the process of store and API server that runs on it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_apiserver::{bootstrap, founding};
use quorate_apiserver_server::config::ServerConfig;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_env::{Clock, Env, Pause, Random, Scope};
use quorate_federation::hub::Connect;
use quorate_federation::propagate::inputs::deletion;
use quorate_raft_store::backup::{self, BUMP_REVISION, Bump, Restore, Restored};
use quorate_raft_store::{Config, Disk, Network, Sealing, SimulatedDisk, Store, Timers};

use crate::history::HUB;
use crate::leader::Parts;
use crate::network::address;
use crate::tap::Lag;
use crate::world::Context;

/// Slower than the default, because idle heartbeats would be most of a run's work.
const HEARTBEAT: Duration = Duration::from_millis(150);
const ELECTION: Duration = Duration::from_millis(900);
pub(crate) const USUAL_SYNC: Duration = Duration::from_millis(2);
/// For the tasks of a killed process to unwind.
pub(crate) const EXIT_LIMIT: Duration = Duration::from_secs(10);
const HUB_ROLE_RETRY: Duration = Duration::from_millis(100);

pub(crate) struct Member {
    pub(crate) host: String,
    cluster: &'static str,
    peers: BTreeMap<String, String>,
    context: Context,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) disk: Mutex<SimulatedDisk>,
    process: Mutex<Option<Process>>,
    paused: AtomicBool,
    /// Held by the fault that stops or pauses the process.
    pub(crate) turn: tokio::sync::Mutex<()>,
    lag: Arc<Lag>,
    /// On a hub: how its leader reaches the member clusters.
    connect: Option<Connect>,
}

#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) store: Store,
    pub(crate) server: Server,
    pub(crate) pause: Pause,
    scope: Scope,
}

impl Process {
    /// The task inherits nothing from its caller, which runs on another host and may be paused there.
    pub(crate) fn spawn_request(&self, request: impl Future<Output = ()> + Send + 'static) {
        Pause::default().cover(async { self.scope.spawn_until_cancelled("request", request) }).now_or_never();
    }
}

impl Member {
    pub(crate) fn new(
        (cluster, hosts): (&'static str, &[String]),
        host: &str,
        context: &Context,
        random: Random,
        lag: Arc<Lag>,
        connect: Option<Connect>,
    ) -> Self {
        let disk = SimulatedDisk::default();
        disk.set_slow(USUAL_SYNC, random.clone());
        Self {
            host: host.to_owned(),
            cluster,
            peers: hosts.iter().map(|host| (host.clone(), address(host))).collect(),
            context: context.clone(),
            clock: Clock::simulated(context.clock.wall()),
            random,
            disk: Mutex::new(disk),
            process: Mutex::default(),
            paused: AtomicBool::new(false),
            turn: tokio::sync::Mutex::default(),
            lag,
            connect,
        }
    }

    pub(crate) fn process(&self) -> Option<Process> {
        self.process.lock().clone()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.process.lock().as_ref().is_some_and(|process| process.server.ready())
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    /// Its term, if it reports itself as the leader.
    pub(crate) fn leads(&self) -> Option<u64> {
        let leadership = *self.process()?.store.leadership().borrow();
        leadership.is_self.then_some(leadership.term)
    }

    /// What it is to its cluster, if it runs.
    pub(crate) fn role(&self) -> Option<String> {
        let role = if self.leads().is_some() { "leader" } else { "follower" };
        Some(format!("{role} {} at revision {}", self.host, self.process()?.store.head()))
    }

    pub(crate) async fn start(&self) -> anyhow::Result<()> {
        self.context.network.peers.plug(&address(&self.host));
        let (pause, scope) = (Pause::default(), Scope::root(&self.host));
        let (store, server) = pause.clone().cover(Box::pin(self.open(&scope))).await?;
        let (recorder, cluster, followed, exited) =
            (self.context.recorder.clone(), self.cluster, store.clone(), scope.token());
        // A process that unwinds after its power cut may still apply what its disk has not kept.
        scope.spawn("log", async move {
            tokio::select! {
                biased;
                () = exited.cancelled() => {}
                () = recorder.follow(cluster, &followed) => {}
            }
        });
        *self.process.lock() = Some(Process { store, server, pause, scope });
        Ok(())
    }

    async fn open(&self, scope: &Scope) -> anyhow::Result<(Store, Server)> {
        // A new process knows only its machine's time.
        self.clock.set_agreed(None);
        let env = Env { clock: self.clock.clone(), random: Random::seeded(self.random.u64()) };
        let config = Config {
            initial_members: self.peers.clone(),
            network: Network::Simulated(self.context.network.peers.clone()),
            disk: Disk::Simulated(self.disk.lock().clone()),
            timers: Timers::paced(HEARTBEAT, ELECTION),
            ..Config::in_memory(&self.host)
        };
        let store = Store::open(config, env.clone(), scope.child("store")).await?;
        let config = ServerConfig {
            on_delete: (self.cluster == HUB).then_some(deletion::note_options),
            ..ServerConfig::default()
        };
        let server = Server::start(config, Services::default().routes(), store.clone(), env, scope.child("api"))?;
        if self.cluster == HUB {
            server.set_start_check(HUB, Some("not finished".to_owned()));
            scope.spawn_until_cancelled("hub-role", bootstrap_hub(server.clone(), scope.clone()));
        } else {
            bootstrap::start(&server, scope);
        }
        let parts = Parts::new(self.cluster, &self.host, &server, &self.context, &self.lag, self.connect.clone())?;
        scope.spawn_until_cancelled("leader", parts.follow_leadership(store.clone(), scope.clone()));
        Ok((store, server))
    }

    /// Ends the process; what its disk has not synced is lost. Unless the machine loses power, it resets its connections.
    pub(crate) async fn kill(&self, loses_power: bool) {
        self.report_failure();
        let Some(Process { store, scope, .. }) = self.process.lock().take() else { return };
        let (peers, address) = (&self.context.network.peers, address(&self.host));
        if loses_power {
            peers.unplug(&address);
        } else {
            peers.kill(&address);
        }
        let kept = self.disk.lock().after_power_cut();
        *self.disk.lock() = kept;
        scope.cancel();
        store.halt().await;
        self.await_exit(scope).await;
    }

    /// Hands over the leadership, and syncs what it has written.
    pub(crate) async fn stop(&self) {
        self.report_failure();
        let Some(Process { store, scope, .. }) = self.process() else { return };
        // Without a quorum it exits all the same.
        let _timed_out = self.context.clock.timeout(EXIT_LIMIT, store.transfer_leadership()).await;
        self.process.lock().take();
        scope.cancel();
        store.close().await;
        self.context.network.peers.kill(&address(&self.host));
        self.await_exit(scope).await;
    }

    /// Replaces the disk of a stopped member, as `quorate snapshot restore` does.
    pub(crate) fn restore(&self, snapshot: &Path) -> anyhow::Result<Restored> {
        let disk = SimulatedDisk::default();
        let restore = Restore {
            replaces_at: Some(self.context.clock.wall()),
            snapshot: snapshot.to_owned(),
            data_dir: PathBuf::new(),
            disk: Disk::Simulated(disk.clone()),
            name: self.host.clone(),
            members: self.peers.clone(),
            bump_revision: Bump::By(BUMP_REVISION),
            replay: None,
        };
        let restored = backup::restore(&restore, &|_, _| Err("no keys".to_owned()), &Sealing::default(), &self.random)?;
        disk.set_slow(USUAL_SYNC, self.random.clone());
        *self.disk.lock() = disk;
        Ok(restored)
    }

    async fn await_exit(&self, scope: Scope) {
        for task in scope.close(EXIT_LIMIT).await {
            self.context.recorder.failure(format!("{task} does not exit"));
        }
    }

    pub(crate) async fn pause(&self, lasts: Duration) {
        let Some(process) = self.process() else { return };
        self.paused.store(true, Ordering::Relaxed);
        process.pause.stop();
        self.context.clock.sleep(lasts).await;
        process.pause.go_on();
        self.paused.store(false, Ordering::Relaxed);
    }

    /// Records a task that has failed, for which a real member would exit or restart its controllers.
    pub(crate) fn report_failure(&self) {
        if let Some(failure) = self.process().and_then(|process| process.scope.failed().now_or_never()) {
            self.context.recorder.failure(failure);
        }
    }
}

/// A cluster that is bootstrapped before it has recorded its role is an ordinary one.
async fn bootstrap_hub(server: Server, scope: Scope) {
    while !matches!(founding::is_hub(server.storage()).await, Ok(Some(_))) {
        if let Err(status) = founding::record_hub(server.storage()).await {
            tracing::debug!(%status, "retrying to record the hub role");
        }
        server.env().clock.sleep(HUB_ROLE_RETRY).await;
    }
    bootstrap::start(&server, &scope);
    server.set_start_check(HUB, None);
}
