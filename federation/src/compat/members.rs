//! The released registry, whose members hold the released Cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::Scope;
use quorate_env::clock::Instant;
use tokio::sync::watch::{Receiver, Sender};
use tokio_util::sync::CancellationToken;

use super::cluster::Cluster;
use super::rest::Rest;
use crate::members::{MemberCluster, MemberMap, Reach, Registry};
use crate::{credentials, services};

#[deprecated(note = "`hub::run` follows the members")]
#[derive(Clone)]
pub struct Member {
    pub cluster: Arc<Cluster>,
    /// The same client for the life of the Cluster. Unless the member is reachable its requests fail at once, and
    /// requests in flight fail when the member becomes unreachable.
    pub client: kube::Client,
    pub reach: Reach,
    /// If reachable, since when without a break. Otherwise the last contact, or when this leader learnt of the Cluster.
    pub since: Instant,
    /// Why the member is not reachable.
    pub error: String,
    /// Cancelled when the Cluster is gone or the leader's term ends.
    pub left: CancellationToken,
}

impl std::fmt::Debug for Member {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Member").field("name", &self.cluster.name()).finish_non_exhaustive()
    }
}

impl Member {
    fn of(member: MemberCluster) -> Self {
        let MemberCluster { cluster, client, reach, since, error, left } = member;
        Self { cluster: Arc::new(Cluster::of(&cluster)), client, reach, since, error, left }
    }

    pub fn is_reachable(&self) -> bool {
        self.reach == Reach::Reachable
    }

    /// How long the hub has not reached the member, if it is unreachable.
    pub fn unreachable_for(&self, now: Instant) -> Option<Duration> {
        (self.reach == Reach::Unreachable).then(|| now.saturating_duration_since(self.since))
    }
}

#[deprecated(note = "`hub::run` follows the members")]
pub type Snapshot = Arc<BTreeMap<String, Member>>;

/// The registry. Clones share it.
#[deprecated(note = "`hub::run` follows the members")]
#[derive(Clone, Debug)]
pub struct Members {
    pub(super) registry: Registry,
    snapshots: Sender<Snapshot>,
}

impl Members {
    /// Follows the hub's Clusters until `scope` is cancelled. Resolves once all of them are known.
    pub async fn start(hub: &Rest, scope: &Scope) -> Self {
        let connect = Arc::new(credentials::member_client);
        let registry = Registry::watch(&hub.successor(), connect, services::withdraw_from, scope).await;

        let mut updates = registry.subscribe();
        let snapshots = Sender::new(convert(&updates.borrow_and_update()));
        let sender = snapshots.clone();
        scope.spawn_until_cancelled("snapshots", async move {
            while updates.changed().await.is_ok() {
                let snapshot = convert(&updates.borrow_and_update());
                sender.send_replace(snapshot);
            }
        });

        Self { registry, snapshots }
    }

    pub fn snapshot(&self) -> Snapshot {
        convert(&self.registry.snapshot())
    }

    pub fn get(&self, name: &str) -> Option<Member> {
        self.registry.get(name).map(Member::of)
    }

    /// Changes whenever a Cluster or its reachability does.
    pub fn subscribe(&self) -> Receiver<Snapshot> {
        self.snapshots.subscribe()
    }
}

fn convert(members: &MemberMap) -> Snapshot {
    Arc::new(members.iter().map(|(name, member)| (name.clone(), Member::of(member.clone()))).collect())
}
