//! Quorate's own interface beside the Kubernetes API: routes, their bodies, media types, annotations and labels.
//!
//! Every route under `/quorate/v1` is defined here, and every annotation, label and media type that two crates share. A name
//! that one crate uses alone stays in that crate.
//!
//! During an upgrade, members and nodes of different releases exchange these names and bodies, and objects store them.
//! None of them can change its spelling, and tests that pin the wire keep their own literals.

pub mod aggregation;
pub mod federation;
pub mod fencing;
pub mod join;
pub mod media_type;
pub mod member_state;
pub mod members;
pub mod network;
pub mod node;
pub mod routes;
pub mod scheduling;
pub mod volumes;
