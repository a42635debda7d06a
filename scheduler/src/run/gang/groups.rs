//! The PodGroups, their members, and the conditions that are still to be written.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kube::api::ObjectMeta;
use serde_json::{Value, json};

use crate::gang::{Member, Need, Rules};
use crate::pod::PodKey;

const SCHEDULED: &str = "PodGroupInitiallyScheduled";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::run) struct Group {
    uid: String,
    pub(super) rules: Rules,
    pub(super) priority: i64,
    created: Option<Timestamp>,
    /// Once true, the condition stays so.
    is_scheduled: bool,
}

impl Group {
    pub(super) fn from_json(metadata: &ObjectMeta, group: &Value) -> Self {
        let spec = &group["spec"];
        let mut conditions = group["status"]["conditions"].as_array().into_iter().flatten();
        Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            rules: Rules::from_json(&json!(metadata.annotations), spec),
            priority: spec["priority"].as_i64().unwrap_or(0),
            created: metadata.creation_timestamp.as_ref().map(|time| time.0),
            is_scheduled: conditions.any(|own| own["type"] == SCHEDULED && own["status"] == "True"),
        }
    }
}

/// One event of the watch of PodGroups.
#[derive(Debug)]
pub(in crate::run) enum Update {
    One(PodKey, Option<Group>),
    All(BTreeMap<PodKey, Group>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) kind: &'static str,
    pub(super) status: bool,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Condition {
    pub(super) fn scheduled() -> Self {
        Self { kind: SCHEDULED, status: true, reason: "Scheduled", message: String::new() }
    }

    pub(super) fn unschedulable(reason: &'static str, message: String) -> Self {
        Self { kind: SCHEDULED, status: false, reason, message }
    }
}

/// Less is more deserving: the highest priority, then the oldest.
pub(super) type Seniority = (Reverse<i64>, Option<Timestamp>, PodKey);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Unbound,
    /// As the watch shows it, and not terminating.
    Bound,
    Succeeded,
}

#[derive(Debug, Default)]
pub(super) struct Members {
    pub(super) bound: BTreeSet<PodKey>,
    pub(super) unbound: BTreeSet<PodKey>,
    /// Both of those.
    live: BTreeSet<PodKey>,
    succeeded: BTreeSet<PodKey>,
    /// Their binding was denied, so they preempt no more until a pod joins or the group changes.
    pub(super) is_denied: bool,
}

#[derive(Debug, Default)]
pub(super) struct Groups {
    known: BTreeMap<PodKey, Group>,
    is_listed: bool,
    /// Also of groups that do not exist.
    members: BTreeMap<PodKey, Members>,
    group_of: BTreeMap<PodKey, (PodKey, Member)>,
    /// By group and type: what this scheduler last had to say.
    conditions: BTreeMap<PodKey, BTreeMap<&'static str, Condition>>,
    unwritten: BTreeSet<PodKey>,
    /// One write for a group at a time, so that an older one cannot overtake a newer.
    writing: BTreeSet<PodKey>,
}

impl Groups {
    /// Returns the groups whose members are worth another try.
    pub(super) fn apply(&mut self, update: Update) -> Vec<PodKey> {
        match update {
            Update::One(key, group) => {
                if self.set(&key, group) {
                    vec![key]
                } else {
                    Vec::new()
                }
            }
            Update::All(mut all) => {
                let keys: BTreeSet<PodKey> = self.known.keys().chain(all.keys()).cloned().collect();
                for key in keys {
                    self.set(&key, all.remove(&key));
                }
                self.is_listed = true;
                self.members.keys().cloned().collect()
            }
        }
    }

    /// Whether more than its status has changed.
    fn set(&mut self, key: &PodKey, group: Option<Group>) -> bool {
        let old = self.known.remove(key);
        if old.as_ref().map(|old| &old.uid) != group.as_ref().map(|new| &new.uid) {
            self.conditions.remove(key);
        }
        let spec = |group: &Group| (group.uid.clone(), group.rules.clone());
        let has_changed = old.as_ref().map(spec) != group.as_ref().map(spec);
        if let Some(members) = self.members.get_mut(key).filter(|_| has_changed) {
            members.is_denied = false;
        }
        self.known.extend(group.map(|group| (key.clone(), group)));
        has_changed
    }

    pub(super) fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub(super) fn get(&self, group: &PodKey) -> Option<&Group> {
        self.known.get(group)
    }

    pub(super) fn of(&self, pod: &PodKey) -> Option<&PodKey> {
        self.group_of.get(pod).map(|(group, _)| group)
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = &PodKey> {
        self.group_of.keys()
    }

    pub(super) fn seniority(&self, key: &PodKey) -> Option<Seniority> {
        self.get(key).map(|group| (Reverse(group.priority), group.created, key.clone()))
    }

    pub(super) fn roles<'a>(&self, pods: impl Iterator<Item = &'a PodKey>) -> Vec<&Member> {
        pods.filter_map(|pod| Some(&self.group_of.get(pod)?.1)).collect()
    }

    /// `is_assumed` names the members whose binding has succeeded, and which the watch has yet to show.
    pub(super) fn need(&self, key: &PodKey, is_assumed: impl Fn(&PodKey) -> bool) -> Need {
        let (Some(group), Some(members)) = (self.get(key), self.members(key)) else { return Need::default() };
        if group.rules.roles.is_empty() && members.bound.len() >= group.rules.min_count {
            return Need::default();
        }
        let (assumed, waiting): (Vec<&PodKey>, Vec<&PodKey>) = members.unbound.iter().partition(|pod| is_assumed(pod));
        let bound = self.roles(members.bound.iter().chain(assumed));
        group.rules.need(&bound, &self.roles(members.succeeded.iter()), &self.roles(waiting.into_iter()))
    }

    /// Whether more than `minCount` members have succeeded.
    pub(super) fn has_spare_successes(&self, key: &PodKey) -> bool {
        self.get(key).zip(self.members(key)).is_some_and(|(group, own)| own.succeeded.len() > group.rules.min_count)
    }

    /// Whether so many members exist that the gang could have started.
    pub(super) fn is_complete(&self, key: &PodKey) -> bool {
        let count = self.members(key).map_or(0, |members| members.live.len() + members.succeeded.len());
        self.get(key).is_some_and(|group| count >= group.rules.min_count)
    }

    pub(super) fn members(&self, group: &PodKey) -> Option<&Members> {
        self.members.get(group)
    }

    /// Returns whether the pod was not known as a member, or has succeeded since.
    pub(super) fn put_member(&mut self, pod: &PodKey, group: &PodKey, member: Member, phase: Phase) -> bool {
        let known = self.members(group);
        let has_ended = phase == Phase::Succeeded && known.is_some_and(|members| members.live.contains(pod));
        let is_new = has_ended || !self.group_of.contains_key(pod);
        let is_denied = !is_new && phase == Phase::Unbound && known.is_some_and(|members| members.is_denied);
        self.forget(pod);
        self.group_of.insert(pod.clone(), (group.clone(), member));
        let members = self.members.entry(group.clone()).or_default();
        members.is_denied = is_denied;
        members.live.extend((phase != Phase::Succeeded).then(|| pod.clone()));
        match phase {
            Phase::Unbound => members.unbound.insert(pod.clone()),
            Phase::Bound => members.bound.insert(pod.clone()),
            Phase::Succeeded => members.succeeded.insert(pod.clone()),
        };
        is_new
    }

    pub(super) fn deny(&mut self, group: &PodKey) {
        self.members.entry(group.clone()).and_modify(|members| members.is_denied = true);
    }

    pub(super) fn was_scheduled(&self, group: &PodKey) -> bool {
        self.get(group).is_some_and(|group| group.is_scheduled)
    }

    pub(super) fn forget(&mut self, pod: &PodKey) {
        let Some((group, _)) = self.group_of.remove(pod) else { return };
        let Some(members) = self.members.get_mut(&group) else { return };
        for set in [&mut members.bound, &mut members.unbound, &mut members.live, &mut members.succeeded] {
            set.remove(pod);
        }
        if members.live.is_empty() && members.succeeded.is_empty() {
            self.members.remove(&group);
        }
    }

    fn leaving_with(&self, victim: &PodKey) -> Option<&PodKey> {
        self.of(victim).filter(|group| self.get(group).is_some_and(|group| group.rules.leaves_together))
    }

    /// The members that are preempted whenever this one is.
    pub(super) fn companions(&self, victim: &PodKey) -> Option<&BTreeSet<PodKey>> {
        Some(&self.members(self.leaving_with(victim)?)?.live)
    }

    pub(super) fn report_disruption(&mut self, victim: &PodKey) {
        if let Some(group) = self.leaving_with(victim).cloned() {
            let message = "preempted as a whole, to make room for pods of higher priority".to_owned();
            self.report(
                &group,
                Condition { kind: "DisruptionTarget", status: true, reason: "PreemptionByScheduler", message },
            );
        }
    }

    pub(super) fn report(&mut self, key: &PodKey, condition: Condition) {
        let Some(group) = self.known.get(key) else { return };
        let conditions = self.conditions.entry(key.clone()).or_default();
        let last = conditions.get(condition.kind);
        let is_final = condition.kind == SCHEDULED && (group.is_scheduled || last.is_some_and(|last| last.status));
        if !is_final && last != Some(&condition) {
            conditions.insert(condition.kind, condition);
            self.unwritten.insert(key.clone());
        }
    }

    /// The writes to start, each with its group's uid.
    pub(super) fn take_reports(&mut self) -> Vec<(PodKey, String, Vec<Condition>)> {
        let due: Vec<PodKey> = self.unwritten.difference(&self.writing).cloned().collect();
        let mut reports = Vec::new();
        for key in due {
            self.unwritten.remove(&key);
            if let Some((group, conditions)) = self.known.get(&key).zip(self.conditions.get(&key)) {
                self.writing.insert(key.clone());
                reports.push((key, group.uid.clone(), conditions.values().cloned().collect()));
            }
        }
        reports
    }

    pub(super) fn reported(&mut self, key: &PodKey, is_written: bool) {
        self.writing.remove(key);
        if !is_written {
            self.unwritten.insert(key.clone());
        }
    }
}
