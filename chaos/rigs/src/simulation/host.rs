//! The machines that members run on: they lose power, start again, stand still.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorate_env::{Clock, Env, Pause, Random, Scope};
use quorate_raft_store::etcd::{Etcd, Options};
use quorate_raft_store::{Config, Disk, Network, SimulatedDisk, SimulatedNetwork, Store, Timers};
use tokio::sync::{Mutex, Notify};
use tokio_util::sync::CancellationToken;

use super::door::{Door, Process};
use super::plan::Plan;
use crate::client::{Member, Transport};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// A process that was told to end has ended by then.
const END_LIMIT: Duration = Duration::from_secs(3);

/// All machines, and the network between them.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) hosts: Vec<Host>,
    pub(super) network: SimulatedNetwork,
}

/// One machine.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) address: String,
    config: Config,
    door: Door,
    clock: Clock,
    random: Random,
    network: SimulatedNetwork,
    /// What happens to it does so also to a process that waits for it.
    disk: parking_lot::Mutex<SimulatedDisk>,
    /// Ends a process that has not started yet: it may wait for members that are to end with it.
    ends: Notify,
    /// One thing at a time happens to it.
    pub(super) machine: Mutex<Machine>,
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) running: Option<Running>,
}

/// A process of the store.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) store: Store,
    pub(super) clock: Clock,
    pub(super) pause: Pause,
    scope: Scope,
    streams: Scope,
}

impl Running {
    /// What it is to the group, in words.
    pub(super) fn role(&self) -> String {
        let now = *self.store.leadership().borrow();
        let role = if now.is_self { "led" } else { "followed in" };
        format!("{role} term {}, at revision {}", now.term, self.store.head())
    }

    pub(super) fn leads(&self) -> Option<u64> {
        let now = *self.store.leadership().borrow();
        now.is_self.then_some(now.term)
    }
}

impl Group {
    pub(super) fn new(plan: &Plan, clock: &Clock, random: &impl Fn(&str) -> Random) -> Self {
        let network = SimulatedNetwork::seeded(random("network"), plan.network_delay);
        let address = |name: &str| format!("{name}:2380");
        let initial_members: BTreeMap<String, String> =
            NAMES.iter().map(|name| ((*name).to_owned(), address(name))).collect();
        for (one, other) in [("a", "b"), ("a", "c"), ("b", "c")] {
            network.set_round_trip(&address(one), &address(other), plan.round_trip());
        }
        let host = |name: &&str| {
            let random = random(&format!("host {name}"));
            let disk = SimulatedDisk::default();
            disk.set_slow(plan.disk_delay, random.clone());
            Host {
                name: (*name).to_owned(),
                address: address(name),
                config: Config {
                    initial_members: initial_members.clone(),
                    network: Network::Simulated(network.clone()),
                    checkpoint_log_bytes: plan.checkpoint_log_bytes,
                    timers: Timers { compact_every: Duration::ZERO, ..Timers::default() },
                    ..Config::in_memory(name)
                },
                door: Door::new(clock.clone(), random.clone()),
                clock: clock.clone(),
                random,
                network: network.clone(),
                disk: parking_lot::Mutex::new(disk),
                ends: Notify::new(),
                machine: Mutex::new(Machine { running: None }),
            }
        };
        Self { hosts: NAMES.iter().map(host).collect(), network }
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.name.clone()).collect()
    }

    /// As clients reach them.
    pub(super) fn members(&self) -> Vec<Member> {
        let member = |host: &Host| Member { name: host.name.clone(), transport: Transport::new(host.door.clone()) };
        self.hosts.iter().map(member).collect()
    }

    pub(super) async fn start_all(&self) -> Result<(), String> {
        try_join_all(self.hosts.iter().map(Host::start)).await.map(drop)
    }

    /// End everything in order; returns what does not end.
    pub(super) async fn stop_all(&self) -> Vec<String> {
        join_all(self.hosts.iter().map(|host| host.stop(true))).await.into_iter().flatten().collect()
    }

    /// The member that leads by its own word, in the newest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let term = |host: &Host| host.machine.try_lock().ok()?.running.as_ref()?.leads();
        let leaders = self.hosts.iter().enumerate().filter_map(|(number, host)| Some((term(host)?, number)));
        leaders.max().map(|(_, number)| number)
    }

    /// How far late heartbeats and distance have raised the longest election timeout above its default.
    pub(super) fn extra_election_timeout(&self) -> Duration {
        let timings = |host: &Host| Some(host.machine.try_lock().ok()?.running.as_ref()?.store.timings());
        let longest = self.hosts.iter().filter_map(timings).flatten().map(|(_, timing)| timing.election_timeout).max();

        let default = Timers::default();
        longest.unwrap_or_default().saturating_sub(default.election_min + default.election_max)
    }
}

impl Host {
    /// Start the process, unless it runs.
    pub(super) async fn start(&self) -> Result<(), String> {
        let mut machine = self.machine.lock().await;
        if machine.running.is_some() {
            return Ok(());
        }
        self.network.plug(&self.address);
        let clock = Clock::simulated(self.clock.wall());
        let env = Env { clock: clock.clone(), random: Random::seeded(self.random.u64()) };
        let config = Config { disk: Disk::Simulated(self.disk.lock().clone()), ..self.config.clone() };
        let (pause, scope, streams) = (Pause::default(), Scope::root(&self.name), Scope::root("streams"));
        let opened = tokio::select! {
            opened = pause.clone().cover(Store::open(config, env.clone(), scope.clone())) => opened,
            () = self.ends.notified() => {
                self.cut_power();
                let left = scope.close(END_LIMIT).await;
                return if left.is_empty() { Ok(()) } else { Err(format!("{} did not end", left.join(", "))) };
            }
        };
        let store = opened.map_err(|error| format!("{} does not start: {error}", self.name))?;
        let etcd = Etcd::new(store.clone(), Options::default(), env.random, streams.clone());
        let died = CancellationToken::new();
        self.door.open(Process { routes: etcd.routes(), pause: pause.clone(), died });
        machine.running = Some(Running { store, clock, pause, scope, streams });
        Ok(())
    }

    /// Starts the process, and returns why it does not start or is dismissed.
    pub(super) async fn refusal(&self) -> String {
        if let Err(error) = self.start().await {
            return error;
        }
        let store = self.machine.lock().await.running.as_ref().map(|running| running.store.clone());
        match store {
            Some(store) => store.dismissed().await.to_string(),
            None => "nothing".to_owned(),
        }
    }

    /// What is synced now.
    pub(super) fn copy_disk(&self) -> SimulatedDisk {
        self.disk.lock().after_power_cut()
    }

    /// For a stopped process. Returns the disk that it had.
    pub(super) fn swap_disk(&self, disk: SimulatedDisk) -> SimulatedDisk {
        std::mem::replace(&mut self.disk.lock(), disk)
    }

    pub(super) fn set_slow(&self, most: Duration) {
        self.disk.lock().set_slow(most, self.random.clone());
    }

    pub(super) fn set_stalled(&self, stalled: bool) {
        self.disk.lock().set_stalled(stalled);
    }

    pub(super) fn set_full(&self, full: bool) {
        self.disk.lock().set_full(full);
    }

    /// From here on nobody hears of its process, and nothing that it still does is kept.
    fn cut_power(&self) {
        self.network.unplug(&self.address);
        let mut disk = self.disk.lock();
        *disk = disk.after_power_cut();
    }

    /// End the process in order, or as a power cut does: what was not synced is gone. Returns what does not end.
    pub(super) async fn stop(&self, orderly: bool) -> Vec<String> {
        self.ends.notify_waiters();
        let mut machine = self.machine.lock().await;
        let Some(Running { store, pause, scope, streams, .. }) = machine.running.take() else { return Vec::new() };
        if !orderly {
            self.cut_power();
        }
        self.door.close();
        pause.go_on();
        let mut left = streams.close(END_LIMIT).await;
        if orderly {
            store.close().await;
        } else {
            store.halt().await;
        }
        left.extend(scope.close(END_LIMIT).await);
        left.into_iter().map(|task| format!("{task} did not end")).collect()
    }
}
