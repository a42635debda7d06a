//! What a plan may ask for: the closed list of writes and notes.

use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use serde_json::Value;

use crate::kind::ResourceType;
use crate::plan::{self, Event};
pub use crate::plan::{Announce, Create, Delete, Patch, PatchKind, Propagation, Target, Words};

#[deprecated(note = "the controllers' plans are private")]
#[derive(Clone, Debug, PartialEq)]
pub struct Note {
    pub about: ObjectReference,
    pub warning: bool,
    pub reason: &'static str,
    pub action: &'static str,
    pub text: String,
}

#[deprecated(note = "the controllers' plans are private")]
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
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
    Note(Note),
}

/// Everything one pass decided on.
#[deprecated(note = "the controllers' plans are private")]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// In order; the first that fails ends the pass, unless it was about pods.
    pub actions: Vec<Action>,
    /// Look again after this long, though nothing has changed by then.
    pub look_again: Option<Duration>,
}

impl Note {
    pub fn normal(about: ObjectReference, reason: &'static str, text: impl Into<String>) -> Self {
        Self::from_successor(Event::normal(about, reason, text))
    }

    pub fn warning(about: ObjectReference, reason: &'static str, text: impl Into<String>) -> Self {
        Self::from_successor(Event::warning(about, reason, text))
    }

    fn from_successor(Event { about, warning, reason, action, text }: Event) -> Self {
        Self { about, warning, reason, action, text }
    }

    pub(super) fn into_successor(self) -> Event {
        let Self { about, warning, reason, action, text } = self;
        Event { about, warning, reason, action, text }
    }
}

impl Action {
    pub fn merge(target: Target, body: Value) -> Self {
        Self::from_successor(plan::Action::merge(target, body))
    }

    pub fn strategic(target: Target, body: Value) -> Self {
        Self::from_successor(plan::Action::strategic(target, body))
    }

    pub fn merge_status(target: Target, body: Value) -> Self {
        Self::from_successor(plan::Action::merge_status(target, body))
    }

    pub(super) fn from_successors(actions: Vec<plan::Action>) -> Vec<Self> {
        actions.into_iter().map(Self::from_successor).collect()
    }

    pub(super) fn from_successor(action: plan::Action) -> Self {
        match action {
            plan::Action::Create(create) => Self::Create(create),
            plan::Action::CreatePods { pods, announce } => Self::CreatePods { pods, announce },
            plan::Action::DeletePods { pods, announce } => Self::DeletePods { pods, announce },
            plan::Action::Patch(patch) => Self::Patch(patch),
            plan::Action::Replace { target, subresource, body } => Self::Replace { target, subresource, body },
            plan::Action::Delete(delete) => Self::Delete(delete),
            plan::Action::DeleteCollection { resource, namespace } => Self::DeleteCollection { resource, namespace },
            plan::Action::ConfirmOwner { target, uid } => Self::ConfirmOwner { target, uid },
            plan::Action::ConfirmAbsent { target } => Self::ConfirmAbsent { target },
            plan::Action::Event(event) => Self::Note(Note::from_successor(event)),
            // No released plan asks for the warning.
            plan::Action::WarnOnRefusal { action, .. } => Self::from_successor(*action),
        }
    }

    pub(super) fn into_successor(self) -> plan::Action {
        match self {
            Self::Create(create) => plan::Action::Create(create),
            Self::CreatePods { pods, announce } => plan::Action::CreatePods { pods, announce },
            Self::DeletePods { pods, announce } => plan::Action::DeletePods { pods, announce },
            Self::Patch(patch) => plan::Action::Patch(patch),
            Self::Replace { target, subresource, body } => plan::Action::Replace { target, subresource, body },
            Self::Delete(delete) => plan::Action::Delete(delete),
            Self::DeleteCollection { resource, namespace } => plan::Action::DeleteCollection { resource, namespace },
            Self::ConfirmOwner { target, uid } => plan::Action::ConfirmOwner { target, uid },
            Self::ConfirmAbsent { target } => plan::Action::ConfirmAbsent { target },
            Self::Note(note) => plan::Action::Event(note.into_successor()),
        }
    }
}

impl Plan {
    pub fn nothing() -> Self {
        Self::default()
    }

    pub fn of(actions: Vec<Action>) -> Self {
        Self { actions, look_again: None }
    }

    /// The sooner of both counts.
    pub fn look_again_in(&mut self, delay: Duration) {
        self.look_again = Some(self.look_again.map_or(delay, |sooner| sooner.min(delay)));
    }

    pub(super) fn from_successor(plan: plan::Plan) -> Self {
        Self { actions: Action::from_successors(plan.actions), look_again: plan.look_again }
    }

    pub(super) fn into_successor(self) -> plan::Plan {
        let actions = self.actions.into_iter().map(Action::into_successor).collect();
        plan::Plan { actions, look_again: self.look_again }
    }
}
