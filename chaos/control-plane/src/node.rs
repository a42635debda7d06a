//! A node's machine: a simulated runtime, whose containers are recorded, and the real agent on top of it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::settings::Settings;
use quorate_env::{Clock, Env, Pause, Random, Scope};
use quorate_node::config::Config;
use quorate_node::connection::join::ClusterNetwork;
use quorate_node::runtime::{ContainerState, PodObservation, SimulatedRuntime};

use crate::balancer::Balancer;
use crate::history::Container;
use crate::member::{EXIT_LIMIT, Member};
use crate::plan::pick;
use crate::tap::{Tap, Transport};
use crate::world::Context;

/// The runtime is also read before each request of the agent, so nothing that the API learns is missed.
const SAMPLE_PERIOD: Duration = Duration::from_millis(500);
const EXIT_KILLED: i32 = 137;

pub(crate) struct Node {
    pub(crate) host: String,
    /// The number of the member in whose zone it is.
    pub(crate) zone: usize,
    cluster: &'static str,
    config: Config,
    context: Context,
    pub(crate) env: Env,
    runtime: SimulatedRuntime,
    balancer: Arc<Balancer>,
    agent: Mutex<Option<(Scope, Pause)>>,
    paused: AtomicBool,
    /// Held by the fault that stops or pauses the agent.
    pub(crate) turn: tokio::sync::Mutex<()>,
}

impl Node {
    pub(crate) fn new(
        cluster: &'static str,
        number: u8,
        members: &[Arc<Member>],
        context: &Context,
        random: Random,
    ) -> anyhow::Result<Arc<Self>> {
        let (host, zone) = (format!("{cluster}-node-{number}"), usize::from(number) % members.len());
        let (settings, pod_cidr) = (Settings::default(), format!("10.244.{number}.0/24").parse()?);
        // A simulated machine has no files, and none can be created below this.
        let mut config = Config::new(host.clone(), "/dev/null".into());
        config.addresses = vec![Ipv4Addr::new(192, 0, 2, number + 1).into()];
        config.registration.zone = Some(format!("zone-{zone}"));
        config.network.cluster = ClusterNetwork {
            pod_cidr: Some(pod_cidr),
            service_cidr: settings.service_cidr,
            dns: settings.cluster_dns,
            domain: settings.cluster_domain,
        };

        let env = Env { clock: Clock::simulated(context.clock.wall()), random };
        let node = Arc::new(Self {
            balancer: Balancer::start(&host, members, zone, context),
            runtime: SimulatedRuntime::new(env.clone(), pod_cidr),
            context: context.clone(),
            agent: Mutex::default(),
            paused: AtomicBool::new(false),
            turn: tokio::sync::Mutex::default(),
            host,
            zone,
            cluster,
            config,
            env,
        });
        let sampled = Arc::clone(&node);
        context.scope.spawn_until_cancelled("containers", async move {
            loop {
                sampled.context.clock.sleep(SAMPLE_PERIOD).await;
                sampled.sample();
                sampled.sample_outage();
            }
        });
        Ok(node)
    }

    pub(crate) async fn start_agent(self: &Arc<Self>) {
        let (scope, pause) = (Scope::root(&self.host), Pause::default());
        let (node, send) = (Arc::clone(self), self.balancer.transport(Identity::node(&self.host)));
        let transport: Transport = Arc::new(move |request| {
            node.sample();
            send(request)
        });
        let (context, client) = (self.context.clone(), self.host.clone());
        let client = Tap { context, cluster: self.cluster, client, exited: scope.token(), lag: None }.client(transport);
        let mut config = self.config.clone();
        config.runtime.simulated_machine = Some(self.runtime.clone());
        let agent = quorate_node::run_agent(config, self.env.clone(), scope.clone(), client);
        let (recorder, host) = (self.context.recorder.clone(), self.host.clone());
        let agent = async move {
            if let Err(error) = agent.await {
                recorder.failure(format!("the agent of {host} has exited: {error}"));
            }
        };
        pause.clone().cover(async { scope.spawn("agent", agent) }).await;
        *self.agent.lock() = Some((scope, pause));
    }

    /// Its containers keep running.
    pub(crate) async fn kill_agent(&self) {
        let Some((scope, _)) = self.agent.lock().take() else { return };
        for task in scope.close(EXIT_LIMIT).await {
            self.context.recorder.failure(format!("{task} does not exit"));
        }
    }

    pub(crate) async fn pause_agent(&self, lasts: Duration) {
        let Some((_, pause)) = self.agent.lock().clone() else { return };
        self.paused.store(true, Ordering::Relaxed);
        pause.stop();
        self.context.clock.sleep(lasts).await;
        pause.go_on();
        self.paused.store(false, Ordering::Relaxed);
    }

    /// The runtime keeps the records of what ran, as containerd does over a reboot.
    pub(crate) async fn cut_power(&self) {
        self.kill_agent().await;
        for id in self.running() {
            self.runtime.exit(&id, EXIT_KILLED);
        }
        for sandbox in self.observe().into_values().flat_map(|pod| pod.sandboxes) {
            drop(self.runtime.stop_sandbox(&sandbox.id).await);
        }
        self.sample();
    }

    /// Returns the pod of the container, if one was running.
    pub(crate) fn crash_container(&self, random: &Random) -> Option<String> {
        let running = Some(self.running()).filter(|running| !running.is_empty())?;
        let id = pick(random, &running);
        self.runtime.exit(id, EXIT_KILLED);
        Some(self.context.recorder.history().containers.get(id)?.pod.clone())
    }

    /// The ids of the containers that run.
    pub(crate) fn running(&self) -> Vec<String> {
        self.sample();
        let containers = self.observe().into_values().flat_map(|pod| pod.containers);
        containers
            .filter(|container| container.state == ContainerState::Running)
            .map(|container| container.id)
            .collect()
    }

    fn sample_outage(&self) {
        if self.agent.lock().is_none() || self.paused.load(Ordering::Relaxed) || !self.balancer.reaches_majority() {
            let now = self.context.recorder.now();
            self.context.recorder.history().outages.entry(self.host.clone()).or_default().push(now);
        }
    }

    fn observe(&self) -> BTreeMap<String, PodObservation> {
        self.runtime.observe(None).now_or_never().and_then(Result::ok).unwrap_or_default()
    }

    /// By the recorder's clock rather than the runtime's own times, which jump with the machine's clock.
    pub(crate) fn sample(&self) {
        let (now, mut history) = (self.context.recorder.now(), self.context.recorder.history());
        for container in history.containers.values_mut().filter(|container| container.node == self.host) {
            container.is_running = false;
        }
        for (uid, pod) in self.observe() {
            let Some(sandbox) = pod.sandboxes.first() else { continue };
            for container in pod.containers.into_iter().filter(|container| container.started_at.is_some()) {
                let recorded = history.containers.entry(container.id).or_insert_with(|| Container {
                    cluster: self.cluster,
                    node: self.host.clone(),
                    pod: format!("{}/{}", sandbox.namespace, sandbox.name),
                    uid: uid.clone(),
                    from: now,
                    until: now,
                    ..Container::default()
                });
                recorded.is_running = container.state == ContainerState::Running;
                recorded.has_succeeded = !recorded.is_running && container.exit_code == 0;
                if recorded.is_running {
                    recorded.until = now;
                }
            }
        }
    }
}
