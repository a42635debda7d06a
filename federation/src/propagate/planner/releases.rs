//! Lets the cluster-scoped objects of a Helm release follow its namespace, where a policy allows that.
//!
//! Such a policy has a further unit in each of the [`RELEASE_SCOPES`], whose decision mirrors the clusters of its others.
//! Only those who may write such objects on the hub can make one part of a release.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::members::Peer;
use super::{Inputs, Planner, Unit};
use crate::client::text;
use crate::placement::behaviour::RELEASE_SCOPES;
use crate::placement::decide::Note;
use crate::placement::decision::{Assignment, Decision};
use crate::placement::policy::Policy;
use crate::placement::record::Record;
use crate::propagate::decisions::release::{self, CLUSTER_ROLE, CLUSTER_ROLE_BINDING, namespace_of_hook};
use crate::propagate::inputs::kinds::{self, ObjectKey, within};
use crate::propagate::inputs::template::Template;

/// A cluster-scoped object of a release.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Released {
    namespace: Arc<str>,
    is_placed: bool,
}

impl Unit {
    /// Whether the unit of this namespace places the objects of releases, rather than those that its policy lists.
    pub(super) fn follows_releases(&self, namespace: &str) -> bool {
        let is_foreign = |policy: &Arc<Policy>| policy.name.namespace != namespace;
        RELEASE_SCOPES.contains(&namespace)
            && (self.behaviour.allow_cluster_objects || self.policy.as_ref().is_some_and(is_foreign))
    }
}

impl Peer {
    /// Whether a workload of the namespace may still run here.
    pub(super) fn may_run(&self, namespace: &str) -> bool {
        let copies = self.link.copies.lock();
        let mut workloads = within(&copies.entries, namespace).filter(|(key, _)| kinds::pod_spec(&key.kind).is_some());
        !copies.is_read() || workloads.any(|(_, entry)| entry.copy.as_ref().is_some_and(|copy| !copy.marks.was_stopped))
    }
}

impl Inputs {
    /// The namespace of the release that a cluster-scoped object belongs to.
    pub(super) fn release_of(&self, template: &Template) -> Option<Arc<str>> {
        release::namespace_of(template, || self.store.templates_of("", CLUSTER_ROLE_BINDING))
    }

    /// The unit in which a policy places a release's namespace.
    pub(super) fn unit_of_release(&self, namespace: &str, policy: &Policy) -> Option<&Unit> {
        self.units.get(namespace)?.get(&policy.name).filter(|unit| unit.policy.is_some())
    }

    pub(super) fn mirror_clusters(&self, policy: &Policy, previous: &Record) -> Record {
        let units = self.units.iter().filter(|(namespace, _)| !RELEASE_SCOPES.contains(&&***namespace));
        let records = units.filter_map(|(_, units)| units.get(&policy.name)?.decision.as_ref());
        let names: BTreeSet<&str> = records.flat_map(|record| record.involved()).collect();
        let assign = |name: &str| Assignment { name: name.to_owned(), weight: 1, ..Assignment::default() };
        let mut decision = Decision {
            placement: policy.name.clone(),
            clusters: names.into_iter().map(assign).collect(),
            reason: "Followed".to_owned(),
            rebalance: policy.rebalance.clone(),
            since: previous.since,
            ..Decision::default()
        };
        decision.succeed(previous);
        Record { decision, ..Record::default() }
    }

    fn released_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = (&'a ObjectKey, &'a Released)> {
        self.index.released.iter().filter(move |(_, released)| *released.namespace == *namespace)
    }

    pub(super) fn unplaced_release_objects(&self, namespace: &str) -> Option<Note> {
        let unplaced = self.released_in(namespace).filter(|(_, released)| !released.is_placed);
        release::unplaced(unplaced.map(|(key, _)| key.to_string()))
    }
}

impl Planner {
    /// Keeps the index of the releases' objects current.
    pub(super) fn index_release(&mut self, key: &ObjectKey, template: Option<&Template>, is_placed: bool) {
        let new = template.and_then(|it| self.inputs.release_of(it)).map(|namespace| Released { namespace, is_placed });
        if self.inputs.index.released.get(key) == new.as_ref() {
            return;
        }
        let old = self.inputs.index.released.remove(key);
        self.dirty.reports.extend(old.iter().chain(&new).map(|it| Arc::clone(&it.namespace)));
        self.inputs.index.released.extend(new.map(|new| (key.clone(), new)));
        if let Some(binding) = template.filter(|it| namespace_of_hook(it).is_some()) {
            self.dirty.objects.insert(ObjectKey::new(&CLUSTER_ROLE.into(), "", text(&binding.body, "/roleRef/name")));
        }
    }

    /// A release's objects leave a cluster after its workloads, and its definitions arrive with its roles.
    pub(super) fn replan_releases(&mut self, namespace: &str) {
        let units = self
            .inputs
            .units_of(namespace)
            .filter(|unit| unit.behaviour.allow_cluster_objects && !RELEASE_SCOPES.contains(&namespace));
        let settled = units.filter_map(|unit| Some((unit, unit.settled()?.1)));
        let clusters =
            settled.flat_map(|(unit, record)| record.involved().into_iter().map(|it| (it.to_owned(), &unit.name)));
        let clusters: Vec<_> = clusters.map(|(cluster, decision)| (cluster, Arc::clone(decision))).collect();
        if clusters.is_empty() {
            return;
        }
        let keys: Vec<_> = self.inputs.released_in(namespace).map(|(key, _)| key.clone()).collect();
        let roles = keys.iter().filter(|key| &*key.kind == CLUSTER_ROLE).filter_map(|key| self.inputs.store.get(key));
        let roles: Vec<_> = roles.map(|stored| stored.template).collect();
        for definition in release::definitions_of(&roles, self.inputs.store.templates_of("", kinds::DEFINITION)) {
            self.need(&definition.key.name, clusters.clone());
        }
        self.dirty.objects.extend(keys);
    }
}
