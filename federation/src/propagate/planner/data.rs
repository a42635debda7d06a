//! Knows which objects of a namespace have data, and where, so that none starts empty in another cluster.

use std::collections::BTreeSet;

use super::members::Peer;
use super::{Inputs, Unit};
use crate::members::Reach;
use crate::placement::decision::Assignment;
use crate::placement::record::{Record, Stateful};
use crate::propagate::inputs::kinds::{self, ObjectKey};
use crate::propagate::inputs::template::Template;

impl Inputs {
    pub(super) fn records<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Record> {
        self.units_of(namespace).filter_map(|unit| unit.decision.as_ref())
    }

    /// Whether a claim depends on one of the object's copies. The record stands in for a member that has not been read.
    fn owns_claims<'a>(&self, template: &Template, mut holders: impl Iterator<Item = &'a Peer>) -> bool {
        let (key, is_custom) = (&template.key, template.kind.definition.is_some());
        let is_seen = holders.any(|peer| {
            let copies = peer.link.copies.lock();
            let Some(copy) = copies.entries.get(key).and_then(|entry| entry.copy.as_ref()) else { return false };
            copies.claims.of(&key.namespace).is_some_and(|holdings| holdings.depend_on(key, is_custom, copy))
        });
        let is_unread = |assignment: &Assignment| {
            self.peers.get(&assignment.name).is_some_and(|peer| !peer.has_read(&key.namespace))
        };
        is_seen
            || self.records(&key.namespace).filter(|it| !it.owners.is_empty() || !it.retained.is_empty()).any(
                |record| {
                    let object = key.to_string();
                    (record.owners.contains(&object) || record.retained.contains_key(&object))
                        && record.home(&object).unwrap_or(&record.clusters).iter().any(is_unread)
                },
            )
    }

    pub(super) fn is_stateful(&self, template: &Template) -> bool {
        self.is_stateful_in(template, self.peers.values())
    }

    /// `holders` are at least the members with claims in the namespace.
    fn is_stateful_in<'a>(&self, template: &Template, holders: impl Iterator<Item = &'a Peer>) -> bool {
        if template.holds_data() && template.is_workload() && quorate_env::bugs::happens("move-deletes-claim-owner") {
            return false;
        }
        // Under a rollout, some clusters may still run a version with claims.
        let used_claims = || {
            self.units_of(&template.key.namespace).flat_map(|it| it.versions(&template.key)).any(|it| it.uses_claims)
        };
        template.can_be_pinned() && (template.uses_claims() || used_claims() || self.owns_claims(template, holders))
    }

    /// The objects that the unit places and that must stay with their data, and those of all kinds that own claims.
    pub(super) fn find_data(&self, namespace: &str, unit: &Unit) -> (Vec<Stateful>, BTreeSet<String>) {
        let involved = unit.decision.iter().flat_map(|record| record.involved());
        let mut peers = involved.filter_map(|cluster| self.peers.get(cluster));
        let is_early = peers.any(|peer| peer.member.reach != Reach::Unreachable && !peer.has_read(namespace));
        let has_claims = |peer: &Peer| peer.link.copies.lock().claims.of(namespace).map(|it| !it.names.is_empty());
        let holders: Vec<_> = self.peers.values().filter(|peer| has_claims(peer) == Some(true)).collect();
        let may_own = self.peers.values().any(|peer| has_claims(peer) != Some(false))
            || self.records(namespace).any(|it| !it.owners.is_empty());

        let (mut objects, mut owners) = (Vec::new(), BTreeSet::new());
        for template in self.store.templates(namespace) {
            let is_stateful = self.is_stateful_in(&template, holders.iter().copied());
            let is_owner = may_own && self.owns_claims(&template, holders.iter().copied());
            let is_presumed = !is_stateful && is_early && template.kind.definition.is_some();
            if !(is_stateful || is_owner || is_presumed)
                || self.claimants(&template).first().is_none_or(|winner| winner.name != unit.name)
            {
                continue;
            }
            let object = template.key.to_string();
            owners.extend(is_owner.then(|| object.clone()));
            if is_stateful || is_presumed {
                let home = if is_stateful { self.inherited_home(unit, &template.key) } else { None };
                objects.push(Stateful {
                    object,
                    deletes_claims: template.holds_data(),
                    is_presumed,
                    home,
                    follows_claim: false,
                    is_held: self.left_running_in(&template, unit).is_some(),
                });
            }
        }
        (objects, owners)
    }

    /// Where the data is of an object that the unit has not placed until now.
    fn inherited_home(&self, unit: &Unit, key: &ObjectKey) -> Option<Vec<Assignment>> {
        let object = key.to_string();
        if unit.decision.as_ref().is_some_and(|own| own.placed(&object).is_some()) {
            return None;
        }
        let placed = self.records(&key.namespace).find_map(|record| record.placed(&object));
        if let Some(home) = placed.or_else(|| self.records(&key.namespace).find_map(|record| record.home(&object))) {
            return Some(home.to_vec());
        }
        // Without a record, as after an upgrade, the copies that another decision made say where.
        let is_new = unit.decision.as_ref().is_none_or(|own| own.clusters.is_empty());
        let mut home = Vec::new();
        for (name, peer) in &self.peers {
            let copies = peer.link.copies.lock();
            let Some(copy) = copies.entries.get(key).and_then(|entry| entry.copy.as_ref()) else { continue };
            if *copy.decision == *unit.name && !is_new {
                return None;
            }
            let maker = self.units_of(&key.namespace).find(|other| *other.name == *copy.decision);
            let mut clusters = maker.and_then(|maker| maker.decision.as_ref()).into_iter().flat_map(|it| &it.clusters);
            let assigned = clusters.find(|assignment| assignment.name == *name).cloned();
            home.push(assigned.unwrap_or_else(|| Assignment {
                name: name.clone(),
                weight: 1,
                ..Assignment::default()
            }));
        }
        (!home.is_empty()).then_some(home)
    }

    /// Whether the unit still has to remember where the data of an object is that it no longer places.
    pub(super) fn must_remember(&self, key: &ObjectKey, unit: &Unit, home: &[Assignment]) -> bool {
        let template = self.store.get(key).map(|stored| stored.template);
        if let Some(template) = &template
            && let Some(winner) = self.claimants(template).first()
            && let Some(record) = winner.decision.as_ref().filter(|_| winner.settled().is_some())
            && (winner.name != unit.name && record.placed(&key.to_string()).is_some() || !self.is_stateful(template))
        {
            return false;
        }
        // A StatefulSet that is deleted and created again finds its claims by name.
        let exists = template.is_some() || self.store.is_withheld(key);
        let mut peers = home.iter().filter_map(|assignment| self.peers.get(&assignment.name));
        (exists || &*key.kind == kinds::STATEFUL_SET)
            && peers.any(|peer| {
                let holdings = peer.link.copies.lock().claims.of(&key.namespace);
                holdings.is_none_or(|it| if exists { !it.names.is_empty() } else { it.are_left_by(&key.name) })
            })
    }
}
