//! The messages, clients and servers of the plugins' interfaces, generated from `proto/`.
#![expect(
    clippy::all,
    unreachable_pub,
    unused_qualifications,
    clippy::pedantic,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]

pub mod registration {
    tonic::include_proto!("pluginregistration");
}

pub mod device_plugin {
    tonic::include_proto!("v1beta1");
}

pub mod dra {
    tonic::include_proto!("dra");
}

pub mod pod_resources {
    tonic::include_proto!("v1");
}
