//! Persistent volumes: binding claims, provisioning and deleting the built-in class's directories, attaching CSI volumes.
//!
//! Each module is a controller of its own. They meet in upstream's fields and annotations, so that an external
//! provisioner or attacher can take the place of any of them.

use quorate_api::quorate::volumes::volume::{
    FINALIZER as LOCAL_FINALIZER, NODE as LOCAL_NODE, PROVISIONER as LOCAL_PROVISIONER,
};
use serde_json::{Value, json};

use super::reference;
use crate::informer::Cached;
use crate::objects::persistent::PersistentVolume;
use crate::objects::{Node, Projected};
use crate::plan::{Action, Create, Event, Target};

pub(crate) mod attach;
pub(crate) mod binder;
pub(crate) mod default_class;
pub(crate) mod ephemeral;
pub(crate) mod generations;
pub(crate) mod lifecycle;
mod matching;
mod offers;
pub(crate) mod placement;
pub(crate) mod provision;
pub(crate) mod reclaim;
#[cfg(test)]
mod tests;
pub(crate) mod unused;

/// On volumes and claims: the binding was chosen by the binder or the scheduler, not by the user.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
const LOCAL_ACCOUNT: &str = "local-volume-provisioner";

fn answers_requests(node: &Node) -> bool {
    let features = node.status.declared_features.iter().map(String::as_str);
    quorate_api::quorate::volumes::node::answers_requests(node.annotations(), features)
}

/// `NAMESPACE/NAME`
fn claim_name(volume: &PersistentVolume) -> String {
    volume.spec.claim_ref.as_ref().map_or_default(|claim| format!("{}/{}", claim.namespace, claim.name))
}

fn target<K: Cached>(object: &K) -> Target {
    Target {
        resource: K::KIND.resource(),
        namespace: object.metadata().namespace.clone(),
        name: object.name().to_owned(),
    }
}

/// Makes a patch conditional on the version that the plan has seen.
fn at_version(object: &impl Cached, mut patch: Value) -> Value {
    patch["metadata"]["resourceVersion"] = json!(object.resource_version());
    patch
}

/// Makes a patch conditional on the object not having been replaced.
fn at_uid(object: &impl Cached, mut patch: Value) -> Value {
    patch["metadata"]["uid"] = json!(object.uid());
    patch
}

fn normal<K: Cached>(object: &K, reason: &'static str, text: impl Into<String>) -> Action {
    Action::Event(Event::normal(reference(K::KIND, object), reason, text))
}

fn warning<K: Cached>(object: &K, reason: &'static str, text: impl Into<String>) -> Action {
    Action::Event(Event::warning(reference(K::KIND, object), reason, text))
}

/// Creates an object for `owner`, which gets an event if a quota or a policy refuses it.
fn create_for<K: Cached>(owner: &K, reason: &'static str, create: Create) -> Action {
    let text = format!("the {} was not created", create.resource.kind);
    Action::Create(create).warn_on_refusal(Event::warning(reference(K::KIND, owner), reason, text))
}
