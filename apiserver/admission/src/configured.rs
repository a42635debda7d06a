//! The objects that configure admission, in the form in which they are used.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_storage::cached_list::CachedList;
use quorate_apiserver_storage::{Home, Storage, Stored, stored_status};
use quorate_raft_store::Revision;
use tokio::sync::Semaphore;

pub(super) const GROUP: &str = "admissionregistration.k8s.io";

/// Each revision of an object is compiled once, and is in force for every write that this member takes after it.
#[derive(Debug)]
pub(crate) struct Configured<T> {
    standing: CachedList,
    compile: fn(&Object) -> T,
    last: Arc<Mutex<Compiled<T>>>,
    /// One caller compiles, and the others wait for it without holding a thread.
    turn: Arc<Semaphore>,
}

#[derive(Debug)]
struct Compiled<T> {
    sources: Arc<[Stored]>,
    all: Arc<[Arc<T>]>,
}

impl<T: Send + Sync + 'static> Configured<T> {
    pub(crate) fn new(plural: &str, compile: fn(&Object) -> T) -> Self {
        let last = Arc::new(Mutex::new(Compiled { sources: Arc::new([]), all: Arc::new([]) }));
        Self { standing: CachedList::new(Home::new(GROUP, plural)), compile, last, turn: Arc::new(Semaphore::new(1)) }
    }

    /// In the order of their names.
    pub(crate) async fn all(&self, storage: &Storage) -> Result<Arc<[Arc<T>]>, Status> {
        let sources = self.standing.all(storage).await?;
        match self.compiled(&sources) {
            Some(all) => Ok(all),
            None => Box::pin(self.catch_up(storage)).await,
        }
    }

    fn compiled(&self, sources: &Arc<[Stored]>) -> Option<Arc<[Arc<T>]>> {
        let mut last = self.last.lock();
        if !Arc::ptr_eq(&last.sources, sources) {
            if last.sources.iter().map(version).ne(sources.iter().map(version)) {
                return None;
            }
            last.sources = Arc::clone(sources);
        }
        Some(Arc::clone(&last.all))
    }

    /// Expressions are left for later (`deferred.rs`). The outcome is kept even if the request that began it has gone.
    async fn catch_up(&self, storage: &Storage) -> Result<Arc<[Arc<T>]>, Status> {
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        // What was read before the wait may be older than what has been compiled since.
        let sources = self.standing.all(storage).await?;
        if let Some(all) = self.compiled(&sources) {
            return Ok(all);
        }
        let (last, compile) = (Arc::clone(&self.last), self.compile);
        quorate_env::blocking(move || {
            let _until_done = turn;
            let known: BTreeMap<_, _> = {
                let last = last.lock();
                last.sources.iter().map(version).zip(last.all.iter().cloned()).collect()
            };
            let all = sources.iter().map(|source| match known.get(&version(source)) {
                Some(compiled) => Ok(Arc::clone(compiled)),
                None => source.object().map(|object| Arc::new(compile(&object))).map_err(stored_status),
            });
            let all = all.collect::<Result<Arc<[Arc<T>]>, Status>>()?;
            *last.lock() = Compiled { sources, all: Arc::clone(&all) };
            Ok(all)
        })
        .await
    }
}

fn version(source: &Stored) -> (Bytes, Revision) {
    (source.key.clone(), source.revision)
}
