//! Which part of the history of a namespace's name belongs to the namespace that has the name today.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::{Home, Stored};
use quorate_env::blocking;
use quorate_raft_store::{Consistency, KeyValue, Revision};

use super::Version;

/// Picks the versions of today's namespace. Those of one key must come oldest first.
pub(super) struct Tenure {
    begin: Option<Revision>,
    written: BTreeSet<Bytes>,
}

impl Tenure {
    pub(super) fn since(begin: Option<Revision>) -> Self {
        Self { begin, written: BTreeSet::new() }
    }

    pub(super) fn includes(&mut self, version: &Version) -> bool {
        // A deletion within a gap of the backups has the revision of the gap's end, so it goes with the value before it.
        if version.value.is_none() {
            return self.written.contains(&version.key);
        }

        let is_own = self.begin.is_some_and(|begin| begin <= version.revision);
        self.written.extend(is_own.then(|| version.key.clone()));
        is_own
    }
}

pub(super) fn namespace_key(namespace: &str) -> Bytes {
    Home::new("", "namespaces").object("", namespace)
}

/// The revision from which on `versions` are those of today's namespace. None if there is no such namespace, or if they
/// are all from before its creation. They must include the versions of the Namespace itself.
pub(super) async fn begin(server: &Server, namespace: &str, versions: &[Version]) -> Result<Option<Revision>, String> {
    let read = server.storage().store().get(namespace_key(namespace), Consistency::Linearizable).await;
    let (present, _revision) = read.map_err(|error| error.to_string())?;
    let Some(present) = present else { return Ok(None) };

    let own: Vec<Version> = versions.iter().filter(|version| version.key == present.key).cloned().collect();
    blocking(move || begin_of(&present, &own)).await
}

fn begin_of(present: &KeyValue, versions: &[Version]) -> Result<Option<Revision>, String> {
    let today = Stored::open(present).map_err(|error| error.to_string())?;
    let mut begin = None;

    for version in versions {
        let Some(then) = version.stored()? else { continue };

        if then.uid() == today.uid() {
            begin = Some(present.create_revision);
        } else if version.revision >= present.create_revision {
            // A restore of the cluster has brought this namespace back, and the backups still hold its successor.
            return Err(
                "another namespace had this name before the cluster was restored, and reading it needs the right \
                 in all namespaces; choose a --since or --to-time after that restore, or ask an administrator"
                    .to_owned(),
            );
        }
    }

    Ok(begin)
}
