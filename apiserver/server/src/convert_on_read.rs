//! The slow way of reads. A record of an older schema level, or of another version or schema of a custom resource, is
//! *lifted* into the record that it would be today, header row included. Selectors and encodings see only such records.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_api::object::Object;
use quorate_api::schema;
use quorate_api::status::Status;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::convert::is_current;
use quorate_apiserver_storage::{Stored, stored_status};
use quorate_raft_store::{Change, Event, KeyValue};

use crate::server::Server;

/// Stored bytes that are parsed, and sent to a webhook, at once.
const BATCH_BYTES: usize = 256 << 10;
/// Callers bound the stored bytes that they hold, but a default that came later makes each small object a huge one.
const MAX_GROWTH_BYTES: usize = 1 << 20;

/// `stored` need not be what the store has: nothing is shared.
pub async fn one(server: &Server, row: &Row, stored: Stored) -> Result<Stored, Status> {
    if is_current(row, stored.value()) {
        return Ok(stored);
    }
    let mut records = records(server, row, vec![stored.object().map_err(stored_status)?]).await?;
    with_record(&stored, records.pop().unwrap_or_default())
}

fn records<'a>(server: &'a Server, row: &'a Row, objects: Vec<Object>) -> BoxFuture<'a, Result<Vec<Bytes>, Status>> {
    if let Some(custom) = &row.custom {
        return Box::pin(custom.lifted(server.converter(), objects));
    }
    let records = objects.into_iter().map(|mut object| {
        (row.strategy.default)(&mut object);
        if let Some(schema) = schema::for_gvk(&row.resource.storage) {
            object.canonicalize(schema).map_err(Status::internal)?;
        }
        Ok(row.record(&object))
    });
    Box::pin(std::future::ready(records.collect::<Result<Vec<Bytes>, Status>>()))
}

fn with_record(stored: &Stored, record: Bytes) -> Result<Stored, Status> {
    Stored::from_parts(stored.key.clone(), record, stored.revision).map_err(stored_status)
}

/// Tells by how much it has grown.
fn replace(stored: &mut Stored, record: Bytes) -> Result<usize, Status> {
    let growth = record.len().saturating_sub(stored.value().len());
    *stored = with_record(stored, record)?;
    Ok(growth)
}

/// Lifts versions that are in the store, once for all lists and watches of a row.
#[derive(Clone, Debug)]
pub(crate) struct Lifter {
    pub(crate) server: Server,
    pub(crate) row: Arc<Row>,
}

impl Lifter {
    pub(crate) async fn one(&self, mut version: Stored) -> Result<Stored, Status> {
        if !is_current(&self.row, version.value()) {
            self.some(std::slice::from_mut(&mut version)).await?;
        }
        Ok(version)
    }

    /// Lifts the first of them, one at least, and drops the others. Gives the key to go on with, if there were others.
    pub(crate) async fn first(&self, versions: &mut Vec<Stored>) -> Result<Option<Bytes>, Status> {
        let done = self.some(versions).await?;
        Ok(versions.drain(done..).next().map(|next| next.key))
    }

    /// Like the next, tells how many it has lifted, from the first on.
    async fn some(&self, versions: &mut [Stored]) -> Result<usize, Status> {
        let (mut done, mut growth) = (0, 0);
        while done < versions.len() && growth < MAX_GROWTH_BYTES {
            done += self.batch(&mut versions[done..], &mut growth).await?;
        }
        Ok(done)
    }

    async fn batch(&self, versions: &mut [Stored], growth: &mut usize) -> Result<usize, Status> {
        let (mut batch, mut bytes, mut end) = (Vec::new(), 0, versions.len());
        for (index, stored) in versions.iter_mut().enumerate() {
            if bytes >= BATCH_BYTES || *growth >= MAX_GROWTH_BYTES {
                end = index;
                break;
            }
            if is_current(&self.row, stored.value()) {
                continue;
            }
            if let Some(record) = self.server.encodings().lifted(&self.row, stored) {
                *growth += replace(stored, record)?;
            } else {
                bytes += stored.value().len();
                batch.push((index, stored));
            }
        }
        let objects =
            batch.iter().map(|(_, stored)| stored.object()).collect::<Result<_, _>>().map_err(stored_status)?;
        let mut records = records(&self.server, &self.row, objects).await?.into_iter();
        for (index, stored) in batch {
            let Some(record) = records.next() else { return Ok(index) };
            let shared = self.server.encodings().keep_lifted(&self.row, stored, &record);
            *growth += replace(stored, shared)?;
        }
        Ok(end)
    }

    pub(crate) fn are_current(&self, events: &[Arc<Event>]) -> bool {
        let is_current = |kv: &KeyValue| is_current(&self.row, &kv.value);
        events.iter().all(|event| {
            event.previous.iter().all(is_current) && !matches!(&event.change, Change::Put(kv) if !is_current(kv))
        })
    }

    /// The first of the events, one at least.
    ///
    /// Only a watch that `selects` looks into the state before a change. `None`: the definition has changed, and the
    /// watch must end rather than prune new objects by the old schema.
    pub(crate) async fn events(&self, events: &[Arc<Event>], selects: bool) -> Result<Option<Vec<Arc<Event>>>, Status> {
        let _turn = match &self.row.custom {
            Some(custom) if !self.server.definitions().catch_up().await || custom.definition.is_replaced() => {
                return Ok(None);
            }
            Some(custom) => custom.turn(self.server.converter()).await,
            None => None,
        };
        let mut events: Vec<Event> = events.iter().map(|event| Event::clone(event)).collect();
        let mut states: Vec<&mut KeyValue> = Vec::new();
        let mut ends = Vec::new();
        for Event { change, previous, .. } in &mut events {
            match change {
                Change::Put(kv) => states.extend(previous.as_mut().filter(|_| selects).into_iter().chain([kv])),
                Change::Delete => states.extend(previous.as_mut()),
            }
            ends.push(states.len());
        }
        let mut versions =
            states.iter().map(|kv| Stored::open(kv)).collect::<Result<Vec<_>, _>>().map_err(stored_status)?;
        let mut done = self.some(&mut versions).await?;
        if !ends.contains(&done)
            && let Some(second) = versions.get_mut(done..=done)
        {
            // The two states of an event go together.
            done += self.some(second).await?;
        }
        for (kv, lifted) in states.into_iter().zip(versions) {
            kv.value = lifted.value().clone();
        }
        events.truncate(ends.partition_point(|end| *end <= done));
        Ok(Some(events.into_iter().map(Arc::new).collect()))
    }

    /// Resolves when the row is no longer served as it was.
    pub(crate) async fn retired(&self) {
        match &self.row.custom {
            Some(custom) => Box::pin(custom.definition.retired(&self.server.env().clock)).await,
            None => std::future::pending().await,
        }
    }
}
