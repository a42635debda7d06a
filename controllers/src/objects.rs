//! The fields of each kind that plans read. Everything else in an object is not decoded and not kept.
//!
//! A projection is never written back: writes are patches, so that fields a newer server knows survive.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use quorate_api::condition::transition_time;
use quorate_api::name::ObjectKey;
use serde::Deserialize;
use serde_json::Value;

use crate::kind::Kind;

mod access;
pub(crate) mod autoscaling;
pub(crate) mod batch;
mod cluster;
pub(crate) mod devices;
mod network;
mod ordered;
pub(crate) mod persistent;
mod pod;
mod quota;
mod workload;

pub(crate) use access::{ClusterRole, Named, TokenSecret};
pub(crate) use cluster::{ConfigMap, Lease, Namespace, Node, Secret, ServiceAccount, Taint};
pub(crate) use network::{
    Endpoint, EndpointAddress, EndpointConditions, EndpointPort, EndpointSlice, EndpointSubset, Endpoints, Hint,
    Hinted, Hints, IpAddress, Service, ServiceCidr, ServicePort, TargetRef,
};
pub(crate) use ordered::{ControllerRevision, DaemonSet, DaemonSetStatus, StatefulSet, StatefulSetStatus};
pub(crate) use pod::{ContainerStatus, Pod, Requests, Resources, Toleration};
pub(crate) use quota::ResourceQuota;
pub(crate) use workload::{
    BudgetStatus, Deployment, DeploymentStatus, PodDisruptionBudget, ReplicaSet, ReplicaStatus, ReplicationController,
};

/// One entry of `status.conditions`, of any kind.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) last_transition_time: Option<Time>,
    pub(crate) last_update_time: Option<Time>,
    pub(crate) last_heartbeat_time: Option<Time>,
}

impl Condition {
    /// A condition whose status has changed at `now`.
    pub(crate) fn new(kind: &str, (status, reason, message): (&str, &str, &str), now: Timestamp) -> Self {
        Self {
            kind: kind.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_transition_time: Some(Time(now)),
            ..Self::default()
        }
    }

    /// This condition as the successor of the one of its type in `previous`.
    pub(crate) fn after(mut self, previous: &[Self]) -> Self {
        let before = condition(previous, &self.kind).map(|old| (&*old.status, old.last_transition_time.as_ref()));
        self.last_transition_time = self.last_transition_time.map(|now| transition_time(before, &self.status, now));
        self
    }

    /// With a reason and a message even if they are empty.
    pub(crate) fn to_json(&self) -> Value {
        let since = self.last_transition_time.as_ref().map(seconds);
        quorate_api::condition::new(&self.kind, &self.status, &self.reason, &self.message, since)
    }

    /// Without the fields that are empty, as workloads write it.
    pub(crate) fn to_sparse_json(&self) -> Value {
        let mut json = self.to_json();
        json["lastUpdateTime"] = self.last_update_time.as_ref().map(seconds).into();
        if let Some(fields) = json.as_object_mut() {
            fields
                .retain(|name, value| matches!(name.as_str(), "type" | "status") || !(value.is_null() || *value == ""));
        }
        json
    }
}

fn seconds(time: &Time) -> quorate_api::time::Time {
    quorate_api::time::Time::from_timestamp(time.0)
}

/// What an event is about.
pub(crate) fn reference(kind: Kind, object: &impl Projected) -> ObjectReference {
    let resource = kind.resource();
    ObjectReference {
        api_version: Some(resource.api_version()),
        kind: Some(resource.kind.into_owned()),
        name: Some(object.name().to_owned()),
        namespace: object.metadata().namespace.clone(),
        uid: object.metadata().uid.clone(),
        resource_version: object.metadata().resource_version.clone(),
        ..ObjectReference::default()
    }
}

/// What every projection has.
pub(crate) trait Projected {
    fn metadata(&self) -> &ObjectMeta;

    fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }

    fn namespace(&self) -> &str {
        self.metadata().namespace.as_deref().unwrap_or_default()
    }

    fn uid(&self) -> &str {
        self.metadata().uid.as_deref().unwrap_or_default()
    }

    fn key(&self) -> ObjectKey {
        ObjectKey { namespace: self.metadata().namespace.clone(), name: self.name().to_owned() }
    }

    fn labels(&self) -> &BTreeMap<String, String> {
        self.metadata().labels.as_ref().unwrap_or(&EMPTY)
    }

    fn annotations(&self) -> &BTreeMap<String, String> {
        self.metadata().annotations.as_ref().unwrap_or(&EMPTY)
    }

    fn generation(&self) -> i64 {
        self.metadata().generation.unwrap_or(0)
    }

    fn is_deleting(&self) -> bool {
        self.metadata().deletion_timestamp.is_some()
    }

    fn created(&self) -> Timestamp {
        self.metadata().creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0)
    }

    fn owners(&self) -> &[OwnerReference] {
        self.metadata().owner_references.as_deref().unwrap_or_default()
    }

    /// The one owner that manages the object.
    fn controller(&self) -> Option<&OwnerReference> {
        self.owners().iter().find(|owner| owner.controller == Some(true))
    }

    fn is_controlled_by(&self, uid: &str) -> bool {
        self.controller().is_some_and(|owner| owner.uid == uid)
    }

    fn resource_version(&self) -> &str {
        self.metadata().resource_version.as_deref().unwrap_or_default()
    }
}

static EMPTY: BTreeMap<String, String> = BTreeMap::new();

/// Lets `kube` list and watch the projection as if it were the whole kind.
macro_rules! projected {
    ($kind:ident, $scope:ident) => {
        impl crate::objects::Projected for $kind {
            fn metadata(&self) -> &k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                &self.metadata
            }
        }

        crate::objects::projected!(resource $kind, $scope);
    };
    (resource $kind:ident, $scope:ident) => {
        impl kube::Resource for $kind {
            type DynamicType = ();
            type Scope = k8s_openapi::$scope;

            fn kind((): &()) -> std::borrow::Cow<'_, str> {
                crate::kind::Kind::$kind.resource().kind
            }
            fn group((): &()) -> std::borrow::Cow<'_, str> {
                crate::kind::Kind::$kind.resource().group
            }
            fn version((): &()) -> std::borrow::Cow<'_, str> {
                crate::kind::Kind::$kind.resource().version
            }
            fn plural((): &()) -> std::borrow::Cow<'_, str> {
                crate::kind::Kind::$kind.resource().plural
            }
            fn meta(&self) -> &k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                &self.metadata
            }
            fn meta_mut(&mut self) -> &mut k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                &mut self.metadata
            }
        }
    };
}
pub(crate) use projected;

/// A condition of this type, if there is one.
pub(crate) fn condition<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.kind == kind)
}
