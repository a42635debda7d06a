//! Stores the deletions that the next leader must know of, and forgets those that every member has followed.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;

use super::status::settle;
use super::{Inputs, Planner};
use crate::placement::policy::PolicyName;
use crate::propagate::inputs::deletion::{self, Disposal, Tombstone};
use crate::propagate::inputs::kinds;
use crate::propagate::link::{Entry, Kept, Want};
use crate::propagate::writes::outbox::{Slot, Written};

/// Beyond this many, a namespace with more than an even share has none kept for a member that has not been read. Its
/// copies with data are then retained.
const TOMBSTONES_MAX: usize = 10_000;

/// The one write that is on its way for a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chore {
    Store,
    Unblock,
    Erase,
}

impl Inputs {
    fn may_have_copies(&self, uid: &str, tombstone: &Tombstone, counts_unread: bool) -> bool {
        let key = &tombstone.key;
        let has_copy = |entry: &Entry| match &entry.want {
            Want::Keep(Kept::Orphaned | Kept::Unrecorded) => false,
            Want::Apply(target) if target.template.uid == uid => true,
            _ => entry.copy.as_ref().map_or(entry.busy, |copy| *copy.template_uid == *uid),
        };
        self.peers.iter().any(|(name, peer)| {
            let mut records = self.records(&key.namespace);
            let copies = peer.link.copies.lock();
            copies.entries.get(key).is_some_and(|entry| has_copy(entry))
                || counts_unread
                    && !copies.is_complete()
                    && (&*key.kind == kinds::DEFINITION
                        || records.any(|record| record.former.contains(name) || record.involves(name)))
        })
    }
}

impl Planner {
    pub(super) fn tend_tombstones(&mut self) {
        let tombstones = self.inputs.hub.tombstones.lock().clone();
        let is_full = tombstones.len() > TOMBSTONES_MAX;
        let mut counts: BTreeMap<Arc<str>, usize> = BTreeMap::new();
        for tombstone in tombstones.values() {
            *counts.entry(Arc::clone(&tombstone.key.namespace)).or_default() += 1;
        }

        for (uid, tombstone) in tombstones {
            if self.persisted.chores.contains_key(&uid) {
                continue;
            }
            let object = tombstone.key.to_string();
            let must_be_stored = tombstone.must_be_stored
                || self.inputs.records(&tombstone.key.namespace).any(|record| record.owners.contains(&object));
            let has_space = !is_full || counts[&tombstone.key.namespace] <= TOMBSTONES_MAX / counts.len();
            let is_needed =
                self.inputs.may_have_copies(&uid, &tombstone, tombstone.is_stored || must_be_stored && has_space);
            let chore = match (is_needed, tombstone.is_stored) {
                (true, false) if must_be_stored => Chore::Store,
                _ if tombstone.blocked.is_some() => Chore::Unblock,
                (true, _) => continue,
                (false, true) => Chore::Erase,
                (false, false) => {
                    self.forget_tombstone(&uid);
                    continue;
                }
            };
            let rest = self.inputs.hub.rest.clone();
            let slot = Slot::Tombstone(uid.clone(), Arc::clone(&tombstone.key.namespace));
            self.persisted.chores.insert(uid.clone(), chore);
            let write = async move {
                let result = match chore {
                    Chore::Store => tombstone.store(&rest, &uid).await,
                    Chore::Unblock => {
                        deletion::unblock(&rest, tombstone.blocked.as_deref().unwrap_or_default(), &uid).await
                    }
                    Chore::Erase => Tombstone::erase(&rest, &uid).await,
                };
                settle(&rest, result).await
            };
            self.outbox.push(slot, write.boxed());
        }
    }

    fn forget_tombstone(&self, uid: &str) {
        let mut tombstones = self.inputs.hub.tombstones.lock();
        // The watch may have reported a finalizer since.
        if tombstones.get(uid).is_some_and(|tombstone| tombstone.blocked.is_none()) {
            tombstones.remove(uid);
        }
    }

    pub(super) fn tombstone_written(&mut self, uid: &str, written: &Written) {
        let chore = self.persisted.chores.remove(uid).filter(|_| matches!(written, Written::Done));
        if let (Some(chore), Some(tombstone)) = (chore, self.inputs.hub.tombstones.lock().get_mut(uid)) {
            match chore {
                Chore::Store | Chore::Erase => tombstone.is_stored = chore == Chore::Store,
                Chore::Unblock => tombstone.blocked = None,
            }
        }
        self.dirty.tombstones = true;
    }

    /// Lets the deletion of an orphaning policy finish once its decisions say so. A failure is retried at the next tick.
    pub(super) fn unblock_policies(&mut self) {
        let is_recorded = |name: &PolicyName| {
            let mut units = self.inputs.units.values().filter_map(|units| units.get(name));
            units.all(|unit| !unit.writing && unit.decision.as_ref().is_none_or(|record| record.orphan))
        };
        let blocked = self.inputs.policies.safeguards.iter().filter(|(_, it)| it.disposal == Disposal::Orphaning);
        for (name, _) in blocked.filter(|(name, _)| is_recorded(name)) {
            let Some(policy) = self.inputs.policies.parsed.get(name) else { continue };
            let rest = self.inputs.hub.rest.clone();
            let uid = policy.uid.clone();
            let path = name.resource().path(&name.namespace, &name.name);
            let write = async move { settle(&rest, deletion::unblock(&rest, &path, &uid).await).await };
            self.outbox.push(Slot::Policy(name.clone()), write.boxed());
        }
    }
}
