//! Aggregation: versions of groups that other servers serve, as APIService objects say.
//!
//! Each member follows the objects, and looks by itself how each server is and what it serves (`probe`). Discovery and
//! OpenAPI are answered from those findings (`discovery`), so that only requests for a server's own objects ever wait for
//! it (`relay/aggregated.rs`). The leader writes its findings into the objects (`bootstrap/api_services.rs`).

pub mod discovery;
pub mod front_proxy;
mod metrics;
pub(crate) mod probe;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_api::quorate::aggregation::NO_NAMESPACED_OBJECTS_CONDITION;
use quorate_api::resource::table;
use quorate_apiserver_outbound::{Outbound, ServiceReference};
use quorate_apiserver_pki::{Pki, PkiError};
use quorate_apiserver_registry::api_service::Availability;
use quorate_apiserver_storage::reflector::{Reflector, Source, View};
use quorate_apiserver_storage::{Home, Stored};
use quorate_env::Scope;
use quorate_raft_store::WatchRange;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use crate::openapi::Converted;
pub(crate) use metrics::Metrics;
use probe::{Backend, Finding, Means};

pub const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

#[derive(Debug)]
pub struct Aggregator {
    known: Arc<Known>,
    follower: Reflector,
}

#[derive(Debug)]
struct Known {
    home: Home,
    /// By group and version.
    groups: RwLock<BTreeMap<String, BTreeMap<String, Arc<ApiService>>>>,
    means: Arc<Means>,
    metrics: Metrics,
    scope: Scope,
}

#[derive(Debug)]
pub struct ApiService {
    pub group: String,
    pub version: String,
    group_priority: i64,
    version_priority: i64,
    /// Made for custom resources, and to go with them.
    pub is_automatic: bool,
    /// What its status says.
    pub told: Availability,
    /// Its status says that its server stores nothing in namespaces.
    pub is_marked_stateless: bool,
    pub(crate) remote: Option<Remote>,
}

/// A server that is looked after for as long as a clone of this lives.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    backend: Backend,
    /// None until the first look.
    pub(crate) finding: watch::Receiver<Option<Finding>>,
    look_again: Arc<Notify>,
}

impl ApiService {
    pub(crate) fn finding(&self) -> Option<Finding> {
        self.remote.as_ref()?.finding.borrow().clone()
    }

    /// What its server has, as aggregated discovery lists it.
    pub(crate) fn resources(&self) -> Option<Arc<Value>> {
        self.finding()?.resources
    }

    /// Whether its server stores nothing in namespaces. While the server does not answer, the last record stands.
    pub fn is_stateless(&self) -> bool {
        match self.resources() {
            Some(resources) => !discovery::stores_in_namespaces(&resources),
            None => self.remote.is_some() && self.is_marked_stateless,
        }
    }

    /// How it is as seen from this member; none before the first look.
    pub fn found(&self) -> Option<Availability> {
        match self.remote {
            Some(_) => self.finding().map(|finding| finding.availability),
            None => Some(Availability::local()),
        }
    }
}

impl Aggregator {
    pub(crate) fn start(
        source: Source<'_>,
        outbound: &Outbound,
        pki: Option<&Arc<Pki>>,
        metrics: Metrics,
    ) -> Result<Self, PkiError> {
        let means = Arc::new(Means {
            outbound: outbound.clone(),
            storage: source.storage.clone(),
            env: source.env.clone(),
            certificate: pki.map(Pki::front_proxy_client).transpose()?.map(Arc::new),
            changed: Notify::new(),
        });
        let home = Home::new("apiregistration.k8s.io", "apiservices");
        let (start, end) = home.range("");
        let known =
            Arc::new(Known { home, groups: RwLock::default(), means, metrics, scope: source.scope.part("aggregated") });
        let follower = Reflector::start("apiservices", source, WatchRange { start, end }, Arc::clone(&known));
        Ok(Self { known, follower })
    }

    pub async fn wait_loaded(&self) {
        self.follower.wait_loaded().await;
    }

    /// Resolves when an object or a finding has changed since it last did. For one caller.
    pub async fn changed(&self) {
        self.known.means.changed.notified().await;
    }

    pub fn all(&self) -> Vec<Arc<ApiService>> {
        self.known.groups.read().values().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Whether there is an APIService for any version of a group.
    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.known.groups.read().contains_key(group)
    }

    /// Those that other servers serve.
    pub(crate) fn remotes(&self) -> Vec<Arc<ApiService>> {
        let groups = self.known.groups.read();
        groups.values().flat_map(BTreeMap::values).filter(|api| api.remote.is_some()).cloned().collect()
    }

    /// The other server that a path is for, if there is one.
    pub(crate) fn of_path(&self, path: &str) -> Option<Arc<ApiService>> {
        self.remote_at(path).filter(|_| self.converted(path).is_none())
    }

    /// The document at a path of OpenAPI v3, if it is made here for another server.
    pub(crate) fn converted(&self, path: &str) -> Option<Converted> {
        let (_group, version) = path.strip_prefix("/openapi/v3/apis/")?.split_once('/')?;
        self.remote_at(path).filter(|api| api.version == version)?.finding()?.described.converted
    }

    fn remote_at(&self, path: &str) -> Option<Arc<ApiService>> {
        let mut segments = path.strip_prefix("/openapi/v3").unwrap_or(path).strip_prefix("/apis/")?.split('/');
        let groups = self.known.groups.read();
        groups.get(segments.next()?)?.get(segments.next()?).filter(|api| api.remote.is_some()).cloned()
    }
}

impl Known {
    /// The name of an APIService is `VERSION.GROUP`.
    fn group_and_version(&self, key: &[u8]) -> (String, String) {
        let name = String::from_utf8_lossy(self.home.relative(key));
        let (version, group) = name.split_once('.').unwrap_or_default();
        (group.to_owned(), version.to_owned())
    }

    fn remote(&self, backend: Backend, before: Option<&Remote>, told: &Availability) -> Remote {
        if let Some(same) = before.filter(|before| before.backend == backend) {
            // The leader has seen what this member has not yet.
            if same.finding.borrow().as_ref().is_none_or(|own| own.availability.holds() != told.holds()) {
                same.look_again.notify_one();
            }
            return same.clone();
        }
        let (sender, finding) = watch::channel(None);
        let look_again = Arc::new(Notify::new());
        let looking = probe::keep(Arc::clone(&self.means), backend.clone(), sender, Arc::clone(&look_again));
        self.scope.spawn_until_cancelled("probe", looking);
        Remote { backend, finding, look_again }
    }
}

/// What is built in cannot be handed to another server: the cluster itself stands on it.
fn is_built_in(group: &str, version: &str) -> bool {
    let rows = table().rows().iter().filter(|row| !row.legacy && row.group == group);
    rows.flat_map(|row| &row.versions).any(|own| own.name == version)
}

impl View for Known {
    type State = BTreeMap<String, BTreeMap<String, Arc<ApiService>>>;

    fn state(&self) -> &RwLock<Self::State> {
        &self.groups
    }

    fn put(&self, groups: &mut Self::State, stored: &Stored) {
        let object = match serde_json::from_slice::<Value>(stored.body()) {
            Ok(object) => object,
            Err(error) => return tracing::error!(%error, "an APIService cannot be read"),
        };
        let ((group, version), spec) = (self.group_and_version(&stored.key), &object["spec"]);
        let conditions = object["status"]["conditions"].as_array();
        let condition_of = |kind: &str| conditions?.iter().find(|condition| condition["type"] == kind);
        let told = condition_of("Available")
            .and_then(|condition| Availability::deserialize(condition).ok())
            .unwrap_or_default();
        let versions = groups.entry(group.clone()).or_default();
        let service = ServiceReference::of(&spec["service"]).filter(|_| !is_built_in(&group, &version));
        let remote = service.map(|service| {
            let ca_bundle = (spec["insecureSkipTLSVerify"] != true).then(|| spec["caBundle"].clone());
            let backend = Backend { group: group.clone(), version: version.clone(), service, ca_bundle };
            self.remote(backend, versions.get(&version).and_then(|before| before.remote.as_ref()), &told)
        });
        let api = ApiService {
            group,
            version: version.clone(),
            group_priority: spec["groupPriorityMinimum"].as_i64().unwrap_or_default(),
            version_priority: spec["versionPriority"].as_i64().unwrap_or_default(),
            is_automatic: stored.label(AUTOMANAGED) == Some("true"),
            told,
            is_marked_stateless: condition_of(NO_NAMESPACED_OBJECTS_CONDITION)
                .is_some_and(|own| own["status"] == "True"),
            remote,
        };
        if !api.told.holds() && versions.get(&version).is_some_and(|before| before.told.holds()) {
            self.metrics.lost(&api);
        }
        versions.insert(version, Arc::new(api));
        self.means.changed.notify_one();
    }

    fn delete(&self, groups: &mut Self::State, key: &[u8]) {
        let (group, version) = self.group_and_version(key);
        let Some(versions) = groups.get_mut(&group) else { return };
        versions.remove(&version);
        if versions.is_empty() {
            groups.remove(&group);
        }
        self.means.changed.notify_one();
    }
}
