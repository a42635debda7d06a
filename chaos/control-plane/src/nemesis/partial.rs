//! Partial faults of a member of the first cluster, while a client writes through each of the others.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::Method;
use quorate_raft_store::PartialFault;
use serde_json::json;

use super::{Evidence, Nemesis, hosts, ways};
use crate::history::WriteProbe;
use crate::member::Member;
use crate::network::{Effect, address};
use crate::user::User;

/// An object that every cluster has, and that no workload uses.
const PROBED_OBJECT: &str = "/api/v1/namespaces/kube-system";
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// For requests to leave the member, so that there are answers to hold.
const BEFORE_CUT: Duration = Duration::from_millis(200);

impl Nemesis<'_> {
    pub(super) async fn impair(&self, fault: PartialFault) -> Evidence {
        let peers = &self.world.context.network.peers;
        let address = address(&self.member.host);

        self.while_probing(async {
            peers.impair(&address, Some(fault));
            self.wait().await;
            peers.impair(&address, None);
        })
        .await
    }

    /// The member falls silent, and gets the answers to its last requests after the others have had time for an election.
    pub(super) async fn hold_answers(&self) -> Evidence {
        let peers = &self.world.context.network.peers;
        let address = address(&self.member.host);
        let outgoing = ways(std::slice::from_ref(&self.member.host), &hosts(&self.cluster.members, &[]));

        self.while_probing(async {
            peers.hold_answers(&address, true);
            self.world.context.clock.sleep(BEFORE_CUT).await;
            self.disturb(Effect::Cut, outgoing).await;
            peers.hold_answers(&address, false);
        })
        .await
    }

    async fn while_probing(&self, fault: impl Future<Output = ()>) -> Evidence {
        let _lock = self.member.turn.try_lock().ok()?;
        let role = self.member.role()?;

        let others = self.cluster.members.iter().filter(|member| !Arc::ptr_eq(member, self.member));
        tokio::join!(fault, join_all(others.map(|member| self.probe(member))));

        Some(role)
    }

    async fn probe(&self, member: &Arc<Member>) {
        let context = &self.world.context;
        let user = User::new(std::slice::from_ref(member), context);
        let from = context.recorder.now();
        let until = from + self.planned.lasts;

        let mut acknowledged = Vec::new();
        while context.recorder.now() < until {
            let value = format!("{} at {:?}", member.host, context.recorder.now());
            let patch = json!({"metadata": {"annotations": {"example.com/probe": value}}});
            let answer = context.clock.timeout(WRITE_TIMEOUT, user.send(Method::PATCH, PROBED_OBJECT, &patch)).await;
            if matches!(answer, Ok(Some((status, _))) if status.is_success()) {
                acknowledged.push(context.recorder.now());
            }
            context.clock.sleep(WRITE_INTERVAL).await;
        }

        let probe = WriteProbe { fault: self.planned.number, member: member.host.clone(), from, until, acknowledged };
        context.recorder.history().write_probes.push(probe);
    }
}
