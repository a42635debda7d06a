//! Events, off the path of the writes: bounded, and rate-limited per object.

use std::sync::Arc;

use quorate_env::{Env, Scope};
use quorate_reflector::events::Queue;

use super::action::Note;
use crate::executor::start_recorder;

/// The events of one controller.
#[deprecated(note = "use `quorate_reflector::events`")]
#[derive(Debug)]
pub struct Notes {
    pub(super) queue: Queue,
}

impl Notes {
    pub fn start(client: kube::Client, component: &str, env: &Env, scope: &Scope) -> Arc<Self> {
        Arc::new(Self { queue: start_recorder(client, component, env, scope) })
    }

    pub fn tell(&self, note: Note) {
        note.into_successor().record(&self.queue);
    }
}
