//! Warns of the workloads that no Placement covers. The hub accepts them, but has no node to run them on.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use quorate_env::clock::Instant;

use super::Planner;
use crate::client::{Severity, record_event};
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::writes::outbox::{Slot, Written};

/// One apply may create the Placement after its workloads.
const GRACE: Duration = Duration::from_secs(5);
/// Events expire after an hour.
const REPEAT: Duration = Duration::from_secs(50 * 60);
const EVENTS_PER_TICK: usize = 4;

/// When each such workload is next warned of.
pub(super) type Unplaced = BTreeMap<ObjectKey, Instant>;

impl Planner {
    pub(super) fn note_unplaced(&mut self, key: &ObjectKey, is_unplaced: bool) {
        if is_unplaced {
            self.unplaced.entry(key.clone()).or_insert_with(|| self.inputs.now() + GRACE);
        } else {
            self.unplaced.remove(key);
        }
    }

    pub(super) fn warn_of_unplaced(&mut self) {
        let now = self.inputs.now();
        for (key, due) in self.unplaced.iter_mut().filter(|(_, due)| **due <= now).take(EVENTS_PER_TICK) {
            *due = now + REPEAT;
            let Some(template) = self.inputs.store.get(key).map(|stored| stored.template) else { continue };

            let object = template.reference();
            let step = if self.inputs.units_of(&key.namespace).any(|unit| unit.policy.is_some()) {
                "add it to a Placement's spec.resources".to_owned()
            } else {
                format!("run quorate federation place {}", key.namespace)
            };

            let message = format!("no Placement covers {key}, so no cluster gets it; {step}");
            let rest = self.inputs.hub.rest.clone();
            let write = async move {
                record_event(&rest, &object, Severity::Warning, "NotPlaced", &message).await;
                Written::Done
            };
            self.outbox.push(Slot::Warning(key.clone()), write.boxed());
        }
    }
}
