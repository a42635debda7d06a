//! The autoscalers that a hub runs itself, each with the clusters whose pods it measures.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

type Hosts = Vec<(String, Option<kube::Client>)>;

/// The hub's leader keeps it current. Clones share the content.
#[derive(Clone, Default)]
pub struct Autoscaled(Arc<Mutex<BTreeMap<String, BTreeMap<String, Hosts>>>>);

impl Autoscaled {
    /// The clusters that run the target of a HorizontalPodAutoscaler, each with a client if it is reachable. `None` if
    /// the hub leaves this autoscaler to its members.
    pub fn clusters(&self, namespace: &str, name: &str) -> Option<Vec<(String, Option<kube::Client>)>> {
        self.0.lock().get(namespace)?.get(name).cloned()
    }

    pub(crate) fn replace(&self, namespace: &str, autoscalers: Vec<(String, Hosts)>) {
        if autoscalers.is_empty() {
            self.0.lock().remove(namespace);
        } else {
            self.0.lock().insert(namespace.to_owned(), autoscalers.into_iter().collect());
        }
    }
}

impl std::fmt::Debug for Autoscaled {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Autoscaled").finish_non_exhaustive()
    }
}
