//! The objects that configure admission, in the form in which they are used.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_api::object::Object;
use quorate_api::status::Status;

use crate::storage::standing::Standing;
use crate::storage::{Home, Storage, Stored, stored_status};

pub(super) const GROUP: &str = "admissionregistration.k8s.io";

/// Each revision of an object is compiled once, and is in force for every write that this member takes after it.
#[derive(Debug)]
pub(crate) struct Configured<T> {
    standing: Standing,
    compile: fn(&Object) -> T,
    last: Mutex<Compiled<T>>,
}

#[derive(Debug)]
struct Compiled<T> {
    sources: Arc<[Stored]>,
    all: Arc<[Arc<T>]>,
}

impl<T> Configured<T> {
    pub(crate) fn new(plural: &str, compile: fn(&Object) -> T) -> Self {
        let last = Mutex::new(Compiled { sources: Arc::new([]), all: Arc::new([]) });
        Self { standing: Standing::new(Home::new(GROUP, plural)), compile, last }
    }

    /// In the order of their names.
    pub(crate) async fn all(&self, storage: &Storage) -> Result<Arc<[Arc<T>]>, Status> {
        let sources = self.standing.all(storage).await?;
        let mut last = self.last.lock();
        if !Arc::ptr_eq(&last.sources, &sources) {
            let versions = last.sources.iter().map(|source| (&source.key, source.revision));
            let known: BTreeMap<_, _> = versions.zip(last.all.iter()).collect();
            let all = sources.iter().map(|source| match known.get(&(&source.key, source.revision)) {
                Some(&compiled) => Ok(Arc::clone(compiled)),
                None => source.object().map(|object| Arc::new((self.compile)(&object))).map_err(stored_status),
            });
            let all = all.collect::<Result<_, Status>>()?;
            *last = Compiled { sources, all };
        }
        Ok(Arc::clone(&last.all))
    }
}
