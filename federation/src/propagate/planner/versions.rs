//! Under a staged rollout: which version of an object each cluster gets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Planner, Unit};
use crate::placement::behaviour::RELEASE_SCOPES;
use crate::placement::rollout::{Progress, Strategy};
use crate::propagate::defaults::Defaulted;
use crate::propagate::kinds::{Kind, ObjectKey};
use crate::propagate::render::Target;
use crate::propagate::rollout::revision::{Revision, Version, is_staged};
use crate::propagate::template::Template;

/// What the clusters get of one object.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    pub targets: BTreeMap<String, Target>,
    /// The clusters that got it with a revision that they no longer run.
    pub withdrawn: BTreeSet<String>,
    /// The clusters whose revision says nothing about it. A copy there stays as it is.
    pub untouched: BTreeSet<String>,
}

impl Unit {
    pub(super) fn strategy(&self, namespace: &str) -> Option<&Strategy> {
        self.behaviour.rollout.as_ref().filter(|_| self.policy.is_some() && !RELEASE_SCOPES.contains(&namespace))
    }

    pub(super) fn progress(&self) -> Option<&Progress> {
        self.decision.as_ref()?.rollout.as_ref()
    }

    /// Until the first revision is stored, it is every cluster's.
    pub(super) fn revision(&self, number: u32) -> Option<&Arc<Revision>> {
        let Some(progress) = self.progress() else { return self.staging.unsaved.as_ref().map(|it| &it.revision) };
        self.staging.revisions.get(&progress.entry(number)?.id)
    }

    pub(super) fn versions<'a>(&'a self, key: &'a ObjectKey) -> impl Iterator<Item = &'a Version> {
        self.staging.revisions.values().filter_map(|revision| revision.objects.get(&key.to_string()))
    }

    /// Whether some clusters lack the object because it came after the last good revision.
    pub(super) fn is_introducing(&self, template: &Template) -> bool {
        self.progress().filter(|_| is_staged(template)).is_some_and(|progress| {
            let object = template.key.to_string();
            !progress.inherited.contains(&object)
                && self.revision(progress.good).is_some_and(|good| !good.objects.contains_key(&object))
        })
    }
}

impl Planner {
    pub(super) fn kind_of(&self, key: &ObjectKey) -> Option<Arc<Kind>> {
        self.hub.catalog.borrow().get(&key.kind).cloned()
    }

    /// The unit that still places a deleted template, from an earlier revision.
    pub(super) fn former_claimant(&self, key: &ObjectKey) -> Option<&Unit> {
        self.units_of(&key.namespace).find(|unit| {
            let old = unit.versions(key).next().and_then(|it| Some(it.template(key, &self.kind_of(key)?, None)));
            old.is_some_and(|old| self.claimants(&old).first().is_some_and(|winner| winner.name == unit.name))
        })
    }

    /// `None` if the object bypasses the stages. `live` is its present template, unless that is deleted.
    pub(super) fn staged(
        &self,
        key: &ObjectKey,
        live: Option<&Arc<Template>>,
        defaulted: &Defaulted,
        unit: &Unit,
    ) -> Option<Wanted> {
        unit.strategy(&key.namespace).filter(|_| live.is_none_or(|live| is_staged(live)))?;
        let (object, first) = (key.to_string(), Progress::default());
        let progress = unit.progress().unwrap_or(&first);
        let has_data = progress.stateful.contains(&object)
            || live.is_some_and(|live| self.is_stateful(live))
            || unit.versions(key).any(|version| version.uses_claims);
        // Its deletion may take data with it, and a rollback would then start it empty.
        let kind = live.map(|live| Arc::clone(&live.kind)).or_else(|| self.kind_of(key).filter(|_| !has_data))?;
        // Only its operator knows which fields would shrink its claims.
        let keeps_newest = has_data && kind.definition.is_some();
        let mut groups: BTreeMap<u32, Vec<&String>> = BTreeMap::new();
        for cluster in self.peers.keys() {
            let number = if keeps_newest { progress.newest_of(cluster) } else { progress.revision_of(cluster) };
            groups.entry(number).or_default().push(cluster);
        }
        let version_in = |number| unit.revision(number).map(|revision| revision.objects.get(&object));
        let mut wanted = Wanted::default();
        for (number, clusters) in groups {
            let is_usable = |version: &Version| version.body["apiVersion"] == *kind.resource.api_version;
            let mut targets = match (version_in(number), live) {
                (Some(Some(version)), Some(live)) if !is_usable(version) || has_data && version.uid != live.uid => {
                    self.targets(live, defaulted, Some(unit))
                }
                (Some(Some(version)), _) if is_usable(version) => {
                    self.targets_of(version, key, &kind, live.zip(Some(defaulted)), unit)
                }
                (Some(None), Some(live)) if progress.inherited.contains(&object) => {
                    self.targets(live, defaulted, Some(unit))
                }
                (Some(_), None) => continue,
                (known, _) => {
                    for cluster in clusters {
                        let was_sent = known.is_some() && version_in(progress.newest_of(cluster)).flatten().is_some();
                        if was_sent { &mut wanted.withdrawn } else { &mut wanted.untouched }.insert(cluster.clone());
                    }
                    continue;
                }
            };
            wanted.targets.extend(clusters.into_iter().filter_map(|cluster| targets.remove_entry(cluster)));
        }
        Some(wanted)
    }

    fn targets_of(
        &self,
        version: &Version,
        key: &ObjectKey,
        kind: &Arc<Kind>,
        live: Option<(&Arc<Template>, &Defaulted)>,
        unit: &Unit,
    ) -> BTreeMap<String, Target> {
        let mut targets = match live {
            Some((live, defaulted)) if version.uid == live.uid && version.has_content_of(live) => {
                self.targets(live, defaulted, Some(unit))
            }
            _ => {
                let template = Arc::new(version.template(key, kind, live.map(|(live, _)| &**live)));
                let defaulted = version.defaulted.iter().filter(|_| unit.behaviour.omits_defaults()).cloned().collect();
                self.targets(&template, &defaulted, Some(unit))
            }
        };
        for (cluster, target) in &mut targets {
            target.adaptation.predecessor.clone_from(&version.predecessor);
            // A deleted workload may have been scaled since the revision was taken.
            if let (None, Some(replicas), Some(peer)) = (live, &mut target.replicas, self.peers.get(cluster)) {
                let copies = peer.link.copies.lock();
                let running = copies.entries.get(key).and_then(|entry| entry.copy.as_ref()?.replicas);
                *replicas = running.unwrap_or(*replicas);
            }
        }
        targets
    }
}
