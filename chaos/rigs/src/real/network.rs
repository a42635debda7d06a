//! The network between members: cut by rules in the kernel, or slowed, thinned and doubled on a way through this process.
//!
//! Members meet on the lab's bridge. What [`cuts`] drops is dropped there. Bad links need a way of their own, since not
//! every kernel can delay packets: [`switch`] hands frames on between TAP devices, and while it does, each member's port
//! stands on a small bridge with one of them instead of on the common one.

pub mod cuts;
pub mod link;
pub(crate) mod reset;
pub mod switch;

use std::net::Ipv4Addr;

use anyhow::Result;
use quorate_env::{Random, Scope};

use cuts::Cuts;
use switch::Switch;

#[derive(Debug)]
pub struct Network {
    pub cuts: Cuts,
    pub switch: Switch,
}

impl Network {
    /// For members at `addresses`, in the order of the lab's places. `scope` owns what hands frames on.
    pub fn new(addresses: &[Ipv4Addr], random: &Random, scope: &Scope) -> Result<Self> {
        Ok(Self { cuts: Cuts::install(addresses)?, switch: Switch::start(addresses.len(), random, scope)? })
    }
}
