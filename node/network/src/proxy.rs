//! The service proxy: Services and EndpointSlices become elements of a few flat nftables maps.
//!
//! There is no chain per service or endpoint. A *front* (cluster IP, external IP or node port, with its port) maps to a
//! *pool*; a pool maps to the chain for its number of endpoints; that chain picks a slot at random; the slot holds the
//! endpoint's id, and that leads to its address. So every change of a Service is a handful of map elements, whatever else is loaded.
//! An endpoint with a greater weight holds several slots.
//!
//! Start reading at `planner::plan_service` (what one service wants), then `shadow::Model` (what the kernel has, and the difference),
//! then [`ruleset`] (the constant rules and the text of a transaction). All of that is pure; [`nft`] runs a transaction
//! and [`conntrack`] forgets UDP flows to endpoints that went away. The owner task that drives them is
//! `network::dataplane`.
//!
//! Each IP family has a table and a shadow of its own. A Service is in those of which it has a cluster IP.
//!
//! Invariants, checked by `shadow::tests`:
//! - the differences applied one after another give what a full load gives;
//! - slots of a pool are dense, so that a random slot below the count always exists;
//! - ids of endpoints name one endpoint of one pool, so that an old affinity entry never leads elsewhere.

pub mod conntrack;
pub(crate) mod family;
pub(crate) mod health;
pub(crate) mod maps;
pub mod nft;
pub(crate) mod planner;
pub(crate) mod presence;
pub mod progress;
pub mod ruleset;
pub(crate) mod shadow;
pub(crate) mod sockets;
pub(crate) mod source_ranges;
pub(crate) mod sysctls;
pub(crate) mod timing;
pub(crate) mod topology;
pub(crate) mod weights;
