//! Finds out which members could exchange work with this one.
//!
//! A probe opens a new connection, and its request and answer each exceed any MTU. So it fails on paths that still carry
//! heartbeats. That is too much traffic for an idle cluster: members probe only while work waits.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use super::proto;
use crate::cluster::election::Elections;
use crate::cluster::membership_check::Admission;
use crate::cluster::propose::Proposer;
use crate::cluster::routes::Routes;
use crate::status::MemberId;

/// More than a jumbo frame, and less than TCP's initial window.
pub(crate) static PADDING: Bytes = Bytes::from_static(&[0; 10_000]);

/// See the module.
#[derive(Clone)]
pub(crate) struct Prober {
    pub(crate) routes: Routes,
    pub(crate) admission: Arc<Admission>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) proposer: Proposer,
}

impl Prober {
    /// The other members that answer a probe within `limit`.
    pub(crate) async fn reachable(&self, limit: Duration) -> Vec<MemberId> {
        let probes = self.routes.others().into_iter().map(|(member, _)| self.probe(member, limit));
        join_all(probes).await.into_iter().flatten().collect()
    }

    async fn probe(&self, member: MemberId, limit: Duration) -> Option<MemberId> {
        let mut link = self.routes.links().to(&self.routes.address(member)?);
        let request =
            proto::EchoMessage { cluster_tag: self.admission.tag(), receiver: member, padding: PADDING.clone() };

        link.echo(request, limit).await.is_ok().then_some(member)
    }

    /// What a leader needs to know to choose a successor.
    pub(crate) async fn fitness(&self, limit: Duration) -> proto::FitnessResponse {
        let reachable = self.reachable(limit).await;

        let findings = self.elections.progress.findings();
        let is_disabled = self.proposer.is_disk_full() || self.proposer.fenced().is_some();
        proto::FitnessResponse {
            reachable,
            can_lead: !findings.is_suspect && !is_disabled,
            can_append: !findings.log_is_suspect,
            avoided: findings.is_avoided,
            declines: self.elections.progress.reason_to_decline().is_some(),
        }
    }
}
