//! A member's streams, shared out by tenant: a user, or all service accounts of a namespace. They hold no seat of fairness.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use super::NodeError;

/// Streams that one member carries at once. A user gets another while more are free than they hold: half, if alone.
const STREAMS_MAX: usize = 4096;
/// Of one user to one node: enough for the logs of 110 pods of three containers. The node limits the sum over all members.
const TO_A_NODE_MAX: usize = 384;

#[derive(Clone, Debug, Default)]
pub(super) struct Shares(Arc<Mutex<Held>>);

#[derive(Debug, Default)]
struct Held {
    count: usize,
    /// For each stream the node that it leads to, if to any.
    by_user: BTreeMap<String, Vec<Option<SocketAddr>>>,
}

/// A place among the streams, until it is dropped.
#[derive(Debug)]
pub struct Slot {
    shares: Shares,
    user: String,
    node: Option<SocketAddr>,
}

/// A user who may create service accounts has any number of names, so they count as their namespace.
fn tenant(user: &str) -> &str {
    let account = user.rsplit_once(':').filter(|_| user.starts_with("system:serviceaccount:"));
    account.map_or(user, |(namespace, _name)| namespace)
}

impl Shares {
    pub(super) fn take(&self, user: &str, node: Option<SocketAddr>) -> Result<Slot, NodeError> {
        let (user, mut held) = (tenant(user), self.0.lock());
        let own = held.by_user.get(user).map(Vec::as_slice).unwrap_or_default();
        let to_node = own.iter().filter(|to| to.is_some() && **to == node).count();
        if own.len() >= STREAMS_MAX - held.count || to_node >= TO_A_NODE_MAX {
            return Err(NodeError::Busy);
        }
        held.count += 1;
        held.by_user.entry(user.to_owned()).or_default().push(node);
        Ok(Slot { shares: self.clone(), user: user.to_owned(), node })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut held = self.shares.0.lock();
        held.count -= 1;
        if let Some(own) = held.by_user.get_mut(&self.user)
            && let Some(at) = own.iter().position(|to| *to == self.node)
        {
            own.swap_remove(at);
            if own.is_empty() {
                held.by_user.remove(&self.user);
            }
        }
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
        let held = shares.0.lock();
        assert_eq!((held.count, held.by_user.len()), (0, 0));
    }
}
