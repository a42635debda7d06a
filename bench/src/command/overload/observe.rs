//! Watches of the nodes and of the Service's endpoints that outlast the server's connections, and miss no event.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::NAMESPACE;
use crate::connection::Pool;
use crate::kubeconfig::Target;
use crate::watch::{Metadata, Watch};

pub(super) const VICTIM: &str = "victim";
const SILENCE_LIMIT: Duration = Duration::from_secs(3600);
const RETRY: Duration = Duration::from_secs(1);
/// A watch that fails this often without an event in between has lost events.
const FAILURES_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) endpoints: usize,
    pub(super) victim_marked: Option<Instant>,
    /// These two since they were last taken.
    fewest_endpoints: usize,
    unready: BTreeSet<String>,
    failure: Option<String>,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
    #[serde(default)]
    status: Value,
    #[serde(default)]
    subsets: Vec<Value>,
}

pub(super) struct Observer {
    seen: watch::Sender<Seen>,
    /// They end with it.
    _watches: JoinSet<()>,
}

impl Observer {
    pub(super) fn start(target: &Target) -> Self {
        let (seen, mut watches) = (watch::Sender::new(Seen::default()), JoinSet::new());
        let endpoints = format!("/api/v1/namespaces/{NAMESPACE}/endpoints?watch=true");
        watches.spawn(follow(target.clone(), "/api/v1/nodes?watch=true".to_owned(), seen.clone(), note_node));
        watches.spawn(follow(target.clone(), endpoints, seen.clone(), note_endpoints));
        Self { seen, _watches: watches }
    }

    pub(super) async fn until(&self, limit: Duration, wanted: impl Fn(&Seen) -> bool) -> Result<()> {
        let mut changes = self.seen.subscribe();
        drop(tokio::time::timeout(limit, changes.wait_for(wanted)).await??);
        Ok(())
    }

    pub(super) fn victim_marked(&self) -> Option<Instant> {
        self.seen.borrow().victim_marked
    }

    /// How many live nodes were not ready, and the fewest endpoints, since the last call.
    pub(super) fn take(&self) -> (usize, usize) {
        let mut taken = (0, 0);
        self.seen.send_modify(|seen| {
            taken = (std::mem::take(&mut seen.unready).len(), seen.fewest_endpoints);
            seen.fewest_endpoints = seen.endpoints;
        });
        taken
    }

    /// Live nodes that were not ready, and the most of `endpoints` that were missing at once, since the last call.
    pub(super) fn losses(&self, endpoints: usize) -> Result<(usize, usize)> {
        if let Some(failure) = &self.seen.borrow().failure {
            bail!("a watch has lost events: {failure}");
        }
        let (nodes, fewest) = self.take();
        Ok((nodes, endpoints.saturating_sub(fewest)))
    }
}

fn note_node(seen: &mut Seen, node: &Object) {
    let mut conditions = node.status["conditions"].as_array().into_iter().flatten();
    if conditions.any(|own| own["type"] == "Ready" && own["status"] == "True") {
        return;
    }
    if node.metadata.name.starts_with(VICTIM) {
        seen.victim_marked.get_or_insert_with(Instant::now);
    } else {
        seen.unready.insert(node.metadata.name.clone());
    }
}

fn note_endpoints(seen: &mut Seen, endpoints: &Object) {
    seen.endpoints = endpoints.subsets.iter().filter_map(|subset| subset["addresses"].as_array()).map(Vec::len).sum();
    seen.fewest_endpoints = seen.fewest_endpoints.min(seen.endpoints);
}

async fn follow(target: Target, path: String, seen: watch::Sender<Seen>, note: fn(&mut Seen, &Object)) {
    let (mut version, mut failures) = (0_u64, 0);
    loop {
        let before = version;
        let Err(error) = read(&target, &path, &mut version, |object| seen.send_modify(|seen| note(seen, object))).await;
        failures = if version == before { failures + 1 } else { 1 };
        if failures >= FAILURES_MAX {
            return seen.send_modify(|seen| seen.failure = Some(format!("{path}: {error:#}")));
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Watches from `version` over a new connection, until that fails.
async fn read(
    target: &Target,
    path: &str,
    version: &mut u64,
    note: impl Fn(&Object),
) -> Result<std::convert::Infallible> {
    let pool = Pool::open(target, 1).await?;
    loop {
        let mut watch = Watch::open(&pool, format!("{path}&timeoutSeconds=3600&resourceVersion={version}")).await?;
        while let Some(objects) = watch.next_as::<Object>(SILENCE_LIMIT).await? {
            for object in objects {
                *version = (*version).max(object.metadata.resource_version.parse()?);
                note(&object);
            }
        }
    }
}
