//! The API server's objects in the store: keys, the stored form, reads, and views that follow a range.
//!
//! It knows bytes and revisions, and nothing of kinds, users or HTTP. Start at [`Storage`], then [`stored`] and [`key`].
//!
//! Flow: a read is [`Storage::get`] or [`Storage::page`] → [`Stored`], whose header row answers selectors without
//! parsing. A write is one transaction, [`Storage::commit`]. The store's errors become a `Status` here.
//!
//! Invariants: equal objects have equal stored bytes ([`stored`]); a view never shows part of a reload ([`reflector`]);
//! a deposed leader's controllers cannot write ([`fence`], `apiserver/tests/it/fence.rs`).
//!
//! Bounds: pages are the store's; waits for a view are bounded in [`reflector`].

pub mod by_namespace;
pub mod cached_list;
pub mod continuation;
pub mod fence;
pub mod key;
pub mod key_lock;
pub mod metrics;
pub mod namespaces;
pub mod pods_by_node;
pub mod record;
pub mod reflector;
pub mod stored;
mod sweep;

use std::any::Any;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_api::status::{Cause, Status};
use quorate_raft_store::{
    CommitError, Consistency, Outcome, Page, Range, ReadError, Revision, Store, Transaction, WatchRange, Watcher,
};

pub use key::Home;
pub use stored::{Borrowed, Stored, StoredError, Version};

/// Clients are told to come back after this long when the store cannot serve at the moment.
const RETRY_AFTER_SECONDS: u32 = 1;
/// The cause by which clients recognise a resourceVersion that this member has not reached.
const CAUSE_VERSION_TOO_LARGE: &str = "ResourceVersionTooLarge";

/// A handle on the objects in the store.
#[derive(Clone, Debug)]
pub struct Storage {
    store: Store,
    cache: Arc<OnceLock<Box<dyn Any + Send + Sync>>>,
}

impl Storage {
    pub fn new(store: Store) -> Self {
        Self { store, cache: Arc::default() }
    }

    /// A cache of a higher layer, made at its first use and shared by all clones. Guards get nothing else that outlives a
    /// request. There is one slot: `None` if it holds another type.
    pub fn cache<T: Any + Default + Send + Sync>(&self) -> Option<&T> {
        self.cache.get_or_init(|| Box::<T>::default()).downcast_ref()
    }

    #[inline]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// One object; `namespace` is empty for cluster-scoped resources.
    pub async fn get(
        &self,
        home: &Home,
        namespace: &str,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Stored>, Status> {
        self.get_key(home.object(namespace, name), consistency).await
    }

    pub async fn get_key(&self, key: Bytes, consistency: Consistency) -> Result<Option<Stored>, Status> {
        let (found, _revision) = self.store.get(key, consistency).await.map_err(read_status)?;
        found.as_ref().map(Stored::open).transpose().map_err(stored_status)
    }

    /// All objects of a resource, or of one namespace's, as this member has them; for views and bootstrap, not for
    /// answering lists.
    pub async fn all(&self, home: &Home, namespace: &str) -> Result<(Vec<Stored>, Revision), Status> {
        let (mut start, end) = home.range(namespace);
        let mut revision = None;
        let mut found = Vec::new();
        loop {
            let range = Range { start, end: end.clone(), revision, ..Range::default() };
            let page = self.page(range, Consistency::Local).await?;
            revision = Some(page.revision);
            for item in &page.items {
                found.push(Stored::open(item).map_err(stored_status)?);
            }
            match page.next_start() {
                Some(next) => start = next,
                None => return Ok((found, page.revision)),
            }
        }
    }

    pub async fn page(&self, range: Range, consistency: Consistency) -> Result<Page, Status> {
        self.store.range(range, consistency).await.map_err(read_status)
    }

    pub fn watch(&self, range: WatchRange, after: Revision) -> Result<Watcher, Status> {
        self.store.watch(range, after).map_err(|error| watch_status(error, after))
    }

    pub async fn commit(&self, transaction: Transaction) -> Result<Outcome, Status> {
        self.store.commit(transaction).await.map_err(commit_status)
    }
}

/// The answer to what is stored and damaged, or too new.
pub fn stored_status(error: StoredError) -> Status {
    tracing::error!(%error, "cannot read what is stored");
    Status::internal(error)
}

/// The answer to a read that failed.
pub fn read_status(error: ReadError) -> Status {
    match error {
        ReadError::Compacted { .. } => Status::expired("The resourceVersion for the provided list is too old."),
        ReadError::FutureRevision { head } => too_large_version(None, head),
        ReadError::Unavailable(_) | ReadError::Timeout(_) | ReadError::Fenced(_) => unavailable(&error),
        ReadError::Disk(_) | ReadError::Damaged(_) => Status::internal(error),
    }
}

pub fn watch_status(error: ReadError, after: Revision) -> Status {
    match error {
        ReadError::Compacted { at } => too_old_version(after, at),
        ReadError::FutureRevision { .. }
        | ReadError::Unavailable(_)
        | ReadError::Timeout(_)
        | ReadError::Disk(_)
        | ReadError::Damaged(_)
        | ReadError::Fenced(_) => read_status(error),
    }
}

/// The answer to a watch whose start is no longer in history.
pub fn too_old_version(wanted: Revision, oldest: Revision) -> Status {
    Status::expired(format!("too old resource version: {wanted} ({oldest})"))
}

/// The answer to a read that must see what this member has not seen yet.
pub fn too_large_version(wanted: Option<Revision>, head: Revision) -> Status {
    let message = match wanted {
        Some(wanted) => format!("Too large resource version: {wanted}, current: {head}"),
        None => format!("Too large resource version, current: {head}"),
    };
    Status::timeout(&message, RETRY_AFTER_SECONDS).with_cause(Cause {
        reason: CAUSE_VERSION_TOO_LARGE.to_owned(),
        message: "Too large resource version".to_owned(),
        field: String::new(),
    })
}

fn commit_status(error: CommitError) -> Status {
    match &error {
        CommitError::Unavailable(_) | CommitError::Fenced(_) => unavailable(&error),
        CommitError::FateUnknown(_) => Status::timeout(&error.to_string(), 0),
        CommitError::Overloaded => Status::too_many_requests(error.to_string(), RETRY_AFTER_SECONDS),
        CommitError::TooLarge { .. } | CommitError::TooMany { .. } => Status::too_large(&error.to_string()),
        // Without a time to come back: clients that are given one try ten times before they say a word, and only a person can
        // make room.
        CommitError::DiskFull => Status::service_unavailable(error.to_string()),
        CommitError::DuplicateKey(_) | CommitError::Untold | CommitError::Unfit => Status::internal(error),
    }
}

/// 503 with a time to come back.
pub fn unavailable(error: &dyn std::fmt::Display) -> Status {
    let mut status = Status::service_unavailable(error.to_string());
    status.details.get_or_insert_default().retry_after_seconds = RETRY_AFTER_SECONDS;
    status
}
