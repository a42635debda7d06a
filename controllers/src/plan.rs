//! What a plan may ask for: the closed list of writes and events.

pub(crate) mod burst;

use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use quorate_reflector::events::{self, Severity};
use serde_json::Value;

use crate::body::Body;
use crate::kind::ResourceType;

/// One object, by its coordinates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) resource: ResourceType,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PatchKind {
    Merge,
    Strategic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Propagation {
    Background,
    Foreground,
    Orphan,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Create {
    pub(crate) resource: ResourceType,
    pub(crate) namespace: Option<String>,
    pub(crate) body: Value,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Patch {
    pub(crate) target: Target,
    pub(crate) subresource: Option<&'static str>,
    pub(crate) kind: PatchKind,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Delete {
    pub(crate) target: Target,
    pub(crate) uid: Option<String>,
    pub(crate) resource_version: Option<String>,
    pub(crate) propagation: Option<Propagation>,
    pub(crate) grace_seconds: Option<u32>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Event {
    pub(crate) about: ObjectReference,
    pub(crate) warning: bool,
    pub(crate) reason: &'static str,
    pub(crate) action: &'static str,
    pub(crate) text: String,
}

/// Tells, on the owner, how the pods it asked for fared.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Announce {
    pub(crate) about: ObjectReference,
    pub(crate) words: Words,
}

/// Upstream's, which tools look for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Words {
    /// `Created pod: web-x7f2k`
    Pod,
    /// `create Pod web-0 in StatefulSet web successful`
    Member,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    Create(Create),
    /// Pods made in batches of 1, 2, 4 …: the first failure ends it, so that a refused template costs one try.
    CreatePods {
        pods: Vec<Create>,
        announce: Announce,
    },
    /// Deleted side by side.
    DeletePods {
        pods: Vec<Delete>,
        announce: Announce,
    },
    /// Consecutive patches of different pods are sent side by side.
    Patch(Patch),
    /// Writes the whole object back to a subresource, for those that take no patch.
    Replace {
        target: Target,
        subresource: &'static str,
        body: Value,
    },
    Delete(Delete),
    /// Every object of a resource in a namespace.
    DeleteCollection {
        resource: ResourceType,
        namespace: String,
    },
    /// Goes on only if the owner still lives under this uid, read from the API itself and not from the cache.
    ConfirmOwner {
        target: Target,
        uid: String,
    },
    /// Goes on only if the object is really absent: watches of two kinds may be apart.
    ConfirmAbsent {
        target: Target,
    },
    Event(Event),
    /// If `action` is refused, `warning` is recorded with the cause appended, the pass ends, and the next pass of the key
    /// finds both in its `last_failure`.
    WarnOnRefusal {
        action: Box<Action>,
        warning: Event,
    },
}

/// Everything one pass decided on.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// In order; the first that fails ends the pass, unless it was about pods.
    pub(crate) actions: Vec<Action>,
    /// Look again after this long, though nothing has changed by then.
    pub(crate) look_again: Option<Duration>,
    pub(crate) postponable: Postponable,
}

/// The actions that only report progress: nothing is unsafe and no client is held up while they wait (see `pacing`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Postponable {
    #[default]
    Nothing,
    Last,
    All,
}

impl Plan {
    pub(crate) fn nothing() -> Self {
        Self::default()
    }

    pub(crate) fn of(actions: Vec<Action>) -> Self {
        Self { actions, ..Self::default() }
    }

    pub(crate) fn waiting(delay: Duration) -> Self {
        Self { look_again: Some(delay), ..Self::default() }
    }

    /// Ends the plan with a write of the status. It may be postponed unless a client may be waiting for it.
    pub(crate) fn report(&mut self, status: Action, is_awaited: bool) {
        self.actions.push(status);
        self.postponable = if is_awaited { Postponable::Nothing } else { Postponable::Last };
    }

    /// How many of the first actions cannot be postponed.
    pub(crate) fn urgent(&self) -> usize {
        match self.postponable {
            Postponable::Nothing => self.actions.len(),
            Postponable::Last => self.actions.len().saturating_sub(1),
            Postponable::All => 0,
        }
    }

    /// The sooner of both counts.
    pub(crate) fn look_again_in(&mut self, delay: Duration) {
        self.look_again = Some(self.look_again.map_or(delay, |sooner| sooner.min(delay)));
    }
}

impl Target {
    pub(crate) fn namespaced(resource: ResourceType, namespace: &str, name: &str) -> Self {
        Self { resource, namespace: Some(namespace.to_owned()), name: name.to_owned() }
    }

    pub(crate) fn cluster(resource: ResourceType, name: &str) -> Self {
        Self { resource, namespace: None, name: name.to_owned() }
    }
}

impl Action {
    pub(crate) fn warn_on_refusal(self, warning: Event) -> Self {
        Self::WarnOnRefusal { action: Box::new(self), warning }
    }

    pub(crate) fn merge(target: Target, body: impl Into<Body>) -> Self {
        Self::Patch(Patch { target, subresource: None, kind: PatchKind::Merge, body: body.into() })
    }

    pub(crate) fn strategic(target: Target, body: impl Into<Body>) -> Self {
        Self::Patch(Patch { target, subresource: None, kind: PatchKind::Strategic, body: body.into() })
    }

    pub(crate) fn merge_status(target: Target, body: impl Into<Body>) -> Self {
        Self::Patch(Patch { target, subresource: Some("status"), kind: PatchKind::Merge, body: body.into() })
    }
}

impl Event {
    pub(crate) fn normal(about: ObjectReference, reason: &'static str, text: impl Into<String>) -> Self {
        Self { about, warning: false, reason, action: reason, text: text.into() }
    }

    pub(crate) fn warning(about: ObjectReference, reason: &'static str, text: impl Into<String>) -> Self {
        Self { warning: true, ..Self::normal(about, reason, text) }
    }

    pub(crate) fn record(self, queue: &events::Queue) {
        let severity = if self.warning { Severity::Warning } else { Severity::Normal };
        queue.record(events::Event::new(self.about, severity, self.reason, self.text).action(self.action));
    }
}

impl Delete {
    pub(crate) fn of(target: Target, uid: Option<String>) -> Self {
        Self { target, uid, resource_version: None, propagation: None, grace_seconds: None }
    }
}
