//! The state of a member that has its log but not what the log builds on: it is taken from another member.
//!
//! Votes and entries stay as they are, so that whatever this member has promised holds; a state is only ever the result
//! of entries that are committed, whoever has it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use quorate_env::{Clock, Scope};

use crate::cluster::peer::checkpoint::Place;
use crate::cluster::peer::checkpoint::arrival::Arrivals;
use crate::cluster::peer::link::{Failure, Link, Purpose};
use crate::cluster::peer::proto;
use crate::cluster::routes::Routes;
use crate::disk::log::{LogDisk, LogOp};
use crate::disk::{Checkpoint, DiskError, StateDisk, envelope};
use crate::error::OpenError;
use crate::raft::machine::load_applied;
use crate::raft::{LogId, SnapshotMeta, log};

/// The first piece must have come by then.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// What rebuilding needs.
pub(crate) struct Rebuilding {
    pub(crate) path: PathBuf,
    pub(crate) place: Place,
    pub(crate) log: Arc<dyn LogDisk>,
    pub(crate) routes: Routes,
    pub(crate) cluster_tag: u64,
    pub(crate) clock: Clock,
    pub(crate) scope: Scope,
}

impl Rebuilding {
    /// Returns once the log goes on where the state ends.
    pub(crate) async fn run(self) -> Result<(), OpenError> {
        let path = self.path.clone();
        let begins_after = log::purged(&*self.log).map_err(|error| OpenError::of_disk(&path, error))?;
        let state = |error| OpenError::of_state(&path, error);
        let applied = load_applied(&*self.place.disk).map_err(state)?.log_id;
        if applied >= begins_after {
            return Ok(());
        }
        let others: Vec<String> = self.routes.others().into_iter().flat_map(|(_, addresses)| addresses).collect();
        if others.is_empty() {
            return Err(state(missing(applied, begins_after)));
        }
        tracing::warn!(path = %path.display(), "this member's state is missing; it is taken from another member");
        loop {
            for from in &others {
                let mut link = self.routes.links().kept(from, Purpose::Log);
                match self.take_from(&mut link, begins_after).await {
                    Ok(()) => {
                        tracing::info!(from, "the state is there again");
                        return Ok(());
                    }
                    Err(Untaken::There(error)) => tracing::info!(from, %error, "no state from this member yet"),
                    Err(Untaken::Here(error)) => return Err(state(error)),
                }
            }
            tokio::select! {
                () = self.clock.sleep(ASK_AGAIN) => {}
                () = self.scope.cancelled() => return Err(OpenError::Stopped),
            }
        }
    }

    async fn take_from(&self, link: &mut Link, begins_after: Option<LogId>) -> Result<(), Untaken> {
        let there = |text: &str| Untaken::There(text.to_owned());
        let wants_records = self.place.disk.is_sealed();
        let request = proto::FetchRequest { cluster_tag: self.cluster_tag, wants_records };
        let mut pieces = link.fetch_checkpoint(request, ANSWER_LIMIT).await?;
        let first = pieces.next().await.ok_or_else(|| there("it sent nothing"))??;
        let bincode::serde::Compat(meta): bincode::serde::Compat<SnapshotMeta> =
            envelope::open(&first.meta).map_err(|error| there(&error.to_string()))?;
        if meta.last_log_id < begins_after {
            return Err(there("it is further behind than this member's log"));
        }
        let pieces = pieces.map(|piece| piece.map_err(|failure| tonic::Status::unavailable(failure.to_string())));
        let received = Arrivals::default().receive(&self.place, &first, pieces.boxed()).await;
        let received = received.map_err(|status| there(status.message()))?;
        self.install(received, meta.last_log_id).await.map_err(Untaken::Here)
    }

    async fn install(&self, received: Checkpoint, applied: Option<LogId>) -> Result<(), DiskError> {
        let (state, log) = (self.place.disk.clone(), self.log.clone());
        let install = move || {
            // Entries that other ones have taken the place of were never committed.
            if log::last(&*log)?.is_some_and(|last| Some(last) < applied) {
                log.write(&[LogOp::RemoveFrom { index: 0 }])?;
            }
            state.install(&received)
        };
        self.place
            .pool
            .run(install)
            .await
            .unwrap_or_else(|_closed| Err(DiskError::Io("the store is closing".to_owned())))
    }
}

/// Why a state was not taken: for what is wrong with the other member, or with this one.
enum Untaken {
    There(String),
    Here(DiskError),
}

impl From<Failure> for Untaken {
    fn from(failure: Failure) -> Self {
        Self::There(failure.to_string())
    }
}

fn missing(applied: Option<LogId>, begins_after: Option<LogId>) -> DiskError {
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    let (applied, begins_after) = (index(applied), index(begins_after));
    DiskError::Corrupt(format!(
        "the state ends with entry {applied}, and the log begins only after entry {begins_after}"
    ))
}

/// Whether there is no state at `path` yet.
pub(crate) fn is_empty(path: &Path, state: &dyn StateDisk) -> Result<bool, OpenError> {
    let applied = load_applied(state).map_err(|error| OpenError::of_state(path, error))?;
    Ok(applied.log_id.is_none())
}
