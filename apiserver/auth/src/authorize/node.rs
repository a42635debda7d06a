//! What a node may do: its own Node, Lease and pods, and whatever those pods refer to.
//!
//! What depends on the content of a write is left to the admission plugin NodeRestriction.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};

use parking_lot::RwLock;
use quorate_api::selector::FieldSelector;
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_storage::reflector::{Reflector, Source, View};
use quorate_apiserver_storage::{Home, Stored};
use quorate_raft_store::WatchRange;

use super::rule::Rule;
use super::rule_table::{NODE, RuleRow};

mod fingerprint;
pub mod references;
mod ties;

use fingerprint::Fingerprint;
pub(crate) use references::Reference;
use ties::{Holder, TYING, Ties};

/// Which node each pod is bound to, and what the pods of each node refer to.
#[derive(Default)]
pub(crate) struct NodeGraph {
    pods: RwLock<Graph>,
    ties: [Arc<Ties>; TYING.len()],
}

#[derive(Debug, Default)]
pub struct Graph {
    /// By `NAMESPACE/NAME`.
    pods: HashMap<Box<str>, Bound>,
    nodes: HashMap<Box<str>, Counts>,
}

/// How many pods of one node refer to each object, by the object's namespace.
type Counts = BTreeMap<(Box<str>, Reference), u32>;

#[derive(Debug)]
struct Bound {
    node: Box<str>,
    references: Box<[Reference]>,
    fingerprint: Option<Fingerprint>,
}

impl std::fmt::Debug for NodeGraph {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeGraph").field("pods", &self.pods.read().pods.len()).finish_non_exhaustive()
    }
}

impl View for NodeGraph {
    type State = Graph;

    fn state(&self) -> &RwLock<Graph> {
        &self.pods
    }

    fn put(&self, graph: &mut Graph, stored: &Stored) {
        let Some(key) = pod_key(&stored.key) else { return };
        if stored.field("spec.nodeName") == Some("") {
            return graph.set(key, None);
        }

        // Most changes of a pod are of its status: they need no work.
        if graph.pods.get(key).and_then(|known| known.fingerprint).is_some_and(|known| known.matches(stored)) {
            return;
        }

        let read = references::read(stored.body()).unwrap_or_else(|error| {
            tracing::error!(error = %stored.damaged(&error), "the pod opens nothing to its node");
            None
        });
        let fingerprint = Fingerprint::of(stored);
        match (read, graph.pods.get_mut(key)) {
            (Some((node, references)), Some(known)) if *known.node == *node && *known.references == *references => {
                known.fingerprint = fingerprint;
            }
            (Some((node, references)), _) => {
                graph.set(key, Some(Bound { node: node.into(), references: references.into(), fingerprint }));
            }
            (None, _) => graph.set(key, None),
        }
    }

    fn delete(&self, graph: &mut Graph, key: &[u8]) {
        if let Some(key) = pod_key(key) {
            graph.set(key, None);
        }
    }
}

impl Graph {
    fn set(&mut self, key: &str, bound: Option<Bound>) {
        let namespace: Box<str> = key.split('/').next().unwrap_or_default().into();
        if let Some(old) = self.pods.remove(key)
            && let Some(counts) = self.nodes.get_mut(&old.node)
        {
            for reference in old.references {
                let entry = (namespace.clone(), reference);
                match counts.get_mut(&entry) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => drop(counts.remove(&entry)),
                }
            }
            if counts.is_empty() {
                self.nodes.remove(&old.node);
            }
        }
        if let Some(bound) = bound {
            let counts = self.nodes.entry(bound.node.clone()).or_default();
            for reference in &bound.references {
                *counts.entry((namespace.clone(), reference.clone())).or_default() += 1;
            }
            self.pods.insert(key.into(), bound);
        }
    }
}

impl NodeGraph {
    pub(crate) fn follow(self: &Arc<Self>, source: Source<'_>) -> Arc<[Reflector]> {
        let range = |group, plural| {
            let (start, end) = Home::new(group, plural).range("");
            WatchRange { start, end }
        };
        let ties = TYING.into_iter().zip(&self.ties).map(|((group, plural), ties)| {
            Reflector::start(&format!("{plural} of nodes"), source, range(group, plural), Arc::clone(ties))
        });
        ties.chain([Reflector::start("pods of nodes", source, range("", "pods"), Arc::clone(self))]).collect()
    }

    /// Whether the object that is asked about has to do with the node.
    fn relates(&self, node: &str, asked: &Attributes<'_>) -> bool {
        let Attributes { group, resource, namespace, name, .. } = *asked;
        let reference = match resource {
            "pods" => return self.is_bound(node, namespace, name),
            "secrets" => Some(Reference::Secret(name.into())),
            "configmaps" => Some(Reference::ConfigMap(name.into())),
            "persistentvolumeclaims" => Some(Reference::Claim(name.into())),
            "resourceclaims" => Some(Reference::Devices(name.into())),
            "serviceaccounts" => Some(Reference::ServiceAccount(name.into())),
            _ => None,
        };
        if reference.is_some_and(|reference| self.refers(node, namespace, reference)) {
            return true;
        }
        let is_asker = |holder: &Holder| match holder {
            Holder::Node(own) => own == node,
            Holder::Claim { namespace, name } => self.refers(node, namespace, Reference::Claim(name.as_str().into())),
        };
        let key = Home::new(group, resource).object(namespace, name);
        self.ties.iter().any(|ties| ties.opens(&key, is_asker))
    }

    fn refers(&self, node: &str, namespace: &str, reference: Reference) -> bool {
        let graph = self.pods.read();
        graph.nodes.get(node).is_some_and(|counts| counts.contains_key(&(namespace.into(), reference)))
    }

    fn is_bound(&self, node: &str, namespace: &str, pod: &str) -> bool {
        self.pods.read().pods.get(format!("{namespace}/{pod}").as_str()).is_some_and(|bound| *bound.node == *node)
    }
}

fn pod_key(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key).ok()?.splitn(4, '/').nth(3)
}

/// What any node may do before it is narrowed to the node's own objects.
static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| NODE.iter().map(RuleRow::rule).collect());

/// When a node may do what it asks.
enum When {
    Always,
    /// The object has to do with the node.
    Related,
    /// With the reason, if there is one to tell.
    Never(&'static str),
}

/// Allows, or says why not (empty: it is not for this authorizer to say).
pub(super) fn decide(node: &str, asked: &Attributes<'_>, graph: &NodeGraph) -> Result<(), String> {
    let when = match (asked.group, asked.resource) {
        ("", "secrets" | "configmaps") => mounted(asked),
        ("", "persistentvolumeclaims") if asked.subresource == "status" => match asked.verb {
            "update" | "patch" => When::Related,
            _ => When::Never("can only get/update/patch this type"),
        },
        ("", "persistentvolumeclaims" | "persistentvolumes")
        | ("resource.k8s.io", "resourceclaims")
        | ("storage.k8s.io", "volumeattachments") => match (asked.verb, asked.subresource) {
            ("get", "") => When::Related,
            ("get", _) => When::Never("cannot get subresource"),
            _ => When::Never("can only get individual resources of this type"),
        },
        ("", "serviceaccounts") => service_accounts(asked),
        ("", "pods") => pods(node, asked),
        ("coordination.k8s.io", "leases") => leases(node, asked),
        ("storage.k8s.io", "csinodes") => csi_nodes(node, asked),
        ("resource.k8s.io", "resourceslices") => resource_slices(node, asked),
        ("certificates.k8s.io", "podcertificaterequests") => pod_certificates(node, asked)?,
        // By these, unlike upstream's, nodes read each other: routes lead from node to node.
        _ if RULES.iter().any(|rule| rule.allows(asked)) => When::Always,
        _ => When::Never(""),
    };
    match when {
        When::Always => Ok(()),
        When::Related if asked.name.is_empty() => Err("No Object name found".to_owned()),
        When::Related if graph.relates(node, asked) => Ok(()),
        When::Related => Err(format!("no relationship found between node '{node}' and this object")),
        When::Never(why) => Err(why.to_owned()),
    }
}

fn mounted(asked: &Attributes<'_>) -> When {
    match (matches!(asked.verb, "get" | "list" | "watch"), asked.subresource, asked.namespace) {
        (false, ..) => When::Never("can only read resources of this type"),
        (true, "", "") => When::Never("can only read namespaced object of this type"),
        (true, "", _) => When::Related,
        (true, ..) => When::Never("cannot read subresource"),
    }
}

fn service_accounts(asked: &Attributes<'_>) -> When {
    match (asked.verb, asked.subresource, asked.name.is_empty()) {
        ("get", "", _) => mounted(asked),
        ("create", "token", false) => When::Related,
        ("create", _, false) => When::Never("can only create token subresource of serviceaccount"),
        _ => When::Never("can only create tokens for individual service accounts"),
    }
}

fn pods(node: &str, asked: &Attributes<'_>) -> When {
    match (asked.verb, asked.subresource) {
        ("create" | "delete", "") | ("update" | "patch", "status") | ("create", "eviction") => When::Always,
        ("list" | "watch", "") if selects(node, asked) => When::Always,
        ("list" | "watch", "") if asked.name.is_empty() => {
            When::Never("can only list/watch pods with spec.nodeName field selector")
        }
        ("get" | "list" | "watch", "") => When::Related,
        _ => When::Never(""),
    }
}

fn leases(node: &str, asked: &Attributes<'_>) -> When {
    if !is_about_one(asked) {
        When::Never("can only get, create, update, patch, or delete a node lease")
    } else if asked.namespace != "kube-node-lease" {
        When::Never(r#"can only access leases in the "kube-node-lease" system namespace"#)
    } else {
        namesake(node, asked, "can only access node lease with the same name as the requesting node")
    }
}

fn csi_nodes(node: &str, asked: &Attributes<'_>) -> When {
    match asked.subresource {
        "" if is_about_one(asked) => {
            namesake(node, asked, "can only access CSINode with the same name as the requesting node")
        }
        "" => When::Never("can only get, create, update, patch, or delete a CSINode"),
        "status" => When::Never("CSINode status access requires CSIVolumeHealth feature"),
        _ => When::Never("cannot authorize CSINode subresources"),
    }
}

fn resource_slices(node: &str, asked: &Attributes<'_>) -> When {
    match asked.verb {
        _ if !asked.subresource.is_empty() => When::Never("cannot authorize ResourceSlice subresources"),
        "create" => When::Always,
        _ if is_about_one(asked) => When::Related,
        "list" | "watch" | "deletecollection" if selects(node, asked) => When::Always,
        _ => When::Never("can only list/watch/deletecollection resourceslices with nodeName field selector"),
    }
}

fn pod_certificates(node: &str, asked: &Attributes<'_>) -> Result<When, String> {
    Ok(match asked.verb {
        _ if !asked.subresource.is_empty() => {
            When::Never("nodes may not access the status subresource of PodCertificateRequests")
        }
        "create" => When::Always,
        "get" => When::Related,
        "list" | "watch" if selects(node, asked) => When::Always,
        "list" | "watch" => When::Never("can only list/watch podcertificaterequests with nodeName field selector"),
        verb => return Err(format!("nodes may not {verb} podcertificaterequests")),
    })
}

fn is_about_one(asked: &Attributes<'_>) -> bool {
    matches!(asked.verb, "get" | "create" | "update" | "patch" | "delete")
}

/// The name of what is created is in the body, where admission sees it.
fn namesake(node: &str, asked: &Attributes<'_>, otherwise: &'static str) -> When {
    if asked.verb == "create" || asked.name == node { When::Always } else { When::Never(otherwise) }
}

/// By the parser that the list itself uses: any other could be made to see a term that selects nothing.
fn selects(node: &str, asked: &Attributes<'_>) -> bool {
    FieldSelector::parse(asked.field_selector).is_ok_and(|selector| selector.exact_value("spec.nodeName") == Some(node))
}

#[cfg(test)]
mod tests;
