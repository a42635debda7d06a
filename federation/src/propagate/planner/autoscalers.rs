//! Chooses the autoscalers that the hub runs itself, and takes the replicas over from their copies.

use futures::FutureExt;
use serde_json::{Value, json};

use super::members::Peer;
use super::status::settle;
use super::{Inputs, Planner};
use crate::propagate::inputs::kinds::{self, ObjectKey};
use crate::propagate::inputs::template::Template;
use crate::propagate::link::{Entry, Want};
use crate::propagate::writes::outbox::Slot;
use crate::propagate::writes::worker::scale_target;

impl Peer {
    /// Whether it has a copy that the hub has not begun to withdraw.
    fn has_copy(&self, key: &ObjectKey) -> bool {
        let is_kept = |entry: &Entry| entry.copy.is_some() && matches!(entry.want, Want::Apply(_) | Want::Undecided);
        self.member.is_reachable() && self.link.copies.lock().entries.get(key).is_some_and(|entry| is_kept(entry))
    }
}

impl Inputs {
    /// The workload of an autoscaler that the hub runs itself, and so does not copy.
    pub(super) fn scaled_on_hub(&self, autoscaler: &Template) -> Option<ObjectKey> {
        let body: &Value = (&*autoscaler.kind.id == kinds::AUTOSCALER).then_some(&autoscaler.body)?;
        let target = self.store.get(&scale_target(body))?.template;
        let unit = *self.claimants(Some(&target).filter(|it| it.replicas().is_some())?).first()?;
        let is_divided = unit.settled()?.1.divided && !unit.behaviour.runs_in_each_cluster(&target.body);
        (is_divided && unit.behaviour.autoscales_on_hub()).then(|| target.key.clone())
    }

    /// While an autoscaler's copies must stay: its workload, and the replicas that the template needs first, if the
    /// members have been read. Without them the copies would fall back to a template that no autoscaler has raised.
    pub(super) fn replicas_to_take_over(&self, autoscaler: &Template) -> Option<(ObjectKey, Option<u32>)> {
        let workload =
            self.scaled_on_hub(autoscaler).filter(|_| self.peers.values().any(|it| it.has_copy(&autoscaler.key)))?;
        let mut running = 0_u32;
        for peer in self.peers.values().filter(|peer| peer.member.is_reachable()) {
            let copies = peer.link.copies.lock();
            if !copies.is_read() {
                return Some((workload, None));
            }
            let entry = copies.entries.get(&workload).filter(|entry| entry.target().is_some());
            running = running.saturating_add(entry.and_then(|it| it.copy.as_ref()?.replicas).unwrap_or_default());
        }
        let most = autoscaler.body["spec"]["maxReplicas"].as_u64().and_then(|most| most.try_into().ok());
        let (needed, present) =
            (running.min(most.unwrap_or(u32::MAX)), self.store.get(&workload)?.template.replicas()?);
        // A template at zero has been paused by its user.
        (present > 0 && needed > present).then_some((workload, Some(needed)))
    }

    /// The clusters that have pods of a workload, or should have. An unreachable one has no client.
    fn hosts(&self, workload: &ObjectKey) -> Vec<(String, Option<kube::Client>)> {
        let hosts = self.peers.iter().filter_map(|(name, peer)| {
            let copies = peer.link.copies.lock();
            let is_reachable = peer.member.is_reachable();
            let entry = copies.entries.get(workload)?;
            let is_wanted = entry.target().is_some_and(|target| target.replicas != Some(0));
            (is_wanted || is_reachable && (entry.target().is_some() || entry.copy.is_some()))
                .then(|| (name.clone(), is_reachable.then(|| peer.member.client.clone())))
        });
        hosts.collect()
    }
}

impl Planner {
    /// Returns how many it has planned.
    pub(super) fn replan_autoscalers(&mut self, namespace: &str, objects: Option<&[ObjectKey]>) -> usize {
        if !self.inputs.units_of(namespace).any(|unit| unit.behaviour.autoscales_on_hub()) {
            self.autoscaled.replace(namespace, None, Vec::new());
            return 0;
        }

        let due = self.inputs.due_dependents(namespace, kinds::AUTOSCALER, objects);
        let mut scaled = Vec::new();
        for key in &due {
            self.plan_object(key);
            let Some(autoscaler) = self.inputs.store.get(key).map(|stored| stored.template) else { continue };
            match self.inputs.replicas_to_take_over(&autoscaler) {
                Some((workload, Some(replicas))) => self.scale(workload, replicas),
                Some(_) => {}
                None => {
                    let hosts = self.inputs.scaled_on_hub(&autoscaler).map(|workload| self.inputs.hosts(&workload));
                    scaled.extend(hosts.map(|hosts| (key.name.to_string(), hosts)));
                }
            }
        }

        let names = objects.map(|_| due.iter().map(|key| &*key.name).collect());
        self.autoscaled.replace(namespace, names, scaled);
        due.len()
    }

    fn scale(&mut self, workload: ObjectKey, replicas: u32) {
        let Some(stored) = self.inputs.store.get(&workload) else { return };
        let rest = self.inputs.hub.rest.clone();
        let path = format!("{}/scale", stored.template.kind.path(&workload));
        let patch = json!({"metadata": {"resourceVersion": stored.resource_version}, "spec": {"replicas": replicas}});
        self.outbox
            .push(Slot::Scale(workload), async move { settle(&rest, rest.patch(&path, &patch).await).await }.boxed());
    }
}
