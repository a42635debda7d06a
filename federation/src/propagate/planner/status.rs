//! Writes status to the hub: of templates, of decisions and of policies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use quorate_api::patch::merge::diff;
use serde_json::{Value, json};

use super::{Inputs, Planner, Unit, UnitState};
use crate::client::{Client, Error, Resource, Severity, items, record_event, text};
use crate::fencing::NO_PODS_ANNOTATION;
use crate::members::Reach;
use crate::placement::DECISIONS;
use crate::placement::behaviour::RELEASE_SCOPES;
use crate::placement::decide::{Note, listed};
use crate::placement::policy::PolicyName;
use crate::placement::rollout::Phase;
use crate::propagate::inputs::kinds::{self, ObjectKey, within};
use crate::propagate::inputs::template::{Template, is_finished};
use crate::propagate::link::{Entry, Kept, Observed, Surplus, Want};
use crate::propagate::rollout::failure::{show_failure, without_failure};
use crate::propagate::status::merge::{Part, drop_unused_claims, limit_to_existing, merge, summary_replica_set};
use crate::propagate::status::readiness::{self, Readiness};
use crate::propagate::status::report::{self, Report, Site, State};
use crate::propagate::writes::outbox::{Slot, Written};
use crate::propagate::{Changed, FIELD_MANAGER};

const REPLICA_SETS: Resource = Resource::new("apps/v1", "replicasets", "ReplicaSet");
/// The reasons of false conditions that deserve no warning.
const EXPECTED: [&str; 7] =
    ["ClaimsUnknown", "Pending", "DeletionPending", "NotReady", "RolloutPending", "RollingOut", "AwaitingApproval"];
const RETRY: Duration = Duration::from_millis(500);

impl Inputs {
    fn build_report(&self, namespace: &str, name: &PolicyName, unit: &Unit, awaited: &str) -> Report {
        let mut report =
            Report { observed_generation: unit.generation, notes: unit.notes.clone(), ..Report::default() };
        let lost = within(&self.index.conflicts, namespace).filter(|(_, (_, losers))| losers.contains(name));
        let lost: Vec<_> = lost.map(|(key, (winner, _))| format!("{key} belongs to the older {winner}")).collect();
        if !lost.is_empty() {
            let message = format!("{}; narrow spec.resources or set spec.priority", listed(lost, ", "));
            report.notes.insert(0, Note::new("Conflict", message));
        }
        report.notes.extend(unit.mistakes.iter().cloned());
        let Some(decision) = &unit.decision else { return Report { state: State::Pending, ..report } };
        let involved = decision.involved();
        let obstacles = self.data_obstacles(unit, decision);
        report.ready = !unit.writing && obstacles.is_empty() && (decision.retired || !involved.is_empty());
        report.ready &= decision.diverted.values().all(|diversion| diversion.from.is_none());
        report.notes.extend(obstacles);
        report.assigned = involved.iter().copied().collect::<Vec<_>>().join(",");
        if !report.ready {
            report.state = State::Pending;
        }
        let reported = self.reported(namespace);
        let mut unplaced = std::collections::BTreeSet::new();
        for cluster in involved.iter().copied().chain(decision.former.iter().map(String::as_str)) {
            let Some(peer) = self.peers.get(cluster) else {
                (report.ready, report.state) = (false, report.state.max(State::Pending));
                continue;
            };
            let (copies, lost) =
                (peer.link.copies.lock(), (!peer.member.is_reachable()).then_some(&*peer.member.error));
            report.add(
                &Site {
                    cluster,
                    assigned: involved.contains(cluster),
                    lost,
                    copies: &copies,
                    awaited,
                    reported: &reported,
                },
                namespace,
                &unit.name,
            );
            let short = copies.entries.select(namespace, Entry::has_unplaced_replicas);
            let short = short.iter().filter_map(|(_, entry)| entry.target()).filter(|it| it.decision == unit.name);
            unplaced.extend(short.map(|target| format!("{} of {}", target.unplaced, target.template.key)));
        }
        if !unplaced.is_empty() {
            let message =
                format!("replicas fit no cluster ({}); raise maxReplicas or add a cluster", listed(unplaced, ", "));
            report.notes.push(Note::new("ReplicasUnplaced", message));
        }
        if decision.lease_seconds.is_some() {
            report.notes.extend(self.unenforceable(namespace, unit));
        }
        report.notes.extend(self.kept_running(namespace, unit, decision.lease_seconds.is_some()));
        if unit.settled().is_some() {
            report.notes.extend(self.unplaced_release_objects(namespace));
            let service_gaps = unit.service_gaps.get_or_init(|| self.services_without_endpoints(namespace, unit));
            report.notes.extend(service_gaps.clone());
            report.notes.extend(self.exhausted_quotas(namespace, unit));
            report.notes.extend(self.unused_health_rule(unit));
            report.notes.extend(unit.rollout_note(namespace));
        }
        report.note_pauses();
        report.truncate();
        report
    }

    /// Names the objects that an at-most-one decision refuses.
    fn unenforceable(&self, namespace: &str, unit: &Unit) -> Option<Note> {
        let is_refused = |template: &&Arc<Template>| {
            template.escapes_fencing()
                && self.claimants(template).first().is_some_and(|winner| winner.name == unit.name)
        };
        let templates = self.store.templates(namespace);
        let refused = listed(templates.iter().filter(is_refused).map(|template| template.key.to_string()), ", ");
        let message = format!(
            "at-most-one refuses {refused}, because it cannot stop the pods of a custom resource without a pod template; \
             leave it out of spec.resources, or if it runs no pods, annotate it {NO_PODS_ANNOTATION}=true"
        );
        (!refused.is_empty()).then(|| Note::new("Unenforceable", message))
    }

    /// Names the copies and replicas that still run because stopping them could delete claims.
    fn kept_running(&self, namespace: &str, unit: &Unit, is_fenced: bool) -> Vec<Note> {
        let (mut copies, mut replicas) = (Vec::new(), Vec::new());
        let may_run = |entry: &Entry| matches!(entry.want, Want::Keep(_)) || entry.surplus == Some(Surplus::Claims);
        for (cluster, peer) in &self.peers {
            for (key, entry) in peer.link.copies.lock().entries.select(namespace, may_run) {
                match &entry.want {
                    Want::Keep(Kept::Running(successor)) if *successor == unit.name => {
                        copies.push(format!("{key} in {cluster}"));
                    }
                    Want::Apply(target) if target.decision == unit.name && entry.surplus == Some(Surplus::Claims) => {
                        replicas.push(format!("{key} in {cluster}"));
                    }
                    _ => {}
                }
            }
        }
        let (copies, replicas, mut notes) = (listed(copies, ", "), listed(replicas, ", "), Vec::new());
        if !copies.is_empty() {
            let (reason, what) = if is_fenced {
                ("Unfenced", format!("at-most-one does not stop {copies}, which is kept with its data"))
            } else {
                ("BothRun", format!("both {copies} and its replacement run, because stopping it could delete claims"))
            };
            notes.push(Note::new(reason, format!("{what}; save the data and delete that copy in the member")));
        }
        if !replicas.is_empty() {
            let message = format!(
                "{replicas} keeps more replicas than its share, because scaling down could delete claims; save the \
                 data and scale that copy in the member"
            );
            notes.push(Note::new("ReplicasRetained", message));
        }
        notes
    }
}

impl Planner {
    /// Returns how many budgets and autoscalers it has planned.
    pub(super) fn write_statuses(&mut self) -> usize {
        let mut objects: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for key in std::mem::take(&mut self.dirty.statuses) {
            self.for_object(&key, |planner| planner.merge_status(key.clone()));
            objects.entry(Arc::clone(&key.namespace)).or_default().push(key);
        }

        let mut due = std::mem::take(&mut self.dirty.partial_reports);
        due.extend(std::mem::take(&mut self.dirty.reports).into_iter().map(|it| (it, Changed::Anything)));
        let mut dependents = 0;
        for (namespace, changed) in due {
            let objects = objects.remove(&namespace).unwrap_or_default();
            self.for_namespace(&namespace, |planner| {
                dependents += planner.report_namespace(&namespace, changed, &objects);
            });
        }

        for name in std::mem::take(&mut self.dirty.policy_statuses) {
            self.report_policy(name);
        }
        dependents
    }

    /// `objects` are those that have changed. Returns how many budgets and autoscalers it has planned.
    fn report_namespace(&mut self, namespace: &Arc<str>, changed: Changed, objects: &[ObjectKey]) -> usize {
        let is_edited = changed > Changed::Copies;
        if is_edited {
            for unit in self.inputs.units.get_mut(namespace).into_iter().flat_map(BTreeMap::values_mut) {
                unit.service_gaps.take();
            }
        }

        // No copy causes a mistake, but an edit in another namespace can correct one, or make one that holds a move.
        let needs_review = self.inputs.units_of(namespace).any(|unit| unit.is_mistaken || unit.moving.is_some());
        if (is_edited || needs_review) && self.review_mistakes(namespace) {
            // A ClusterPlacement's mistake can concern its other namespaces too.
            let is_wide = self.inputs.units[namespace].keys().any(|name| name.namespace != **namespace);
            self.dirty.reports.extend(self.inputs.units.keys().filter(|_| is_wide).cloned());
            self.dirty.namespaces.insert(Arc::clone(namespace));
        }

        // The start of a move changes every budget, and a stage may have an earlier version with other workloads.
        let concerns_all = |unit: &Unit| unit.moving.is_some() || unit.strategy(namespace).is_some();
        let is_partial = changed < Changed::Anything && !self.inputs.units_of(namespace).any(concerns_all);
        let objects = is_partial.then_some(objects);

        let budgets = self.replan_budgets(namespace, objects);
        self.replan_handovers(namespace);
        self.replan_quotas(namespace);
        let autoscalers = self.replan_autoscalers(namespace, objects);
        self.replan_releases(namespace);
        let names: Vec<_> =
            self.inputs.units.get(namespace).into_iter().flat_map(|units| units.keys().cloned()).collect();
        for name in names {
            self.report_unit(namespace, name);
        }
        budgets + autoscalers
    }

    fn merge_status(&mut self, key: ObjectKey) {
        let Some(stored) = self.inputs.store.get(&key).filter(|stored| stored.template.kind.merges_status) else {
            return;
        };
        let template = stored.template;
        let winner = self.inputs.claimants(&template).first().copied();
        if winner.is_some_and(|unit| unit.settled().is_none()) {
            return;
        }
        let dividing = winner.filter(|unit| unit.decision.as_ref().is_some_and(|record| record.divided));
        let is_everywhere = winner.is_none_or(|unit| !unit.is_introducing(&template));
        // Every other cluster has all of a duplicated workload. A Job has to run in each.
        let is_complete = winner.and_then(Unit::progress).is_none_or(|progress| progress.phase == Phase::Complete);
        let may_omit_lost =
            is_complete && !template.is_indivisible() && (dividing.is_none() || template.replicas().is_none());
        let status = {
            let locked: Vec<_> =
                self.inputs.peers.iter().map(|(name, peer)| (name, peer, peer.link.copies.lock())).collect();
            let mut parts = Vec::new();
            let mut outgoing = None;
            let mut unplaced = 0;
            for (name, peer, copies) in &locked {
                let Some(entry) = copies.entries.get(&key) else { continue };
                let mut part = report::part(name, entry, peer.member.is_reachable());
                let Some(target) = entry.target() else {
                    let is_live = |copy: &Observed| *copy.template_uid == *template.uid && !copy.terminating;
                    if entry.copy.as_deref().is_some_and(is_live) && is_finished(&key.kind, part.status) {
                        outgoing = Some(part);
                    }
                    continue;
                };
                // The watch may have delivered a template that is not planned.
                part.current &= target.template == template && is_everywhere;
                part.is_ready = readiness::assess(entry, &part, true) == Readiness::Ready;
                unplaced = target.unplaced;
                parts.push(part);
            }
            // It has ended while it waited to move, and must not run again.
            if let Some(ended) = outgoing.filter(|_| parts.len() == 1 && parts[0].status.is_null()) {
                parts = vec![ended];
            }
            let is_lost = |part: &Part<'_>| self.inputs.peers[part.cluster].member.reach == Reach::Unreachable;
            if may_omit_lost && !parts.iter().all(is_lost) {
                parts.retain(|part| !is_lost(part));
            }
            if dividing.is_some() && &*key.kind == kinds::CLAIM {
                drop_unused_claims(&mut parts);
            }
            let previous = without_failure(&template, &stored.status);
            let mut status = merge(&template, previous.as_ref().unwrap_or(&stored.status), &parts, unplaced.into());
            if dividing.is_some_and(|unit| unit.behaviour.has_dependents_follow()) {
                limit_to_existing(&mut status, &parts);
            }
            show_failure(&template, &mut status, winner.and_then(|unit| unit.failure_of(&template)));
            status
        };
        if is_same(&status, &stored.status) {
            return;
        }
        let changes = diff(&stored.status, &status);
        let patch = json!({ "metadata": { "resourceVersion": stored.resource_version }, "status": changes });
        let rest = self.inputs.hub.rest.clone();
        let path = format!("{}/status", template.kind.path(&key));
        let write = async move {
            let result = async {
                if let Some((replica_set, ready)) = summary_replica_set(&template, &status) {
                    write_summary(&rest, &template.key.namespace, &replica_set, ready).await?;
                }
                rest.patch(&path, &patch).await
            };
            match result.await {
                // The watch brings the newer object, and with it another attempt.
                Err(error) if error.is_conflict() || error.is_not_found() => Written::Done,
                Err(error) if error.code() == Some(422) => {
                    tracing::warn!(%error, path, "the hub refused a merged status");
                    Written::Done
                }
                result => settle(&rest, result).await,
            }
        };
        self.outbox.push(Slot::Status(key), write.boxed());
    }

    fn report_unit(&mut self, namespace: &Arc<str>, name: PolicyName) {
        let awaited = self.advance_move(namespace, &name);
        let unit = &self.inputs.units[namespace][&name];
        let report = self.inputs.build_report(namespace, &name, unit, &awaited);
        let former = unit.decision.iter().flat_map(|decision| &decision.former);
        let vacated = unit.policy.as_ref().is_none_or(|policy| policy.invalid.is_none())
            && former
                .filter_map(|cluster| self.inputs.peers.get(cluster))
                .any(|peer| peer.is_vacated(namespace, &unit.name));
        let rest = self.inputs.hub.rest.clone();
        let Some(unit) = self.unit(namespace, &name) else { return };
        let reschedule = !unit.writing && vacated;
        if unit.report != report || unit.state != UnitState::Reported {
            let object = json!({
                "apiVersion": DECISIONS.api_version, "kind": DECISIONS.kind, "metadata": { "name": unit.name },
                "status": report,
            });
            let (path, stored) =
                (format!("{}/status", DECISIONS.path("", &unit.name)), unit.decision.is_some() && !unit.writing);
            unit.report = report;
            if unit.state != UnitState::Missing {
                unit.state = if stored { UnitState::Reported } else { UnitState::Unreported };
            }
            if stored {
                let write = async move { settle(&rest, rest.apply(&path, FIELD_MANAGER, &object).await).await };
                self.outbox.push(Slot::DecisionStatus(Arc::clone(namespace), name.clone()), write.boxed());
            }
            self.dirty.policy_statuses.insert(name);
        }
        if reschedule {
            self.dirty.namespaces.insert(Arc::clone(namespace));
        }
    }

    fn report_policy(&mut self, name: PolicyName) {
        let (Some(policy), Some(object)) = (self.inputs.policies.parsed.get(&name), self.inputs.policies.object(&name))
        else {
            return;
        };
        let namespaces: Vec<_> = match name.namespace.as_str() {
            "" => self.inputs.units.iter().collect(),
            namespace => [namespace]
                .into_iter()
                .chain(RELEASE_SCOPES)
                .filter_map(|it| self.inputs.units.get_key_value(it))
                .collect(),
        };
        let units = namespaces.into_iter().filter_map(|(namespace, units)| Some((&**namespace, units.get(&name)?)));
        let units: Vec<_> = units.collect();
        // The write's end asks again. Until then the generation is not observed.
        if units.iter().any(|(_, unit)| unit.writing) {
            return;
        }

        let reports: Vec<_> = units.into_iter().map(|(namespace, unit)| (namespace, &unit.report)).collect();
        let previous = self.persisted.policy_statuses.get(&name).unwrap_or(&object["status"]);
        let rest = self.inputs.hub.rest.clone();
        let status = report::policy_status(policy, &reports, previous, &rest.now());
        if status == *previous {
            return;
        }
        let is_new =
            |condition: &&Value| !items(previous, "/conditions").iter().any(|old| old["reason"] == condition["reason"]);
        let is_problem = |condition: &&Value| {
            condition["status"] == "False" && !EXPECTED.contains(&text(condition, "/reason"))
                || condition["reason"] == "Drifted"
                || condition["type"] == "Drifted"
        };
        let warnings: Vec<Value> =
            items(&status, "/conditions").iter().filter(is_problem).filter(is_new).cloned().collect();
        let path = format!("{}/status", name.resource().path(&name.namespace, &name.name));
        let patch = json!({ "status": status });
        self.persisted.policy_statuses.insert(name.clone(), status);
        let write = async move {
            for warning in warnings {
                record_event(&rest, &object, Severity::Warning, text(&warning, "/reason"), text(&warning, "/message"))
                    .await;
            }
            settle(&rest, rest.patch(&path, &patch).await).await
        };
        self.outbox.push(Slot::PolicyStatus(name), write.boxed());
    }
}

/// Whether two statuses are equal but for counts of zero, which the API server may add or omit.
fn is_same(left: &Value, right: &Value) -> bool {
    let covers = |left: &Value, right: &Value| {
        let mut fields = left.as_object().into_iter().flatten();
        fields.all(|(name, value)| *value == right[name] || *value == 0 && right[name].is_null())
    };
    covers(left, right) && covers(right, left)
}

/// Delays a failure, so that the retry does not spin.
pub(super) async fn settle<T>(rest: &Client, result: Result<T, Error>) -> Written {
    let Some(error) = result.err() else { return Written::Done };
    tracing::debug!(%error, "failed to write to the hub");
    rest.env().clock.sleep(RETRY).await;
    Written::Failed(error)
}

async fn write_summary(rest: &Client, namespace: &str, replica_set: &Value, ready: u64) -> Result<(), Error> {
    let path = REPLICA_SETS.path(namespace, text(replica_set, "/metadata/name"));
    let generation = rest.apply(&path, FIELD_MANAGER, replica_set).await?["metadata"]["generation"].take();
    let status = json!({ "observedGeneration": generation, "replicas": ready, "readyReplicas": ready });
    rest.patch(&format!("{path}/status"), &json!({ "status": status })).await.map(drop)
}
