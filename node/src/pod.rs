//! The life cycle of pods: [`manager`] keeps a [`worker`] for each, [`step`] decides, and [`run`] carries out.

pub mod admission;
pub mod config;
pub(crate) mod counters;
pub mod dns;
pub mod environment;
pub mod manager;
pub mod memory;
mod resize;
mod restart_all;
pub mod run;
pub(crate) mod shared;
mod starts;
pub(crate) mod static_pods;
pub mod status;
pub mod step;
pub mod storage;
pub mod worker;

#[cfg(test)]
mod step_properties;
#[cfg(test)]
mod step_tests;
