//! Lists what a restored hub would change in each held member, and releases the members that are confirmed.

use std::collections::BTreeSet;

use futures::FutureExt;

use super::members::Peer;
use super::status::settle;
use super::{Inputs, Planner};
use crate::client::text;
use crate::placement::stable_hash;
use crate::propagate::inputs::kinds::DEFINITION;
use crate::propagate::inputs::restore::{self, Review};
use crate::propagate::link::{Copies, Listing, Step, Surplus, Want};
use crate::propagate::status::report::State;
use crate::propagate::writes::outbox::Slot;

/// The size of the list, in bytes. A ConfigMap holds 1 MiB; the members that do not fit follow in the next round.
const LIST_BYTES_MAX: usize = 900_000;
/// Marks a line that changes nothing.
const KEEP: &str = "keep";

/// Each action with the object's namespace and name. `None` until every copy has been compared with its template.
fn changes(copies: &Copies, fresh: &BTreeSet<String>) -> Option<Vec<(&'static str, String)>> {
    let mut changes = Vec::new();
    for (key, entry) in copies.entries.iter() {
        let is_unserved = matches!(copies.kinds.get(&key.kind), Some(Listing::Failed(_)));
        let action = match (&entry.want, entry.outcome.as_ref().map(|outcome| outcome.0)) {
            (Want::Apply(_) | Want::Leave(_), None) if !is_unserved => return None,
            (Want::Apply(_), Some(State::Applied)) if entry.surplus == Some(Surplus::Moving) => "roll-back",
            (Want::Apply(_), Some(State::Applied | State::Existing | State::Foreign)) => continue,
            // Its Placement is invalid, or has no cluster.
            (Want::Undecided, _) => "unknown",
            (Want::Apply(_), _) if entry.copy.is_none() => "create",
            (Want::Apply(target), _) if fresh.contains(&*target.template.uid) => "update",
            (Want::Apply(_), _) => "roll-back",
            (Want::Leave(Step::Stop) | Want::Wait(Step::Stop, _), _) => "stop",
            (Want::Leave(Step::Release) | Want::Wait(Step::Release, _), _) => "hand-back",
            (Want::Leave(_) | Want::Wait(..) | Want::Hold, _) => "delete",
            (Want::Keep(_), _) => KEEP,
        };
        changes.push((action, format!("{} {key}", if key.namespace.is_empty() { "-" } else { &key.namespace })));
    }
    copies.is_read().then_some(changes)
}

/// A member's lines. If they alone overflow the list, the last one counts the rest and stands for it in the token.
fn lines(cluster: &str, changes: &[(&str, String)]) -> Vec<String> {
    let mut lines: Vec<_> = changes.iter().map(|(action, object)| format!("{cluster} {action} {object}")).collect();
    let mut bytes = 0;
    let fitting = lines.iter().take_while(|line| {
        bytes += line.len() + 1;
        bytes <= LIST_BYTES_MAX
    });
    let fitting = fitting.count();
    let rest = lines.split_off(fitting);
    if !rest.is_empty() {
        lines.push(format!("{cluster} more - {} further objects ({:x})", rest.len(), stable_hash(&[&rest.join("\n")])));
    }
    lines
}

impl Inputs {
    /// A kept copy is not compared with its template, and the next edit of its Placement could roll it back.
    fn keeps_copy_of_template(&self, peer: &Peer) -> bool {
        let kept: Vec<_> = {
            let copies = peer.link.copies.lock();
            let kept = copies.entries.iter().filter(|(_, it)| matches!(it.want, Want::Keep(_)) && it.copy.is_some());
            kept.map(|(key, _)| key.clone()).collect()
        };
        kept.iter().any(|key| !key.is_namespace() && &*key.kind != DEFINITION && self.store.get(key).is_some())
    }
}

impl Planner {
    /// Keeps an edit or a deletion of the anchor from looking like a restore to the next leader.
    pub(super) fn follow_anchor(&mut self) {
        if let Some(anchor) = restore::find_anchor(&self.watches.anchors) {
            self.inputs.hub.restore.lock().follow(&anchor);
        } else if self.watches.anchors.is_synced() {
            let rest = self.inputs.hub.rest.clone();
            let write = async move { settle(&rest, restore::write_anchor(&rest).await.map(drop)).await };
            self.outbox.push(Slot::Anchor, write.boxed());
        }
    }

    /// Call it after planning.
    pub(super) fn review_restore(&mut self) {
        let seed = {
            let restore = self.inputs.hub.restore.lock();
            restore.happened.then(|| format!("{} {}", restore.anchor, restore.noticed))
        };
        let Some(seed) = seed else { return self.publish(&Review::default()) };
        let has_new_moves = self.hold_moves();
        let (mut review, mut listed, mut harmless) = (Review::default(), Vec::new(), Vec::new());
        // A held namespace is not planned, so its changes would be missing from the review.
        let is_deciding = has_new_moves
            || self.quarantine.holds_any()
            || self.inputs.units.values().flat_map(|units| units.values()).any(|unit| unit.writing);
        for (name, peer) in &self.inputs.peers {
            if !self.inputs.hub.restore.lock().holds(&peer.link.uid) {
                continue;
            }
            // It has left and joined again since its release.
            if self.inputs.hub.restore.lock().released.contains(&peer.member.cluster.status.cluster_id) {
                harmless.push(peer);
                continue;
            }
            let (found, is_empty) = {
                let copies = peer.link.copies.lock();
                (
                    changes(&copies, &self.inputs.hub.restore.lock().fresh),
                    copies.is_read() && copies.entries.values().all(|entry| entry.copy.is_none()),
                )
            };
            let is_planned =
                !is_deciding && self.dirty.namespaces.is_empty() && self.inputs.hub.inbox.lock().is_planned();
            let only_keeps = found.iter().flatten().all(|(action, _)| *action == KEEP);
            let is_harmless = is_empty || only_keeps && !self.inputs.keeps_copy_of_template(peer);
            match found.filter(|_| peer.member.is_reachable()) {
                Some(_) if is_planned && is_harmless => {
                    let member_id = peer.member.cluster.status.cluster_id.clone();
                    let mut restore = self.inputs.hub.restore.lock();
                    restore.unconfirmed.insert(peer.link.uid.clone(), member_id);
                    // An empty one has nothing to roll back, and may have joined long after the restore.
                    if !is_empty {
                        restore.provisional.insert(peer.link.uid.clone(), self.inputs.now() + restore::LATE_WRITES);
                    }
                    harmless.push(peer);
                    continue;
                }
                Some(found) if !is_deciding && !is_harmless => {
                    let new = lines(name, &found);
                    let bytes: usize = review.changes.iter().chain(&new).map(|line| line.len() + 1).sum();
                    if listed.is_empty() || bytes <= LIST_BYTES_MAX {
                        review.changes.extend(new);
                        listed.push(peer);
                    } else {
                        review.unlisted.push(name.clone());
                    }
                }
                _ => review.unlisted.push(name.clone()),
            }
            review.held.push(name.clone());
        }
        if !listed.is_empty() {
            let uids: String = listed.iter().map(|peer| peer.link.uid.as_str()).collect();
            review.token = format!("{:012x}", stable_hash(&[&seed, &uids, &review.changes.join("\n")]) >> 16);
            if self.watches.confirmations.all().iter().any(|stored| text(stored, "/data/confirm") == review.token) {
                harmless.append(&mut listed);
                review = Review { held: review.unlisted.clone(), unlisted: review.unlisted, ..Review::default() };
            }
        }
        let has_released = !harmless.is_empty();
        for peer in harmless {
            self.release_member(peer);
        }
        if has_released {
            self.resume_moves();
        }
        self.publish(&review);
    }

    fn release_member(&self, peer: &Peer) {
        tracing::info!(cluster = %peer.link.name, "the restored hub manages the cluster again");
        let copies = &mut *peer.link.copies.lock();
        let revisions = copies.entries.values().filter_map(|entry| Some(entry.copy.as_ref()?.marks.seen_revision));
        let mut restore = self.inputs.hub.restore.lock();
        restore.accepted = revisions.fold(restore.accepted, u64::max);
        let identities = [&peer.link.uid, &peer.member.cluster.status.cluster_id];
        restore.released.extend(identities.into_iter().filter(|id| !id.is_empty()).cloned());
        for (key, entry) in copies.entries.iter_mut() {
            entry.failures = entry.failures.min(1);
            copies.queue.insert(key.clone());
        }
        peer.link.wake.notify_one();
    }

    fn publish(&mut self, review: &Review) {
        let object = {
            let mut restore = self.inputs.hub.restore.lock();
            restore.is_holding = self.inputs.peers.values().any(|peer| restore.holds(&peer.link.uid));
            if !restore.is_holding {
                restore.fresh.clear();
            }
            restore.provisional.retain(|_, until| *until > self.inputs.now());
            restore.object(review)
        };
        if self.persisted.review.as_ref() == Some(&object) {
            return;
        }
        if !review.token.is_empty() {
            tracing::warn!(
                clusters = review.held.join(","),
                "the hub was restored and changes nothing in these clusters; run quorate federation confirm-restore"
            );
        }
        self.persisted.review = Some(object.clone());
        let rest = self.inputs.hub.rest.clone();
        let write = async move { settle(&rest, restore::store(&rest, &object).await).await };
        self.outbox.push(Slot::Review, write.boxed());
    }
}
