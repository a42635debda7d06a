//! Released projections as their successors. Fields that a released one lacks are left empty.

use super::{
    ClusterRole, ConfigMap, Container, ControllerRevision, DaemonSet, Deployment, EndpointSlice, Endpoints, IpAddress,
    Lease, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, PodDisruptionBudget, PodSpec, PodStatus,
    ReplicaSet, ReplicationController, ResourceQuota, Secret, Service, ServiceAccount, ServiceCidr, StatefulSet,
    StorageSpec, StorageStatus, TokenSecret, VolumeAttributesClass,
};
use crate::compat::Convert;
use crate::objects::{self, persistent};

/// The closure gets a clone.
macro_rules! convert {
    ($($released:ty => $successor:ty, |$own:ident| $body:expr;)+) => {$(
        impl Convert for $released {
            type Successor = $successor;

            fn convert(&self) -> $successor {
                let $own = self.clone();
                $body
            }
        }
    )+};
    ($($unchanged:ty),+) => {
        convert! { $($unchanged => $unchanged, |own| own;)+ }
    };
}

convert! {
    ClusterRole, ConfigMap, ControllerRevision, DaemonSet, Deployment, Endpoints, IpAddress, Lease, Namespace,
    PodDisruptionBudget, ReplicaSet, ReplicationController, ResourceQuota, Secret, ServiceAccount, ServiceCidr,
    TokenSecret, VolumeAttributesClass
}

convert! {
    Pod => objects::Pod, |own| objects::Pod::new(own.metadata, own.spec.convert(), own.status.convert());
    PodSpec => objects::PodSpec, |own| objects::PodSpec {
        node_name: own.node_name,
        hostname: own.hostname.into(),
        subdomain: own.subdomain.into(),
        containers: own.containers.convert().into(),
        init_containers: own.init_containers.convert().into(),
        tolerations: own.tolerations.into(),
        resources: None,
        volumes: own.volumes.into_iter().map(|volume| objects::Volume {
            name: volume.name,
            persistent_volume_claim: volume.persistent_volume_claim,
            ephemeral: volume.ephemeral.map(|_unread| Box::default()),
        }).collect(),
        resource_claims: Box::default(),
        required_node: objects::required_node(&own.affinity.unwrap_or_default()).into(),
    };
    Container => objects::Container, |own| objects::Container {
        ports: own.ports.into(),
        restart_policy: own.restart_policy,
        ..objects::Container::default()
    };
    PodStatus => objects::PodStatus, |own| objects::PodStatus {
        phase: own.phase,
        reason: own.reason,
        pod_ip: own.pod_ip,
        pod_ips: own.pod_ips.into(),
        conditions: own.conditions.into_iter().map(|condition| objects::PodCondition {
            kind: condition.kind,
            status: condition.status,
            last_transition_time: condition.last_transition_time,
        }).collect(),
        container_statuses: own.container_statuses.iter().map(|status| objects::ContainerStatus {
            restart_count: status.restart_count,
            ..objects::ContainerStatus::default()
        }).collect(),
        ..objects::PodStatus::default()
    };
    Node => objects::Node, |own| objects::Node {
        metadata: own.metadata,
        spec: own.spec,
        status: objects::NodeStatus { conditions: own.status.conditions, ..objects::NodeStatus::default() },
    };
    Service => objects::Service, |own| objects::Service {
        metadata: own.metadata,
        spec: objects::ServiceSpec {
            selector: own.spec.selector,
            ports: own.spec.ports,
            cluster_ip: own.spec.cluster_ip,
            kind: own.spec.kind,
            ip_families: own.spec.ip_families,
            publish_not_ready_addresses: own.spec.publish_not_ready_addresses,
            ..objects::ServiceSpec::default()
        },
        ..objects::Service::default()
    };
    EndpointSlice => objects::EndpointSlice, |own| objects::EndpointSlice {
        metadata: own.metadata,
        address_type: own.address_type,
        endpoints: own.endpoints.into_iter().map(|endpoint| objects::Hinted { endpoint, hints: None }).collect(),
        ports: own.ports,
    };
    StatefulSet => objects::StatefulSet, |own| objects::StatefulSet {
        metadata: own.metadata,
        spec: objects::StatefulSetSpec {
            replicas: own.spec.replicas,
            selector: own.spec.selector,
            template: own.spec.template,
            volume_claim_templates: own.spec.volume_claim_templates,
            service_name: own.spec.service_name,
            pod_management_policy: own.spec.pod_management_policy,
            update_strategy: own.spec.update_strategy,
            revision_history_limit: own.spec.revision_history_limit,
            min_ready_seconds: own.spec.min_ready_seconds,
            ordinals: own.spec.ordinals,
            ..objects::StatefulSetSpec::default()
        },
        status: own.status,
    };
    PersistentVolume => persistent::PersistentVolume, |own| persistent::PersistentVolume {
        metadata: own.metadata,
        spec: own.spec.convert(),
        status: own.status.convert(),
    };
    PersistentVolumeClaim => persistent::PersistentVolumeClaim, |own| persistent::PersistentVolumeClaim {
        metadata: own.metadata,
        spec: own.spec.convert(),
        status: own.status.convert(),
    };
    StorageSpec => persistent::StorageSpec, |own| persistent::StorageSpec {
        volume_attributes_class_name: own.volume_attributes_class_name,
        ..persistent::StorageSpec::default()
    };
    StorageStatus => persistent::StorageStatus, |own| persistent::StorageStatus {
        phase: own.phase,
        current_volume_attributes_class_name: own.current_volume_attributes_class_name,
        modify_volume_status: own.modify_volume_status,
        ..persistent::StorageStatus::default()
    };
}
