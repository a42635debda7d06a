//! Keeps a panic of the planner with the namespace that it was planning.
//!
//! The objects of a namespace move together, so a half-made plan is acted on for none of them. While the namespace is
//! held, its copies stay as they are, and its moves, rollouts and statuses stand still. Then it is planned from the start.

use std::sync::Arc;

use futures::FutureExt;
use quorate_env::contain::Panic;
use serde_json::Value;

use super::Planner;
use crate::client::{Severity, record_event};
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::inputs::template::Template;
use crate::propagate::writes::outbox::{Slot, Written};

impl Planner {
    /// Does work for a whole namespace, unless that is held. A panic is reported on its policies.
    pub(super) fn for_namespace(&mut self, namespace: &Arc<str>, work: impl FnOnce(&mut Self)) {
        if Arc::clone(&self.quarantine).run(namespace, || work(self)).is_ok() {
            return;
        }

        let key = ObjectKey::of_namespace(namespace);
        let names = self.inputs.units.get(namespace).into_iter().flat_map(|units| units.keys());
        let mut objects: Vec<_> = names.filter_map(|name| self.inputs.policies.object(name)).collect();
        if objects.is_empty() {
            objects.extend(self.inputs.store.get(&key).map(|stored| Arc::new(stored.template.reference())));
        }
        self.report_panic(key, objects);
    }

    /// Does work for one object, unless its namespace is held. A panic is reported on its template.
    pub(super) fn for_object<T>(&mut self, key: &ObjectKey, work: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let outcome = Arc::clone(&self.quarantine).run(&key.namespace, || work(self));
        outcome.unwrap_or_else(|Panic| {
            let template = self.inputs.store.get(key).map(|stored| Arc::new(stored.template.reference()));
            self.report_panic(key.clone(), template.into_iter().collect());
            None
        })
    }

    /// Whether a cluster-scoped object belongs to a release in a held namespace, and would then seem unclaimed.
    pub(super) fn is_release_held(&self, template: &Template) -> bool {
        self.quarantine.holds_any() && self.inputs.release_of(template).is_some_and(|it| self.quarantine.holds(&it))
    }

    pub(super) fn report_panic(&mut self, key: ObjectKey, objects: Vec<Arc<Value>>) {
        let rest = self.inputs.hub.rest.clone();
        let write = async move {
            for object in objects {
                record_event(&rest, &object, Severity::Warning, Panic::REASON, &Panic.to_string()).await;
            }
            Written::Done
        };
        self.outbox.push(Slot::Warning(key), write.boxed());
    }
}
