//! A node's own Node object as a watch shows it, which spares the node from reading it again and again.

use std::sync::Arc;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use quorate_env::{Env, Scope};
use quorate_node_network::outage;
use quorate_reflector::{Event, Watch};
use tokio::sync::watch;

/// `None` while the Node is missing or not known.
pub(crate) type OwnNode = watch::Receiver<Option<Arc<Node>>>;
pub(crate) type Publisher = watch::Sender<Option<Arc<Node>>>;

pub(crate) fn follow(name: &str, client: &kube::Client, env: &Env, scope: &Scope) -> OwnNode {
    let (publisher, node) = watch::channel(None);
    let watch = outage::long_watch(Watch::new(Api::<Node>::all(client.clone()), env), env);
    let events = watch.fields(&format!("metadata.name={name}")).lean().results();
    let name = name.to_owned();
    let mut is_listed = false;
    let publish = events.for_each(move |event| {
        match event {
            // The Node stays known during a list. Otherwise every node would also read it from a member that is slow to list.
            Ok(Event::Init) => is_listed = false,
            Ok(Event::InitDone) if !is_listed => drop(publisher.send_replace(None)),
            Ok(event) => publish(event, |named| {
                is_listed |= named == name;
                (named == name).then_some(&publisher)
            }),
            // The deletion of a Node revokes its agent's watches, perhaps before they have told of it.
            Err(failure) if failure.is_forbidden() => drop(publisher.send_replace(None)),
            Err(_) => {}
        }
        std::future::ready(())
    });
    scope.spawn_lasting_until_cancelled("own-node", publish);
    node
}

/// Gives the event's Node to the publisher for its name, if there is one.
pub(crate) fn publish<'a>(event: Event<Node>, publisher: impl FnOnce(&str) -> Option<&'a Publisher>) {
    let (mut node, exists) = match event {
        Event::Apply(node) | Event::InitApply(node) => (node, true),
        Event::Delete(node) => (node, false),
        Event::Init | Event::InitDone => return,
    };
    node.metadata.managed_fields = None;
    if let Some(publisher) = publisher(node.metadata.name.as_deref().unwrap_or_default()) {
        publisher.send_replace(exists.then(|| Arc::new(node)));
    }
}
