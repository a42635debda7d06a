//! Which nodes a node selector and a required node affinity choose. Replicas ask alike, so each node is matched once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;

use crate::pod::PodInfo;

/// The least recently used one goes.
const MAX_CACHED: usize = 64;
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const UNASKED: u8 = 0;
const REFUSED: u8 = 1;
const CHOSEN: u8 = 2;

/// The answers so far, by slot.
#[derive(Clone, Debug)]
pub(crate) struct Selection(Arc<[AtomicU8]>);

impl Selection {
    pub(crate) fn get_or(&self, slot: usize, matches: impl FnOnce() -> bool) -> bool {
        let answer = &self.0[slot];
        if answer.load(Ordering::Relaxed) == UNASKED {
            answer.store(if matches() { CHOSEN } else { REFUSED }, Ordering::Relaxed);
        }
        answer.load(Ordering::Relaxed) == CHOSEN
    }
}

/// A node selector and a required node affinity.
type Terms = [Option<Value>; 2];

#[derive(Debug, Default)]
pub(super) struct Selections(Mutex<VecDeque<(Terms, Selection)>>);

impl Clone for Selections {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Selections {
    /// `None` for a pod that takes any node.
    pub(super) fn of(&self, pod: &PodInfo, slots: usize) -> Option<Selection> {
        let terms = [pod.value(&["nodeSelector"]), pod.value(&["affinity", "nodeAffinity", REQUIRED])];
        if terms == [None, None] {
            return None;
        }
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = cached.iter().position(|(known, _)| known.each_ref().map(Option::as_ref) == terms);
        let (terms, selection) = found.and_then(|at| cached.remove(at)).unwrap_or_else(|| {
            let unasked = (0..slots).map(|_| AtomicU8::new(UNASKED));
            (terms.map(Option::<&Value>::cloned), Selection(unasked.collect()))
        });
        cached.truncate(MAX_CACHED - 1);
        cached.push_front((terms, selection.clone()));
        Some(selection)
    }
}
