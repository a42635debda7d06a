//! Changes of who is a member.

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_lab::await_until::{await_true, await_until};
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use tonic::transport::Channel;

use super::Scene;
use crate::real::cluster::Cluster;

/// Of one question about the members.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// Until a change has been agreed on, whatever befalls the network meanwhile.
const CHANGE_DEADLINE: Duration = Duration::from_secs(60);

impl Scene {
    /// The member leaves for good, with all that it had; a new one comes to its place, with nothing, and gets a vote.
    pub(super) fn replace(&self, cluster: &mut Cluster, target: usize, role: &str) -> Result<Option<String>> {
        let asked = self.contacts.0[(target + 1) % self.contacts.0.len()].channel.clone();
        let url = cluster.members[target].peer_url.clone();
        let has_url = |member: &pb::Member| member.peer_ur_ls.contains(&url);
        let old = await_until("a list of the members", CHANGE_DEADLINE, || {
            Ok(self.members(&asked)?.into_iter().find(has_url).map(|member| member.id))
        })?;
        // An answer can be lost: what counts is the list.
        await_true("a member to be removed", CHANGE_DEADLINE, || {
            let removed =
                self.ask(&asked, async |client| client.member_remove(pb::MemberRemoveRequest { id: old }).await);
            Ok(!self.members(&asked).with_context(|| format!("{removed:?}"))?.iter().any(|member| member.id == old))
        })?;
        let member = &mut cluster.members[target];
        member.process.kill()?;
        std::fs::remove_dir_all(member.home.join("data"))?;
        let new = await_until("a member to be added", CHANGE_DEADLINE, || {
            let request = pb::MemberAddRequest { peer_ur_ls: vec![url.clone()], is_learner: false };
            let added = self.ask(&asked, async |client| client.member_add(request).await);
            let members = self.members(&asked).with_context(|| format!("{added:?}"))?;
            Ok(members.into_iter().find(has_url).map(|member| member.id))
        })?;
        cluster.relaunch(target)?;
        await_true("a new member to vote", CHANGE_DEADLINE, || {
            Ok(self.members(&asked)?.iter().any(|member| member.id == new && !member.is_learner))
        })?;
        Ok(Some(format!("{new:x} came for {old:x}, {role}")))
    }

    fn members(&self, asked: &Channel) -> Result<Vec<pb::Member>> {
        let request = pb::MemberListRequest { linearizable: true };
        Ok(self.ask(asked, async |client| client.member_list(request).await)?.members)
    }

    fn ask<T>(
        &self,
        asked: &Channel,
        call: impl AsyncFnOnce(&mut ClusterClient<Channel>) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T> {
        let mut client = ClusterClient::new(asked.clone());
        let answered = self.handle.block_on(self.recorder.clock().timeout(REQUEST_LIMIT, call(&mut client)))??;
        Ok(answered.into_inner())
    }
}
