//! Keeps a member whose state is not what it should be from answering. It goes on to vote and to keep the log, so that
//! the others lose no more than its answers, but it does not lead. The mark outlasts restarts, until the state has been
//! taken anew.
//!
//! It also holds reads after a start, while they could lead a client back.

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::disk::log::LogDisk;
use crate::disk::{DiskError, envelope};
use crate::error::ReadError;
use crate::state::hash::Divergence;

/// Beside the log, which stays when the state goes.
pub(crate) const FENCE: &str = "fence";

/// See the module. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Fence(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    reason: OnceLock<String>,
    raised: CancellationToken,
    /// What a read found damaged last.
    suspected: watch::Sender<Option<String>>,
    /// Nothing while reads are held; then whether they are served, or why not.
    clearance: watch::Sender<Option<Result<(), String>>>,
}

impl Fence {
    /// `raised` is cancelled when the fence is raised.
    pub(crate) fn new(raised: CancellationToken) -> Self {
        let (suspected, clearance) = (watch::Sender::new(None), watch::Sender::new(None));
        Self(Arc::new(Inner { reason: OnceLock::new(), raised, suspected, clearance }))
    }

    /// Serve the reads that are held, and later ones, unless they are refused.
    pub(crate) fn release(&self) {
        self.0.clearance.send_modify(|clearance| {
            clearance.get_or_insert(Ok(()));
        });
    }

    /// Fail the reads that are held, and later ones.
    pub(crate) fn refuse(&self, why: String) {
        self.0.clearance.send_replace(Some(Err(why)));
    }

    /// Waits while reads are held.
    pub(crate) async fn cleared(&self) -> Result<(), ReadError> {
        if self.0.clearance.borrow().is_none() {
            let mut clearance = self.0.clearance.subscribe();
            // Boxed: every read's future would carry it.
            Box::pin(self.0.raised.run_until_cancelled(clearance.wait_for(Option::is_some))).await;
        }
        let clearance = self.0.clearance.borrow().clone();
        clearance.unwrap_or_else(|| Err("the store is closing".to_owned())).map_err(ReadError::Unavailable)
    }

    /// Cancelled when it is raised, or with what it was made from.
    pub(crate) fn token(&self) -> CancellationToken {
        self.0.raised.clone()
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.0.reason.get().is_some()
    }

    /// Why nothing may be answered, in words about the state.
    pub(crate) fn reason(&self) -> Option<&str> {
        self.0.reason.get().map(String::as_str)
    }

    /// Resolves when this member must answer nothing any more, or ends.
    pub(crate) async fn raised(&self) {
        self.0.raised.cancelled().await;
    }

    /// Something stored is damaged; whether that fences this member depends on the others.
    pub(crate) fn suspect(&self, detail: &str) {
        self.0.suspected.send_replace(Some(detail.to_owned()));
    }

    pub(crate) fn subscribe_suspected(&self) -> watch::Receiver<Option<String>> {
        self.0.suspected.subscribe()
    }

    /// Answer nothing from now on: most members have another state.
    pub(crate) fn diverged(&self, divergence: Divergence) {
        self.raise(format!("it differs from the majority's since a change {divergence}"));
    }

    /// Answer nothing from now on: what this member has stored has changed by itself.
    pub(crate) fn damaged(&self, detail: &str) {
        self.raise(format!("it is damaged: {detail}"));
    }

    fn raise(&self, reason: String) {
        if self.0.reason.set(reason).is_ok() {
            self.0.raised.cancel();
        }
    }
}

/// Why the state on disk must not be served, if it must not.
pub(crate) fn load(log: &dyn LogDisk) -> Result<Option<String>, DiskError> {
    log.meta(FENCE)?.map_or(Ok(None), |sealed| envelope::open(&sealed))
}
