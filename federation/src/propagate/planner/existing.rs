//! Gathers what the members already have for the review of [`homes`], and recognises clusters by their IDs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::members::Peer;
use super::{Inputs, Planner, Unit};
use crate::members::Reach;
use crate::placement::decide::Note;
use crate::placement::policy::Policy;
use crate::placement::record::Record;
use crate::propagate::decisions::homes::{self, Review, Site};
use crate::propagate::decisions::shares;
use crate::propagate::inputs::kinds::{ObjectKey, within};
use crate::propagate::inputs::lookup;
use crate::propagate::inputs::template::Template;
use crate::propagate::link::Want;

/// The most blocked objects that one report explains.
const NOTES_MAX: usize = 8;

/// What a decision has found out about the objects with data.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The version of each template that was reviewed. A later one may mount other claims.
    pub templates: BTreeMap<ObjectKey, Arc<Template>>,
    pub review: Review,
    /// Published as Events once the decision is stored.
    pub warnings: Vec<String>,
}

impl Unit {
    pub(super) fn needs_review(&self, template: &Template) -> bool {
        let is_blocked = self.findings.review.blocked.contains_key(&template.key);
        self.settled().is_some_and(|(policy, _)| is_blocked || homes::concerns(template, policy))
            && !self.follows_releases(&template.key.namespace)
            && (self.writing || self.findings.templates.get(&template.key).is_none_or(|seen| **seen != *template))
    }
}

impl Peer {
    /// Empty until the hub has first reached the member.
    fn id(&self) -> &str {
        &self.member.cluster.status.cluster_id
    }

    fn site(&self, namespace: &str, templates: &[Arc<Template>]) -> Site {
        let copies = self.link.copies.lock();
        let holdings = copies.claims.of(namespace).unwrap_or_default();

        let mut objects: BTreeMap<_, _> =
            within(&copies.lookups, namespace).map(|(key, found)| (key.clone(), found.clone())).collect();
        let mut running = BTreeSet::new();
        for Template { key, kind, .. } in templates.iter().map(Arc::as_ref) {
            if let Some(entry) = copies.entries.get(key)
                && let Some(copy) = &entry.copy
            {
                let is_leaving = copy.terminating || matches!(entry.want, Want::Leave(_));
                running.extend((copy.marks.is_running() && !is_leaving).then(|| key.clone()));
                objects.insert(key.clone(), lookup::classify(kind, key, copy, &holdings, false));
            }
        }

        Site {
            bound: copies.claims.bound(namespace),
            is_adoptable: false,
            is_reachable: self.member.reach != Reach::Unreachable,
            objects,
            running,
            is_new: self.id().is_empty() && !self.member.is_reachable(),
        }
    }
}

impl Inputs {
    pub(super) fn templates_to_review(&self, namespace: &str, unit: &Unit, policy: &Policy) -> Vec<Arc<Template>> {
        let mut templates = self.store.templates(namespace);
        templates.retain(|it| {
            homes::concerns(it, policy) && self.claimants(it).first().is_some_and(|winner| winner.name == unit.name)
        });
        templates
    }

    /// What each member has of these objects and their claims.
    pub(super) fn existing(&self, namespace: &str, templates: &[Arc<Template>]) -> BTreeMap<String, Site> {
        let names = self.fleets.all.clusters.keys().take_while(|_| !templates.is_empty());
        names.filter_map(|name| Some((name.clone(), self.peers.get(name)?.site(namespace, templates)))).collect()
    }

    /// The record with the present names of its homes.
    pub(super) fn follow_renames<'a>(&self, record: &'a Record, unit: &Unit) -> Cow<'a, Record> {
        let has_id = |name: &String, id: &str| {
            self.peers.get(name).is_some_and(|peer| peer.id() == id && !peer.member.cluster.is_leaving())
        };
        let moved = record.identities.iter().filter(|(name, id)| !has_id(name, id));
        let names: BTreeMap<_, _> =
            moved.filter_map(|(old, id)| Some((old, self.peers.keys().find(|new| has_id(new, id))?))).collect();
        if names.is_empty() {
            return Cow::Borrowed(record);
        }

        // Names break the ties of a division, so a rename alone could take a replica away from its claim.
        let mut renamed = record.renamed(&names);
        for template in self.store.templates(&record.namespace).iter().filter(|it| it.replicas().is_some()) {
            let object = template.key.to_string();
            let Some(mut home) = renamed.placed(&object).map(<[_]>::to_vec) else { continue };
            let new_name = |old: &str| names.get(&old.to_owned()).map_or_else(|| old.to_owned(), |new| (*new).clone());
            let before = shares::of(template, record, &unit.behaviour).into_iter();
            let before: BTreeMap<_, _> = before.map(|(cluster, share)| (new_name(cluster), share)).collect();

            if shares::of(template, &renamed, &unit.behaviour)
                .iter()
                .any(|(cluster, share)| before.get(*cluster) != Some(share))
            {
                for assignment in &mut home {
                    assignment.weight = before.get(&assignment.name).copied().flatten().unwrap_or_default();
                }
                renamed.decision.pinned.insert(object, home);
            }
        }
        Cow::Owned(renamed)
    }

    /// A recorded ID stays, so that a different cluster of the same name is noticed, unless the data may be left behind.
    pub(super) fn identities(&self, previous: &Record, next: &Record, unit: &Unit) -> BTreeMap<String, String> {
        // Until its template is suspended, only the ID keeps a Job of a former member out of that member's namesake.
        let may_move = unit.policy.as_ref().is_some_and(|policy| policy.spec.move_claims)
            && self.left_running(&next.namespace, unit).next().is_none();
        let identify = |name: &String| {
            let present = self.peers.get(name).map(Peer::id).filter(|id| !id.is_empty());
            let others =
                self.units_of(&next.namespace).filter(|it| it.name != unit.name).filter_map(|it| it.decision.as_ref());
            let recorded =
                [previous].into_iter().chain(others).find_map(|it| it.identities.get(name)).map(String::as_str);
            let id = if may_move || present != recorded && self.is_spare_duplicate(previous, name) {
                present.or(recorded)
            } else {
                recorded.or(present)
            };
            Some((name.clone(), id?.to_owned()))
        };
        next.homes().into_iter().filter_map(identify).collect()
    }

    /// Whether everything that had data in the cluster also has it in one that is still the same.
    fn is_spare_duplicate(&self, record: &Record, cluster: &String) -> bool {
        record.identities.contains_key(cluster)
            && record.retained.values().flatten().all(|home| home.name != *cluster)
            && record.stateful.iter().all(|object| !self.replaced_homes(record, object).contains(&cluster))
    }

    /// The homes of an object whose names now belong to other clusters, or to ones that are not identified.
    pub(super) fn replaced_homes<'a>(&self, record: &'a Record, object: &str) -> Vec<&'a String> {
        let home = record.placed(object).unwrap_or_default();
        let is_replaced = |name: &&String| {
            self.peers.get(*name).zip(record.identities.get(*name)).is_some_and(|(peer, id)| peer.id() != id)
        };
        let replaced: Vec<_> = home.iter().map(|assignment| &assignment.name).filter(is_replaced).collect();

        // Beside its surviving duplicates, an object starts empty in any cluster that is added.
        if record.divided || replaced.len() == home.len() { replaced } else { Vec::new() }
    }

    /// A home of the object whose name is known to belong to another cluster now.
    pub(super) fn namesake<'a>(&self, record: &'a Record, object: &str) -> Option<&'a String> {
        self.replaced_homes(record, object).into_iter().find(|name| !self.peers[*name].id().is_empty())
    }

    /// The clusters that must be left as they are: a replaced home, and any that could be a missing home by a new name.
    pub(super) fn unidentified(&self, record: &Record, key: &ObjectKey) -> BTreeSet<String> {
        let object = key.to_string();
        let home = record.placed(&object).unwrap_or_default();
        let replaced = self.replaced_homes(record, &object);
        let is_missing = !replaced.is_empty() || home.iter().any(|it| !self.peers.contains_key(&it.name));

        let others =
            self.peers.keys().take_while(|_| is_missing).filter(|name| home.iter().all(|it| it.name != **name));
        others.chain(replaced).cloned().collect()
    }

    /// Why objects with data are not written.
    pub(super) fn data_obstacles(&self, unit: &Unit, record: &Record) -> Vec<Note> {
        let replaced = record.stateful.iter().find_map(|object| {
            let cluster = self.namesake(record, object)?;
            let message = format!(
                "{cluster} is not the cluster that has the data of {object}; join that one under any name, or set \
                 spec.moveClaims to start without the data"
            );
            Some(Note::new("ClusterReplaced", message))
        });
        unit.findings.review.blocked.values().take(NOTES_MAX).cloned().chain(replaced).collect()
    }
}

impl Planner {
    pub(super) fn request_lookups(&self, namespace: &str) {
        for (cluster, peer) in &self.inputs.peers {
            let keys = self.inputs.units_of(namespace).filter_map(|unit| unit.findings.review.lookups.get(cluster));
            peer.link.set_lookups(namespace, keys.flatten().collect());
        }
    }
}
