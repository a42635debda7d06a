//! The released controllers of Services and their endpoints.

pub mod backends {}

pub mod endpoints {
    use std::sync::Arc;

    use jiff::Timestamp;
    use quorate_api::name::ObjectKey;

    use crate::builtin::endpoints as builtin;
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::projection::{Endpoints, Pod, Service};
    use crate::compat::runner::Pure;

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Observed {
        pub key: ObjectKey,
        pub service: Option<Arc<Service>>,
        pub endpoints: Option<Arc<Endpoints>>,
        pub pods: Vec<Arc<Pod>>,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        let observed = builtin::Observed {
            service: observed.service.convert(),
            endpoints: observed.endpoints.clone(),
            pods: observed.pods.convert(),
        };
        Plan::from_successor(builtin::plan(&observed, now))
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn controller() -> Pure {
        pure!(builtin::controller())
    }
}

pub mod endpointslice {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use jiff::Timestamp;

    use crate::builtin::endpointslice as builtin;
    pub use crate::builtin::endpointslice::MANAGER;
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::projection::{EndpointSlice, Pod, Service};
    use crate::compat::runner::Pure;

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Observed {
        pub service: Arc<Service>,
        pub pods: Vec<Arc<Pod>>,
        pub slices: Vec<Arc<EndpointSlice>>,
        /// Node name → zone.
        pub zones: BTreeMap<String, String>,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        let observed = builtin::Observed {
            service: observed.service.convert(),
            pods: observed.pods.convert(),
            slices: observed.slices.convert(),
            zones: observed.zones.clone(),
        };
        Plan::from_successor(builtin::plan(&observed, now))
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn controller() -> Pure {
        pure!(builtin::controller())
    }
}

pub mod mirror {
    use std::sync::Arc;

    use jiff::Timestamp;

    use crate::builtin::mirror as builtin;
    pub use crate::builtin::mirror::MANAGER;
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::projection::{EndpointSlice, Endpoints, Service};
    use crate::compat::runner::Pure;

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    #[derive(Clone, Debug)]
    pub struct Observed {
        pub service: Option<Arc<Service>>,
        pub endpoints: Option<Arc<Endpoints>>,
        pub slices: Vec<Arc<EndpointSlice>>,
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn plan(observed: &Observed, now: Timestamp) -> Plan {
        let observed = builtin::Observed {
            service: observed.service.convert(),
            endpoints: observed.endpoints.clone(),
            slices: observed.slices.convert(),
        };
        Plan::from_successor(builtin::plan(&observed, now))
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn controller() -> Pure {
        pure!(builtin::controller())
    }
}

pub mod servicecidr {
    use crate::builtin::servicecidr as builtin;
    use crate::compat::Convert;
    use crate::compat::action::Plan;
    use crate::compat::runner::Pure;

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn controller() -> Pure {
        pure!(builtin::controller())
    }
}

pub mod slices {
    use std::sync::Arc;

    use jiff::Timestamp;
    use quorate_api::name::ObjectKey;

    use crate::builtin::slices as builtin;
    pub use crate::builtin::slices::{Group, LAST_CHANGE, MANAGER_LABEL, MAX_ENDPOINTS, SERVICE_LABEL, SliceOwner};
    use crate::compat::Convert;
    use crate::compat::action::Action;
    use crate::compat::cache::{Cache, Delta};
    use crate::compat::projection::{EndpointSlice, Projected};

    /// The service that a slice of this manager belongs to.
    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn service_of_slice(delta: &Delta<EndpointSlice>, manager: &str) -> Vec<ObjectKey> {
        builtin::service_of_slice(&delta.convert(), manager)
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn managed_slices(cache: &Cache, service: &ObjectKey, manager: &str) -> Vec<Arc<EndpointSlice>> {
        let managed = builtin::managed_slices(&cache.convert(), service, manager);
        managed.iter().filter_map(|slice| cache.endpoint_slices.get(&slice.key())).collect()
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn delete(slice: &EndpointSlice) -> Action {
        Action::from_successor(builtin::delete(&slice.convert()))
    }

    #[deprecated(note = "the built-in controllers are private; use `run_controllers`")]
    pub fn reconcile(
        owner: &SliceOwner,
        slices: &[Arc<EndpointSlice>],
        groups: Vec<Group>,
        now: Timestamp,
    ) -> Vec<Action> {
        Action::from_successors(builtin::reconcile(owner, &slices.convert(), groups, now))
    }
}
