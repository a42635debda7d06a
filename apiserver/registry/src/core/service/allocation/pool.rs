//! Finding something free among numbered things, addresses and ports alike.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

use bytes::Bytes;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Storage, key, read_status};
use quorate_raft_store as store;
use quorate_raft_store::{Consistency, prefix_end};

use super::ip_address;
use crate::guard::GuardRequest;

/// Random choices before all that is taken is read.
const BLIND_CHOICES: usize = 16;

/// Something that one service holds at most.
pub(super) trait Claim: Copy + Send + Sync {
    /// The area of the keys that name the holders.
    const AREA: &'static str;

    fn name(self) -> String;

    /// It is taken if its name is a key under one of these.
    fn prefixes() -> Vec<Bytes> {
        vec![key::internal(Self::AREA, "")]
    }

    fn key(self) -> Bytes {
        key::internal(Self::AREA, &self.name())
    }

    fn keys(self) -> Vec<Bytes> {
        let name = self.name();
        Self::prefixes().iter().map(|prefix| [&prefix[..], name.as_bytes()].concat().into()).collect()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Port(pub(super) i64);

impl Claim for Port {
    const AREA: &'static str = "allocations/port";

    fn name(self) -> String {
        self.0.to_string()
    }
}

impl Claim for IpAddr {
    const AREA: &'static str = "allocations/ip";

    fn name(self) -> String {
        self.to_string()
    }

    /// Anybody's IPAddress object reserves an address too.
    fn prefixes() -> Vec<Bytes> {
        vec![key::internal(Self::AREA, ""), ip_address::home().object("", "")]
    }
}

/// Only the newest state says yes, since the holder may have gone a moment ago by another member. A wrong no fails the
/// transaction's compare.
pub(super) async fn is_taken(storage: &Storage, claim: impl Claim) -> Result<bool, Status> {
    Ok(exists(storage, claim, Consistency::Local).await? && exists(storage, claim, Consistency::Linearizable).await?)
}

async fn exists(storage: &Storage, claim: impl Claim, consistency: Consistency) -> Result<bool, Status> {
    for key in claim.keys() {
        if storage.store().get(key, consistency).await.map_err(read_status)?.0.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Something free, at random. The first `spared` of the `numbers` are left to those who ask for them, until there are
/// no others (KEP-3070, KEP-3668). `at` answers `None` for a number that this write has used already.
pub(super) async fn free<C: Claim>(
    request: &GuardRequest<'_>,
    numbers: Range<u64>,
    spared: u64,
    at: &(dyn Fn(u64) -> Option<C> + Sync),
) -> Result<Option<C>, Status> {
    if numbers.is_empty() {
        return Ok(None);
    }
    let (lower, upper) = (numbers.start..numbers.start + spared, numbers.start + spared..numbers.end);
    let somewhere = |band: &Range<u64>| band.start + request.env.random.below((band.end - band.start).max(1));
    for _ in 0..BLIND_CHOICES {
        if let Some(claim) = at(somewhere(&upper))
            && !exists(request.storage, claim, Consistency::Local).await?
        {
            return Ok(Some(claim));
        }
    }
    let mut taken = BTreeSet::new();
    for prefix in C::prefixes() {
        taken.append(&mut names_under(request.storage, prefix).await?);
    }
    // Concurrent writers begin at different places, so that few of them collide.
    let walks = [upper, lower].into_iter().flat_map(|band| {
        let start = somewhere(&band);
        (start..band.end).chain(band.start..start)
    });
    Ok(walks.filter_map(at).find(|claim| !taken.contains(&claim.name())))
}

pub(super) async fn names_under(storage: &Storage, prefix: Bytes) -> Result<BTreeSet<String>, Status> {
    let (mut start, mut revision) = (prefix.clone(), None);
    let mut names = BTreeSet::new();
    loop {
        let range =
            store::Range { start, end: prefix_end(&prefix), revision, keys_only: true, ..store::Range::default() };
        let page = storage.page(range, Consistency::Linearizable).await?;
        revision = Some(page.revision);
        names.extend(page.items.iter().map(|item| String::from_utf8_lossy(&item.key[prefix.len()..]).into_owned()));
        match page.next_start() {
            Some(next) => start = next,
            None => return Ok(names),
        }
    }
}
