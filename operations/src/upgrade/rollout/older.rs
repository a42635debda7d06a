//! Refuses an upgrade that would leave this version beside a release before 0.3.0. Pure.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use quorate_raft_store::LOWEST_LEVEL;

use super::nodes::Node;
use crate::status::Status;

const WAY: &str = "upgrade to 0.3.0 first, with the `quorate upgrade` of that release";

pub(super) fn expect_none(status: &Status, nodes: &BTreeMap<String, Node>) -> anyhow::Result<()> {
    // A member that has never come has no level.
    if let Some(member) = status.members.iter().find(|member| member.alive && member.feature_level < LOWEST_LEVEL) {
        bail!(
            "member {} runs a release before 0.3.0; {WAY}, or stop all members and start them with the new binary",
            member.name
        );
    }

    let level = status.feature_level;
    ensure!(level >= LOWEST_LEVEL, "the feature level is still held at {level}; run `quorate upgrade --finish` first");

    if let Some((name, _)) = nodes.iter().find(|(_, node)| node.is_ready && is_older(&node.kubelet_version)) {
        bail!("node {name} runs a release before 0.3.0; {WAY}, or replace its binary by hand");
    }
    Ok(())
}

fn is_older(kubelet_version: &str) -> bool {
    ["+quorate.0.1.", "+quorate.0.2."].iter().any(|release| kubelet_version.contains(release))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::status::Member;

    fn verdict(stored_level: u32, member_level: u32, kubelet_version: &str) -> String {
        let member = Member { name: "m".to_owned(), alive: true, feature_level: member_level, ..Member::default() };
        let mut status = Status::default();
        (status.feature_level, status.members) = (stored_level, vec![member]);
        let node = json!({"status": {
            "nodeInfo": {"kubeletVersion": kubelet_version},
            "conditions": [{"type": "Ready", "status": "True"}],
        }});

        let nodes = BTreeMap::from([("n".to_owned(), Node::of(&node))]);
        expect_none(&status, &nodes).map_or_else(|refusal| refusal.to_string(), |()| "allowed".to_owned())
    }

    #[test]
    fn only_members_and_nodes_of_0_3_0_or_later_are_upgraded() {
        for version in ["v1.37.0+quorate.0.3.0", "v1.37.0+quorate.0.10.0", "v1.36.2"] {
            assert_eq!(verdict(9, 9, version), "allowed");
        }
        assert!(verdict(8, 8, "v1.37.0").starts_with("member m runs a release before 0.3.0; upgrade to 0.3.0 first"));
        assert!(verdict(8, 9, "v1.37.0").ends_with("held at 8; run `quorate upgrade --finish` first"));
        assert!(verdict(9, 9, "v1.37.0+quorate.0.2.0").starts_with("node n runs a release before 0.3.0"));
    }
}
