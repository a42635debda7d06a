//! Lets the old copies and replicas of a move go once [`moving`] finds their replacements ready.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Inputs, Planner, Unit};
use crate::members::Reach;
use crate::placement::policy::PolicyName;
use crate::propagate::decisions::moving::{self, Site, Verdict};
use crate::propagate::inputs::kinds::{self, ObjectKey};
use crate::propagate::link::{Copies, SCALE_DOWN_LAG};

/// For an export's change to reach the other clusters' probes and proxies, which do not report to the hub.
const ROUTING_LAG: Duration = Duration::from_secs(5);

impl Inputs {
    /// The objects whose policy has no usable decision because of a mistake, each with that policy.
    fn held_by_mistakes(&self, namespace: &str) -> BTreeMap<ObjectKey, PolicyName> {
        let is_stuck = |unit: &Unit| unit.is_mistaken && unit.settled().is_none();
        if !self.units_of(namespace).any(is_stuck) {
            return BTreeMap::new();
        }
        let held = self.store.templates(namespace).into_iter().filter_map(|template| {
            let winner = self.claimants(&template).first().copied().filter(|unit| is_stuck(unit))?;
            Some((template.key.clone(), winner.policy.as_ref()?.name.clone()))
        });
        held.collect()
    }

    /// By cluster, the workloads that the namespace's other decisions keep there only because of their claims.
    fn pinned_by_others(&self, namespace: &str, own: &PolicyName) -> BTreeMap<String, Vec<String>> {
        let others = self.units.get(namespace).into_iter().flatten().filter(|(name, _)| *name != own);
        let mut pinned: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (_, decision) in others.filter_map(|(_, unit)| unit.settled()) {
            for (object, homes) in &decision.pinned {
                for home in homes.iter().filter(|home| decision.clusters.iter().all(|it| it.name != home.name)) {
                    pinned.entry(home.name.clone()).or_default().push(object.clone());
                }
            }
        }
        pinned
    }

    fn decide_move(&self, namespace: &str, name: &PolicyName) -> Option<(Verdict, Vec<(String, ObjectKey)>)> {
        let unit = self.units.get(namespace)?.get(name)?;
        // A drain changes all decisions of a namespace, and this move may have to wait for one of the others.
        let (_, record) = unit.settled().filter(|_| self.units_of(namespace).all(|unit| !unit.writing))?;
        let timeout = self.policies.safeguards.get(name).and_then(|it| it.move_timeout);
        let lasted = unit.moving.map_or_default(|since| self.now().saturating_duration_since(since));

        let mut pinned = self.pinned_by_others(namespace, name);
        let mistaken = self.held_by_mistakes(namespace);

        // A move needs one view of all members, which stalls their workers. Without one, their copies decide nothing.
        let may_move =
            unit.moving.is_some() || self.peers.values().any(|it| moving::may_leave(&it.link.copies.lock(), namespace));
        let locked = self.peers.iter().map(|(name, peer)| (name, peer, may_move.then(|| peer.link.copies.lock())));
        let locked: Vec<_> = locked.collect();
        let no_copies = Copies::default();
        let sites = locked.iter().map(|(cluster, peer, copies)| Site {
            cluster,
            is_writable: peer.is_writable(),
            is_probed: peer.member.reach != Reach::Unknown,
            copies: copies.as_deref().unwrap_or(&no_copies),
            own_revision: (!self.hub.restore.lock().holds(&peer.link.uid)).then_some(self.hub.revision),
            pinned: pinned.remove(*cluster).unwrap_or_default(),
            mistaken: &mistaken,
        });

        let inputs = moving::Inputs {
            namespace,
            decision: &unit.name,
            record,
            sites: &sites.collect::<Vec<_>>(),
            is_moving: unit.moving.is_some(),
            is_overdue: timeout.is_some_and(|timeout| lasted >= timeout.0),
            is_mistaken: unit.is_mistaken,
        };
        Some(inputs.decide())
    }
}

impl Planner {
    /// Ends the unit's move if it can. Returns what the move waits for.
    pub(super) fn advance_move(&mut self, namespace: &Arc<str>, name: &PolicyName) -> String {
        let Some((verdict, unfenced)) = self.inputs.decide_move(namespace, name) else { return String::new() };
        for (cluster, key) in &unfenced {
            self.inputs.peers[cluster].link.fence(key);
        }

        let now = self.inputs.now();
        let has_exports = !self.inputs.store.templates_of(namespace, kinds::EXPORT).is_empty();
        let Some(unit) = self.inputs.units.get_mut(namespace).and_then(|units| units.get_mut(name)) else {
            return String::new();
        };
        let writable = || self.inputs.peers.values().filter(|peer| peer.is_writable());

        // The new endpoints get traffic before the old pods end, and those lose it before their node ports close.
        unit.handover = (verdict == Verdict::Done && has_exports).then(|| unit.handover.unwrap_or(now));
        if let Some(since) = unit.handover.filter(|since| now < *since + 2 * ROUTING_LAG) {
            let is_unrouted = |key: &ObjectKey| !matches!(&*key.kind, kinds::EXPORT | kinds::SERVICE);
            for peer in writable().filter(|_| now >= since + ROUTING_LAG) {
                peer.link.end_waits(namespace, &unit.name, is_unrouted);
            }
            unit.moving.get_or_insert(now);
            return "the other clusters to route to the new copies".to_owned();
        }

        let needs_decision = match verdict {
            Verdict::Idle => false,
            Verdict::Held => unit.moving.replace(now).is_none(),
            Verdict::Adopting => {
                let is_stored = unit.moving.is_some() && unit.decision.as_ref().is_some_and(|record| record.moving);
                unit.moving.get_or_insert(now);
                !is_stored
            }
            Verdict::Waiting(awaited) => {
                unit.moving.get_or_insert(now);
                return awaited;
            }
            Verdict::Done => {
                unit.moving = None;
                unit.handover = None;
                for peer in writable() {
                    peer.link.end_waits(namespace, &unit.name, |_| true);
                }
                true
            }
        };

        self.dirty.namespaces.extend(needs_decision.then(|| Arc::clone(namespace)));
        String::new()
    }

    /// Starts the moves of [`Verdict::Held`]. A release may come before the first report, which would start them.
    /// Returns whether there are new ones.
    pub(super) fn hold_moves(&mut self) -> bool {
        let Inputs { hub, peers, .. } = &self.inputs;
        let held = peers.iter().filter(|(_, peer)| peer.is_writable() && hub.restore.lock().holds(&peer.link.uid));
        let held: Vec<_> = held.map(|(name, _)| name.clone()).collect();

        let now = self.inputs.now();
        let mut has_started = false;
        for (namespace, units) in self.inputs.units.iter_mut().take_while(|_| !held.is_empty()) {
            for unit in units.values_mut().filter(|unit| unit.moving.is_none()) {
                let divided = unit.settled().map(|(_, record)| record).filter(|record| record.divided);
                if divided.is_some_and(|record| held.iter().any(|name| record.involves(name))) {
                    unit.moving = Some(now);
                    self.dirty.namespaces.insert(Arc::clone(namespace));
                    has_started = true;
                }
            }
        }
        has_started
    }

    /// After a member's release. The wait for the confirmation does not count towards a timeout.
    pub(super) fn resume_moves(&mut self) {
        let now = self.inputs.now();
        for (namespace, units) in &mut self.inputs.units {
            for since in units.values_mut().filter_map(|unit| unit.moving.as_mut()) {
                *since = now;
                self.dirty.reports.insert(Arc::clone(namespace));
            }
        }
    }

    /// Has the moves looked at again whose timeout has passed, or whose replacements have settled.
    pub(super) fn check_moves(&mut self) {
        let clock = &self.inputs.hub.rest.env().clock;
        for peer in self.inputs.peers.values() {
            let scaled_down = &mut peer.link.copies.lock().scaled_down;
            let settled = scaled_down.extract_if(.., |_, (at, _)| *at + SCALE_DOWN_LAG <= clock.now());
            self.dirty.reports.extend(settled.map(|(key, _)| key.namespace));
        }
        let now = self.inputs.now();
        for (namespace, units) in &self.inputs.units {
            for (name, unit) in units {
                let Some(since) = unit.moving else { continue };
                let timeout = self.inputs.policies.safeguards.get(name).and_then(|it| it.move_timeout);
                let is_overdue = timeout.is_some_and(|timeout| now.saturating_duration_since(since) >= timeout.0);
                if is_overdue || unit.handover.is_some() {
                    self.dirty.reports.insert(Arc::clone(namespace));
                }
            }
        }
    }
}
