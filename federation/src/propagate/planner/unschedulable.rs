//! Times the replicas that stay unschedulable in a cluster, and proposes limits that move them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::requests::{self, CPU, MEMORY};
use quorate_api::selector::LabelSelector;

use super::members::Peer;
use super::{Inputs, Planner, Unit};
use crate::placement::limits::{self, Limits, Load};
use crate::placement::record::Record;
use crate::propagate::template::Template;
use crate::propagate::{merge, shares};

impl Peer {
    fn unschedulable(&self, template: &Template) -> u32 {
        let selector = template.body["spec"].get("selector").and_then(|it| LabelSelector::from_json(Some(it)).ok());
        let pods = self.strain.unschedulable.get(&*template.key.namespace).filter(|_| self.member.is_reachable());
        let (Some(selector), Some(pods)) = (selector, pods) else { return 0 };
        pods.iter().filter(|labels| selector.matches(*labels)).count().try_into().unwrap_or(u32::MAX)
    }

    /// How many of the workload's pods fit the cluster's free resources, if its nodes were one.
    fn room(&self, template: &Template) -> u32 {
        let pod = shares::pod_template(template).and_then(|pod| requests::pod_requests(pod.as_object()?).ok());
        let (Some(pod), true) = (pod, self.member.is_reachable()) else { return 0 };
        let free = &self.member.cluster.status.free;
        let amounts = [(free.milli_cpu(), pod.get(CPU)), (free.memory_bytes(), pod.get(MEMORY)), (free.pod_count(), 1)];
        let fitting = amounts.into_iter().filter_map(|(free, each)| free.checked_div(each)).min().unwrap_or_default();
        fitting.max(0).try_into().unwrap_or(u32::MAX)
    }
}

impl Inputs {
    fn step(&self, template: &Template, unit: &Unit, record: &Record, starved: &str) -> Option<Limits> {
        let shares = shares::of(template, record, &unit.behaviour);
        let loads = record.clusters.iter().zip(shares).filter_map(|(assignment, (cluster, share))| {
            let peer = self.peers.get(cluster)?;
            let share = share?;
            let copies = peer.link.copies.lock();
            let copy =
                copies.entries.get(&template.key).filter(|entry| entry.is_applied()).and_then(|it| it.copy.as_ref());
            let ready = copy.map(|copy| merge::count(&copy.status, "readyReplicas").try_into().unwrap_or(u32::MAX));
            let allowed = assignment.max_replicas.map_or(u32::MAX, |most| most.saturating_sub(share));
            Some(Load {
                cluster: cluster.to_owned(),
                share,
                ready: ready.unwrap_or_default(),
                unschedulable: peer.unschedulable(template),
                room: copy.map_or(0, |_| peer.room(template).min(allowed)),
            })
        });
        let known = record.limits.get(&template.key.to_string()).cloned().unwrap_or_default();
        limits::step(&loads.collect::<Vec<_>>(), &known, starved)
    }
}

impl Planner {
    /// Takes at most one step for each workload and cluster in each `moveUnschedulableAfter`.
    pub(super) fn check_unschedulable(&mut self) {
        let now = self.inputs.now();
        let mut starved = BTreeMap::new();
        let mut steps = Vec::new();
        let namespaces: BTreeSet<_> =
            self.inputs.peers.values().flat_map(|peer| peer.strain.unschedulable.keys()).collect();
        for template in namespaces.into_iter().flat_map(|namespace| self.inputs.store.templates(namespace)) {
            let Some(unit) = template.replicas().and_then(|_| self.inputs.claimants(&template).first().copied()) else {
                continue;
            };
            let (Some(after), Some((policy, record))) = (unit.behaviour.move_unschedulable_after(), unit.settled())
            else {
                continue;
            };
            // A replica with a claim would start without its data.
            if !record.divided
                || self.inputs.is_stateful(&template)
                || unit.behaviour.runs_in_each_cluster(&template.body)
            {
                continue;
            }
            for (cluster, _) in self.inputs.peers.iter().filter(|(_, peer)| peer.unschedulable(&template) > 0) {
                let key = (template.key.clone(), cluster.clone());
                let mut since = self.starved.get(&key).copied().unwrap_or(now);
                if now.saturating_duration_since(since) >= after && !unit.writing && !unit.is_mistaken {
                    since = now;
                    let step = self.inputs.step(&template, unit, record, cluster);
                    steps.extend(step.map(|limits| (template.key.clone(), policy.name.clone(), limits)));
                }
                starved.insert(key, since);
            }
        }
        self.starved = starved;
        for (key, policy, limits) in steps {
            if let Some(unit) = self.unit(&key.namespace, &policy) {
                unit.proposed_limits.insert(key.to_string(), limits);
                self.dirty.namespaces.insert(Arc::clone(&key.namespace));
            }
        }
    }
}
