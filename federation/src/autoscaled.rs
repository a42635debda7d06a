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

    /// Replaces the autoscalers with these names, or else all of the namespace.
    pub(crate) fn replace(&self, namespace: &str, names: Option<Vec<&str>>, autoscalers: Vec<(String, Hosts)>) {
        let mut namespaces = self.0.lock();
        let mut kept = namespaces.remove(namespace).filter(|_| names.is_some()).unwrap_or_default();
        for name in names.into_iter().flatten() {
            kept.remove(name);
        }

        kept.extend(autoscalers);
        if !kept.is_empty() {
            namespaces.insert(namespace.to_owned(), kept);
        }
    }
}

impl std::fmt::Debug for Autoscaled {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Autoscaled").finish_non_exhaustive()
    }
}
