//! A PlacementDecision's whole spec: the choice of clusters, and what must outlive a leader so that no data is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, Not};

use serde::{Deserialize, Serialize};

use super::behaviour::Behaviour;
use super::decide::{Note, decide, pinned_note};
use super::decision::{Assignment, Decision};
use super::fleet::Fleet;
use super::groups::{self, Overflow};
use super::limits::Limits;
use super::policy::Policy;
use super::rollout::Progress;

/// Begins the name of a claim as an object.
pub(crate) const CLAIM_PREFIX: &str = "persistentvolumeclaim/";

/// Objects are named as `KIND/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Record {
    #[serde(flatten)]
    pub decision: Decision,
    /// The placed objects that use claims. They get copies only once they are listed here.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stateful: BTreeSet<String>,
    /// The placed objects on whose copies a claim was seen to depend.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub owners: BTreeSet<String>,
    /// Where the data is of the stateful objects that the policy no longer places.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub retained: BTreeMap<String, Vec<Assignment>>,
    /// The policy's `deletionPolicy`, which is needed once the policy is gone.
    #[serde(skip_serializing_if = "Not::not")]
    pub orphan: bool,
    /// Divided replicas are moving, so no cluster gives up any.
    #[serde(skip_serializing_if = "Not::not")]
    pub moving: bool,
    /// The pins were made without `moveClaims`, so setting it releases them.
    #[serde(skip_serializing_if = "Not::not")]
    pub awaits_move_claims: bool,
    /// The block of ordinals that each cluster gets for a new divided StatefulSet. None is ever given to another.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ordinal_blocks: BTreeMap<String, u32>,
    /// Of the workloads whose unschedulable replicas have moved.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, Limits>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Progress>,
    /// The ID of each cluster that is a home, by which the homes follow a rename.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub identities: BTreeMap<String, String>,
    /// For each mounted claim, and each workload that makes its own: the clusters that may have an outdated one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub outdated: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overflow: Overflow,
    /// The Jobs, CronJobs and Pods that do not fit the cluster that their weights choose.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub diverted: BTreeMap<String, Diversion>,
}

/// The cluster of a workload that runs in only one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Diversion {
    /// Of the template. A later one of the same name is placed anew.
    pub uid: String,
    pub to: String,
    /// The cluster whose copy must be gone first, so that it does not run twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

/// An object that must not start in another cluster without `moveClaims`.
#[derive(Debug, Default)]
pub(crate) struct Stateful {
    pub object: String,
    /// A StatefulSet whose retention policy deletes claims.
    pub deletes_claims: bool,
    /// Its member's claims have not been read. It stays for now, and is not recorded.
    pub is_presumed: bool,
    /// Where its data is, if the previous record does not say so.
    pub home: Option<Vec<Assignment>>,
    /// It mounts a claim by name, so a home in some of the assigned clusters is no shortfall of the policy.
    pub follows_claim: bool,
    /// It stays in its home in spite of `moveClaims`, and has a note or an Event of its own.
    pub is_held: bool,
}

impl Deref for Record {
    type Target = Decision;

    fn deref(&self) -> &Decision {
        &self.decision
    }
}

/// Pins the workloads that follow a claim within the assigned clusters, and leaves them out of the note on pins.
fn pin_followers(policy: &Policy, objects: &[Stateful], decision: &mut Decision, notes: &mut Vec<Note>) {
    let mut stranded: BTreeSet<String> = decision.pinned.keys().cloned().collect();
    let pinned = stranded.len();
    for stateful in objects.iter().filter(|it| it.follows_claim) {
        let Some(home) = &stateful.home else { continue };
        if home.len() < decision.clusters.len() && home.iter().all(|it| decision.assigns(&it.name)) {
            decision.pinned.insert(stateful.object.clone(), home.clone());
            stranded.remove(&stateful.object);
        }
    }

    if stranded.len() < pinned {
        notes.retain(|note| note.reason != "ClaimsPinned");
        notes.extend((!stranded.is_empty()).then(|| pinned_note(&policy.spec, &stranded)));
    }
}

impl Record {
    /// The clusters in which this decision has put, or has left, any data.
    pub(crate) fn homes(&self) -> BTreeSet<&String> {
        let objects = self.stateful.iter().chain(self.retained.keys());
        objects
            .filter_map(|object| self.home(object))
            .flatten()
            .map(|assignment| &assignment.name)
            .chain(self.outdated.values().flatten())
            .collect()
    }

    /// The clusters in which the namespace is, or may have left something.
    pub(crate) fn footprint(&self) -> impl Iterator<Item = &str> {
        let retained = self.retained.values().flatten().map(|home| &home.name);
        self.involved()
            .into_iter()
            .chain(self.former.iter().chain(self.outdated.values().flatten()).chain(retained).map(String::as_str))
    }

    /// The same record, with the new name of each cluster that has joined again under another.
    pub(crate) fn renamed(&self, names: &BTreeMap<&String, &String>) -> Self {
        let rename = |name: &String| names.get(name).map_or_else(|| name.clone(), |new| (*new).clone());
        let mut next = self.clone();

        let homes = next.decision.pinned.values_mut().chain(next.retained.values_mut());
        for home in homes.chain([&mut next.decision.clusters]) {
            let by_name: BTreeMap<_, _> = home.drain(..).map(|it| (rename(&it.name), it)).collect();
            home.extend(by_name.into_iter().map(|(name, it)| Assignment { name, ..it }));
        }
        for clusters in next.outdated.values_mut() {
            *clusters = clusters.iter().map(rename).collect();
        }
        next.identities = self.identities.iter().map(|(name, id)| (rename(name), id.clone())).collect();
        next
    }

    /// The clusters of a stateful object that this decision places.
    pub(crate) fn placed(&self, object: &str) -> Option<&[Assignment]> {
        let assigned = self.stateful.contains(object).then_some(&self.clusters);
        self.pinned.get(object).or(assigned).map(Vec::as_slice).filter(|clusters| !clusters.is_empty())
    }

    /// The clusters in which this decision has put, or has left, an object's data.
    pub(crate) fn home(&self, object: &str) -> Option<&[Assignment]> {
        self.placed(object).or(self.retained.get(object).map(Vec::as_slice))
    }

    /// The next record under a valid policy. The caller sets `owners`, `orphan` and `moving`.
    pub(crate) fn advance(&self, policy: &Policy, fleet: &Fleet, objects: &[Stateful]) -> (Self, Vec<Note>) {
        let (mut inherited, mut immovable) = (self.decision.clone(), Vec::new());
        // An earlier release pinned these in spite of moveClaims, and an upgrade must not set them moving.
        let keeps_old_pins = !self.awaits_move_claims && self.rebalance == policy.rebalance;
        let mut has_old_pins = false;
        for stateful in objects {
            let is_old_pin = keeps_old_pins && stateful.deletes_claims && self.pinned.contains_key(&stateful.object);
            has_old_pins |= is_old_pin;
            if policy.spec.move_claims && !is_old_pin && !stateful.is_held {
                continue;
            }
            let mut home = stateful.home.clone().unwrap_or_default();
            let known = self.placed(&stateful.object).unwrap_or_default();
            home.retain(|it| fleet.clusters.contains_key(&it.name) || known.iter().any(|own| own.name == it.name));
            if !home.is_empty() {
                inherited.pinned.insert(stateful.object.clone(), home);
            }
            immovable.push(stateful.object.clone());
        }
        let (mut decision, mut notes) = decide(policy, &inherited, fleet, &immovable);
        if decision.divided {
            pin_followers(policy, objects, &mut decision, &mut notes);
        }
        let only_holds = policy.spec.move_claims && !has_old_pins && objects.iter().any(|it| it.is_held);
        if only_holds && let Some(index) = notes.iter().rposition(|note| note.reason == "ClaimsPinned") {
            notes.remove(index);
        }
        let overflow = if notes.iter().any(|note| note.reason == "NoCluster") {
            self.overflow.clone()
        } else {
            groups::overflow(&policy.spec, &policy.behaviour.cluster_groups, fleet, &decision.clusters)
        };
        let mut diverted = self.diverted.clone();
        diverted.retain(|_, diversion| decision.divided && decision.assigns(&diversion.to));
        let next = Self {
            overflow,
            diverted,
            awaits_move_claims: (!policy.spec.move_claims || only_holds) && !decision.pinned.is_empty(),
            stateful: objects.iter().filter(|it| !it.is_presumed).map(|it| it.object.clone()).collect(),
            ordinal_blocks: self.ordinal_blocks.clone(),
            limits: self.kept_limits(&decision, &policy.behaviour),
            decision,
            ..Self::default()
        };
        (self.hand_on(next), notes)
    }

    /// Limits that are raised as capacity returns outlast a change of the other clusters.
    fn kept_limits(&self, next: &Decision, behaviour: &Behaviour) -> BTreeMap<String, Limits> {
        let is_valid = next.clusters == self.clusters || behaviour.places_by_fit();
        let mut kept = self.limits.clone();
        kept.retain(|_, limits| {
            limits.retain(|cluster, _| next.assigns(cluster));
            is_valid && next.divided && next.rebalance == self.rebalance && !limits.is_empty()
        });
        kept
    }

    pub(crate) fn assign_ordinal_blocks(&mut self) {
        let mut last = self.ordinal_blocks.values().max().copied().unwrap_or(0);
        for assignment in &self.decision.clusters {
            self.ordinal_blocks.entry(assignment.name.clone()).or_insert_with(|| {
                last = last.saturating_add(1);
                last
            });
        }
    }

    pub(crate) fn retire(&self) -> Self {
        self.hand_on(Self { decision: self.decision.retire(), orphan: self.orphan, ..Self::default() })
    }

    /// Remembers in `next` the homes of the objects that it does not place.
    fn hand_on(&self, mut next: Self) -> Self {
        for object in self.stateful.iter().chain(self.pinned.keys()).chain(self.retained.keys()) {
            if let (None, Some(home)) = (next.placed(object), self.home(object)) {
                next.retained.insert(object.clone(), home.to_vec());
            }
        }
        let outdated =
            self.outdated.iter().filter(|(object, _)| object.starts_with(CLAIM_PREFIX) || next.home(object).is_some());
        next.outdated = outdated.map(|(object, clusters)| (object.clone(), clusters.clone())).collect();
        next
    }

    /// Whether running replicas can be in other clusters under `next`. A new limit moves only those that do not run.
    pub(crate) fn moves_to(&self, next: &Self) -> bool {
        let lifts_limits = self.limits.iter().any(|(object, limits)| {
            let new = |cluster| next.limits.get(object)?.get(cluster);
            limits.iter().any(|(cluster, old)| new(cluster).is_none_or(|new| new > old))
        });
        // Jobs that follow a claim come and go, and must not restart the timeout of a move.
        let has_replicas = |(object, _): &(&String, &Vec<Assignment>)| {
            !object.starts_with("job.batch/") && !object.starts_with("pod/")
        };
        let changes_pins = self.pinned.iter().filter(has_replicas).ne(next.pinned.iter().filter(has_replicas));
        self.clusters != next.clusters
            || changes_pins
            || self.divided != next.divided
            || lifts_limits
            || self.overflow != next.overflow
    }

    pub(crate) fn diversion(&self, object: &str, uid: &str) -> Option<&Diversion> {
        self.diverted.get(object).filter(|diversion| diversion.uid == uid && !self.stateful.contains(object))
    }

    /// Whether nothing is left to remember.
    pub(crate) fn is_finished(&self) -> bool {
        self.retired && self.former.is_empty() && self.retained.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::Cluster;
    use crate::placement::fleet::{Candidate, Health};

    #[test]
    fn an_upgrade_does_not_move_what_an_earlier_release_pinned_in_spite_of_move_claims() {
        let candidate =
            |name: &str| Candidate { name: name.to_owned(), ..Candidate::new(&Cluster::default(), Health::Reachable) };
        let fleet = Fleet::new(vec![candidate("eu"), candidate("us")], false);
        let spec = json!({"clusters": {"names": ["us"]}, "moveClaims": true});
        let mut policy = Policy::parse(&json!({"metadata": {"namespace": "shop", "name": "shop"}, "spec": spec}));
        let stored = json!({
            "namespace": "shop", "clusters": [{"name": "us", "weight": 1}],
            "pinned": {"statefulset.apps/db": [{"name": "eu", "weight": 1}]},
        });
        let objects = [Stateful { object: "statefulset.apps/db".into(), deletes_claims: true, ..Stateful::default() }];
        let mut record = Record::deserialize(&stored).unwrap();
        for (request, home) in [("", "eu"), ("", "eu"), ("now", "us")] {
            policy.rebalance = request.to_owned();
            record = record.advance(&policy, &fleet, &objects).0;
            assert_eq!(record.home("statefulset.apps/db").unwrap()[0].name, home);
        }
    }
}
