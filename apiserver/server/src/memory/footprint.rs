//! The memory of one connection. It counts against the total for unauthenticated connections until a request has shown
//! credentials, and against that user's buffers from then on.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_api::status::Status;
use quorate_env::unauthenticated::Ticket;
use tokio_util::sync::CancellationToken;

use crate::memory::{Budget, Charge, Limit, Payer, Tier};

/// An idle connection with its TLS session.
const CONNECTION_BYTES: usize = 32 << 10;
/// A user's connection may always hold this much more, so that the next request is at least read.
const ALLOWED_BYTES: usize = 16 << 10;
/// A request until it is authenticated, or its refusal until it is read.
const REQUEST_BYTES: usize = 4 << 10;

#[derive(Debug)]
pub(crate) struct Footprint {
    budget: Arc<Budget>,
    ticket: Ticket,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Beyond an idle connection.
    extra: usize,
    /// `None` until the client has authenticated.
    charge: Option<Charge>,
}

/// A request whose user is not known yet.
#[derive(Debug)]
pub(crate) struct Arrival {
    footprint: Arc<Footprint>,
    bytes: usize,
}

impl Footprint {
    pub(crate) fn new(budget: &Arc<Budget>, listener: usize) -> Arc<Self> {
        let ticket = budget.unauthenticated.admit(listener);
        Arc::new(Self { budget: Arc::clone(budget), ticket, state: Mutex::default() })
    }

    /// Cancelled when the connection has to go.
    pub(crate) fn evicted(&self) -> &CancellationToken {
        self.ticket.evicted()
    }

    /// Moves the connection to its user's share.
    pub(crate) fn assign(&self, payer: Payer) -> Result<(), Status> {
        let (mut charge, mut state) = (self.budget.buffers.empty(payer), self.state.lock());
        if !charge.try_resize(CONNECTION_BYTES + state.extra, Tier::Shared) {
            return Err(self.budget.refuse(Limit::Buffers));
        }
        state.charge = Some(charge);
        self.ticket.release();
        Ok(())
    }

    fn try_change(&self, before: usize, after: usize, tier: Tier) -> bool {
        let mut state = self.state.lock();
        let extra = state.extra - before + after;
        let fits = match &mut state.charge {
            None => {
                self.ticket.set_extra(extra);
                true
            }
            Some(charge) if extra <= ALLOWED_BYTES => {
                charge.resize(CONNECTION_BYTES + extra);
                true
            }
            Some(charge) => charge.try_resize(CONNECTION_BYTES + extra, tier),
        };
        if fits {
            state.extra = extra;
        }
        fits
    }

    /// Replaces `before` bytes by `after` that cannot be refused: the connection is closed if they do not fit. Gives what is
    /// charged now.
    pub(crate) fn change(&self, before: usize, after: usize) -> usize {
        if self.try_change(before, after, Tier::Connection) {
            return after;
        }
        self.evicted().cancel();
        before
    }

    /// Charges a request with a head of `head` bytes. If it does not fit, only its refusal is charged.
    pub(crate) fn arrive(self: &Arc<Self>, head: usize) -> (Arc<Arrival>, Result<(), Status>) {
        let (bytes, outcome) = if self.try_change(0, REQUEST_BYTES + head, Tier::Shared) {
            (REQUEST_BYTES + head, Ok(()))
        } else {
            (self.change(0, REQUEST_BYTES), Err(self.budget.refuse(Limit::Buffers)))
        };
        (Arc::new(Arrival { footprint: Arc::clone(self), bytes }), outcome)
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.footprint.change(self.bytes, 0);
    }
}
