//! Stages a scale-down that arrives with a revision, as when one apply replaces a workload by another.
//!
//! The other changes of that apply may come later, so every scale-down waits as long as a revision would. If none
//! follows, it takes effect everywhere. Otherwise the revision records the earlier replicas for the clusters that lack it.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_env::clock::Instant;

use super::revisions::QUIET;
use super::{Inputs, Planner, Unit};
use crate::members::Reach;
use crate::placement::policy::PolicyName;
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::inputs::template::Template;

#[derive(Clone, Copy, Debug)]
struct Scale {
    replicas: u32,
    /// Since when the template has had fewer.
    lowered: Option<Instant>,
    /// `replicas` is the revision's, and the members have not shown whether the workload still runs.
    is_presumed: bool,
}

/// The replicas that are in force for each staged workload. `None` until this leader has read them.
#[derive(Debug, Default)]
pub(super) struct Scales(Option<BTreeMap<ObjectKey, Scale>>);

impl Scales {
    pub(super) fn is_waiting(&self) -> bool {
        self.0.iter().flatten().any(|(_, scale)| scale.lowered.is_some())
    }

    pub(super) fn is_presumed(&self, key: &ObjectKey) -> bool {
        self.get(key).is_some_and(|scale| scale.is_presumed)
    }

    fn get(&self, key: &ObjectKey) -> Option<Scale> {
        self.0.as_ref()?.get(key).copied()
    }
}

impl Unit {
    /// The replicas that a cluster with this revision keeps, if they are more than the template's.
    pub(super) fn held_replicas(&self, template: &Template, number: u32) -> Option<u32> {
        let in_force = self.staging.scales.get(&template.key)?.replicas;
        let latest = self.progress()?.latest;
        let version =
            self.revision(latest).filter(|_| number != latest).and_then(|it| it.objects.get(&template.key.to_string()));
        let staged = version.and_then(|version| version.replicas_before(template));
        staged.max(Some(in_force)).filter(|held| Some(*held) > template.replicas())
    }

    pub(super) fn hold_scale(&self, template: &mut Template, number: u32) {
        if let Some(held) = self.held_replicas(template, number)
            && let Some(field) = template.kind.replicas.as_ref().and_then(|pointer| template.body.pointer_mut(pointer))
        {
            *field = held.into();
        }
    }
}

impl Inputs {
    pub(super) fn stages_a_scale_down(&self, namespace: &str, unit: &Unit) -> bool {
        let Some(progress) = unit.progress().filter(|progress| progress.good != progress.latest) else { return false };
        let templates = self.staged_templates(namespace, unit);
        templates.iter().any(|template| unit.held_replicas(template, progress.good).is_some())
    }

    fn has_replicas(&self, key: &ObjectKey) -> bool {
        self.peers.values().any(|peer| {
            peer.link.copies.lock().entries.get(key).and_then(|entry| entry.copy.as_ref()?.replicas) > Some(0)
        })
    }

    fn next_scales(&self, namespace: &str, unit: &Unit) -> BTreeMap<ObjectKey, Scale> {
        let now = self.now();
        let templates = self.staged_templates(namespace, unit);
        let latest = unit.progress().and_then(|progress| unit.revision(progress.latest));
        let is_revising = || unit.staging.unsaved.is_some() || latest.is_some_and(|it| !it.has(&templates, true));

        let is_read = LazyCell::new(|| {
            self.peers.values().all(|peer| peer.member.reach == Reach::Unreachable || peer.link.copies.lock().is_read())
        });

        // A rollback could not bring back the claims that these lose with their replicas.
        let loses_claims = |it: &Template| it.holds_data() || it.kind.definition.is_some() && self.is_stateful(it);
        let scales = templates.iter().filter_map(|template| {
            let replicas = template.replicas().filter(|_| !loses_claims(template))?;
            // A new leader knows only the revision's replicas. They may be outdated, but are better than no pod.
            let recorded = || {
                let version =
                    latest.filter(|_| replicas == 0 && is_revising())?.objects.get(&template.key.to_string())?;
                Some(Scale { replicas: version.replicas(&template.kind)?, lowered: None, is_presumed: true })
            };
            let higher = unit.staging.scales.get(&template.key).or_else(recorded).filter(|old| old.replicas > replicas);
            let higher = higher.filter(|old| !old.is_presumed || !*is_read || self.has_replicas(&template.key));
            let held = higher.filter(|old| old.lowered.is_none_or(|since| now < since + QUIET) || is_revising());
            let scale = held.map_or(Scale { replicas, lowered: None, is_presumed: false }, |old| Scale {
                lowered: old.lowered.or(Some(now)),
                is_presumed: old.is_presumed && !*is_read,
                ..old
            });
            Some((template.key.clone(), scale))
        });
        scales.collect()
    }
}

impl Planner {
    /// Call it before the namespace's objects are planned.
    pub(super) fn read_first_scales(&mut self, namespace: &Arc<str>) {
        let units = self.inputs.units.get(namespace).into_iter().flatten();
        let unread = units.filter(|(_, unit)| unit.strategy(namespace).is_some() && unit.staging.scales.0.is_none());
        for name in unread.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.follow_scales(namespace, &name);
        }
    }

    /// Returns whether a scale-down has been released, so that the copies' targets are outdated.
    pub(super) fn follow_scales(&mut self, namespace: &str, name: &PolicyName) -> bool {
        let unit = &self.inputs.units[namespace][name];
        let scales = self.inputs.next_scales(namespace, unit);

        let mut is_released = false;
        for (key, old) in unit.staging.scales.0.iter().flatten() {
            if scales.get(key).is_none_or(|new| new.replicas < old.replicas || new.is_presumed != old.is_presumed) {
                self.dirty.objects.insert(key.clone());
                is_released = true;
            }
        }

        if let Some(unit) = self.unit(namespace, name) {
            unit.staging.scales = Scales(Some(scales));
        }
        is_released
    }
}
