//! Refuses the certificates that a Node had when it was deleted, and ends the watches and tunnels that they have open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use quorate_api::name::GroupResource;
use quorate_api::resource::Verb;
use quorate_api::route::Action;
use quorate_api::status::Status;
use quorate_apiserver_pki::client_certificate::CREDENTIAL_ID;
use quorate_apiserver_pki::identity::Peer;
use quorate_apiserver_registry::core::node::revocation::{self, Validity};
use quorate_env::{Clock, Scope};
use quorate_raft_store::{Change, Consistency, Store};
use tokio_util::sync::CancellationToken;

use crate::call::Call;
use crate::verb::write::renewal;

/// Before the revocations are watched again, after their watch could not start or has ended.
const RETRY: Duration = Duration::from_secs(1);

/// Among a stream's extensions: cancelled when the certificates of its node are revoked, or by [`super::revalidate`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Revoked(pub(crate) CancellationToken);

/// One entry for each node that has started a watch since its last deletion.
#[derive(Debug, Default)]
pub(crate) struct NodeWatches(Mutex<BTreeMap<String, Revoked>>);

impl NodeWatches {
    pub(crate) fn start(store: &Store, clock: &Clock, scope: &Scope) -> Arc<Self> {
        let watches = Arc::new(Self::default());
        let (this, store, clock) = (Arc::clone(&watches), store.clone(), clock.clone());
        scope.spawn_until_cancelled("node-revocations", async move {
            loop {
                this.follow(&store).await;
                clock.sleep(RETRY).await;
            }
        });
        watches
    }

    async fn follow(&self, store: &Store) {
        let range = revocation::revoked_range();
        let prefix = range.start.clone();
        let Ok((_, revision)) = store.get(prefix.clone(), Consistency::Local).await else { return };
        let Ok(mut watcher) = store.watch(range, revision) else { return };
        // Revocations until now were missed. Every client resumes its watch, and is checked again.
        for revoked in std::mem::take(&mut *self.0.lock()).into_values() {
            revoked.0.cancel();
        }
        while let Ok(batch) = watcher.next().await {
            for event in batch.events.iter().filter(|event| matches!(event.change, Change::Put(_))) {
                let node = String::from_utf8_lossy(event.key.get(prefix.len()..).unwrap_or_default());
                if let Some(revoked) = self.0.lock().remove(&*node) {
                    revoked.0.cancel();
                }
            }
        }
    }
}

pub(super) async fn refuse(call: &mut Call) -> Result<(), Status> {
    let Some(node) = call.identity.node_name().filter(|_| has_certificate(call)) else { return Ok(()) };
    // Before the check, so that no revocation falls between the two.
    if call.info.action == Action::Resource(Verb::Watch)
        || renewal::stream::is_asked(call)
        || call.parts.extensions.get::<OnUpgrade>().is_some()
    {
        let revoked = call.server.node_watches().0.lock().entry(node.to_owned()).or_default().clone();
        call.parts.extensions.insert(revoked);
    }
    let Some(peer) = call.parts.extensions.get::<Peer>() else { return Ok(()) };
    let next_step = match revocation::validity(call.server.storage(), peer, node).await? {
        Validity::Valid => return Ok(()),
        Validity::Registration if is_for_registration(call, node) => return Ok(()),
        Validity::Registration => "its agent must register it again first",
        Validity::Revoked => "join it with a new token",
    };
    let why = format!("node {node:?} was deleted after its certificate was issued; {next_step}");
    Err(Status::forbidden(&GroupResource::new("", "nodes"), node, why))
}

/// Behind a front proxy, or with a token, the connection's certificate is not the node's.
fn has_certificate(call: &Call) -> bool {
    call.identity.extra.get(CREDENTIAL_ID).into_iter().flatten().any(|id| id.starts_with("X509SHA256="))
}

/// The node's Lease is included: at-most-one pods are fenced if its renewal pauses.
fn is_for_registration(call: &Call, node: &str) -> bool {
    let asked = call.attributes();
    match (asked.group, asked.resource, asked.subresource) {
        ("", "nodes", "") => asked.verb == "create" || (asked.verb == "get" && asked.name == node),
        ("coordination.k8s.io", "leases", "") => true,
        _ => false,
    }
}
