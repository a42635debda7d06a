//! The entry points from before [`AgentConfig`].

use futures::future::BoxFuture;
use quorate_env::{Clock, Env, Scope};

use self::options::Options;
use crate::agent::{AgentError, run_agent};
use crate::agent_config::AgentConfig;
use crate::balancer::{Handle, refresh};
use crate::config::Config;
use crate::containerd::{Containerd, ContainerdError};
use crate::server::{self, Listener, Node};

/// Settings of the agent beside [`Config`].
pub mod options {
    use std::time::Duration;

    use crate::containerd::RuntimeHandler;
    use crate::runtime::SimulatedRuntime;
    use crate::thresholds::EvictionOptions;

    /// The fields are those of [`crate::AgentConfig`].
    #[deprecated(note = "use `AgentConfig`")]
    #[derive(Clone, Debug, Default)]
    #[non_exhaustive]
    pub struct Options {
        pub eviction: EvictionOptions,
        pub drain_delay: Duration,
        pub runtime_handlers: Vec<RuntimeHandler>,
        pub dns_standby: bool,
        pub simulated_machine: Option<SimulatedRuntime>,
        pub on_runtime_started: Option<fn()>,
    }
}

fn merged(config: Config, options: Options) -> AgentConfig {
    let Options { eviction, drain_delay, runtime_handlers, dns_standby, simulated_machine, on_runtime_started } =
        options;
    let defaults = AgentConfig::new(config);
    AgentConfig {
        eviction,
        drain_delay,
        runtime_handlers,
        dns_standby,
        simulated_machine,
        on_runtime_started,
        ..defaults
    }
}

#[deprecated(note = "use `run_agent`")]
pub fn run(config: Config, env: Env, scope: Scope, client: kube::Client) -> BoxFuture<'static, Result<(), AgentError>> {
    run_agent(AgentConfig::new(config), env, scope, client)
}

#[deprecated(note = "use `run_agent`")]
pub fn run_with(
    config: Config,
    options: Options,
    env: Env,
    scope: Scope,
    client: kube::Client,
) -> BoxFuture<'static, Result<(), AgentError>> {
    run_agent(merged(config, options), env, scope, client)
}

#[deprecated(note = "use `fleet::run_agents`")]
pub fn run_fleet(
    configs: Vec<Config>,
    options: Options,
    env: Env,
    scope: Scope,
    client: kube::Client,
) -> BoxFuture<'static, Result<(), AgentError>> {
    let configs = configs.into_iter().map(|config| merged(config, options.clone())).collect();
    crate::fleet::run_agents(configs, crate::fleet::Access::Shared, env, scope, client)
}

/// Serves until the scope ends. Statistics leave out what pods have in their cgroups and directories.
#[deprecated(note = "`run_agent` starts the server")]
pub fn start_server(node: Node, listener: Listener) {
    server::serve(node, server::Sources::default(), listener);
}

/// Refreshes the balancer's members until the scope ends.
#[deprecated(note = "use `start_reporting`")]
pub fn start_refresh(handle: Handle, client: kube::Client, env: Env, scope: &Scope) {
    refresh::start_reporting(handle, client, tokio::sync::watch::Sender::default(), env, scope);
}

impl Containerd {
    /// Writes its files, with `runc` as the only handler; nothing runs yet.
    #[deprecated(note = "`run_agent` starts a private containerd")]
    pub async fn prepare(config: &Config, clock: &Clock) -> Result<Self, ContainerdError> {
        Self::configure(config, &[], clock).await
    }
}
