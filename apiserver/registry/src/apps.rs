//! The kinds of the apps group.

pub(crate) mod controller_revision;
pub(crate) mod daemon_set;
pub(crate) mod deployment;
pub(crate) mod replica_set;
pub(crate) mod stateful_set;

use k8s_openapi::api::apps::v1;

use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::ControllerRevision>(&controller_revision::STRATEGY),
    Kind::of::<v1::DaemonSet>(&daemon_set::STRATEGY).pod_spec("spec/template/spec"),
    Kind::of::<v1::Deployment>(&deployment::STRATEGY).pod_spec("spec/template/spec"),
    Kind::of::<v1::ReplicaSet>(&replica_set::STRATEGY).pod_spec("spec/template/spec"),
    Kind::of::<v1::StatefulSet>(&stateful_set::STRATEGY).pod_spec("spec/template/spec"),
];
