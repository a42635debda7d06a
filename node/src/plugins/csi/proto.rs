//! The messages and clients of CSI, generated from `proto/`.
#![expect(
    clippy::all,
    unreachable_pub,
    unused_qualifications,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]

tonic::include_proto!("csi.v1");
