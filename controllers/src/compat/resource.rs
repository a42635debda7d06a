//! Which resource a controller reads or writes.

use super::Convert;
pub use crate::kind::ResourceType;

/// The kinds that controllers read from the shared cache.
#[deprecated(note = "the controllers' cache is private")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    ClusterRole,
    ConfigMap,
    ControllerRevision,
    DaemonSet,
    Deployment,
    Endpoints,
    EndpointSlice,
    IpAddress,
    Lease,
    Namespace,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    PodDisruptionBudget,
    ReplicaSet,
    ReplicationController,
    ResourceQuota,
    Secret,
    Service,
    ServiceAccount,
    ServiceCidr,
    StatefulSet,
    /// The Secrets that hold tokens of service accounts.
    TokenSecret,
    VolumeAttributesClass,
}

impl Kind {
    pub fn resource(self) -> ResourceType {
        self.convert().resource()
    }

    /// As owner references and events spell it.
    pub fn name(self) -> String {
        self.resource().kind.into_owned()
    }

    /// The only namespace that is watched of this kind, where it is not all.
    pub fn namespace(self) -> Option<&'static str> {
        crate::informer::watched_namespace(self.convert())
    }
}

impl From<Kind> for ResourceType {
    fn from(kind: Kind) -> Self {
        kind.resource()
    }
}

impl ResourceType {
    #[deprecated(note = "compare the resources")]
    pub fn is(&self, kind: Kind) -> bool {
        kind.convert().is(self)
    }
}
