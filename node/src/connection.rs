//! The connection to the members: joining, the choice of a member, and the ways back to this node.

pub mod balancer;
pub mod join;
pub(crate) mod own_node;
pub mod reverse_tunnel;
pub(crate) mod seats;
pub(crate) mod trust;
pub(crate) mod uplink;
