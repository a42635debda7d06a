//! The leader compares what all members have applied, by the hashes of their chains, and has whoever is not as most are
//! answer nothing any more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;

use crate::cluster::group::Group;
use crate::cluster::leader::LeaderLink;
use crate::cluster::peer::{convert, proto};
use crate::metrics::Metrics;
use crate::state::fence::Fence;
use crate::state::hash::{self, Divergence, Findings, Point, Points};

const COMPARE_EVERY: Duration = Duration::from_secs(1);
const ANSWER_LIMIT: Duration = Duration::from_millis(800);

/// See the module.
pub(crate) struct Comparison {
    pub(crate) group: Group,
    pub(crate) leader: LeaderLink,
    pub(crate) points: Arc<Mutex<Points>>,
    pub(crate) fence: Fence,
    pub(crate) metrics: Arc<Metrics>,
}

impl Comparison {
    pub(crate) async fn run_as_leader(self) {
        let mut complaint = None;
        loop {
            self.leader.clock().sleep(COMPARE_EVERY).await;
            if !self.leader.is_self() {
                continue;
            }
            let found = self.look().await;
            if let Some(revision) = found.equal_through {
                self.metrics.compared_revision.set(i64::try_from(revision.0).unwrap_or(i64::MAX));
            }
            if let Some(difference) = found.undecided
                && complaint != Some(difference)
            {
                tracing::error!(
                    "the states of members differ since a change {difference}, and neither side has a majority: start \
                     the missing members to break the tie"
                );
            }
            complaint = found.undecided;
            for (member, divergence) in found.diverged {
                self.fence(member, divergence).await;
            }
        }
    }

    /// A few points say whether there is a difference, all of them where.
    async fn look(&self) -> Findings {
        let sample = self.points.lock().sample();
        let found = self.compare(sample).await;
        if found.diverged.is_empty() && found.undecided.is_none() {
            return found;
        }
        let all = self.points.lock().all();
        self.compare(all).await
    }

    async fn compare(&self, own: Vec<Point>) -> Findings {
        let members: Vec<u64> = self.group.membership().nodes().map(|(id, _)| *id).collect();
        let request = proto::PointsRequest {
            cluster_tag: self.leader.cluster_tag(),
            indexes: own.iter().map(|point| point.index).collect(),
        };
        let others =
            members.iter().filter(|id| **id != self.group.id).filter_map(|id| Some((*id, self.leader.link(*id)?)));
        let calls = others
            .map(async |(id, mut link)| (id, link.points(request.clone(), self.leader.stretch(ANSWER_LIMIT)).await));
        let mut points = BTreeMap::from([(self.group.id, own)]);
        for (id, answer) in join_all(calls).await {
            match answer {
                // Known to be wrong already.
                Ok(answer) if answer.fenced => {}
                Ok(answer) => drop(points.insert(id, answer.points.into_iter().map(convert::read_point).collect())),
                Err(error) => tracing::debug!(id, %error, "a member cannot be compared now"),
            }
        }
        hash::compare(members.len(), &points)
    }

    async fn fence(&self, member: u64, divergence: Divergence) {
        tracing::error!(
            member,
            "the state of this member differs from the majority's since a change {divergence}; it is fenced"
        );
        let fenced = if member == self.group.id {
            self.fence.diverged(divergence);
            Ok(())
        } else {
            let Some(mut link) = self.leader.link(member) else { return };
            let cluster_tag = self.leader.cluster_tag();
            let request = proto::FenceRequest { cluster_tag, after: divergence.after.0, by: divergence.by.0 };
            link.fence(request, self.leader.stretch(ANSWER_LIMIT)).await.map(drop)
        };
        if let Err(error) = fenced {
            tracing::error!(member, %error, "cannot fence the member; will retry");
        }
    }
}
