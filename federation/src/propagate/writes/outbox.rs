//! The planner's writes to the hub: a few at a time, namespaces in turn, and only the latest for each object.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use super::turns::Queues;
use crate::client::Error;
use crate::placement::policy::PolicyName;
use crate::placement::record::Record;
use crate::propagate::inputs::kinds::ObjectKey;

const WRITES_MAX: usize = 16;

/// What a write is to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Slot {
    Decision(Arc<str>, PolicyName),
    DecisionStatus(Arc<str>, PolicyName),
    PolicyStatus(PolicyName),
    Status(ObjectKey),
    Cluster(String),
    Policy(PolicyName),
    /// By the UID and the namespace of the template.
    Tombstone(String, Arc<str>),
    Webhooks(ObjectKey),
    /// The replicas of a template.
    Scale(ObjectKey),
    /// A template whose copy goes on in a cluster that leaves.
    Stranded(ObjectKey),
    /// By its id, with the unit that it is stored for, unless it is erased.
    Revision(String, Option<(Arc<str>, PolicyName)>),
    /// An Event about a template.
    Warning(ObjectKey),
    Review,
    Anchor,
}

impl Slot {
    /// The tenant whose turn the write takes.
    fn namespace(&self) -> Arc<str> {
        match self {
            Self::Decision(namespace, _)
            | Self::DecisionStatus(namespace, _)
            | Self::Revision(_, Some((namespace, _))) => Arc::clone(namespace),
            Self::PolicyStatus(policy) | Self::Policy(policy) => policy.namespace.as_str().into(),
            Self::Status(key) | Self::Webhooks(key) | Self::Scale(key) | Self::Stranded(key) | Self::Warning(key) => {
                Arc::clone(&key.namespace)
            }
            Self::Tombstone(_, namespace) => Arc::clone(namespace),
            Self::Cluster(_) | Self::Revision(_, None) | Self::Review | Self::Anchor => "".into(),
        }
    }
}

#[derive(Debug)]
pub(crate) enum Written {
    Done,
    /// The decision is stored, with this generation.
    Stored(Box<Record>, i64),
    Failed(Error),
}

#[derive(Default)]
pub(crate) struct Outbox {
    urgent: Queues<Slot>,
    others: Queues<Slot>,
    waiting: BTreeMap<Slot, BoxFuture<'static, Written>>,
    busy: BTreeSet<Slot>,
    running: FuturesUnordered<BoxFuture<'static, (Slot, Written)>>,
}

impl Outbox {
    /// Replaces the slot's waiting write, if it has one. Decisions and tombstones go first: copies depend on them.
    pub(crate) fn push(&mut self, slot: Slot, write: BoxFuture<'static, Written>) {
        if self.waiting.insert(slot.clone(), write).is_none() && !self.busy.contains(&slot) {
            self.line_up(slot);
        }
    }

    fn line_up(&mut self, slot: Slot) {
        let is_urgent = matches!(slot, Slot::Decision(..) | Slot::Tombstone(..));
        if is_urgent { &mut self.urgent } else { &mut self.others }.push(slot.namespace(), slot);
    }

    /// Runs writes until one ends. Cancel-safe, and pending for ever if there is none.
    pub(crate) async fn next(&mut self) -> (Slot, Written) {
        while self.running.len() < WRITES_MAX
            && let Some(slot) = self.urgent.pop().or_else(|| self.others.pop())
        {
            if let Some(write) = self.waiting.remove(&slot) {
                self.busy.insert(slot.clone());
                self.running.push(write.map(|written| (slot, written)).boxed());
            }
        }
        let Some((slot, written)) = self.running.next().await else { return std::future::pending().await };
        self.busy.remove(&slot);
        if self.waiting.contains_key(&slot) {
            self.line_up(slot.clone());
        }
        (slot, written)
    }
}
