//! Knows policies, pods and namespaces, and keeps a shadow of the table. Pure: changes go in, operations come out.
//!
//! Only the policies that select a pod of this node reach the kernel. A changed pod costs one comparison with each set
//! in use; a changed policy costs a pass over the local pods of its namespace and the filling of its new sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::clusters::Sources;
use super::compile::{Chain, Direction, Policy, Rule};
use super::selection::{Candidate, Element, Key, Labels, Pod, Selection};
use crate::catalog::Protocol;

/// A sandbox of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sandbox {
    pub(crate) pod: Key,
    pub(crate) addresses: Vec<IpAddr>,
}

/// One step of a transaction.
#[derive(Debug)]
pub(crate) enum Operation {
    AddSet(Arc<Selection>),
    AddElements(String, Vec<Element>),
    DeleteElements(String, Vec<Element>),
    AddChain(Arc<Chain>),
    /// Sends an interface's packets to a chain, or accepts them all.
    Bind(Direction, String, Option<Arc<Chain>>),
    Unbind(Direction, String),
    DeleteChain(String),
    DeleteSet(String),
}

#[derive(Debug)]
struct Set {
    selection: Arc<Selection>,
    users: usize,
    /// How many pods contribute each element: two may claim one address for a moment.
    members: BTreeMap<Element, usize>,
    /// Whether the kernel has the elements that were touched since the last transaction.
    before: BTreeMap<Element, bool>,
}

impl Set {
    fn count(&mut self, candidate: Candidate<'_>, is_added: bool) {
        for element in self.selection.elements(candidate) {
            let count = self.members.remove(&element).unwrap_or(0);
            self.before.entry(element).or_insert(count > 0);
            let count = if is_added { count + 1 } else { count.saturating_sub(1) };
            if count > 0 {
                self.members.insert(element, count);
            }
        }
    }

    fn take_changes(&mut self, operations: &mut Vec<Operation>) {
        let (mut added, mut deleted) = (Vec::new(), Vec::new());
        for (element, was_there) in std::mem::take(&mut self.before) {
            match (was_there, self.members.contains_key(&element)) {
                (false, true) => added.push(element),
                (true, false) => deleted.push(element),
                _ => {}
            }
        }
        let name = &self.selection.name;
        operations.extend((!deleted.is_empty()).then(|| Operation::DeleteElements(name.clone(), deleted)));
        operations.extend((!added.is_empty()).then(|| Operation::AddElements(name.clone(), added)));
    }
}

/// Everything that decides which pods a selection holds.
#[derive(Debug, Default)]
struct Cluster {
    pods: BTreeMap<Key, Pod>,
    namespaces: BTreeMap<String, Labels>,
    /// The addresses of this node's pods, by interface.
    local: BTreeMap<Key, BTreeMap<String, Vec<IpAddr>>>,
}

impl Cluster {
    fn candidates<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = Candidate<'a>> {
        let namespace_labels = self.namespaces.get(&key.0);
        self.pods.get(key).into_iter().flat_map(move |pod| {
            let addresses = self.local.get(key).into_iter().flat_map(BTreeMap::values).flatten().chain(&pod.addresses);
            addresses.map(move |address| Candidate { namespace: &key.0, namespace_labels, pod, address: *address })
        })
    }
}

fn in_namespace<'a, V>(map: &'a BTreeMap<Key, V>, namespace: &'a str) -> impl Iterator<Item = (&'a Key, &'a V)> {
    map.range((namespace.to_owned(), String::new())..).take_while(move |(key, _)| key.0 == namespace)
}

#[derive(Debug, Default)]
pub(crate) struct Engine {
    cluster: Cluster,
    policies: BTreeMap<Key, Policy>,
    /// The source ranges of clusters, by the Service that notes them.
    sources: BTreeMap<Key, Sources>,
    /// By the node's end of their interface, or on another plugin's network by each of their addresses.
    sandboxes: BTreeMap<String, Sandbox>,
    /// Interfaces whose chains may have changed.
    dirty: BTreeSet<String>,
    bindings: BTreeMap<(Direction, String), Option<Arc<Chain>>>,
    /// How many bindings and chains lead to each chain.
    chains: BTreeMap<String, usize>,
    sets: BTreeMap<String, Set>,
}

/// No real pod has this name.
fn dns_key() -> Key {
    ("kube-system".to_owned(), "<dns>".to_owned())
}

impl Engine {
    /// Where the node answers DNS itself, its address counts as that of a kube-dns pod, so that the rules which people
    /// write for that pod keep working.
    pub(crate) fn new(own_dns: Option<IpAddr>) -> Self {
        let mut engine = Self::default();
        let dns = own_dns.map(|address| Pod {
            labels: Labels::from([("k8s-app".into(), "kube-dns".into())]),
            addresses: vec![address],
            ports: vec![((Protocol::Udp, "dns".into()), 53), ((Protocol::Tcp, "dns-tcp".into()), 53)],
        });
        engine.set_pod(dns_key(), dns);
        engine
    }

    pub(crate) fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    pub(crate) fn policy_namespaces(&self) -> BTreeSet<String> {
        self.policies.keys().map(|key| key.0.clone()).collect()
    }

    pub(crate) fn has_ipv6(&self) -> bool {
        self.sandboxes.values().flat_map(|sandbox| &sandbox.addresses).any(IpAddr::is_ipv6)
    }

    /// Whether a pod of this node is isolated, as of the last [`Engine::take_operations`].
    pub(crate) fn isolates(&self) -> bool {
        !self.chains.is_empty()
    }

    pub(crate) fn names_clusters(&self) -> bool {
        self.policies.values().any(|policy| policy.unresolved.is_some())
    }

    pub(crate) fn set_sources(&mut self, service: Key, sources: Option<Sources>) {
        if self.sources.get(&service) != sources.as_ref() {
            let namespace = service.0.clone();
            set_entry(&mut self.sources, service, sources);
            let naming = in_namespace(&self.policies, &namespace).filter(|(_, policy)| policy.unresolved.is_some());
            for key in naming.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                let policy = self.policies.remove(&key);
                self.set_policy(key, policy);
            }
        }
    }

    pub(crate) fn replace_sources(&mut self, list: BTreeMap<Key, Sources>) {
        for (service, sources) in replacement(&self.sources, list) {
            self.set_sources(service, sources);
        }
    }

    /// Only the policy's own namespace counts, so a tenant's annotation affects no other tenant.
    fn resolve(&self, namespace: &str, policy: &mut Policy) {
        let mut sources = Sources::new();
        let noted = in_namespace(&self.sources, namespace).filter(|_| policy.unresolved.is_some());
        for (cluster, ranges) in noted.flat_map(|(_, sources)| sources) {
            sources.entry(cluster.clone()).or_default().extend(ranges.iter().cloned());
        }
        policy.resolve(&sources);
    }

    pub(crate) fn set_policy(&mut self, key: Key, mut policy: Option<Policy>) {
        if let Some(policy) = &mut policy {
            self.resolve(&key.0, policy);
        }
        let interfaces = in_namespace(&self.cluster.local, &key.0).flat_map(|(_, interfaces)| interfaces.keys());
        self.dirty.extend(interfaces.cloned());
        set_entry(&mut self.policies, key, policy);
    }

    pub(crate) fn pod(&self, key: &Key) -> Option<&Pod> {
        self.cluster.pods.get(key)
    }

    pub(crate) fn set_pod(&mut self, key: Key, pod: Option<Pod>) {
        if self.cluster.pods.get(&key) != pod.as_ref() {
            self.dirty.extend(self.cluster.local.get(&key).into_iter().flat_map(BTreeMap::keys).cloned());
            self.recount(std::slice::from_ref(&key), |cluster| set_entry(&mut cluster.pods, key.clone(), pod));
        }
    }

    pub(crate) fn set_namespace(&mut self, name: String, labels: Option<Labels>) {
        if self.cluster.namespaces.get(&name) != labels.as_ref() {
            let pods: Vec<Key> = in_namespace(&self.cluster.pods, &name).map(|(key, _)| key.clone()).collect();
            self.recount(&pods, |cluster| set_entry(&mut cluster.namespaces, name, labels));
        }
    }

    pub(crate) fn set_sandbox(&mut self, interface: &str, sandbox: Option<Sandbox>) {
        if let Some(old) = self.sandboxes.remove(interface) {
            self.recount(std::slice::from_ref(&old.pod), |cluster| {
                let mut interfaces = cluster.local.remove(&old.pod).unwrap_or_default();
                interfaces.remove(interface);
                set_entry(&mut cluster.local, old.pod.clone(), Some(interfaces).filter(|left| !left.is_empty()));
            });
        }
        if let Some(new) = sandbox {
            self.recount(std::slice::from_ref(&new.pod), |cluster| {
                let addresses = new.addresses.clone();
                cluster.local.entry(new.pod.clone()).or_default().insert(interface.to_owned(), addresses);
            });
            self.sandboxes.insert(interface.to_owned(), new);
        }
        self.dirty.insert(interface.to_owned());
    }

    pub(crate) fn replace_policies(&mut self, mut list: BTreeMap<Key, Policy>) {
        for (key, policy) in &mut list {
            self.resolve(&key.0, policy);
        }
        self.policies = list;
        self.dirty.extend(self.sandboxes.keys().cloned());
    }

    pub(crate) fn replace_pods(&mut self, mut list: BTreeMap<Key, Pod>) {
        list.extend(self.cluster.pods.get(&dns_key()).map(|dns| (dns_key(), dns.clone())));
        for (key, pod) in replacement(&self.cluster.pods, list) {
            self.set_pod(key, pod);
        }
    }

    pub(crate) fn replace_namespaces(&mut self, list: BTreeMap<String, Labels>) {
        for (name, labels) in replacement(&self.cluster.namespaces, list) {
            self.set_namespace(name, labels);
        }
    }

    /// Takes the pods out of the sets, makes the change, and puts them in again.
    fn recount(&mut self, pods: &[Key], change: impl FnOnce(&mut Cluster)) {
        self.count(pods, false);
        change(&mut self.cluster);
        self.count(pods, true);
    }

    fn count(&mut self, pods: &[Key], is_added: bool) {
        for candidate in pods.iter().flat_map(|key| self.cluster.candidates(key)) {
            self.sets.values_mut().for_each(|set| set.count(candidate, is_added));
        }
    }

    /// Forgets what the kernel has, so that the next operations fill an empty table.
    pub(crate) fn forget_kernel(&mut self) {
        (self.bindings, self.chains, self.sets) = Default::default();
        self.dirty.extend(self.sandboxes.keys().cloned());
    }

    /// The policies that select a pod of this node and have rules that allow nothing.
    pub(crate) fn truncated_policies(&self) -> impl Iterator<Item = (&Key, &Policy)> {
        let in_use = |policy: &Policy| policy.chains.values().any(|chain| self.chains.contains_key(&chain.name));
        self.policies
            .iter()
            .filter(move |(_, policy)| (policy.left_out > 0 || policy.problem.is_some()) && in_use(policy))
    }

    /// What brings the kernel from the state of the last call to the current one. Everything is added before anything
    /// refers to it, and deleted after nothing does.
    pub(crate) fn take_operations(&mut self) -> Vec<Operation> {
        let (mut operations, mut released) = (Vec::new(), Vec::new());
        for interface in std::mem::take(&mut self.dirty) {
            for direction in Direction::BOTH {
                let wanted = self.sandboxes.get(&interface).map(|sandbox| self.chain_for(&sandbox.pod, direction));
                let key = (direction, interface.clone());
                let name = |chain: &Option<Arc<Chain>>| chain.as_ref().map(|chain| chain.name.clone());
                if self.bindings.get(&key).map(name) == wanted.as_ref().map(name) {
                    continue;
                }
                if let Some(old) = self.bindings.remove(&key) {
                    operations.push(Operation::Unbind(direction, interface.clone()));
                    released.extend(old);
                }
                let Some(new) = wanted else { continue };
                if let Some(chain) = &new {
                    self.acquire(chain, &mut operations);
                }
                operations.push(Operation::Bind(direction, interface.clone(), new.clone()));
                self.bindings.insert(key, new);
            }
        }
        for chain in released {
            self.release(&chain, &mut operations);
        }
        self.sets.values_mut().for_each(|set| set.take_changes(&mut operations));
        operations
    }

    /// `None` if no policy isolates the pod. A pod whose labels are unknown is isolated by every policy of its
    /// namespace and is allowed nothing.
    fn chain_for(&self, pod: &Key, direction: Direction) -> Option<Arc<Chain>> {
        let mut isolating = in_namespace(&self.policies, &pod.0)
            .filter_map(|(_, policy)| Some((&policy.selector, policy.chains.get(&direction)?)));
        let Some(known) = self.cluster.pods.get(pod) else {
            return isolating.next().map(|_| Chain::new("pod", vec![Rule::Drop]));
        };
        let selecting = isolating.filter(|(selector, _)| selector.matches(&known.labels));
        let chains: BTreeMap<&String, &Arc<Chain>> = selecting.map(|(_, chain)| (&chain.name, chain)).collect();
        let jumps = chains.values().map(|chain| Rule::Jump(Arc::clone(chain)));
        (!chains.is_empty()).then(|| Chain::new("pod", jumps.chain([Rule::Drop]).collect()))
    }

    fn acquire(&mut self, chain: &Arc<Chain>, operations: &mut Vec<Operation>) {
        let users = self.chains.entry(chain.name.clone()).or_default();
        *users += 1;
        if *users > 1 {
            return;
        }
        for rule in &chain.rules {
            if let Rule::Jump(next) = rule {
                self.acquire(next, operations);
            }
            for selection in rule.selections() {
                let set = self.sets.entry(selection.name.clone()).or_insert_with(|| {
                    operations.push(Operation::AddSet(Arc::clone(selection)));
                    fill(selection, &self.cluster)
                });
                set.users += 1;
            }
        }
        operations.push(Operation::AddChain(Arc::clone(chain)));
    }

    fn release(&mut self, chain: &Chain, operations: &mut Vec<Operation>) {
        let Some(users) = self.chains.get_mut(&chain.name) else { return };
        *users -= 1;
        if *users > 0 {
            return;
        }
        self.chains.remove(&chain.name);
        operations.push(Operation::DeleteChain(chain.name.clone()));
        for rule in &chain.rules {
            if let Rule::Jump(next) = rule {
                self.release(next, operations);
            }
            for selection in rule.selections() {
                let Some(set) = self.sets.get_mut(&selection.name) else { continue };
                set.users -= 1;
                if set.users == 0 {
                    self.sets.remove(&selection.name);
                    operations.push(Operation::DeleteSet(selection.name.clone()));
                }
            }
        }
    }
}

fn fill(selection: &Arc<Selection>, cluster: &Cluster) -> Set {
    let mut set = Set { selection: Arc::clone(selection), users: 0, members: BTreeMap::new(), before: BTreeMap::new() };
    let pods: Vec<&Key> = match &selection.only_in {
        Some(namespace) => in_namespace(&cluster.pods, namespace).map(|(key, _)| key).collect(),
        None => cluster.pods.keys().collect(),
    };
    for candidate in pods.into_iter().flat_map(|key| cluster.candidates(key)) {
        set.count(candidate, true);
    }
    set
}

fn set_entry<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// The changes that turn `old` into `new`.
fn replacement<K: Ord + Clone, V>(old: &BTreeMap<K, V>, new: BTreeMap<K, V>) -> Vec<(K, Option<V>)> {
    let mut changes: Vec<_> = old.keys().filter(|key| !new.contains_key(key)).map(|key| (key.clone(), None)).collect();
    changes.extend(new.into_iter().map(|(key, value)| (key, Some(value))));
    changes
}
