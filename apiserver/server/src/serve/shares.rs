//! A listener's connections, shared out by user. Strangers hold half of them at most, so no single user can take the rest.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_api::status::Status;

/// A user holds one of so many. The pods of a DaemonSet are one user: by default there is room for those of 10,000 nodes.
const PARTS: usize = 3;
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

    pub(super) fn take(&self, user: &str) -> Result<Place, Status> {
        let mut held = self.held.lock();
        let own = held.entry(user.to_owned()).or_default();
        if *own >= self.each {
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
