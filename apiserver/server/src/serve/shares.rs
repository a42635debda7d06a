//! A listener's connections, shared out by user and by namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::Identity;

/// A user holds one of so many. The pods of a DaemonSet are one user: by default there is room for those of 10,000 nodes.
const PARTS: usize = 3;
/// The service accounts of a namespace hold this many parts together.
const NAMESPACE_PARTS: usize = 2;
const RETRY_AFTER_SECONDS: u32 = 1;

#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    each: usize,
    held: Arc<Mutex<BTreeMap<String, usize>>>,
}

/// Counts until it is dropped.
#[derive(Debug)]
pub(super) struct Place {
    shares: Shares,
    user: String,
}

impl Shares {
    pub(super) fn of(connections: usize) -> Self {
        Self { each: connections.div_ceil(PARTS), ..Self::default() }
    }

    /// One place in the user's share and, for a service account, one in that of its namespace.
    pub(super) fn take(&self, identity: &Identity) -> Result<Vec<Place>, Status> {
        let mut places = vec![self.take_within(&identity.user, self.each)?];
        if identity.tenant() != identity.user {
            places.push(self.take_within(&format!("{}:*", identity.tenant()), NAMESPACE_PARTS * self.each)?);
        }
        Ok(places)
    }

    fn take_within(&self, user: &str, limit: usize) -> Result<Place, Status> {
        let mut held = self.held.lock();
        let own = held.entry(user.to_owned()).or_default();
        if *own >= limit {
            let message = format!("user {user:?} holds {own} connections already: use or close one of them");
            return Err(Status::too_many_requests(message, RETRY_AFTER_SECONDS));
        }
        *own += 1;
        Ok(Place { shares: self.clone(), user: user.to_owned() })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut held = self.shares.held.lock();
        match held.get_mut(&self.user) {
            Some(own @ 2..) => *own -= 1,
            _ => drop(held.remove(&self.user)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accounts_of_one_namespace_leave_connections_for_others() {
        let shares = Shares::of(9);
        let take_all = |(namespace, name)| -> Vec<_> {
            std::iter::from_fn(|| shares.take(&Identity::service_account(namespace, name)).ok()).collect()
        };

        let taken = [("a", "one"), ("a", "two"), ("a", "three"), ("b", "one")].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [3, 3, 0, 3]);

        drop(taken);
        assert!(shares.held.lock().is_empty());
    }
}
