//! A stored CustomResourceDefinition, read without building its schemas.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_apiserver_storage::{Home, Stored};
use quorate_env::Clock;
use quorate_raft_store::Revision;
use serde::Deserialize;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::conversion::Webhook;
use super::naming::{APPROVAL, Names, Standing};
use super::version::{self, VersionSpec, preference};
use crate::Row;

/// Watches outlive a removed definition by so long, to tell of the deletions that came before.
const LAST_EVENTS: Duration = Duration::from_secs(1);

/// What the objects of a definition are served by; made anew when its spec or its accepted names change.
#[derive(Debug)]
pub struct Definition {
    pub name: String,
    pub uid: String,
    pub generation: i64,
    /// A watch from before it would go on from objects that were read by another schema.
    pub since: Revision,
    pub group: String,
    pub(super) is_namespaced: bool,
    /// Served or not, the preferred first.
    pub versions: Vec<Arc<VersionSpec>>,
    pub stored: Arc<VersionSpec>,
    pub webhook: Option<Webhook>,
    terminating: AtomicBool,
    pub(super) replaced: CancellationToken,
    pub(super) removed: CancellationToken,
}

/// One revision of a CustomResourceDefinition.
#[derive(Debug)]
pub struct Entry {
    pub name: String,
    pub revision: Revision,
    pub finalizers: Vec<String>,
    pub is_deleting: bool,
    /// `spec.names`.
    pub(super) wanted: Names,
    pub standing: Standing,
    /// The annotation that groups of the Kubernetes project need; `None` in other groups.
    pub(super) approval: Option<String>,
    pub(super) has_bad_roots: bool,
    /// `None` where a built-in resource has its objects.
    pub home: Option<Home>,
    /// Once it is established.
    pub definition: Option<Arc<Definition>>,
    pub rows: Vec<Arc<Row>>,
}

#[derive(Deserialize)]
struct Written {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: Standing,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    uid: String,
    generation: i64,
    finalizers: Vec<String>,
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    group: String,
    scope: String,
    names: Names,
    conversion: Value,
    versions: Vec<version::Written>,
}

impl Entry {
    /// Takes over the rows of `before` if they are still right.
    pub(super) fn read(stored: &Stored, before: Option<&Self>) -> io::Result<Self> {
        let Written { metadata, spec, status } = serde_json::from_slice(stored.body())?;
        let is_protected = [".k8s.io", ".kubernetes.io"].iter().any(|end| format!(".{}", spec.group).ends_with(end));
        let mut built_in = quorate_api::resource::table().rows().iter();
        let overlaps = built_in.any(|row| row.group == spec.group && row.plural == spec.names.plural);
        let roots = spec.conversion["webhook"]["clientConfig"]["caBundle"].as_str().unwrap_or_default();
        let mut entry = Self {
            name: metadata.name.clone(),
            revision: stored.revision,
            finalizers: metadata.finalizers.clone(),
            is_deleting: stored.is_deleting(),
            wanted: spec.names.clone(),
            standing: status,
            approval: is_protected.then(|| metadata.annotations.get(APPROVAL).cloned().unwrap_or_default()),
            has_bad_roots: !roots.is_empty() && !crate::extensions::has_roots(roots),
            home: (!overlaps).then(|| Home::new(&spec.group, &spec.names.plural)),
            definition: None,
            rows: Vec::new(),
        };
        if overlaps || !entry.standing.is_established() {
            return Ok(entry);
        }
        let names = &entry.standing.accepted_names;
        let (definition, rows) = match before {
            Some(Self { definition: Some(old), standing, rows, .. })
                if (&old.uid, old.generation, &standing.accepted_names)
                    == (&metadata.uid, metadata.generation, names) =>
            {
                (Arc::clone(old), rows.clone())
            }
            _ => {
                let definition = Arc::new(Definition::new(metadata, spec, &names.kind, stored.revision)?);
                // Whoever may write the status must not choose where objects are kept.
                let names = Names { plural: entry.wanted.plural.clone(), ..names.clone() };
                let rows = super::rows::of(&definition, &names);
                (definition, rows)
            }
        };
        definition.terminating.store(entry.is_deleting, Ordering::Relaxed);
        (entry.definition, entry.rows) = (Some(definition), rows);
        Ok(entry)
    }
}

impl Definition {
    fn new(metadata: Metadata, spec: Spec, kind: &str, since: Revision) -> io::Result<Self> {
        let versions =
            spec.versions.into_iter().map(|written| VersionSpec::new(written, &spec.group, kind).map(Arc::new));
        let mut versions = versions.collect::<io::Result<Vec<_>>>()?;
        versions.sort_by(|one, other| preference(&one.name).cmp(&preference(&other.name)));
        let stored = versions.iter().find(|version| version.storage).cloned();
        Ok(Self {
            name: metadata.name,
            uid: metadata.uid,
            generation: metadata.generation,
            since,
            group: spec.group,
            is_namespaced: spec.scope == "Namespaced",
            stored: stored.ok_or_else(|| io::Error::other("no version is the stored one"))?,
            versions,
            webhook: Webhook::of(&spec.conversion),
            terminating: AtomicBool::new(false),
            replaced: CancellationToken::new(),
            removed: CancellationToken::new(),
        })
    }

    pub fn version(&self, api_version: &str) -> Option<&VersionSpec> {
        self.versions.iter().find(|version| version.api_version == api_version).map(AsRef::as_ref)
    }

    pub fn is_terminating(&self) -> bool {
        self.terminating.load(Ordering::Relaxed)
    }

    pub fn is_replaced(&self) -> bool {
        self.replaced.is_cancelled()
    }

    /// Resolves when its watches should end.
    pub async fn retired(&self, clock: &Clock) {
        tokio::select! {
            () = self.replaced.cancelled() => {}
            () = self.removed.cancelled() => clock.sleep(LAST_EVENTS).await,
        }
    }
}
