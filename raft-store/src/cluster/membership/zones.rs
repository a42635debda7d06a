//! Whether the loss of one zone would stop the cluster.

use std::collections::BTreeMap;

use crate::status::{MemberStatus, Role};

/// The zone of a member that was not told where it stands.
pub const NO_ZONE: &str = "local";

/// What to do where the members that are left after the loss of a zone could not agree on anything; `None` where any zone
/// may be lost, or where the members stand is not known.
pub fn zone_warning(members: &[MemberStatus]) -> Option<String> {
    let voters: Vec<&MemberStatus> = members.iter().filter(|member| member.role == Role::Voter).collect();
    let mut zones: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for voter in voters.iter().filter(|voter| !voter.zone.is_empty() && voter.zone != NO_ZONE) {
        zones.entry(&voter.zone).or_default().push(&voter.name);
    }
    let is_needed = |held: &Vec<&str>| voters.len() > 1 && (voters.len() - held.len()) * 2 <= voters.len();
    let (zone, held) = zones.iter().find(|(_, held)| is_needed(held))?;
    let (names, count) = (held.join(", "), voters.len());
    // With one voter in a third zone, beside all others or in the place of one of these.
    let is_enough = |lost: usize, all: usize| (all - lost) * 2 > all;
    let next = match zones.len() {
        2 if is_enough(held.len(), count + 1) => "add a witness in a third zone (`--witness`)",
        2 if is_enough(held.len() - 1, count) => "replace one of them by a witness in a third zone (`--witness`)",
        _ => "spread them over three zones",
    };
    Some(format!(
        "zone {zone} has {} of {count} voting members ({names}): its loss would stop the cluster; {next}",
        held.len()
    ))
}
