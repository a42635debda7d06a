//! Starts eviction, the pods' workers and the node's server.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::{Env, Scope};
use quorate_node_network::events::Recorder;

use super::Scopes;
use super::cache::{self, Snapshot, Writer};
use super::retry::Patience;
use super::takeover::{self, Takeover};
use crate::config::Config;
use crate::connection::own_node::OwnNode;
use crate::footprint::Footprint;
use crate::objects::Objects;
use crate::objects::copies::Copies;
use crate::pod::manager;
use crate::pod::run::PodRunner;
use crate::pod::shared::Shared;
use crate::pod::static_pods::{self, mirror};
use crate::server;
use crate::usage::eviction;

pub(super) async fn start_pods(
    runner: PodRunner,
    shared: Arc<Shared>,
    listener: Option<server::Listener>,
    scopes: &Scopes,
) -> (manager::Pods, manager::Control) {
    let mut patience = Patience::new("the runtime does not list its images", &runner.env);
    while let Err(error) = eviction::start(runner.clone(), shared.clone(), &scopes.pods).await {
        patience.wait(error.to_string()).await;
    }
    let (pods, control) = manager::spawn(runner.clone(), shared, None, &scopes.pods);
    let PodRunner { config, env, client, runtime, host, .. } = runner;
    tracing::info!(node = %config.name, "node agent started");
    if let Some(listener) = listener {
        let sources = server::Sources::new(host, &config);
        let node = server::Node { config, env, scope: scopes.node.clone(), client, runtime, pods: pods.clone() };
        server::serve(node, sources, listener);
    }
    (pods, control)
}

/// The pods that a node with real containers knows of before the API has answered.
pub(super) struct LocalPods {
    cached: Vec<Arc<Pod>>,
    copies: Arc<Copies>,
    /// Whether there is anything to run without the API.
    pub can_start_offline: bool,
}

impl LocalPods {
    /// Also makes `objects` use the cache.
    pub(super) async fn load(config: &Config, objects: &mut Objects, events: &Recorder, env: &Env) -> Self {
        let root = &config.root_dir;
        let cached = Snapshot::load(root, &config.name, events).await;

        // The first start takes over what a kubelet has left in the Node, and so needs the API.
        let is_first_start = matches!(Footprint::load(root).await, Ok(None));
        let can_start_offline = !is_first_start && (config.pods.static_pods.is_some() || !cached.pods.is_empty());

        let copies = Arc::new(Copies::new(cached.objects, env.clock.clone()));
        *objects = objects.with_cache(copies.clone(), cached.services);
        Self { cached: cached.pods, copies, can_start_offline }
    }

    /// Hands the pods to `shared`, and keeps the cache from now on.
    pub(super) async fn start(self, runner: &PodRunner, shared: &Arc<Shared>, node: OwnNode, scope: &Scope) {
        let pods = self.cached;
        if let Some(config) = &runner.config.pods.static_pods {
            static_pods::start(config, &pods, runner, shared, scope).await;
        } else {
            static_pods::saved::discard(&runner.config.root_dir).await;
        }
        scope.spawn_lasting_until_cancelled("mirror-pods", mirror::run(runner.clone(), shared.clone(), node));

        if !pods.is_empty() {
            take_over(pods, runner, shared).await;
        }

        let writer = Writer {
            root: runner.config.root_dir.clone(),
            node: runner.config.name.clone(),
            shared: shared.clone(),
            objects: runner.objects.clone(),
            copies: self.copies,
            events: runner.events.clone(),
            clock: runner.env.clock.clone(),
        };
        writer.start(scope);
    }
}

async fn take_over(cached: Vec<Arc<Pod>>, runner: &PodRunner, shared: &Shared) {
    let downtime = cache::downtime(&runner.config.root_dir, &runner.env.clock).await;
    let mut retry = Patience::new("the runtime does not list its pods", &runner.env);
    let observed = loop {
        match runner.runtime.observe().await {
            Ok(observed) => break observed,
            Err(error) => retry.wait(error.to_string()).await,
        }
    };

    for pod in cached {
        let Some(observed) = pod.metadata.uid.as_ref().and_then(|uid| observed.get(uid)) else { continue };
        match takeover::decide(&pod, observed, shared.is_offline(), downtime) {
            Takeover::Now => shared.pods.restore(vec![pod]),
            Takeover::Deferred => shared.deferred.lock().push(pod),
            Takeover::Never => {
                tracing::info!(pod = pod.metadata.name, "a stopped pod waits for the API, since it may have moved");
            }
        }
    }
}
