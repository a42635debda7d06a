//! A node as the filters see it: what stands on it, plus and minus the pods of a what-if. Nothing is copied.

use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::view::row::{Amounts, Row};
use crate::view::{NodeRef, NodeState};

#[derive(Clone, Debug)]
pub(crate) struct Candidate<'a> {
    state: &'a NodeState,
    pub(super) row: &'a Row,
    pub(super) slot: usize,
    pub(super) free: Amounts,
    pub(super) free_pods: i64,
    pub(super) added: Vec<&'a PodInfo>,
    pub(super) removed: Vec<&'a PodInfo>,
}

impl<'a> Candidate<'a> {
    pub(crate) fn of(NodeRef { state, row, slot }: NodeRef<'a>) -> Self {
        let free = Amounts {
            cpu: row.allocatable.cpu.saturating_sub(row.requested.cpu),
            memory: row.allocatable.memory.saturating_sub(row.requested.memory),
        };
        Self { state, row, slot, free, free_pods: row.free_pods, added: Vec::new(), removed: Vec::new() }
    }

    pub(super) fn node(&self) -> &'a NodeInfo {
        &self.state.node
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = &'a PodInfo> {
        let stays = |pod: &&PodInfo| !self.removed.iter().any(|gone| std::ptr::eq(*gone, *pod));
        self.state.pods.values().filter(stays).chain(self.added.iter().copied())
    }

    /// What is left of any resource; the fields have the common ones without a look-up.
    pub(super) fn free_of(&self, resource: &str) -> i64 {
        let sum = |pods: &[&PodInfo]| pods.iter().map(|pod| pod.requests.get(resource)).fold(0, i64::saturating_add);
        self.state.free(resource).saturating_add(sum(&self.removed)).saturating_sub(sum(&self.added))
    }

    /// As if one of the node's own pods had left.
    pub(crate) fn remove(&mut self, pod: &'a PodInfo) {
        self.removed.push(pod);
        self.count(pod, -1);
    }

    /// As if the pod stood on the node; undoes [`Self::remove`].
    pub(crate) fn add(&mut self, pod: &'a PodInfo) {
        match self.removed.iter().position(|gone| std::ptr::eq(*gone, pod)) {
            Some(at) => {
                self.removed.swap_remove(at);
            }
            None => self.added.push(pod),
        }
        self.count(pod, 1);
    }

    fn count(&mut self, pod: &PodInfo, delta: i64) {
        let requests = Amounts::of(&pod.requests);
        self.free.cpu = self.free.cpu.saturating_sub(requests.cpu.saturating_mul(delta));
        self.free.memory = self.free.memory.saturating_sub(requests.memory.saturating_mul(delta));
        self.free_pods = self.free_pods.saturating_sub(delta);
    }
}
