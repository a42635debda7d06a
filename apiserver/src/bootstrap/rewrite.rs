//! After an upgrade the leader stores built-in objects of an older schema level anew, so that reads need not lift them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_registry::convert;
use quorate_apiserver_server::convert_on_read;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::stored::SCHEMA_LEVEL;
use quorate_apiserver_storage::{Home, Stored, key, read_status};
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Outcome, Scan, Transaction};

use super::CONCURRENT_WRITES;

/// Before each attempt: a new leader has more urgent work.
const PATIENCE: Duration = Duration::from_secs(30);
/// Between two pieces, for the watchers' sake.
const REST: Duration = Duration::from_millis(50);

pub(super) async fn run(server: &Server, fence: &Fence) {
    loop {
        server.env().clock.sleep(PATIENCE).await;
        match all(server, fence).await {
            Ok(()) => return,
            Err(status) => tracing::warn!(%status, "objects of an older schema level are rewritten later"),
        }
    }
}

async fn all(server: &Server, fence: &Fence) -> Result<(), Status> {
    let done = key::internal("bootstrap", &format!("schema-level-{SCHEMA_LEVEL}"));
    if server.storage().store().get(done.clone(), Consistency::Local).await.map_err(read_status)?.0.is_some() {
        return Ok(());
    }
    let registry = Arc::clone(&server.registry());
    for row in registry.rows() {
        // What expires by itself would live longer for being written.
        if !row.serves_stored_form() || !row.allows(Verb::Watch) || row.strategy.ttl_seconds.is_some() {
            continue;
        }
        let mut pieces = Pieces::of(&row.home);
        while let Some(mut piece) = pieces.next(server).await? {
            piece.retain(|stored| !convert::is_current(row, stored.value()));
            let mut changes = Vec::new();
            for stored in &piece {
                let value = convert_on_read::one(server, row, stored.clone()).await?.value().clone();
                changes.push((stored, Op::Put { key: stored.key.clone(), value, ttl: None }));
            }
            // Whoever was quicker has written today's level.
            commit(server, fence, &changes).await?;
            server.env().clock.sleep(REST).await;
        }
    }
    let put = Op::Put { key: done, value: Bytes::from_static(b"1"), ttl: None };
    let transaction = Transaction { compares: vec![fence.compare()], then: vec![put], numbering: Numbering::PerObject };
    server.storage().commit(transaction).await.map(drop)
}

/// The objects of a resource, each piece as it is when it is read.
pub(super) struct Pieces(Option<Scan>);

impl Pieces {
    pub(super) fn of(home: &Home) -> Self {
        let (start, end) = home.range("");
        Self(Some(Scan { start, end, revision: None }))
    }

    pub(super) async fn next(&mut self, server: &Server) -> Result<Option<Vec<Stored>>, Status> {
        let Some(scan) = self.0.take() else { return Ok(None) };
        let (objects, scanned) = server.storage().sweep(scan).await?;
        self.0 = scanned.rest.map(|rest| Scan { revision: None, ..rest });
        let readable = objects
            .into_iter()
            .filter_map(|object| object.inspect_err(|error| tracing::error!(%error, "it is left as it is")).ok());
        Ok(Some(readable.collect()))
    }
}

/// Makes each change unless its object has changed since it was read; tells whether all were made.
pub(super) async fn commit(server: &Server, fence: &Fence, changes: &[(&Stored, Op)]) -> Result<bool, Status> {
    let mut are_made = true;
    for some in changes.chunks(CONCURRENT_WRITES) {
        let mut commits = Vec::new();
        for (stored, op) in some {
            let compares =
                vec![fence.compare(), Compare::ModRevision { key: stored.key.clone(), revision: stored.revision }];
            commits.push(server.storage().commit(Transaction {
                compares,
                then: vec![op.clone()],
                numbering: Numbering::PerObject,
            }));
        }
        are_made &= try_join_all(commits).await?.iter().all(|outcome| matches!(outcome, Outcome::Committed { .. }));
    }
    Ok(are_made)
}
