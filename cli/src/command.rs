//! One file per command; they only call the crates.

pub(crate) mod balancer;
pub(crate) mod cni;
pub(crate) mod console;
pub(crate) mod doctor;
pub(crate) mod envtest;
pub(crate) mod federation;
pub(crate) mod history;
pub(crate) mod install;
pub(crate) mod kubeconfig;
pub(crate) mod member;
pub(crate) mod node;
pub(crate) mod pki;
pub(crate) mod pod_ranges;
pub(crate) mod recover;
pub(crate) mod reschedule;
pub(crate) mod reset;
pub(crate) mod restore;
pub(crate) mod server;
pub(crate) mod simulated_nodes;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod support_bundle;
pub(crate) mod token;
pub(crate) mod up;
pub(crate) mod upgrade;
pub(crate) mod volume;
pub(crate) mod why;
pub(crate) mod witness;

pub(crate) use quorate_operations::table::table;
pub(crate) use quorate_terminal::answer::print;

pub(crate) use crate::process::runtime::{block_on, block_on_all};

/// What the API said, without the shape it came in.
pub(crate) fn said(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => anyhow::anyhow!(status.message),
        error => error.into(),
    }
}
