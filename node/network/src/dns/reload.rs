//! The one task that changes the settings in force. It follows the ConfigMap and the machine's resolvers.
//!
//! New resolvers are probed for loops before they are used. Those in force are probed only after a query has failed, so a
//! healthy cluster sends no probes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use quorate_env::clock::Instant;
use quorate_env::{Env, Scope};
use tokio::sync::watch;

use super::config::{Config, Data};
use super::config_map::{self, NAME, NAMESPACE};
use super::handler::Responder;
use super::machine::{Machine, RESOLV_CONF};
use super::routes::{Route, Routes};
use crate::events::{Level, Recorder, node_reference};

const REREAD_EVERY: Duration = Duration::from_secs(2);
/// Rejected settings and suspected loops are checked again this often: the other resolver may have been fixed.
const RECHECK_EVERY: Duration = Duration::from_secs(10);
/// Events expire, so a lasting problem is reported again.
const REPORT_EVERY: Duration = Duration::from_mins(20);
const LOOP: &str = "DNSForwardingLoop";

/// The agent has both, its standby only the directory.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) api: Option<Api>,
}

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) client: kube::Client,
    pub(crate) events: Recorder,
    pub(crate) node: String,
}

struct Problem {
    reason: &'static str,
    message: String,
}

struct Reloader {
    responder: Arc<Responder>,
    sources: Sources,
    /// As last read, which need not be in force. `None` with fixed resolvers.
    machine: Option<Machine>,
    /// A version of the ConfigMap that is not both in force and saved.
    pending: Option<ConfigMap>,
    /// The messages of the last [`REPORT_EVERY`].
    reported: BTreeMap<String, Instant>,
    env: Env,
}

/// Returns when the saved settings are in force. It does not wait for the API.
pub(super) async fn start(responder: Arc<Responder>, sources: Sources, follow_machine: bool, env: &Env, scope: &Scope) {
    let mut routes = Routes::clone(&responder.forwarder.routes());
    let machine = follow_machine.then(|| routes.machine.clone());

    let mut damage = None;
    if let Some(state_dir) = &sources.state_dir {
        match config_map::load(state_dir, &responder.zone).await {
            Ok(config) => routes.config = Arc::new(config),
            Err(error) => {
                let message = format!("cannot read {error}; DNS uses its defaults until it has read a valid ConfigMap");
                tracing::warn!("{message}");
                damage = Some(message);
            }
        }
    }
    if routes.all().is_empty() {
        tracing::warn!(
            "found no usable resolver in {RESOLV_CONF}; add one there or to the ConfigMap {NAMESPACE}/{NAME}"
        );
    }
    responder.forwarder.set_routes(routes);

    let (sender, latest) = watch::channel(ConfigMap::default());
    if let Some(api) = &sources.api {
        scope.spawn_lasting_until_cancelled("dns-config", config_map::follow(api.client.clone(), sender, env.clone()));
    }

    let reloader = Reloader { responder, sources, machine, pending: None, reported: BTreeMap::new(), env: env.clone() };
    scope.spawn_lasting_until_cancelled("dns-reload", reloader.run(latest, damage));
}

impl Reloader {
    async fn run(mut self, mut latest: watch::Receiver<ConfigMap>, mut damage: Option<String>) {
        let mut next_recheck = self.env.clock.now();

        loop {
            let is_edited = tokio::select! {
                biased;
                Ok(()) = latest.changed() => true,
                () = self.env.clock.sleep(REREAD_EVERY) => false,
            };
            let is_due = self.env.clock.now() >= next_recheck;

            if is_edited {
                self.pending = Some(latest.borrow_and_update().clone());
                self.reported.clear();
                // Only now is the API known to take an event.
                if let Some(message) = damage.take() {
                    self.record(Level::Warning, "UnreadableDNSConfig", message);
                }
            }

            if is_edited || is_due {
                match self.apply_pending().await {
                    Ok(()) => self.pending = None,
                    Err(problem) => self.report(problem),
                }
            }
            self.follow_machine(is_due).await;

            if is_due {
                self.check_loops().await;
                next_recheck = self.env.clock.now() + RECHECK_EVERY;
            }
        }
    }

    async fn apply_pending(&self) -> Result<(), Problem> {
        let Some(pending) = &self.pending else { return Ok(()) };
        let rejected = |reason, cause: String| Problem {
            reason,
            message: format!("the ConfigMap {NAMESPACE}/{NAME} is rejected, and the previous settings stay: {cause}"),
        };
        let invalid = |cause| rejected("InvalidDNSConfig", cause);

        let data = config_map::data_of(pending).map_err(invalid)?;
        let config = Arc::new(Config::parse(&data, &self.responder.zone).map_err(invalid)?);
        let current = self.responder.forwarder.routes();
        if config == current.config {
            return self.save(data).await;
        }

        let configured = Routes { config: Arc::clone(&config), ..Routes::default() };
        if let Some(route) = self.looping(&configured.all() - &current.all()).await.first() {
            return Err(rejected(LOOP, describe_loop(route)));
        }

        // Saved first, so that a crash does not take back what pods have seen. A full disk must not block the change.
        let saved = self.save(data).await;
        self.responder.forwarder.set_routes(Routes { config, ..Routes::clone(&current) });

        let message = match &pending.metadata.resource_version {
            Some(version) => format!("applied version {version} of the ConfigMap {NAMESPACE}/{NAME}"),
            None => format!("applied the default DNS settings, since the ConfigMap {NAMESPACE}/{NAME} is deleted"),
        };
        tracing::info!("{message}");
        self.record(Level::Normal, "DNSConfigApplied", message);
        saved
    }

    async fn save(&self, data: Data) -> Result<(), Problem> {
        let Some(state_dir) = &self.sources.state_dir else { return Ok(()) };

        config_map::save(state_dir.clone(), data).await.map_err(|error| Problem {
            reason: "DNSConfigNotSaved",
            message: format!(
                "cannot save the DNS settings in {}: {}; a restart without the API would lose them",
                state_dir.display(),
                error.kind()
            ),
        })
    }

    /// DHCP and VPN clients rewrite the file, and may leave it empty for a moment.
    async fn follow_machine(&mut self, is_due: bool) {
        let Some(last_read) = &mut self.machine else { return };
        let machine = Machine::read(self.responder.zone.server()).await;
        let is_changed = std::mem::replace(last_read, machine.clone()) != machine;

        let current = self.responder.forwarder.routes();
        if machine.resolvers.is_empty() || machine == current.machine || !(is_changed || is_due) {
            return;
        }

        if current.config.upstreams.is_empty() {
            let candidates = Routes { machine: machine.clone(), ..Routes::default() }.all();
            let looping = self.looping(candidates.clone()).await;
            if let Some(route) = looping.first().filter(|_| looping == candidates) {
                let cause = describe_loop(route);
                let message = format!("{RESOLV_CONF} is rejected, and the previous resolvers stay: {cause}");
                return self.report(Problem { reason: LOOP, message });
            }
        }

        tracing::info!(resolvers = ?machine.resolvers, "the machine's resolvers have changed");
        self.responder.forwarder.set_routes(Routes { machine, ..Routes::clone(&current) });
    }

    async fn check_loops(&mut self) {
        let current = self.responder.forwarder.routes();
        let failed = self.responder.forwarder.resolvers().take_failed();
        let mut suspects = current.all();
        suspects.retain(|route| failed.contains(&route.resolver) || current.looping.contains(route));

        let looping = self.looping(suspects).await;
        for route in &looping {
            self.report(Problem { reason: LOOP, message: format!("skipping a resolver: {}", describe_loop(route)) });
        }
        self.responder.forwarder.set_routes(Routes { looping, ..Routes::clone(&current) });
    }

    async fn looping(&self, routes: BTreeSet<Route>) -> BTreeSet<Route> {
        self.responder.loops.looping(routes, &self.env).await
    }

    fn report(&mut self, Problem { reason, message }: Problem) {
        let now = self.env.clock.now();
        self.reported.retain(|_, at| now < *at + REPORT_EVERY);
        if self.reported.contains_key(&message) {
            return;
        }

        tracing::warn!("{message}");
        self.reported.insert(message.clone(), now);
        self.record(Level::Warning, reason, message);
    }

    fn record(&self, level: Level, reason: &'static str, message: String) {
        if let Some(api) = &self.sources.api {
            api.events.record(node_reference(&api.node), level, reason, message);
        }
    }
}

fn describe_loop(Route { domain, resolver }: &Route) -> String {
    let names = if domain.is_root() { "outside names".to_owned() } else { domain.to_string() };
    format!("{resolver} forwards queries for {names} back to the cluster's DNS; fix that resolver or choose another")
}
