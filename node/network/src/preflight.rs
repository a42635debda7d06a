//! Read-only checks of the machine's kernel, for `quorate doctor`.

use std::collections::BTreeSet;

use ipnet::{Ipv4Net, Ipv6Net};
use quorate_env::{Clock, Scope};

use crate::netlink::{self, NetlinkError};
use crate::network::{ipv6, routes};
use crate::proxy::family::Family;
use crate::proxy::nft::{self, NftError};
use crate::proxy::ruleset::{Reload, Ruleset, TABLE, TABLE_IPV6};
use crate::proxy::shadow::Delta;

/// Has the kernel validate the Service rules, under another table name and without applying them.
pub async fn check_ipv4_rules(clock: &Clock) -> Result<(), NftError> {
    let rules = Ruleset::default().full_load(&Delta::default(), Reload::Keep);
    nft::check(clock, &rules.replace(TABLE, "ip quorate_doctor")).await
}

pub async fn check_ipv6_rules(clock: &Clock) -> Result<(), NftError> {
    let rules = Ruleset { family: Family::V6, ..Ruleset::default() }.full_load(&Delta::default(), Reload::Keep);
    nft::check(clock, &rules.replace(TABLE_IPV6, "ip6 quorate_doctor")).await
}

/// The networks to which the machine is directly connected.
pub async fn ipv4_networks(scope: &Scope) -> Result<Vec<Ipv4Net>, NetlinkError> {
    let table = routes::main_table(&netlink::open(scope)?).await?;
    Ok(routes::Links::of(&table).0)
}

pub async fn ipv6_networks(scope: &Scope) -> Result<BTreeSet<Ipv6Net>, NetlinkError> {
    let table = ipv6::Table::read(&netlink::open(scope)?).await?;
    Ok(table.links())
}
