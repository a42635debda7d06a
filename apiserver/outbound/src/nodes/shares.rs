//! A member's streams, shared out by tenant: a user, or all service accounts of a namespace. They hold no seat of fairness.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_env::KeyedSemaphore;
use quorate_env::fair_pool::{FairPool, Permit};
use tokio::sync::OwnedSemaphorePermit;

use super::NodeError;

/// Streams that one member carries at once. A user gets another while more are free than they hold: half, if alone.
const STREAMS_MAX: usize = 4096;
/// Of one user to one node: enough for the logs of 110 pods of three containers. The node limits the sum over all members.
const TO_A_NODE_MAX: usize = 384;

#[derive(Clone, Debug)]
pub(super) struct Shares {
    streams: FairPool,
    /// By node and tenant.
    to_nodes: Arc<KeyedSemaphore<TO_A_NODE_MAX>>,
}

impl Default for Shares {
    fn default() -> Self {
        Self { streams: FairPool::new(STREAMS_MAX, 1), to_nodes: Arc::default() }
    }
}

/// A place among the streams, until it is dropped.
#[derive(Debug)]
pub struct Slot {
    _stream: Permit,
    _to_node: Option<OwnedSemaphorePermit>,
}

/// A user who may create service accounts has any number of names, so they count as their namespace.
fn tenant(user: &str) -> &str {
    let account = user.rsplit_once(':').filter(|_| user.starts_with("system:serviceaccount:"));
    account.map_or(user, |(namespace, _name)| namespace)
}

impl Shares {
    pub(super) fn take(&self, user: &str, node: Option<SocketAddr>) -> Result<Slot, NodeError> {
        let tenant = tenant(user);
        let to_node = node.map(|node| self.to_nodes.try_acquire(&format!("{node} {tenant}")).ok_or(NodeError::Busy));
        let to_node = to_node.transpose()?;
        let stream = self.streams.try_acquire(tenant.to_owned()).ok_or(NodeError::Busy)?;

        Ok(Slot { _stream: stream, _to_node: to_node })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_accounts_of_a_namespace_have_one_share() {
        let (shares, node) = (Shares::default(), Some(SocketAddr::from(([10, 0, 0, 1], 1))));
        let take =
            |namespace: &str, number| shares.take(&format!("system:serviceaccount:{namespace}:sa{number}"), node);
        let taken: Vec<Slot> = (0..STREAMS_MAX).map_while(|number| take("a", number).ok()).collect();
        assert_eq!((taken.len(), take("b", 0).is_ok()), (TO_A_NODE_MAX, true));
    }

    #[test]
    fn who_takes_all_they_can_leaves_streams_for_others() {
        let shares = Shares::default();
        let all = |user: &str, node: Option<SocketAddr>| -> Vec<Slot> {
            (0..STREAMS_MAX).map_while(|_| shares.take(user, node).ok()).collect()
        };
        let [one, other] = [1, 2].map(|port| Some(SocketAddr::from(([10, 0, 0, 1], port))));
        let mut taken = [all("ann", one), all("ann", other), all("ann", None), all("bob", one), all("bob", None)];
        assert_eq!(taken.each_ref().map(Vec::len), [384, 384, 1280, 384, 640]);
        taken[2].clear();
        taken[0].truncate(380);
        assert_eq!((all("ann", one).len(), all("ann", other).len()), (4, 0));
        drop(taken);
        assert_eq!([all("ann", one).len(), all("ann", None).len()], [TO_A_NODE_MAX, STREAMS_MAX / 2 - TO_A_NODE_MAX]);
    }
}
