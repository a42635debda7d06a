//! Members of releases before 0.3.0, beside which this version does not work.
//!
//! While the cluster is below [`LOWEST_LEVEL`], such a peer is in the right, and this member refuses to run. Once the level has
//! risen, the peer is one that was dead at the time: it gets no log and no vote until it is upgraded.

use std::collections::BTreeMap;

use futures::future::join_all;

use crate::LOWEST_LEVEL;
use crate::cluster::bootstrap::RESTART_MEET_LIMIT;
use crate::cluster::peer::link::Links;
use crate::cluster::peer::proto;
use crate::error::OpenError;

pub(crate) fn is_older(member: &proto::Member) -> bool {
    member.feature_level < LOWEST_LEVEL
}

/// Fails if one of those who answered is older, unless this member or one of them has stored that the level has risen.
pub(crate) fn expect_none(stored_level: u32, meetings: &[proto::Meeting]) -> Result<(), OpenError> {
    let has_risen = stored_level >= LOWEST_LEVEL || meetings.iter().any(|met| met.feature_level >= LOWEST_LEVEL);
    let older = meetings.iter().filter_map(|met| met.member.as_ref()).find(|member| is_older(member));

    match older {
        Some(peer) if !has_risen => Err(OpenError::OlderPeer { peer: peer.name.clone(), level: peer.feature_level }),
        Some(_) | None => Ok(()),
    }
}

/// Asks the members that the flags list, so that a refusal comes before the data directory is opened.
pub(crate) async fn ask_listed(others: &BTreeMap<String, String>, links: &Links) -> Result<(), OpenError> {
    // A caller without a name is answered, and not put on record.
    let calls =
        others.values().map(async |address| links.to(address).meet(proto::Member::default(), RESTART_MEET_LIMIT).await);
    let meetings: Vec<proto::Meeting> = join_all(calls).await.into_iter().flatten().collect();

    expect_none(0, &meetings)
}

#[cfg(test)]
mod tests;
