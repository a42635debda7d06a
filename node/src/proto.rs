//! The messages and clients of the CRI and its neighbours, generated from `proto/`.
#![expect(
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]

tonic::include_proto!("runtime.v1");

pub(crate) mod events {
    tonic::include_proto!("containerd.services.events.v1");
}

pub(crate) mod health {
    tonic::include_proto!("grpc.health.v1");
}

pub(crate) mod snapshots {
    tonic::include_proto!("containerd.services.snapshots.v1");
}
