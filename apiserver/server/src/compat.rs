//! Released items that the product no longer uses.

#![expect(deprecated, reason = "this module implements the deprecated items")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::resource::Resource;
use quorate_apiserver_admission::Plugins;
use quorate_apiserver_auth::access::Access;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_registry::settings::Settings;
use quorate_env::{Env, Scope};
use quorate_raft_store::Store;

use crate::audit;
use crate::binding_guards::GuardMode;
use crate::config::ServerConfig;
use crate::server::{OpenError, Server};

/// The fields are those of [`ServerConfig`].
#[deprecated(note = "use `ServerConfig`")]
#[derive(Clone, Debug)]
pub struct Config {
    pub legacy_apis: bool,
    pub checks_policy_types: bool,
    pub plugins: Plugins,
    pub pki: Option<Arc<Pki>>,
    pub replace_authority: bool,
    pub served_names: Vec<String>,
    pub access: Access,
    pub flags: BTreeMap<String, String>,
    pub cluster: Settings,
    pub metrics: prometheus::Registry,
    pub git_commit: String,
    pub build_date: String,
    pub seats: u32,
    pub request_timeout: Duration,
    pub webhook_budget: Duration,
    pub audit: Option<audit::Config>,
    pub max_connections: u32,
}

/// The fields are those of [`ServerConfig`].
#[deprecated(note = "use `ServerConfig`")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    pub binding_guards: GuardMode,
    pub pod_groups: bool,
    pub schedulers: Vec<String>,
}

impl Default for Config {
    fn default() -> Self {
        split(ServerConfig::default()).0
    }
}

impl Default for Options {
    fn default() -> Self {
        split(ServerConfig::default()).1
    }
}

impl Options {
    pub fn serves(&self, resource: &Resource) -> bool {
        ServerConfig { pod_groups: self.pod_groups, ..ServerConfig::default() }.serves(resource)
    }
}

fn split(all: ServerConfig) -> (Config, Options) {
    let config = Config {
        legacy_apis: all.legacy_apis,
        checks_policy_types: all.checks_policy_types,
        plugins: all.plugins,
        pki: all.pki,
        replace_authority: all.replace_authority,
        served_names: all.served_names,
        access: all.access,
        flags: all.flags,
        cluster: all.cluster,
        metrics: all.metrics,
        git_commit: all.git_commit,
        build_date: all.build_date,
        seats: all.seats,
        request_timeout: all.request_timeout,
        webhook_budget: all.webhook_budget,
        audit: all.audit,
        max_connections: all.max_connections,
    };
    (config, Options { binding_guards: all.binding_guards, pod_groups: all.pod_groups, schedulers: all.schedulers })
}

impl Server {
    #[deprecated(note = "use `Server::start`")]
    pub fn open(config: Config, store: Store, env: Env, scope: Scope) -> Result<Self, OpenError> {
        Self::open_with(config, Options::default(), store, env, scope)
    }

    #[deprecated(note = "use `Server::start`")]
    pub fn open_with(
        config: Config,
        options: Options,
        store: Store,
        env: Env,
        scope: Scope,
    ) -> Result<Self, OpenError> {
        let all = ServerConfig {
            legacy_apis: config.legacy_apis,
            checks_policy_types: config.checks_policy_types,
            plugins: config.plugins,
            pki: config.pki,
            replace_authority: config.replace_authority,
            served_names: config.served_names,
            access: config.access,
            flags: config.flags,
            cluster: config.cluster,
            metrics: config.metrics,
            git_commit: config.git_commit,
            build_date: config.build_date,
            seats: config.seats,
            request_timeout: config.request_timeout,
            webhook_budget: config.webhook_budget,
            audit: config.audit,
            max_connections: config.max_connections,
            binding_guards: options.binding_guards,
            pod_groups: options.pod_groups,
            schedulers: options.schedulers,
            ..ServerConfig::default()
        };
        Self::start(all, store, env, scope)
    }

    #[deprecated(note = "use `Server::settings`")]
    pub fn config(&self) -> &Config {
        &self.released().0
    }

    #[deprecated(note = "use `Server::settings`")]
    pub fn options(&self) -> &Options {
        &self.released().1
    }

    #[expect(clippy::expect_used, reason = "only this function fills the cell")]
    fn released(&self) -> &(Config, Options) {
        let converted = self.converted().get_or_init(|| Box::new(split(self.settings().clone())));
        converted.downcast_ref().expect("the cell holds the released settings")
    }
}
