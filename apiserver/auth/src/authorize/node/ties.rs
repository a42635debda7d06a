//! What leads to a node otherwise than from a pod: objects that name it, and volumes (with their secrets) by their claim.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_apiserver_storage::reflector::View;
use quorate_apiserver_storage::{Home, Stored};
use serde_json::Value;

/// Group and plural of the resources whose objects tie something to a node.
pub(super) const TYING: [(&str, &str); 4] = [
    ("", "persistentvolumes"),
    ("certificates.k8s.io", "podcertificaterequests"),
    ("resource.k8s.io", "resourceslices"),
    ("storage.k8s.io", "volumeattachments"),
];
/// The other secrets of a volume are for controllers.
const FOR_MOUNTING: [&str; 4] = ["secretRef", "nodePublishSecretRef", "nodeStageSecretRef", "nodeExpandSecretRef"];

#[derive(Debug)]
pub(super) enum Holder {
    Node(String),
    /// Each node with a pod that uses the claim.
    Claim {
        namespace: String,
        name: String,
    },
}

/// Those of one resource.
#[derive(Debug, Default)]
pub(super) struct Ties(RwLock<State>);

/// Objects are named by their keys in the store.
#[derive(Debug, Default)]
pub(super) struct State {
    /// To whom an object opens what.
    made: BTreeMap<Bytes, (Holder, Vec<Bytes>)>,
    /// What is opened, and by which object.
    opened: BTreeSet<(Bytes, Bytes)>,
}

impl Ties {
    pub(super) fn opens(&self, key: &Bytes, is_asker: impl Fn(&Holder) -> bool) -> bool {
        let state = self.0.read();
        let by = state.opened.range((key.clone(), Bytes::new())..).take_while(|(opened, _)| opened == key);
        by.filter_map(|(_, by)| state.made.get(by)).any(|(holder, _)| is_asker(holder))
    }
}

impl View for Ties {
    type State = State;

    fn state(&self) -> &RwLock<State> {
        &self.0
    }

    fn put(&self, state: &mut State, stored: &Stored) {
        self.delete(state, &stored.key);
        let object: Value = match stored.body_as() {
            Ok(object) => object,
            Err(error) => return tracing::error!(%error, "the object opens nothing to a node"),
        };
        let spec = &object["spec"];
        let claim = ["namespace", "name"].map(|field| spec["claimRef"][field].as_str());
        let (holder, mut opened) = match (spec["nodeName"].as_str(), claim) {
            (Some(node), _) => (Holder::Node(node.to_owned()), Vec::new()),
            (None, [Some(namespace), Some(name)]) => {
                (Holder::Claim { namespace: namespace.to_owned(), name: name.to_owned() }, secrets(spec, namespace))
            }
            _ => return,
        };
        let key = Bytes::copy_from_slice(&stored.key);
        opened.push(key.clone());
        state.opened.extend(opened.iter().map(|what| (what.clone(), key.clone())));
        state.made.insert(key, (holder, opened));
    }

    fn delete(&self, state: &mut State, key: &[u8]) {
        let Some((key, (_, opened))) = state.made.remove_entry(key) else { return };
        for what in opened {
            state.opened.remove(&(what, key.clone()));
        }
    }
}

/// A secret without a namespace is in the claim's.
fn secrets(spec: &Value, of_claim: &str) -> Vec<Bytes> {
    let key = |namespace: &Value, name: &Value| {
        Some(Home::new("", "secrets").object(namespace.as_str().unwrap_or(of_claim), name.as_str()?))
    };
    let sources = spec.as_object().into_iter().flat_map(|fields| fields.values());
    let references = sources.flat_map(|source| FOR_MOUNTING.map(|field| &source[field]));
    let of_azure = key(&spec["azureFile"]["secretNamespace"], &spec["azureFile"]["secretName"]);
    references.filter_map(|secret| key(&secret["namespace"], &secret["name"])).chain(of_azure).collect()
}
