//! Decides whether a step may be written now, given the steps that have failed or are waiting. It is pure.

use std::collections::BTreeSet;

use quorate_api::selector::LabelSelector;
use quorate_reflector::client::text;
use serde_json::{Map, Value, json};

use crate::undo::object::{Wanted, owners};
use crate::undo::plan::{Action, Step};

const POD_TEMPLATES: [&str; 2] = ["/spec/template", "/spec/jobTemplate/spec/template"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Now,
    /// In the next pass.
    Later,
    /// With the reason.
    Never(String),
}

/// A policy, as `KIND/NAME`, and the pods that it governs.
#[derive(Debug)]
struct Policy(String, LabelSelector);

#[derive(Debug, Default)]
pub(super) struct Order {
    allows_missing_policies: bool,
    /// As `KIND/NAME`.
    failed: BTreeSet<String>,
    missing_policies: Vec<Policy>,
    /// The pods behind the webhooks that steps wait for.
    webhook_servers: Vec<LabelSelector>,
    waiting: Waiting,
}

/// Of the present pass.
#[derive(Debug, Default)]
struct Waiting {
    steps: BTreeSet<String>,
    policies: Vec<Policy>,
    /// The uids of the owners of these steps.
    owners: BTreeSet<String>,
    has_namespace: bool,
}

/// Every step and object that its functions take is whole.
impl Order {
    pub(super) fn new(allows_missing_policies: bool) -> Self {
        Self { allows_missing_policies, ..Self::default() }
    }

    pub(super) fn begin_pass(&mut self) {
        self.waiting = Waiting::default();
    }

    pub(super) fn turn(&self, step: &Step) -> Turn {
        if !step.writes() {
            return Turn::Now;
        }
        if let Some(needed) = step.needs.intersection(&self.failed).next() {
            return Turn::Never(format!("not written, since it needs {needed}"));
        }
        if self.waiting.has_namespace || !step.needs.is_disjoint(&self.waiting.steps) {
            return Turn::Later;
        }

        let labels = pod_labels(&step.wanted);
        let governs = |policy: &&Policy| {
            let is_selected = labels.as_ref().is_none_or(|labels| policy.1.matches(labels));
            step.starts_pods() && is_selected && !self.allows_missing_policies
        };
        if let Some(Policy(name, _)) = self.missing_policies.iter().find(governs) {
            return Turn::Never(format!(
                "not written, since its pods would run without {name}; --allow-missing-policies restores it anyway"
            ));
        }

        // What a webhook checks cannot come before the webhook's own pods.
        let serves_webhook = labels.as_ref().is_some_and(|own| self.webhook_servers.iter().any(|it| it.matches(own)));
        let is_preceded =
            self.waiting.owners.contains(step.wanted.uid()) || self.waiting.policies.iter().any(|it| governs(&it));
        if is_preceded && !serves_webhook { Turn::Later } else { Turn::Now }
    }

    pub(super) fn postpone(&mut self, step: &Step) {
        let wanted = &step.wanted;
        self.waiting.steps.insert(wanted.to_string());
        self.waiting.owners.extend(owners(&wanted.object).iter().map(|owner| text(owner, "/uid").to_owned()));
        self.waiting.policies.extend(wanted.precedes_pods().then(|| policy(wanted)));
        self.waiting.has_namespace |= step.creates_namespace();
    }

    /// A policy whose update fails still exists, and may be an administrator's to change, so it stops nothing.
    pub(super) fn fail(&mut self, step: &Step) {
        self.failed.insert(step.wanted.to_string());
        if step.action == Action::Create {
            self.miss(&step.wanted);
        }
    }

    /// For an object that will not exist after the undo.
    pub(super) fn miss(&mut self, wanted: &Wanted) {
        self.missing_policies.extend(wanted.restricts_pods().then(|| policy(wanted)));
    }

    pub(super) fn await_service(&mut self, service: &Wanted) {
        let selector = service.object["spec"].get("selector").map(|labels| json!({"matchLabels": labels}));
        self.webhook_servers.extend(LabelSelector::from_json(selector.as_ref()).ok());
    }
}

/// Only a NetworkPolicy is known to govern less than the whole namespace.
fn policy(wanted: &Wanted) -> Policy {
    let selector = wanted.object["spec"].get("podSelector").filter(|_| wanted.kind().0 == "networking.k8s.io");
    let selector = selector.and_then(|selector| LabelSelector::from_json(Some(selector)).ok());
    Policy(wanted.to_string(), selector.unwrap_or_else(LabelSelector::everything))
}

/// None if they are unknown, as with an operator's pods.
fn pod_labels(wanted: &Wanted) -> Option<Map<String, Value>> {
    let pod = match wanted.kind() {
        _ if wanted.is_custom() => None,
        ("", "Pod") => Some(&wanted.object),
        _ => POD_TEMPLATES.iter().find_map(|pointer| wanted.object.pointer(pointer)),
    };
    Some(pod?["metadata"]["labels"].as_object().cloned().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use quorate_reflector::client::Resource;

    use super::*;

    fn creation(api_version: &'static str, kind: &'static str, name: &str, spec: &Value) -> Step {
        let object = json!({"metadata": {"name": name, "uid": name}, "spec": spec});
        let mut step = Step::new(Wanted { resource: Resource::new(api_version, "", kind), object }, 0);
        step.action = Action::Create;
        step
    }

    fn workload(kind: &'static str, app: &str) -> Step {
        creation("apps/v1", kind, app, &json!({"template": {"metadata": {"labels": {"app": app}}}}))
    }

    fn isolation(app: &str) -> Step {
        creation(
            "networking.k8s.io/v1",
            "NetworkPolicy",
            "deny",
            &json!({"podSelector": {"matchLabels": {"app": app}}}),
        )
    }

    #[test]
    fn a_missing_policy_stops_only_the_pods_that_it_governs() {
        let map = creation("v1", "ConfigMap", "map", &Value::Null);
        let steps = [workload("Deployment", "web"), workload("Deployment", "db"), map];
        let stopped = |policy: &Step, allowed| {
            let mut order = Order::new(allowed);
            order.fail(policy);
            steps.each_ref().map(|step| order.turn(step) != Turn::Now)
        };
        let mut limits = creation("v1", "LimitRange", "limits", &Value::Null);

        assert_eq!(stopped(&isolation("db"), false), [false, true, false]);
        assert_eq!(stopped(&limits, false), [true, true, false]);
        assert_eq!(stopped(&limits, true), [false; 3]);
        limits.action = Action::Update(Vec::new());
        assert_eq!(stopped(&limits, false), [false; 3]);
    }

    #[test]
    fn pods_wait_for_their_policies_unless_they_serve_the_webhook() {
        let mut order = Order::new(false);
        order.await_service(&creation("v1", "Service", "admit", &json!({"selector": {"app": "admit"}})).wanted);
        order.postpone(&creation("rbac.authorization.k8s.io/v1", "RoleBinding", "rights", &Value::Null));
        let turns = |order: &Order| ["web", "admit"].map(|app| order.turn(&workload("Deployment", app)));
        assert_eq!(turns(&order), [Turn::Later, Turn::Now]);

        order.begin_pass();
        order.postpone(&creation("networking.k8s.io/v1", "Ingress", "web", &Value::Null));
        assert_eq!(turns(&order), [Turn::Now, Turn::Now]);

        let mut replicas = workload("ReplicaSet", "web-1");
        replicas.wanted.object["metadata"]["ownerReferences"] = json!([{"uid": "web"}]);
        order.postpone(&replicas);
        assert_eq!(turns(&order), [Turn::Later, Turn::Now]);
    }
}
