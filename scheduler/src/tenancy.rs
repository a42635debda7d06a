//! Runs the controllers of the API group `scheduling.quorate.io` on the leader: quota pools, reservations and
//! rescheduling policies.
//!
//! Each starts when its definition is installed and stops when it is deleted, so a cluster that uses none of them pays for
//! one idle watch. What the scheduling loop must know of them reaches it through a [`Link`].

mod reservations;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};
use quorate_reflector::client::{Resource, text};
use serde_json::Value;

pub use crate::api::ApiError;
use crate::api::{self, POLICIES, POOLS, RESERVATIONS, condition};
pub use crate::link::Link;
use crate::link::{Admission, Reservations};
use crate::metrics::Metrics;
use crate::mirror::Mirror;
pub use crate::quota::validate_pool;
use crate::reschedule::{Schedulers, policy};
use crate::run::Settings;

const DEFINITIONS: Resource =
    Resource::new("apiextensions.k8s.io/v1", "customresourcedefinitions", "CustomResourceDefinition");
/// On the definitions of `crds/`.
const API_LABEL: &str = "scheduling.quorate.io/api";
/// If pools and reservations cannot be read within this time, the scheduler starts without them.
const START_LIMIT: Duration = Duration::from_secs(10);
const ESTABLISH_LIMIT: Duration = Duration::from_secs(30);
const ESTABLISH_POLL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub struct Config {
    /// Holds the role `quorate:tenancy`.
    pub client: kube::Client,
    /// Those that the linked scheduler serves; none if it does not run.
    pub schedulers: Schedulers,
    pub link: Link,
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").field("schedulers", &self.schedulers).finish_non_exhaustive()
    }
}

/// Runs until the scope is cancelled.
pub fn run(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (client, wake) = (api::client(config.client.clone(), env), Arc::default());
        let established = |definition: &Value| is_established(definition).then_some(());
        let definitions = Mirror::start(&client, &scope, (DEFINITIONS, Some(API_LABEL)), established, &wake);
        let (link, clock) = (config.link.clone(), client.env().clock.clone());
        scope.spawn_until_cancelled("start-limit", async move {
            clock.sleep(START_LIMIT).await;
            link.open();
        });
        let mut running: BTreeMap<String, Scope> = BTreeMap::new();
        loop {
            tokio::select! {
                () = scope.cancelled() => return,
                () = wake.notified() => {}
            }
            let Some(installed) = definitions.snapshot() else { continue };
            for resource in [POOLS, RESERVATIONS, POLICIES] {
                let (plural, link) = (&*resource.plural, config.link.clone());
                if !installed.contains_key(&(String::new(), format!("{plural}.{}", resource.group()))) {
                    if let Some(part) = running.remove(plural) {
                        part.cancel();
                    }
                    if resource == POOLS {
                        link.admit(Admission::default());
                    } else if resource == RESERVATIONS {
                        link.reserve(Reservations::new());
                    }
                } else if !running.contains_key(plural) {
                    let (client, part, names) = (client.clone(), scope.child(plural), config.schedulers.names.clone());
                    let controller: BoxFuture<'static, ()> = if resource == POOLS {
                        if names.is_empty() {
                            plan_without_scheduler(&config, client.env(), &part);
                        }
                        Box::pin(crate::quota::run(client, link, names, part.clone()))
                    } else if resource == RESERVATIONS {
                        Box::pin(reservations::run(client, link, names, part.clone()))
                    } else {
                        Box::pin(policy::run(client, config.schedulers.clone(), part.clone()))
                    };
                    part.spawn_until_cancelled(plural, controller);
                    running.insert(plural.to_owned(), part);
                }
            }
        }
    })
}

/// A reclaim is planned on the scheduling loop's view. Beside another scheduler, that loop runs with no pods of its own.
fn plan_without_scheduler(config: &Config, env: &Env, scope: &Scope) {
    let Ok(metrics) = Metrics::register(&prometheus::Registry::new()) else { return };
    let (scheduler_name, link) = (String::new(), Some(config.link.clone()));
    let settings = Settings { scheduler_name, link, ..Settings::new(config.client.clone(), metrics) };
    scope.spawn("planner", crate::run::run(settings, None, env.clone(), scope.child("planner")));
}

fn is_established(definition: &Value) -> bool {
    condition(definition, "Established")["status"] == "True"
}

/// A feature with an API of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    QuotaPools,
    Rescheduler,
}

impl Feature {
    /// Its CustomResourceDefinitions, as YAML.
    pub fn definitions(self) -> &'static [&'static str] {
        match self {
            Self::QuotaPools => &[include_str!("../crds/quotapools.yaml")],
            Self::Rescheduler => {
                &[include_str!("../crds/reservations.yaml"), include_str!("../crds/reschedulepolicies.yaml")]
            }
        }
    }
}

/// Applies the feature's definitions and waits until they are served. Returns their names.
pub fn install(client: kube::Client, feature: Feature, env: Env) -> BoxFuture<'static, Result<Vec<String>, ApiError>> {
    Box::pin(async move {
        let (client, mut names) = (api::client(client, env), Vec::new());
        for yaml in feature.definitions() {
            let definition: Value = serde_saphyr::from_str(yaml).map_err(ApiError::local)?;
            let name = text(&definition, "/metadata/name").to_owned();
            let (path, deadline) = (DEFINITIONS.path("", &name), client.env().clock.now() + ESTABLISH_LIMIT);
            while !is_established(&client.apply(&path, api::TENANCY, &definition).await?) {
                if client.env().clock.now() > deadline {
                    return Err(ApiError::local(format!(
                        "{name} is not established: see `kubectl describe crd {name}`"
                    )));
                }
                client.env().clock.sleep(ESTABLISH_POLL).await;
            }
            names.push(name);
        }
        Ok(names)
    })
}
