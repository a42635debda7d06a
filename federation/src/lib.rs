//! Many clusters as one: membership, placement, propagation, failover with fencing, and multi-cluster services.
//!
//! Knows only the public API, of the hub and of its member clusters. Its kinds are CustomResourceDefinitions.
//!
//! Start at [`hub`] (what a hub's leader runs), then [`member`] (what runs in each member cluster).
//!
//! Flow: templates and Placements on the hub → a stored decision → a rendered copy for each cluster → server-side apply
//! → the copies' status, merged on the hub.
//!
//! Invariants: an unreachable member delays no other, and unreachability alone deletes nothing.
//!
//! Bounds: every queue, retry and request has a named constant in its module.

mod addresses;
pub mod agent;
pub mod cluster;
pub mod credentials;
mod enrollment;
pub mod fencing;
pub mod hub;
pub mod install;
pub mod member;
pub mod members;
#[cfg(test)]
mod mock;
pub mod placement;
pub mod propagate;
mod relay;
pub mod rest;
pub mod routes;
pub mod services;
mod throttle;
pub mod token;
mod tunnel;
mod view;
pub mod watch;
