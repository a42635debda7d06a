//! The leader's care of CustomResourceDefinitions: it gives them their names, and deletes the objects of those that go.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_api::status::{Reason, Status};
use quorate_api::time::Time;
use quorate_apiserver_registry::custom::catalog::{Catalog, Entry, GROUP, PLURAL};
use quorate_apiserver_registry::custom::lifecycle::{CLEANUP, TERMINATING};
use quorate_apiserver_registry::custom::naming;
use quorate_apiserver_registry::ledger::reservation;
use quorate_apiserver_server::loopback::Client;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_server::verb::delete::mark;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::stored::{HeaderFields, encode};
use quorate_apiserver_storage::{Home, stored_status};
use quorate_env::Backoff;
use quorate_raft_store::{Consistency, Op};
use serde_json::{Value, json};

use super::rewrite::{Pieces, commit};
use super::{RETRY_FIRST, RETRY_MAX};
use crate::panics::Containment;

/// Definitions are large: each write in flight takes megabytes.
const CONCURRENT_WRITES: usize = 4;
/// Objects that wait for their finalizers are looked at again after so long at most.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

fn reference(entry: &Entry) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": "CustomResourceDefinition", "metadata": {"name": entry.name}})
}

pub(super) async fn keep_names(server: &Server, client: &Client) {
    let containment = Containment::new("crd-naming", server);
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX, server.env().random.clone());
    let (mut changes, mut done) = (server.definitions().changes(), Catalog::default());
    loop {
        if !containment.held.release_due().is_empty() {
            done = Catalog::default();
        }
        match name_all(server, client, &done, &containment).await {
            Ok(catalog) => {
                done = catalog;
                backoff.reset();
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = containment.held.due() => {}
                }
            }
            Err(status) => {
                tracing::warn!(%status, "the status of a definition is written again");
                server.env().clock.sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Looks at the groups that have changed since `done`; gives the catalog that it went by.
async fn name_all(
    server: &Server,
    client: &Client,
    done: &Catalog,
    containment: &Containment,
) -> Result<Catalog, Status> {
    // The names given in the last round must be known.
    server.learn_definitions().await?;
    let catalog = server.registry().catalog().clone();
    let now = Time::from_timestamp(server.env().clock.wall());
    let mut changes = Vec::new();
    for (_, group) in catalog.unlike(done) {
        // The names of a group are decided together, and its newest definition is the likeliest cause of a panic.
        let Some(newest) = group.values().max_by_key(|entry| entry.revision) else { continue };
        changes.extend(containment.run(&reference(newest), async { Ok(naming::plan(group, now)) }).await?);
    }
    let mut outcome = Ok(());
    for some in changes.chunks(CONCURRENT_WRITES) {
        let writes: Vec<_> =
            some.iter().map(|(entry, standing)| patch(client, entry, json!({"status": standing}))).collect();
        outcome = join_all(writes).await.into_iter().fold(outcome, Result::and);
    }
    outcome.map(|()| catalog)
}

/// Changes the revision that `entry` is. If there is a newer one, the catalog changes and brings it up again.
async fn patch(client: &Client, entry: &Entry, mut patch: Value) -> Result<(), Status> {
    patch["metadata"]["resourceVersion"] = entry.revision.to_string().into();
    match client.merge(&format!("/apis/{GROUP}/v1/{PLURAL}/{}/status", entry.name), &patch).await {
        Err(status) if !status.is(Reason::Conflict) && !status.is(Reason::NotFound) => Err(status),
        _ => Ok(()),
    }
}

pub(super) async fn keep_cleaning(server: &Server, client: &Client, fence: &Fence) {
    let containment = Containment::new("crd-finalizer", server);
    let mut backoff = Backoff::new(RETRY_FIRST, LOOK_AGAIN, server.env().random.clone());
    let mut changes = server.definitions().changes();
    loop {
        let is_due = |entry: &&Arc<Entry>| entry.is_deleting && entry.finalizers.iter().any(|name| name == CLEANUP);
        let due: Vec<Arc<Entry>> = server.registry().catalog().entries().filter(is_due).cloned().collect();
        containment.held.release_due();
        for entry in &due {
            if let Err(status) = containment.run(&reference(entry), clean(server, client, fence, entry)).await {
                tracing::warn!(%status, definition = entry.name, "its objects are not all deleted yet");
            }
        }
        tokio::select! {
            Ok(()) = changes.changed() => backoff.reset(),
            () = server.env().clock.sleep(backoff.next_delay()), if !due.is_empty() => {}
            else => return,
        }
    }
}

async fn clean(server: &Server, client: &Client, fence: &Fence, entry: &Entry) -> Result<(), Status> {
    let now = Time::from_timestamp(server.env().clock.wall());
    let (goes_on, reason, message) = match &entry.home {
        None => (false, "OverlappingBuiltInResource", "instances overlap with built-in resources in storage"),
        Some(_) if !entry.standing.is_established() => (false, "NeverEstablished", "resource was never established"),
        Some(home) if empty(server, fence, entry, home, now).await? => {
            (false, "InstanceDeletionCompleted", "removed all instances")
        }
        Some(_) => (true, "InstanceDeletionInProgress", "CustomResource deletion is in progress"),
    };
    let mut standing = entry.standing.clone();
    standing.set(TERMINATING, goes_on, reason, message, now);
    if goes_on && standing == entry.standing {
        return Ok(());
    }
    let finalizers: Vec<&String> = entry.finalizers.iter().filter(|name| goes_on || *name != CLEANUP).collect();
    patch(client, entry, json!({"metadata": {"finalizers": finalizers}, "status": standing})).await
}

/// Deletes in the store itself: the operator whose webhooks would admit or convert is usually gone by now. Tells whether
/// nothing is left.
async fn empty(server: &Server, fence: &Fence, entry: &Entry, home: &Home, now: Time) -> Result<bool, Status> {
    if *home == reservation::home() {
        return reservation::release_all(server.storage(), fence).await;
    }
    let (mut pieces, mut is_empty) = (Pieces::of(home), true);
    while let Some(piece) = pieces.next(server).await? {
        // Objects read under a later definition of the same name are not to be touched.
        let definitions = Home::new(GROUP, PLURAL);
        let newest = server.storage().get(&definitions, "", &entry.name, Consistency::Local).await?;
        if newest.is_none_or(|newest| !newest.is_deleting()) {
            return Ok(false);
        }
        let mut changes = Vec::new();
        for stored in &piece {
            if stored.is_deleting() {
                is_empty = false;
                continue;
            }
            let (key, mut object) = (stored.key.clone(), stored.object().map_err(stored_status)?);
            if object.finalizers().is_empty() {
                changes.push((stored, Op::Delete { key }));
                continue;
            }
            is_empty = false;
            mark(&mut object, now);
            // Without a stamp: readers lift it.
            changes.push((stored, Op::Put { key, value: encode(&object, &HeaderFields::default()).into(), ttl: None }));
        }
        is_empty &= commit(server, fence, &changes).await?;
    }
    Ok(is_empty)
}
