//! Many clusters as one: membership, placement, propagation, failover with fencing, and multi-cluster services.
//!
//! Knows only the public API, of the hub and of its member clusters. Its kinds are CustomResourceDefinitions.
//!
//! Start at [`hub`] (what a hub's leader runs), then [`member`] (what runs in each member cluster).
//!
//! Flow: templates and Placements on the hub → a stored decision → a rendered copy for each cluster → server-side apply
//! → the copies' status, merged on the hub.
//!
//! Invariants: an unreachable member delays no other, and unreachability alone deletes nothing. A panic holds back only
//! its namespace, copy or service (`propagate::planner::tests::panics`).
//!
//! Bounds: every queue, retry and request has a named constant in its module.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `autoscaled`, `client`, `fetch`, `routes`
//! 2. `addresses`, `object`, `relay`, `watcher`
//! 3. `cluster`, `tunnel`
//! 4. `credentials`, `fencing`
//! 5. `config`, `placement`, `token`
//! 6. `members`
//! 7. `enrollment`, `propagate`, `services`, `view`
//! 8. `install`, `leases`, `member`, `overview`
//! 9. `agent`, `hub`

mod addresses;
pub mod agent;
mod autoscaled;
pub mod client;
pub mod cluster;
mod config;
pub mod credentials;
mod enrollment;
pub mod fencing;
pub mod fetch;
pub mod hub;
pub mod install;
mod leases;
pub mod member;
mod members;
#[cfg(test)]
mod mock;
mod object;
pub mod overview;
pub mod placement;
pub mod propagate;
mod relay;
pub mod routes;
pub mod services;
pub mod token;
mod tunnel;
mod view;
mod watcher;
