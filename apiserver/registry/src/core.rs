//! The kinds of the core group.

pub(crate) mod component_status;
pub(crate) mod config_map;
pub(crate) mod container_status;
pub(crate) mod endpoints;
pub(crate) mod event;
pub(crate) mod limit_range;
pub(crate) mod namespace;
pub mod node;
pub(crate) mod persistent_volume;
pub mod persistent_volume_claim;
pub mod pod;
pub mod pod_spec;
pub(crate) mod pod_template;
pub(crate) mod replication_controller;
pub(crate) mod resource_quota;
pub(crate) mod secret;
pub mod service;
pub(crate) mod service_account;

use k8s_openapi::api::core::v1;
use k8s_openapi::api::events::v1 as events;

use crate::declared::Check::{Has, Minimum};
use crate::declared::{Fields, LONG_NAME};
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::ComponentStatus>(&component_status::STRATEGY),
    Kind::of::<v1::ConfigMap>(&config_map::STRATEGY),
    Kind::of::<v1::Endpoints>(&endpoints::STRATEGY),
    Kind::of::<v1::Event>(&event::STRATEGY),
    Kind::of::<v1::LimitRange>(&limit_range::STRATEGY),
    Kind::of::<v1::Namespace>(&namespace::STRATEGY),
    Kind::of::<v1::Node>(&node::STRATEGY).gated(&["spec/podPreemptionPolicy", "spec/configSource", "status/config"]),
    Kind::of::<v1::PersistentVolumeClaim>(&persistent_volume_claim::STRATEGY).gated(&["status/healthStatus"]),
    Kind::of::<v1::PersistentVolume>(&persistent_volume::STRATEGY),
    Kind::of::<v1::Pod>(&pod::STRATEGY).pod_spec("spec").gated(&[
        "status/containerStatuses|initContainerStatuses|ephemeralContainerStatuses/*/volumeMounts/*/volumeStatus",
        "status/nodeAllocatableResourceClaimStatuses",
        "status/volumeHealth",
    ]),
    Kind::of::<v1::PodTemplate>(&pod_template::STRATEGY).pod_spec("template/spec"),
    Kind::of::<v1::ReplicationController>(&replication_controller::STRATEGY)
        .pod_spec("spec/template/spec")
        .declared(REPLICATION_CONTROLLER_RULES),
    Kind::of::<v1::ResourceQuota>(&resource_quota::STRATEGY),
    Kind::of::<v1::Secret>(&secret::STRATEGY),
    Kind::of::<v1::ServiceAccount>(&service_account::STRATEGY),
    Kind::of::<v1::Service>(&service::STRATEGY),
    Kind::of::<events::Event>(&event::EVENTS_STRATEGY),
];

const REPLICATION_CONTROLLER_RULES: Fields = &[("metadata", LONG_NAME), ("spec", &[Has(REPLICATION)])];
const REPLICATION: Fields = &[("replicas", &[Minimum(0)]), ("minReadySeconds", &[Minimum(0)])];
