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
const INVALID: &str = "InvalidDNSConfig";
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
    /// Whether the settings in force come from a valid ConfigMap, or from its known absence.
    has_valid_settings: bool,
    /// The messages of the last [`REPORT_EVERY`].
    reported: BTreeMap<String, Instant>,
    env: Env,
}

/// Returns when the saved settings are in force. It does not wait for the API.
pub(super) async fn start(responder: Arc<Responder>, sources: Sources, follow_machine: bool, env: &Env, scope: &Scope) {
    let mut routes = Routes::clone(&responder.forwarder.routes());
    let machine = follow_machine.then(|| routes.machine.clone());

    let mut damage = None;
    let mut has_valid_settings = false;
    if let Some(state_dir) = &sources.state_dir {
        match config_map::load(state_dir).await {
            Ok(data) => {
                let (config, error) = Config::salvage(&data, &responder.zone);
                has_valid_settings = !data.is_empty() && error.is_none();
                routes.config = Arc::new(config);
            }
            Err(error) => {
                let message =
                    format!("cannot read {error}; DNS resolves no outside name until it has read the ConfigMap");
                tracing::warn!("{message}");
                routes.config = Arc::new(Config::closed());
                damage = Some(message);
            }
        }
    }
    if routes.all().is_empty() && !routes.config.is_closed {
        tracing::warn!(
            "found no usable resolver in {RESOLV_CONF}; add one there or to the ConfigMap {NAMESPACE}/{NAME}"
        );
    }
    responder.forwarder.set_routes(routes);

    let (sender, latest) = watch::channel(ConfigMap::default());
    if let Some(api) = &sources.api {
        scope.spawn_lasting_until_cancelled("dns-config", config_map::follow(api.client.clone(), sender, env.clone()));
    }

    let reloader = Reloader {
        responder,
        sources,
        machine,
        pending: None,
        has_valid_settings,
        reported: BTreeMap::new(),
        env: env.clone(),
    };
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

    async fn apply_pending(&mut self) -> Result<(), Problem> {
        let Some(pending) = &self.pending else { return Ok(()) };
        let rejected = |reason, cause: String| Problem {
            reason,
            message: format!("the ConfigMap {NAMESPACE}/{NAME} is rejected, and the previous settings stay: {cause}"),
        };

        let data = config_map::data_of(pending);
        let config = match config_map::parse(pending, &self.responder.zone) {
            Ok(config) => Arc::new(config),
            Err(cause) if self.has_valid_settings => return Err(rejected(INVALID, cause)),
            Err(cause) => return Err(self.salvage(data, &cause).await),
        };
        let current = self.responder.forwarder.routes();
        if config == current.config {
            self.has_valid_settings = true;
            return self.save(data).await;
        }

        let configured = Routes { config: Arc::clone(&config), ..Routes::default() };
        let looping = self.looping(&configured.all() - &current.all()).await;
        // A node without earlier settings skips such a resolver instead, so that the other stub domains are in force.
        if let Some(route) = looping.first().filter(|_| self.has_valid_settings) {
            return Err(rejected(LOOP, describe_loop(route)));
        }
        let looping = &looping | &current.looping;

        // Saved first, so that a crash does not take back what pods have seen. A full disk must not block the change.
        let saved = self.save(data).await;
        self.responder.forwarder.set_routes(Routes { config, looping, ..Routes::clone(&current) });
        self.has_valid_settings = true;

        let message = match &pending.metadata.resource_version {
            Some(version) => format!("applied version {version} of the ConfigMap {NAMESPACE}/{NAME}"),
            None => format!("applied the default DNS settings, since the ConfigMap {NAMESPACE}/{NAME} is deleted"),
        };
        tracing::info!("{message}");
        self.record(Level::Normal, "DNSConfigApplied", message);
        saved
    }

    /// Applies what is valid of `data`. The defaults would send the names of its stub domains to the machine's resolvers.
    async fn salvage(&self, data: Data, cause: &str) -> Problem {
        let (config, _) = Config::salvage(&data, &self.responder.zone);
        let effect = if config.is_closed { ", and resolves no other outside name" } else { "" };
        let message = format!(
            "the ConfigMap {NAMESPACE}/{NAME} is invalid and this node has no earlier settings, so it uses the valid \
             lines{effect}: {cause}"
        );

        let current = self.responder.forwarder.routes();
        if config != *current.config {
            // The standby reads this copy.
            if let Err(unsaved) = self.save(data).await {
                tracing::warn!("{}", unsaved.message);
            }
            self.responder.forwarder.set_routes(Routes { config: Arc::new(config), ..Routes::clone(&current) });
        }
        Problem { reason: INVALID, message }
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::catalog::SharedCatalog;
    use crate::dns::testing::{name, zone};

    fn new_node() -> Reloader {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1);
        let machine = Machine { resolvers: vec!["192.0.2.1:53".parse().unwrap()], ..Machine::default() };

        Reloader {
            responder: Arc::new(Responder::new(zone(), SharedCatalog::default(), machine, &env)),
            sources: Sources::default(),
            machine: None,
            pending: None,
            has_valid_settings: false,
            reported: BTreeMap::new(),
            env,
        }
    }

    /// The resolvers of three names after the node has read `data`.
    async fn resolvers_after(node: &mut Reloader, data: Value) -> [String; 3] {
        node.pending = Some(serde_json::from_value(json!({"data": data})).unwrap());
        let reason = node.apply_pending().await.err().map(|problem| problem.reason);
        assert_eq!(reason, (data != json!({})).then_some(INVALID));

        let routes = node.responder.forwarder.routes();
        ["db.corp", "db.lab", "example"].map(|text| format!("{:?}", routes.resolvers(&name(text))))
    }

    #[tokio::test]
    async fn a_new_node_sends_no_name_to_a_resolver_that_an_invalid_line_may_exclude() {
        const MACHINE: &str = "[192.0.2.1:53]";
        const CORP: &str = "[192.0.2.2:53]";
        let mut node = new_node();

        let data = json!({"cacheSeconds": "60s", "stubDomains": "corp 192.0.2.2"});
        assert_eq!(resolvers_after(&mut node, data).await, [CORP, MACHINE, MACHINE]);

        let data = json!({"stubDomains": "lab\ncorp 192.0.2.2"});
        assert_eq!(resolvers_after(&mut node, data.clone()).await, [CORP, "[]", "[]"]);

        // Once it has had valid settings, it keeps them.
        assert_eq!(resolvers_after(&mut node, json!({})).await, [MACHINE; 3]);
        assert_eq!(resolvers_after(&mut node, data).await, [MACHINE; 3]);
    }

    #[tokio::test]
    async fn a_damaged_copy_sends_no_name_to_the_machine_s_resolvers() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("dns-config.json"), "{").unwrap();
        let mut node = new_node();
        let scope = Scope::root("dns");
        let _ends_the_task = scope.token().drop_guard();

        let sources = Sources { state_dir: Some(directory.path().to_owned()), api: None };
        start(Arc::clone(&node.responder), sources, false, &node.env, &scope).await;

        assert!(node.responder.forwarder.routes().resolvers(&name("db.corp")).is_empty());
        assert_eq!(resolvers_after(&mut node, json!({})).await, ["[192.0.2.1:53]"; 3]);
    }
}
