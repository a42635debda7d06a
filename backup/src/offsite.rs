//! The cluster's bucket, as any member sees it.

use std::time::Duration;

use anyhow::anyhow;
use tokio::sync::watch;

use crate::bucket::Bucket;
use crate::keys::Keys;

/// How often snapshots are taken, and how many are kept.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub interval: Duration,
    pub latest: usize,
    pub daily: usize,
    pub weekly: usize,
}

/// A bucket with its recovery keys.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    pub(crate) bucket: Bucket,
    pub(crate) keys: Keys,
    pub(crate) retention: Retention,
}

/// A handle to the cluster's bucket, which may change while a member runs.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Offsite {
    state: watch::Sender<Option<Result<Destination, String>>>,
    is_rehearsal: bool,
}

impl Offsite {
    pub(crate) fn fixed(destination: Option<Destination>) -> Self {
        Self { state: watch::Sender::new(destination.map(Ok)), is_rehearsal: false }
    }

    /// None if the cluster has no bucket; an error if this member cannot use it.
    pub(crate) fn current(&self) -> anyhow::Result<Option<Destination>> {
        self.state.borrow().clone().transpose().map_err(|problem| anyhow!(problem))
    }

    /// A rehearsal only reads the bucket.
    pub fn is_rehearsal(&self) -> bool {
        self.is_rehearsal
    }
}
