//! A listener's connections, shared out by user and by namespace.

use quorate_api::status::Status;
use quorate_apiserver_pki::identity::Identity;
use quorate_env::fair_pool::{FairPool, Permit};

/// A user holds one of so many. The pods of a DaemonSet are one user: by default there is room for those of 10,000 nodes.
const PARTS: usize = 3;
/// The service accounts of a namespace hold this many parts together.
const NAMESPACE_PARTS: usize = 2;
const RETRY_AFTER_SECONDS: u32 = 1;

#[derive(Clone, Debug)]
pub(super) struct Shares {
    each: usize,
    held: FairPool,
}

impl Shares {
    pub(super) fn of(connections: usize) -> Self {
        Self { each: connections.div_ceil(PARTS), held: FairPool::unbounded() }
    }

    /// One place in the user's share and, for a service account, one in that of its namespace.
    pub(super) fn take(&self, identity: &Identity) -> Result<Vec<Permit>, Status> {
        let mut places = vec![self.take_within(&identity.user, self.each)?];
        if identity.tenant() != identity.user {
            places.push(self.take_within(&format!("{}:*", identity.tenant()), NAMESPACE_PARTS * self.each)?);
        }
        Ok(places)
    }

    fn take_within(&self, user: &str, limit: usize) -> Result<Permit, Status> {
        self.held.try_acquire_up_to(user.to_owned(), limit).ok_or_else(|| {
            let message = format!("user {user:?} holds {limit} connections already: use or close one of them");
            Status::too_many_requests(message, RETRY_AFTER_SECONDS)
        })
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
        assert_eq!([("a", "three"), ("a", "one")].map(take_all).each_ref().map(Vec::len), [3, 3]);
    }
}
