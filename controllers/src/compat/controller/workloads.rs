//! The released controllers of workloads.

pub mod claim {
    use std::sync::Arc;

    use quorate_api::selector::LabelSelector;

    use crate::builtin::claim as builtin;
    use crate::compat::Convert;
    use crate::compat::action::Action;
    use crate::compat::projection::Projected;
    use crate::compat::resource::Kind;

    /// The objects an owner manages, and what it takes to make it so.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Debug)]
    pub struct Claim<K> {
        pub owned: Vec<Arc<K>>,
        pub actions: Vec<Action>,
    }

    /// Sorts `objects` of the owner's namespace. An owner on its way out adopts and releases nothing.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn claim<O: Projected, K: Projected>(
        owner: (Kind, &O),
        selector: &LabelSelector,
        kind: Kind,
        objects: &[Arc<K>],
    ) -> Claim<K> {
        let claim = builtin::claim((owner.0.convert(), owner.1), selector, kind.convert(), objects);
        Claim { owned: claim.owned, actions: Action::from_successors(claim.actions) }
    }
}

pub mod daemonset {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use jiff::Timestamp;

    use crate::builtin::daemonset as builtin;
    pub use crate::builtin::daemonset::{DaemonSets, controller};
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::projection::{ControllerRevision, DaemonSet, Node, Pod};

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Observed {
        pub set: Arc<DaemonSet>,
        pub nodes: Vec<Arc<Node>>,
        pub pods: Vec<Arc<Pod>>,
        pub revisions: Vec<Arc<ControllerRevision>>,
        /// Nodes whose failed pod is not replaced yet, and how long it takes.
        pub waits: BTreeMap<String, Duration>,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        let observed = builtin::Observed {
            set: observed.set.clone(),
            nodes: observed.nodes.convert(),
            pods: observed.pods.convert(),
            revisions: observed.revisions.clone(),
            waits: observed.waits.clone(),
        };
        Plan::from_successor(builtin::plan(&observed, now))
    }
}

pub mod deployment {
    use jiff::Timestamp;

    use crate::builtin::deployment as builtin;
    pub use crate::builtin::deployment::Observed;
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::runner::Pure;

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn controller() -> Pure {
        pure!(builtin::controller())
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        Plan::from_successor(builtin::plan(observed, now))
    }
}

pub mod disruption {
    use std::sync::Arc;

    use jiff::Timestamp;

    use crate::builtin::disruption as builtin;
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::projection::{Pod, PodDisruptionBudget};
    use crate::compat::runner::Pure;

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Observed {
        pub budget: Arc<PodDisruptionBudget>,
        pub pods: Vec<Arc<Pod>>,
        /// Pods that the managers of these pods want, summed; or why that cannot be told.
        pub expected: Result<i32, String>,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        let observed = builtin::Observed {
            budget: observed.budget.clone(),
            pods: observed.pods.convert(),
            expected: observed.expected.clone(),
        };
        Plan::from_successor(builtin::plan(&observed, now))
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn controller() -> Pure {
        pure!(builtin::controller())
    }
}

pub mod replicaset {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use jiff::Timestamp;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
    use quorate_api::selector::LabelSelector;
    use serde_json::Value;

    use crate::builtin::replicaset as builtin;
    pub use crate::builtin::replicaset::BURST;
    use crate::compat::Convert;
    use crate::compat::action::{Create, Plan};
    use crate::compat::projection::{Pod, Projected, ReplicaStatus};
    use crate::compat::resource::Kind;
    use crate::compat::runner::{PodFailure, Pure};

    /// Both kinds, in the one form their common plan reads.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Replicated {
        pub kind: Kind,
        pub metadata: ObjectMeta,
        pub replicas: i32,
        pub min_ready_seconds: i32,
        pub selector: LabelSelector,
        pub template: Value,
        pub status: ReplicaStatus,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Observed {
        pub owner: Replicated,
        /// Pods of the namespace that the owner manages or might.
        pub pods: Vec<Arc<Pod>>,
        /// Active pods per node over all owners that share this one's manager.
        pub neighbours: BTreeMap<String, usize>,
        pub last_failure: Option<PodFailure>,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        let observed = builtin::Observed {
            owner: observed.owner.convert(),
            pods: observed.pods.convert(),
            neighbours: observed.neighbours.clone(),
            last_failure: observed.last_failure.clone(),
        };
        Plan::from_successor(builtin::plan(&observed, now))
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn replica_set_controller() -> Pure {
        pure!(builtin::replica_set_controller())
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn replication_controller() -> Pure {
        pure!(builtin::replication_controller())
    }

    /// A pod as its owner's template describes it, managed by the owner and named after it.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn pod_from_template(owner: &Replicated) -> Create {
        builtin::pod_from_template(&owner.convert())
    }

    impl Projected for Replicated {
        fn metadata(&self) -> &ObjectMeta {
            &self.metadata
        }
    }

    impl Convert for Replicated {
        type Successor = builtin::Replicated;

        fn convert(&self) -> Self::Successor {
            let Self { kind, metadata, replicas, min_ready_seconds, selector, template, status } = self.clone();
            let kind = kind.convert();
            builtin::Replicated { kind, metadata, replicas, min_ready_seconds, selector, template, status }
        }
    }
}

pub mod revisions {
    use std::sync::Arc;

    use quorate_api::selector::LabelSelector;
    use serde_json::Value;

    use crate::builtin::revisions as builtin;
    pub use crate::builtin::revisions::{HASH_LABEL, data_of, hash_of, template_of};
    use crate::compat::Convert;
    use crate::compat::action::{Action, Plan};
    use crate::compat::projection::{ControllerRevision, Pod, Projected};
    use crate::compat::resource::Kind;

    /// What the history says, and what it takes to bring it up to date.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug, Default)]
    pub struct History {
        /// Hash of the current template: what pods carry.
        pub hash: String,
        /// Name of its revision.
        pub name: String,
        pub actions: Vec<Action>,
        /// The name is taken by another template; count and try again.
        pub collides: bool,
    }

    /// The owner's template and how its history is kept.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Debug)]
    pub struct Owner<'a, O> {
        pub kind: Kind,
        pub object: &'a O,
        pub template: &'a Value,
        pub collisions: Option<i32>,
        pub limit: Option<i32>,
    }

    /// What every pass of such a workload begins with.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Debug)]
    pub struct Begun {
        /// Adoptions, releases, and the history brought up to date.
        pub plan: Plan,
        /// The pods that are the owner's.
        pub pods: Vec<Arc<Pod>>,
        pub history: History,
    }

    /// Claims the pods and keeps the history; the plan alone if the new revision's name is taken by another template.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn begin<O: Projected>(
        owner: &Owner<'_, O>,
        selector: &LabelSelector,
        pods: &[Arc<Pod>],
        revisions: &[Arc<ControllerRevision>],
        in_use: impl Fn(&ControllerRevision) -> bool,
    ) -> Result<Begun, Plan> {
        let begun =
            builtin::begin(&owner.convert(), selector, pods, revisions, in_use).map_err(Plan::from_successor)?;
        Ok(Begun {
            plan: Plan::from_successor(begun.plan),
            pods: begun.pods,
            history: History::from_successor(begun.history),
        })
    }

    /// `own` are the owner's, or about to be. `in_use` says whether pods or a status still refer to a revision.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn keep<O: Projected>(
        owner: &Owner<'_, O>,
        own: &[Arc<ControllerRevision>],
        all: &[Arc<ControllerRevision>],
        in_use: impl Fn(&ControllerRevision) -> bool,
    ) -> History {
        History::from_successor(builtin::keep(&owner.convert(), own, all, in_use))
    }

    impl History {
        fn from_successor(builtin::History { hash, name, actions, collides }: builtin::History) -> Self {
            Self { hash, name, actions: Action::from_successors(actions), collides }
        }
    }

    impl<'a, O> Convert for Owner<'a, O> {
        type Successor = builtin::Owner<'a, O>;

        fn convert(&self) -> Self::Successor {
            let Self { kind, object, template, collisions, limit } = *self;
            builtin::Owner { kind: kind.convert(), object, template, collisions, limit }
        }
    }
}

pub mod statefulset {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use jiff::Timestamp;

    use crate::builtin::statefulset as builtin;
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::projection::{ControllerRevision, Pod, StatefulSet};
    use crate::compat::runner::Pure;

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Observed {
        pub set: Arc<StatefulSet>,
        pub pods: Vec<Arc<Pod>>,
        pub revisions: Vec<Arc<ControllerRevision>>,
        /// Names of the volume claims of the namespace.
        pub claims: BTreeSet<String>,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        let observed = builtin::Observed {
            set: observed.set.convert(),
            pods: observed.pods.convert(),
            revisions: observed.revisions.clone(),
            claims: observed.claims.clone(),
        };
        Plan::from_successor(builtin::plan(&observed, now))
    }

    /// Without the retention policy, which the released projection lacks, and without back-off.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn controller() -> Pure {
        Pure {
            name: "statefulset",
            account: builtin::ACCOUNT,
            component: builtin::ACCOUNT,
            wakes: |cache, change| builtin::wakes(&cache.convert(), &change.convert()),
            plan: |pass, key| {
                let observed = builtin::observe(&pass.convert(), key);
                observed.map_or_else(Plan::nothing, |observed| Plan::from_successor(builtin::plan(&observed, pass.now)))
            },
        }
    }
}

pub mod templates {}
