//! Has the hub skip the webhooks that run in the members, and says which copies must wait for them there.

use std::sync::Arc;

use futures::FutureExt;
use quorate_env::Scope;
use serde_json::json;

use super::status::settle;
use super::{Inputs, Planner, Unit};
use crate::client::{Resource, items};
use crate::propagate::Hub;
use crate::propagate::inputs::kinds::{self, ObjectKey};
use crate::propagate::inputs::skip_mark;
use crate::propagate::inputs::template::Template;
use crate::propagate::inputs::webhook::{self, Skipped};
use crate::propagate::writes::outbox::Slot;
use crate::watcher::{Cache, Source};

const API_VERSION: &str = "admissionregistration.k8s.io/v1";
const CONFIGURATIONS: [Resource; 2] = [
    Resource::new(API_VERSION, "mutatingwebhookconfigurations", "MutatingWebhookConfiguration"),
    Resource::new(API_VERSION, "validatingwebhookconfigurations", "ValidatingWebhookConfiguration"),
];

/// The hub's own configurations. The templates lack their marks, and those that are labelled `local`.
pub(super) fn watch(hub: &Arc<Hub>, scope: &Scope) -> [Cache; 2] {
    CONFIGURATIONS.map(|resource| {
        let (source, hub) = (Source::new(&hub.rest, resource), Arc::clone(hub));
        source.cache(scope, move |_| hub.mark(|dirty| dirty.webhooks = true))
    })
}

impl Inputs {
    /// Whether the Service has pods in the members, and so none that the hub could call.
    fn runs_in_members(&self, service: &ObjectKey) -> bool {
        let Some(template) = self.store.get(service).map(|stored| stored.template) else { return false };
        let spec = &template.body["spec"];
        let winner = self.claimants(&template).first().copied();
        spec["selector"].is_object()
            && spec["type"] != "ExternalName"
            && winner.is_some_and(|unit| unit.settled().is_some() && unit.behaviour.has_dependents_follow())
    }

    /// The configurations that a member must have before it gets a write of this template.
    pub(super) fn webhooks_for(&self, template: &Template) -> Vec<ObjectKey> {
        if self.index.skipped_webhooks.is_empty() {
            return Vec::new();
        }
        // What webhooks are made of cannot wait for them, nor for each other.
        let home = self.release_of(template).unwrap_or_else(|| Arc::clone(&template.key.namespace));
        let mut services =
            self.index.skipped_webhooks.iter().filter_map(|skipped| webhook::service_of(&skipped.webhook));
        if template.kind.definition.is_none() && services.any(|service| service.namespace == home) {
            return Vec::new();
        }
        let namespace = self.store.get(&ObjectKey::of_namespace(&template.key.namespace)).map(|stored| stored.template);
        let guards = self.index.skipped_webhooks.iter().filter(|it| it.guards(template, namespace.as_deref()));
        let mut configurations: Vec<_> = guards.map(|skipped| skipped.configuration.clone()).collect();
        configurations.dedup();
        configurations
    }
}

impl Planner {
    /// Call it before objects are planned: a copy must wait from the moment that the hub may have skipped its webhook.
    pub(super) fn review_webhooks(&mut self) {
        let mut skipped = Vec::new();
        for (resource, cache) in CONFIGURATIONS.iter().zip(self.watches.webhook_configurations.clone()) {
            for object in cache.all() {
                let key = ObjectKey::of(&kinds::id(&resource.api_version, &resource.kind), &object);
                let winner = self
                    .inputs
                    .store
                    .get(&key)
                    .and_then(|stored| self.inputs.claimants(&stored.template).first().copied());
                let (is_claimed, is_placed) = (winner.is_some(), winner.and_then(Unit::settled).is_some());
                let mut webhooks = items(&object, "/webhooks").to_vec();
                for hook in &mut webhooks {
                    let is_wanted =
                        is_placed && webhook::service_of(hook).is_some_and(|it| self.inputs.runs_in_members(&it));
                    // Taking the Service away must not release the copies that the webhook has not seen.
                    let follows = |service: ObjectKey| {
                        self.inputs.units_of(&service.namespace).any(|it| it.behaviour.has_dependents_follow())
                    };
                    if is_claimed && webhook::service_of(hook).is_some_and(follows) || skip_mark::is_set(hook) {
                        skip_mark::set(hook, true);
                        skipped.push(Skipped { configuration: key.clone(), webhook: hook.clone() });
                    }
                    skip_mark::set(hook, is_wanted);
                }
                if webhooks != items(&object, "/webhooks") {
                    let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                    let patch = json!({"metadata": metadata, "webhooks": webhooks});
                    let rest = self.inputs.hub.rest.clone();
                    let path = resource.path("", &key.name);
                    let write = async move { settle(&rest, rest.patch(&path, &patch).await).await };
                    self.outbox.push(Slot::Webhooks(key), write.boxed());
                }
            }
        }
        if std::mem::replace(&mut self.inputs.index.skipped_webhooks, skipped) != self.inputs.index.skipped_webhooks {
            for namespace in self.inputs.store.namespaces() {
                self.dirty_objects_of(&namespace);
            }
        }
    }
}
