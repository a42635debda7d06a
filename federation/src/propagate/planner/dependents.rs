//! Makes what depends on a divided workload follow it: disruption budgets, ordinals and Services.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_api::selector::LabelSelector;
use serde_json::Value;

use super::{Inputs, Planner, Unit};
use crate::client::items;
use crate::placement::budget::{self, Pods};
use crate::placement::decide::{Note, listed};
use crate::placement::divide::divide;
use crate::placement::policy::labels;
use crate::placement::record::Record;
use crate::propagate::decisions::render::Adaptation;
use crate::propagate::decisions::{ordinals, shares};
use crate::propagate::inputs::kinds::{self, ObjectKey};
use crate::propagate::inputs::template::Template;
use crate::propagate::status::merge;

const BUDGET_FIELDS: [&str; 2] = ["minAvailable", "maxUnavailable"];

/// A workload, and the clusters that run it.
struct Workload<'a> {
    template: Arc<Template>,
    shares: shares::Shares<'a>,
}

fn is_selected_by(workload: &Template, selector: &LabelSelector) -> bool {
    shares::pod_template(workload).is_some_and(|pod| selector.matches(&labels(pod)))
}

impl Workload<'_> {
    fn clusters(&self) -> impl Iterator<Item = &str> {
        self.shares.iter().filter(|(_, replicas)| *replicas != Some(0)).map(|(cluster, _)| *cluster)
    }
}

impl Inputs {
    /// One adaptation for each of these clusters.
    pub(super) fn follow_workloads(&self, template: &Template, unit: &Unit, clusters: &[&str]) -> Vec<Adaptation> {
        let mut adaptations = vec![Adaptation::default(); clusters.len()];
        if &*template.kind.id == kinds::QUOTA && unit.behaviour.sums_quotas() {
            for (adaptation, part) in adaptations.iter_mut().zip(self.divide_quota(template, unit, clusters)) {
                adaptation.lacks_limits = part.is_none();
                adaptation.limits = part.unwrap_or_default();
            }
        }
        let Some(record) = unit.decision.as_ref().filter(|_| unit.behaviour.has_dependents_follow()) else {
            return adaptations;
        };
        match &*template.kind.id {
            kinds::SERVICE => adaptations.iter_mut().for_each(|it| it.falls_back = record.divided),
            kinds::STATEFUL_SET => {
                let is_divided = record.divided && !unit.behaviour.runs_in_each_cluster(&template.body);
                let offsets =
                    if is_divided { self.offsets(template, record, clusters) } else { vec![0; clusters.len()] };
                adaptations.iter_mut().zip(offsets).for_each(|(it, offset)| it.ordinal_offset = Some(offset));
            }
            kinds::BUDGET if record.divided => {
                let budgets = self.budgets(template, unit, clusters).unwrap_or_default();
                adaptations.iter_mut().zip(budgets).for_each(|(it, budget)| it.budget = Some(budget));
            }
            _ => {}
        }
        adaptations
    }

    /// The cluster of the first replica gets the offset 0, since charts refer to the pod with that ordinal.
    fn offsets(&self, template: &Template, record: &Record, clusters: &[&str]) -> Vec<u32> {
        let existing = |cluster: &str| {
            let copies = self.peers.get(cluster)?.link.copies.lock();
            let copy = copies.entries.get(&template.key).and_then(|entry| entry.copy.as_deref());
            ordinals::existing(
                template,
                copy.map(|copy| &copy.marks),
                copies.claims.of(&template.key.namespace).as_deref(),
            )
        };
        let mut taken: BTreeSet<u32> = self.peers.keys().filter_map(|cluster| existing(cluster)).collect();
        let first = record.clusters.iter().zip(divide(1, &record.clusters, &shares::tie_breaker(template)));
        // A cluster that was added later may replace one that has this offset and cannot be read.
        let is_original = |name: &String| record.added.get(name).is_none_or(|added| *added < template.created);
        let first = first.filter(|(it, share)| *share > 0 && is_original(&it.name)).map(|(it, _)| &it.name).next();
        let mut propose = |position: u32, cluster: &str| {
            let own = record.ordinal_blocks.get(cluster).copied().unwrap_or(position);
            let blocks = first
                .is_some_and(|first| first == cluster)
                .then_some(0)
                .into_iter()
                .chain(own..=u32::MAX / ordinals::BLOCK);
            let offset = blocks.map(|block| block * ordinals::BLOCK).find(|it| !taken.contains(it)).unwrap_or_default();
            taken.insert(offset);
            offset
        };
        (1..).zip(clusters).map(|(position, name)| existing(name).unwrap_or_else(|| propose(position, name))).collect()
    }

    fn selected(&self, namespace: &str, selector: &LabelSelector) -> impl Iterator<Item = Arc<Template>> {
        self.store.candidates(namespace, selector).into_iter().filter(move |it| is_selected_by(it, selector))
    }

    /// The placed workloads among these templates.
    fn workloads(&self, templates: impl IntoIterator<Item = Arc<Template>>) -> Vec<Workload<'_>> {
        let running = templates.into_iter().filter(|it| it.is_workload() && !it.finished);
        let placed = running.filter_map(|template| {
            let unit = *self.claimants(&template).first()?;
            Some(Workload { shares: shares::of(&template, unit.settled()?.1, &unit.behaviour), template })
        });
        placed.collect()
    }

    /// `None` for a percentage, and for a budget of pods that the hub cannot count.
    fn budgets(&self, template: &Template, unit: &Unit, clusters: &[&str]) -> Option<Vec<(&'static str, u32)>> {
        let (spec, namespace) = (&template.body["spec"], &template.key.namespace);
        let absolute = |field| Some((field, u32::try_from(spec[field].as_u64()?).ok()?));
        let (field, value) = BUDGET_FIELDS.into_iter().find_map(absolute)?;
        let selector = LabelSelector::from_json(Some(spec.get("selector")?)).ok()?;
        let mut pods: Vec<_> =
            clusters.iter().map(|name| Pods { cluster: (*name).to_owned(), ..Pods::default() }).collect();
        let mut planned = 0_u32;
        // A chart's hook Jobs often carry the labels of its Deployment.
        let selected = self.workloads(self.selected(namespace, &selector).filter(|it| it.replicas().is_some()));
        for (workload, (cluster, share)) in
            selected.iter().flat_map(|it| it.shares.iter().map(move |share| (it, share)))
        {
            let (Some(pods), Some(peer)) =
                (pods.iter_mut().find(|it| it.cluster == *cluster), self.peers.get(*cluster))
            else {
                continue;
            };
            let copies = peer.link.copies.lock();
            let copy = copies.entries.get(&workload.template.key).and_then(|entry| entry.copy.as_deref());
            let wanted = copy.and_then(|copy| copy.replicas).or(*share).unwrap_or_default();
            let ready =
                copy.filter(|_| peer.member.is_reachable()).map(|copy| merge::count(&copy.status, "readyReplicas"));
            pods.wanted = pods.wanted.saturating_add(wanted);
            pods.ready =
                pods.ready.saturating_add(u32::try_from(ready.unwrap_or_default()).unwrap_or(wanted).min(wanted));
            pods.is_draining = peer.strain.draining.contains(&**namespace);
            // The replicas that a move holds stand in for others that are not ready.
            planned = planned.saturating_add(share.filter(|_| unit.moving.is_some()).unwrap_or(wanted));
        }
        let is_minimum = field == BUDGET_FIELDS[0];
        let allowed = if is_minimum { planned.saturating_sub(value) } else { value };
        let disruptions = budget::disruptions(allowed, &pods, &shares::tie_breaker(template));
        let budget = |(pods, share): (&Pods, u32)| (field, if is_minimum { pods.wanted - share } else { share });
        (!selected.is_empty()).then(|| pods.iter().zip(disruptions).map(budget).collect())
    }

    /// Names the Services that have no pods in a cluster with other workloads, and no ready export to fall back on.
    pub(super) fn services_without_endpoints(&self, namespace: &str, unit: &Unit) -> Option<Note> {
        unit.settled().filter(|(_, record)| record.divided && unit.behaviour.has_dependents_follow())?;
        let export = |key: &ObjectKey| self.store.get(&ObjectKey::new(&kinds::EXPORT.into(), namespace, &key.name));
        let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
        let is_exported =
            |key: &ObjectKey| export(key).is_some_and(|it| items(&it.status, "/conditions").iter().any(is_ready));
        let mut services = self.store.templates_of(namespace, kinds::SERVICE);
        services
            .retain(|it| !is_exported(&it.key) && self.claimants(it).first().is_some_and(|it| it.name == unit.name));
        let workloads = if services.is_empty() { Vec::new() } else { self.workloads(self.store.templates(namespace)) };
        let busy: BTreeSet<&str> = workloads.iter().flat_map(Workload::clusters).collect();
        let gaps = services.iter().filter_map(|service| {
            let selector =
                service.body["spec"].get("selector").filter(|it| it.as_object().is_some_and(|it| !it.is_empty()))?;
            let selector = LabelSelector::from_json(Some(&serde_json::json!({ "matchLabels": selector }))).ok()?;
            let backends = self.workloads(self.selected(namespace, &selector));
            let served: BTreeSet<&str> = backends.iter().flat_map(Workload::clusters).collect();
            let lacking = listed(busy.difference(&served), ", ");
            let step = match export(&service.key) {
                Some(_) => format!("its export is not ready; see kubectl describe serviceexport {}", service.key.name),
                None => format!(
                    "to use those of other clusters, run quorate federation export {namespace}/{}",
                    service.key.name
                ),
            };
            (!served.is_empty() && !lacking.is_empty())
                .then(|| format!("{} has no pods in {lacking}; {step}", service.key))
        });
        let gaps = listed(gaps, ". ");
        (!gaps.is_empty()).then(|| Note::new("ServiceWithoutEndpoints", gaps))
    }

    /// The budgets or autoscalers to plan again, which change with their workloads and not only with their own templates.
    /// `objects` have changed; `None` stands for all.
    pub(super) fn due_dependents(
        &self,
        namespace: &str,
        kind: &str,
        objects: Option<&[ObjectKey]>,
    ) -> BTreeSet<ObjectKey> {
        let Some(objects) = objects else {
            return self.store.templates_of(namespace, kind).iter().map(|it| it.key.clone()).collect();
        };

        let dependents = objects.iter().flat_map(|key| self.store.dependents_of(key));
        dependents.chain(objects.iter().cloned()).filter(|key| *key.kind == *kind).collect()
    }
}

impl Planner {
    /// Returns how many it has planned.
    pub(super) fn replan_budgets(&mut self, namespace: &str, objects: Option<&[ObjectKey]>) -> usize {
        if !self.inputs.units_of(namespace).any(|unit| unit.behaviour.has_dependents_follow()) {
            return 0;
        }

        let budgets = self.inputs.due_dependents(namespace, kinds::BUDGET, objects);
        for key in &budgets {
            self.plan_object(key);
        }
        budgets.len()
    }
}
