//! The events by which the owners of objects learn that a controller has panicked on them.

use std::sync::OnceLock;

use k8s_openapi::api::core::v1::ObjectReference;
use quorate_env::contain::Panic;
use quorate_env::{Env, Scope};
use quorate_reflector::client::Client;
use quorate_reflector::events::{Queue, Recorder};

use crate::plan::Event;
use crate::settings::Settings;

/// Events whose repetitions are counted in a series.
const SERIES_MAX: usize = 256;

pub(crate) struct PanicEvents {
    recorder: Recorder,
    scope: Scope,
    /// Its task starts with the first panic.
    queue: OnceLock<Queue>,
}

impl PanicEvents {
    /// Writes as the controller manager, since not every controller's own role allows events.
    pub(crate) fn new(settings: &Settings, component: &str, env: &Env, scope: &Scope) -> Self {
        let recorder = Recorder::series(Client::new(settings.client.clone(), env.clone()), component, component);
        Self { recorder: recorder.aggregating(SERIES_MAX), scope: scope.clone(), queue: OnceLock::new() }
    }

    pub(crate) fn record(&self, subject: ObjectReference) {
        let queue = self.queue.get_or_init(|| self.recorder.clone().spawn("events-panics", &self.scope).rate_limited());
        Event::warning(subject, Panic::REASON, Panic.to_string()).record(queue);
    }
}
