//! What a decision reads of every node that it visits, as integers in one small record.

use std::borrow::Cow;

use quorate_api::requests::{CPU, MEMORY, PODS, Resources};

use super::NodeState;
use super::symbol::{Symbol, Symbols};
use crate::node::NodeInfo;

/// The two resources that nearly every pod requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Amounts {
    pub(crate) cpu: i64,
    pub(crate) memory: i64,
}

impl Amounts {
    pub(crate) fn of(resources: &Resources) -> Self {
        Self { cpu: resources.get(CPU), memory: resources.get(MEMORY) }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    pub(crate) allocatable: Amounts,
    pub(crate) requested: Amounts,
    /// With an assumed amount for containers that request nothing.
    pub(crate) assumed: Amounts,
    pub(crate) free_pods: i64,
    /// Neither cordoned nor tainted.
    pub(crate) is_plain: bool,
    /// Sorted by key.
    labels: Box<[(Symbol, Symbol)]>,
    /// Sorted.
    images: Box<[Symbol]>,
}

impl Row {
    pub(crate) fn label(&self, key: Symbol) -> Option<Symbol> {
        self.labels.binary_search_by_key(&key, |(key, _)| *key).ok().map(|at| self.labels[at].1)
    }

    pub(crate) fn has_image(&self, image: Symbol) -> bool {
        self.images.binary_search(&image).is_ok()
    }

    /// After a pod has come or gone.
    pub(super) fn recount(&mut self, state: &NodeState) {
        self.requested = Amounts::of(&state.requested);
        self.assumed = Amounts::of(&state.assumed_requested);
        self.free_pods = state.free(PODS);
    }
}

/// The strings of all nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    /// Keys and values.
    pub(crate) labels: Symbols,
    /// With their size in bytes. An image is used once by each node that has it.
    pub(crate) images: Symbols<i64>,
}

impl Names {
    /// Counts a node's strings in (1) or out (-1).
    pub(super) fn count(&mut self, node: &NodeInfo, delta: i64) {
        for (key, value) in &node.labels {
            self.labels.count(key, delta);
            self.labels.count(value, delta);
        }
        for image in &node.images {
            self.images.count(&image_name(image), delta);
        }
    }

    pub(crate) fn row(&self, state: &NodeState) -> Row {
        let node = &state.node;
        let labels = node.labels.iter().map(|(key, value)| (self.labels.get(key), self.labels.get(value)));
        let mut row = Row {
            allocatable: Amounts::of(&node.allocatable),
            is_plain: !node.unschedulable && node.taints.is_empty(),
            labels: labels.filter(|(key, _)| *key != Symbol::UNKNOWN).collect(),
            images: node.images.iter().map(|image| self.images.get(&image_name(image))).collect(),
            ..Row::default()
        };
        row.labels.sort_unstable();
        row.images.sort_unstable();
        row.recount(state);
        row
    }
}

/// One spelling for `nginx`, `nginx:latest` and `docker.io/library/nginx:latest`.
pub(crate) fn image_name(image: &str) -> Cow<'_, str> {
    let name = image.strip_prefix("docker.io/").unwrap_or(image);
    let name = name.strip_prefix("library/").unwrap_or(name);
    if name.rfind(':') > name.rfind('/') { Cow::Borrowed(name) } else { Cow::Owned(format!("{name}:latest")) }
}
