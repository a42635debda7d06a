//! Starts the parts of the agent, in order, and ends them in the opposite one.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use quorate_env::{Backoff, Env, Scope, blocking};
use quorate_reflector::client::typed::keeping_retry_after;
use tokio::sync::{Semaphore, watch};

use crate::agent_config::AgentConfig;
use crate::cgroup::{CgroupError, Cgroups};
use crate::claim::Claim;
#[expect(deprecated, reason = "released path")]
pub use crate::compat::agent::{run, run_with};
use crate::config::{Config, RuntimeChoice};
use crate::containerd::{self, Containerd, ContainerdError, import_archives};
use crate::events::Recorder;
use crate::eviction::{self, EvictionOptions};
use crate::fencing::{self, Enforcement};
use crate::footprint::Footprint;
use crate::images::{Images, Verifier};
use crate::logs;
use crate::machine::{Capacity, LookError};
use crate::network::{self, Network};
use crate::objects::Objects;
use crate::pod::fields::Allocatable;
use crate::pod::manager;
use crate::pod::run::{HostParts, MEASURES_MAX, PodRunner};
use crate::pod::shared::Shared;
use crate::registration::Registration;
use crate::runtime::{CriRuntime, PodObservation, Runtime, RuntimeError, RuntimeHealth, SimulatedRuntime};
use crate::server::{self, ServeError};
use crate::volumes::Volumes;
use crate::volumes::persistent::Persistent;

const LOCK_FILE: &str = "LOCK";
/// Given to the tasks of each part to end.
const PART_LIMIT: Duration = Duration::from_secs(5);
/// Given to what is left of all pods of a private runtime together to be gone.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// The longest that an agent takes to end beside [`Config::shutdown_grace`]: its four parts, the removal of its network,
/// what is left of its pods, its containerd, and the words to the API in between.
const STOP_LIMIT: Duration =
    PART_LIMIT.saturating_mul(8).saturating_add(DRAIN_LIMIT).saturating_add(containerd::END_LIMIT);
/// Pods that the machine needs have this part of the grace to themselves, after all others.
const CRITICAL_PART: u32 = 3;
/// What reporting a pod's end may take after the end itself.
const FAREWELL_SLACK: Duration = Duration::from_secs(2);
/// Between two looks at what others have to do first: give the node a range for its pods, start their runtime.
const POLL_INITIAL: Duration = Duration::from_millis(200);
const POLL_MAX: Duration = Duration::from_secs(5);

/// The longest that an agent with this grace for its pods takes to end.
pub const fn stop_limit(shutdown_grace: Duration) -> Duration {
    STOP_LIMIT.saturating_add(shutdown_grace)
}

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("the node's directory {path} cannot be made")]
    Directory {
        path: String,
        #[source]
        source: std::io::Error,
    },
    #[error("the node's directory {path} is in use by another agent; stop it, or choose another with --data-dir")]
    InUse { path: String },
    #[error(
        "another node runs on this machine: its rules, routes and DNS address are those of the whole machine; stop it, or give \
         one of the two a network namespace of its own"
    )]
    NetworkInUse,
    #[error("the machine's network cannot be kept from other nodes")]
    NetworkLock(#[source] std::io::Error),
    #[error(transparent)]
    Cgroups(#[from] CgroupError),
    #[error("what the machine has is not known")]
    Machine(#[from] LookError),
    #[error(transparent)]
    Containerd(#[from] ContainerdError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("the node's network")]
    Network(#[from] network::StartError),
    #[error("the node's server")]
    Serve(#[from] ServeError),
    /// A node without one of its parts would look alive.
    #[error("a part of the node has failed: {0}")]
    Part(String),
}

/// The scopes of the parts. They are not children of the caller's scope: they end one after the other, since the
/// network must still answer while pods are taken down.
struct Scopes {
    runtime: Scope,
    network: Scope,
    node: Scope,
    pods: Scope,
}

impl Scopes {
    fn new(node: &str) -> Self {
        let part = |name: &str| Scope::root(&format!("node/{node}/{name}"));
        Self { runtime: part("runtime"), network: part("network"), node: part("node"), pods: part("pods") }
    }

    fn all(&self) -> [&Scope; 4] {
        [&self.pods, &self.node, &self.network, &self.runtime]
    }

    /// What has failed, once something has.
    async fn failed(&self) -> String {
        tokio::select! {
            failure = self.pods.failed() => failure,
            failure = self.node.failed() => failure,
            failure = self.network.failed() => failure,
            failure = self.runtime.failed() => failure,
        }
    }
}

/// What there is to take down again. Each piece is noted as soon as it exists: a start may fail or be cut off anywhere,
/// and may have found pods that an agent before it had left.
#[derive(Default)]
struct Held {
    /// So that no other agent takes it.
    network: Option<UnixListener>,
    private: Option<Containerd>,
    machine: Option<Machine>,
    pods: Option<manager::Control>,
}

/// What pods have on a real machine.
struct Machine {
    config: Arc<Config>,
    env: Env,
    runtime: Runtime,
    host: HostParts,
}

/// Run the agent until `scope` is cancelled, or a part of the agent or of `scope` fails. Returns once everything it
/// started is stopped, within [`stop_limit`]; to be awaited to its end. After a failure pods go on, for the next start to
/// find them.
pub fn run_agent(
    settings: AgentConfig,
    env: Env,
    scope: Scope,
    client: kube::Client,
) -> BoxFuture<'static, Result<(), AgentError>> {
    Box::pin(async move {
        let directory = settings.node.root_dir.clone();
        let has_files = settings.simulated_machine.is_none();
        let _alone = blocking(move || has_files.then(|| take(&directory)).transpose()).await?;
        let scopes = Scopes::new(&settings.node.name);
        let mut held = Held::default();
        let claim = Claim::new(&settings, &keeping_retry_after(client), &env).await;
        let life = async {
            Box::pin(start(settings, env, &scopes, &claim, &mut held)).await?;
            std::future::pending().await
        };
        let mut has_yielded = false;
        let ended = tokio::select! {
            // Whoever ends the scope because of a failure means no other end than this.
            biased;
            failure = scopes.failed() => Err(AgentError::Part(failure)),
            failure = scope.failed() => Err(AgentError::Part(failure)),
            () = scope.cancelled() => Ok(()),
            why = claim.lost() => {
                has_yielded = true;
                Err(AgentError::Part(why))
            }
            ended = life => ended,
        };
        match &ended {
            Err(AgentError::Part(failure)) if !has_yielded => {
                tracing::error!(failure, "a part of the node has failed: the agent exits, and pods keep running");
                leave(&scopes).await;
            }
            Ok(()) | Err(_) => Box::pin(stop(&scopes, held)).await,
        }
        ended
    })
}

/// Keeps other agents from the network namespace that this one is in: an abstract socket belongs to it, and goes with the
/// process.
pub(crate) fn take_network() -> Result<UnixListener, AgentError> {
    let taken = SocketAddr::from_abstract_name("quorate/node").and_then(|name| UnixListener::bind_addr(&name));
    taken.map_err(|error| match error.kind() {
        ErrorKind::AddrInUse => AgentError::NetworkInUse,
        _ => AgentError::NetworkLock(error),
    })
}

#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    /// Closing is not enough: a child process shares the descriptor between its fork and its exec.
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::warn!(%error, "the node's directory was not unlocked");
        }
    }
}

/// Makes the directory, and keeps other agents from it until this is dropped or the process has ended: two would end
/// each other's pods.
pub(crate) fn take(directory: &Path) -> Result<DirectoryLock, AgentError> {
    let path = || directory.display().to_string();
    let taken = std::fs::create_dir_all(directory).and_then(|()| {
        let file = File::options().create(true).truncate(false).write(true).open(directory.join(LOCK_FILE))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    });
    match taken {
        Ok(Some(file)) => Ok(DirectoryLock(file)),
        Ok(None) => Err(AgentError::InUse { path: path() }),
        Err(source) => Err(AgentError::Directory { path: path(), source }),
    }
}

/// As if the process had been killed, but in order: runtime, network and pods stay as they are.
async fn leave(scopes: &Scopes) {
    for scope in scopes.all() {
        close(scope).await;
    }
}

async fn start(
    mut settings: AgentConfig,
    env: Env,
    scopes: &Scopes,
    claim: &Arc<Claim>,
    held: &mut Held,
) -> Result<(), AgentError> {
    let (client, (network_ready_in, network_ready)) = (claim.gate(), watch::channel(false));
    let listener = server::listen(&settings.node.server, &scopes.node).await?;
    settings.node.server.listen = listener.as_ref().map(|listener| listener.address);
    fencing::advertise(&mut settings, &env).await;
    let config = Arc::new(settings.node.clone());
    let events = Recorder::start(&config.name, client.clone(), &env, &scopes.node);
    let objects = Objects::start(client.clone(), &scopes.node);
    let capacity = Capacity::of(&config).await?;
    let rest = capacity.allocatable(&config.eviction_hard);
    let node = Allocatable { cpu_milli: rest.cpu_milli, memory_bytes: rest.memory_bytes };
    let persistent = Persistent::start(&config, &objects, &events, &env, &scopes.node).await;
    let host = match config.runtime {
        RuntimeChoice::Simulated => None,
        RuntimeChoice::External { .. } | RuntimeChoice::Private => Some(HostParts {
            volumes: Volumes::new(config.pods_dir(), objects.clone(), env.clone(), node.clone())
                .with_persistent(persistent),
            cgroups: Cgroups::find(&config.cgroup_root, env.clock.clone()).await?,
            measures: Arc::new(Semaphore::new(MEASURES_MAX)),
        }),
    };
    let cgroups = host.as_ref().map(|host| &host.cgroups);
    let fencing = Enforcement::start(&settings, cgroups, &client, &events, &env, &scopes.node).await;
    held.network = host.is_some().then(take_network).transpose()?;
    let runtime = connect_runtime(&settings, &env, scopes, &client, held).await?;
    held.machine =
        host.clone().map(|host| Machine { config: config.clone(), env: env.clone(), runtime: runtime.clone(), host });
    launch_runtime(&config, &runtime, scopes, held).await?;
    settings.on_runtime_started.inspect(|notify| notify());
    let health = Arc::new(RuntimeHealth::new(&config));
    let seen = (runtime.clone(), health.clone(), capacity);
    let shared = Arc::new(Shared::new(settings.drain_delay));
    let registration =
        Registration::new(config.clone(), env.clone(), client.clone(), seen, events.clone(), network_ready)
            .with_pressure(shared.pressure.subscribe())
            .with_claim(claim.clone());
    claim.acquire(&scopes.node).await;
    let registered = registration.register().await;
    registration.start(registered.status, &scopes.node);
    if let (Some(host), Runtime::Cri(cri)) = (&host, &runtime) {
        let network = network_config(&config, &runtime, &health, &env).await?;
        if cri.uses_systemd_cgroups().await? {
            host.cgroups.use_systemd();
        }
        Footprint::of(&config, &network).save(&config.root_dir).await;
        let handle = Network::launch(network, settings.network(), &env, &scopes.network, client.clone()).await?;
        if let Err(error) = handle.loaded().await {
            tracing::debug!(%error, "the network has stopped while it was loading");
        }
        logs::rotate::start(runtime.clone(), config.pod_logs_dir(), env.clone(), &scopes.node);
    }
    objects.wait_for_services().await;
    let (policy, clock) = (settings.image_verification, env.clock.clone());
    let verifier = Verifier::start(policy, runtime.clone(), &config.root_dir, clock, &scopes.pods);
    let images = Images::new(runtime.clone(), objects.clone(), events.clone(), env.clone())
        .with_credential_files(credential_files(&config))
        .with_verifier(verifier.await);
    let runner = PodRunner { config, env, client, runtime, images, objects, events, host, node, fencing };
    held.pods = Some(Box::pin(start_pods(runner, shared, settings.eviction, listener, scopes)).await);
    network_ready_in.send_replace(true);
    // The channel's end lives as long as the node reports.
    scopes.node.spawn_until_cancelled("network-ready", async move { network_ready_in.closed().await });
    Ok(())
}

/// The node's own, and the kubelet's place. A simulated runtime asks no registry.
fn credential_files(config: &Config) -> Vec<PathBuf> {
    if config.runtime == RuntimeChoice::Simulated {
        return Vec::new();
    }
    vec![config.root_dir.join("config.json"), "/var/lib/kubelet/config.json".into()]
}

/// Starts eviction, the pods' workers and the node's server.
async fn start_pods(
    runner: PodRunner,
    shared: Arc<Shared>,
    eviction: EvictionOptions,
    listener: Option<server::Listener>,
    scopes: &Scopes,
) -> manager::Control {
    let mut patience = Patience::new("the runtime does not list its images", &runner.env);
    while let Err(error) = eviction::start(runner.clone(), shared.clone(), eviction.clone(), &scopes.pods).await {
        patience.wait(error.to_string()).await;
    }
    let (pods, control) = manager::spawn(runner.clone(), shared, None, &scopes.pods);
    let PodRunner { config, env, client, runtime, host, .. } = runner;
    tracing::info!(node = %config.name, "node agent started");
    if let Some(listener) = listener {
        let node = server::Node { config, env, scope: scopes.node.clone(), client, runtime, pods };
        server::serve(node, host, listener);
    }
    control
}

/// A handle to the runtime. A private one need not run yet.
async fn connect_runtime(
    settings: &AgentConfig,
    env: &Env,
    scopes: &Scopes,
    client: &kube::Client,
    held: &mut Held,
) -> Result<Runtime, AgentError> {
    let config = &settings.node;
    let address = match &config.runtime {
        RuntimeChoice::Simulated => {
            if let Some(runtime) = &settings.simulated_machine {
                return Ok(Runtime::Simulated(runtime.clone()));
            }
            let cidr = match config.network.pod_cidr {
                Some(cidr) => cidr,
                None => pod_cidr(config, env, client).await,
            };
            return Ok(Runtime::Simulated(SimulatedRuntime::new(env.clone(), cidr)));
        }
        RuntimeChoice::External { address } => address.clone(),
        RuntimeChoice::Private => {
            held.private = Some(Containerd::configure(config, &settings.runtime_handlers, &env.clock).await?);
            containerd::socket(config)
        }
    };
    Ok(Runtime::Cri(Box::new(CriRuntime::connect(&address, env.clock.clone(), &scopes.runtime)?)))
}

async fn launch_runtime(config: &Config, runtime: &Runtime, scopes: &Scopes, held: &Held) -> Result<(), AgentError> {
    if let (Some(containerd), Runtime::Cri(runtime)) = (&held.private, runtime) {
        containerd.launch(&scopes.runtime).await?;
        containerd.load_images(config, runtime).await?;
        containerd.keep_pause_image((**runtime).clone(), &scopes.pods);
    }
    Ok(())
}

/// The network of the node. Somebody else's runtime looks for CNI plugins in places of its own, and is given the images
/// here, now that it answers.
async fn network_config(
    config: &Config,
    runtime: &Runtime,
    health: &RuntimeHealth,
    env: &Env,
) -> Result<network::Config, AgentError> {
    let mut network = network::Config::of(config);
    if let (RuntimeChoice::External { address }, Runtime::Cri(runtime)) = (&config.runtime, runtime) {
        let mut patience = Patience::new("the runtime does not answer", env);
        let places = loop {
            match runtime.cni_places().await {
                Ok(places) => break places,
                Err(error) => {
                    health.found(Some(error.to_string()));
                    patience.wait(error.to_string()).await;
                }
            }
        };
        if let Some(places) = places {
            (network.cni.bin_dir, network.cni.conf_dir) = (places.bin_dir, places.conf_dir);
        }
        import_archives(address, None, &config.image_archives).await?;
    }
    Ok(network)
}

/// The range the cluster gives this node, once it has.
async fn pod_cidr(config: &Config, env: &Env, client: &kube::Client) -> IpNet {
    let api: Api<Node> = Api::all(client.clone());
    let mut patience = Patience::new("the node has no addresses for its pods", env);
    loop {
        let why = match api.get(&config.name).await {
            Ok(node) => match node.spec.and_then(|spec| spec.pod_cidr) {
                Some(text) => match text.parse() {
                    Ok(cidr) => return cidr,
                    Err(error) => format!("spec.podCIDR {text:?} of its object: {error}"),
                },
                None => "its object has no spec.podCIDR".to_owned(),
            },
            Err(error) => error.to_string(),
        };
        patience.wait(why).await;
    }
}

/// Waiting for what may take as long as it likes, ever longer between two looks; why is told whenever it changes.
struct Patience<'a> {
    what: &'static str,
    told: String,
    backoff: Backoff,
    env: &'a Env,
}

impl<'a> Patience<'a> {
    fn new(what: &'static str, env: &'a Env) -> Self {
        let backoff = Backoff::new(POLL_INITIAL, POLL_MAX, env.random.clone());
        Self { what, told: String::new(), backoff, env }
    }

    async fn wait(&mut self, why: String) {
        if why != self.told {
            tracing::warn!(why, "{}; waiting", self.what);
        }
        self.told = why;
        self.env.clock.sleep(self.backoff.next_delay()).await;
    }
}

/// Pods of a private runtime end with it, and those that are kept up run again with the next one. Those of somebody else's
/// runtime go on without the agent, and keep what they need of the node: cgroups, addresses, routes and rules.
async fn stop(scopes: &Scopes, held: Held) {
    let is_private = held.private.is_some();
    if let (true, Some(machine), Some(pods)) = (is_private, &held.machine, &held.pods) {
        farewell(machine, pods).await;
    }
    close(&scopes.pods).await;
    close(&scopes.node).await;
    if let Some(machine) = held.machine.as_ref().filter(|_| is_private)
        && machine.env.clock.timeout(DRAIN_LIMIT, Box::pin(stop_pods(machine))).await.is_err()
    {
        tracing::warn!("not all pods could be stopped in time");
    }
    let unneeded = match &held.machine {
        Some(machine) if is_private || Box::pin(has_no_pods(machine)).await => Some(machine),
        Some(_) | None => None,
    };
    if let Some(machine) = unneeded {
        crate::dns::standby::dismiss(&machine.config.network_dir()).await;
    }
    close(&scopes.network).await;
    if let Some(machine) = unneeded {
        Footprint::remove_cni_files(&machine.config.root_dir).await;
        remove_network(machine).await;
    }
    close(&scopes.runtime).await;
    if let Some(containerd) = held.private {
        containerd.stop().await;
    }
    if let Some(machine) = unneeded {
        machine.host.cgroups.remove_all().await;
    }
    for scope in scopes.all() {
        scope.cancel();
    }
}

/// As at a machine's shutdown: hooks and grace for all pods, bounded, those that the machine needs last.
async fn farewell(machine: &Machine, pods: &manager::Control) {
    let whole = machine.config.shutdown_grace;
    let critical = whole / CRITICAL_PART;
    for (is_critical, grace) in [(false, whole.saturating_sub(critical)), (true, critical)] {
        if whole.is_zero() {
            return;
        }
        tracing::info!(critical = is_critical, "pods have {grace:.1?} to exit");
        let limit = grace.saturating_add(FAREWELL_SLACK);
        if machine.env.clock.timeout(limit, pods.leave(is_critical, grace)).await.is_err() {
            tracing::warn!(critical = is_critical, "not all pods terminated in time");
        }
    }
}

async fn has_no_pods(machine: &Machine) -> bool {
    let look = machine.env.clock.timeout(PART_LIMIT, Box::pin(machine.runtime.observe())).await;
    let ours = |pod: &PodObservation| manager::is_ours(pod, &machine.config.name, true);
    look.is_ok_and(|looked| looked.is_ok_and(|pods| !pods.values().any(ours)))
}

async fn remove_network(machine: &Machine) {
    let scope = Scope::root("network-removal");
    let config = network::Config::of(&machine.config);
    let removal = Network::remove(&config, &machine.env, &scope);
    match machine.env.clock.timeout(PART_LIMIT, removal).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "the node's rules and routes are not removed"),
        Err(elapsed) => tracing::warn!(error = %elapsed, "the node's rules and routes are not removed"),
    }
    close(&scope).await;
}

async fn close(scope: &Scope) {
    for name in scope.close(PART_LIMIT).await {
        tracing::warn!(%name, "task did not stop in time");
    }
}

/// Their records stay in the runtime, as after a machine's shutdown: the next agent tells by them what became of each
/// container, and whoever asks for the logs of the previous one finds them.
async fn stop_pods(machine: &Machine) {
    let observed = match machine.runtime.observe().await {
        Ok(observed) => observed,
        Err(error) => {
            tracing::warn!(%error, "cannot list the remaining pods from the runtime");
            return;
        }
    };
    join_all(observed.iter().map(|(uid, pod)| stop_pod(machine, uid, pod))).await;
}

async fn stop_pod(machine: &Machine, uid: &str, pod: &PodObservation) {
    let live = pod.containers.iter().filter(|container| crate::pod::step::is_live_container(container));
    for outcome in join_all(live.map(|container| machine.runtime.stop_container(&container.id, Duration::ZERO))).await {
        if let Err(error) = outcome {
            tracing::warn!(%error, "container not stopped");
        }
    }
    for sandbox in &pod.sandboxes {
        if let Err(error) = machine.runtime.stop_sandbox(&sandbox.id).await {
            tracing::warn!(%error, "sandbox not stopped");
        }
    }
    // The pod's directories stay: it is still this node's, and finds them when it runs again.
    if let Err(error) = machine.host.volumes.unmount(uid).await {
        tracing::warn!(%error, "volumes not unmounted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_agent_at_a_time() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("node");
        let first = take(&directory).unwrap();
        assert!(matches!(take(&directory), Err(AgentError::InUse { .. })));
        let _inherited = first.0.try_clone().unwrap();
        drop(first);
        take(&directory).unwrap();
    }
}
