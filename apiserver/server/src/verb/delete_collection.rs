//! DELETE of a collection: what selectors, limit and continue token leave, some objects at a time.

use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::delete_options::DeleteOptions;
use quorate_apiserver_storage::continuation::Continuation;
use quorate_apiserver_storage::{Stored, stored_status};
use quorate_raft_store::{Consistency, Range, Revision};
use serde_json::{Value, json};

use super::get::presenter;
use super::list;
use super::options::delete_options;
use super::read::{Snapshot, reach};
use super::selection::Selection;
use super::write::Writer;
use super::write::owners::Owners;
use crate::call::Call;
use crate::memory::weight::{COPIES, LARGE_BYTES};
use crate::present::{Chunk, Presenter};

/// Objects per read of the store.
const PAGE: usize = 500;
/// Deletes of small objects under way at one time.
const CONCURRENT: usize = 16;
/// Everything selected is deleted, but what the answer tells of it ends here.
const MAX_ANSWER_BYTES: usize = 16 << 20;

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let mut selection = Selection::parse(call, row)?;
    let presenter = presenter(call, row)?;
    let limit = list::limit(call)?;
    let snapshot = Snapshot::of_list(&call.query, limit)?;
    let options = delete_options(call).await?;
    options.check_for_collection()?;
    super::delete::warn_of_orphans(call, row, &options);
    let dry_run = options.is_dry_run() || call.query.get("dryRun") == "All";
    reach(&call.server, snapshot.consistency()).await?;
    if let Snapshot::Continue(continuation) = &snapshot {
        selection.continue_at(row, continuation)?;
    }
    let mut out = Items { presenter, bytes: Chunk::default(), count: 0, left_out: 0 };
    let mut left = if limit > 0 { limit } else { usize::MAX };
    let mut revision = snapshot.pinned();
    let mut consistency = snapshot.consistency();
    loop {
        let start = selection.start.clone();
        let range = Range { start, end: selection.end.clone(), limit: PAGE, revision, ..Range::default() };
        let page = call.server.storage().page(range, consistency).await?;
        let shown = *revision.get_or_insert(page.revision);
        consistency = Consistency::Local;
        let mut selected = Vec::new();
        let mut rest = None;
        let mut objects = page.items.iter().map(Stored::open).collect::<Result<Vec<_>, _>>().map_err(stored_status)?;
        call.memory.cover(out.bytes.len() + objects.iter().map(|stored| stored.value().len()).sum::<usize>())?;
        if let Some(largest) = objects.iter().max_by_key(|stored| stored.value().len()) {
            call.memory.will_open(largest, COPIES).await?;
        }
        let unlifted = selection.lifter.first(&mut objects).await?;
        for stored in objects {
            if !selection.matches(&stored) {
                continue;
            }
            if left == 0 {
                rest = Some(stored.key.clone());
                break;
            }
            left -= 1;
            selected.push(stored);
        }
        let is_large = selected.iter().any(|stored| stored.value().len() > LARGE_BYTES);
        for batch in selected.chunks(if is_large { 1 } else { CONCURRENT }) {
            let deletes = batch.iter().map(|stored| delete_one(call, row, stored, &options, dry_run));
            // A refusal ends the request, but only after the deletes beside it have come to their end.
            for outcome in futures::future::join_all(deletes).await {
                outcome?;
            }
            for stored in batch {
                out.push(stored)?;
            }
        }
        match unlifted.or_else(|| page.next_start()) {
            Some(next) if rest.is_none() => selection.start = next,
            _ => return out.respond(call, &list_metadata(call, row, &selection, shown, rest).await?),
        }
    }
}

/// `rest` is the first object that the limit left.
async fn list_metadata(
    call: &Call,
    row: &Row,
    selection: &Selection,
    revision: Revision,
    rest: Option<Bytes>,
) -> Result<Value, Status> {
    let mut metadata = json!({"resourceVersion": revision.to_string()});
    let Some(key) = rest else { return Ok(metadata) };
    let (revision, start) = (Some(revision), String::from_utf8_lossy(row.home.relative(&key)).into_owned());
    metadata["continue"] = Continuation { revision, start }.encode().into();
    if selection.is_everything() {
        let rest = Range { start: key, end: selection.end.clone(), revision, count_only: true, ..Range::default() };
        metadata["remainingItemCount"] = call.server.storage().page(rest, Consistency::Local).await?.remaining.into();
    }
    Ok(metadata)
}

async fn delete_one(
    call: &Call,
    row: &Row,
    stored: &Stored,
    options: &DeleteOptions,
    dry_run: bool,
) -> Result<(), Status> {
    let (namespace, name) = place(row, &stored.key);
    let writer =
        Writer { call, row, namespace: &namespace, name: &name, subresource: "", dry_run, owners: Owners::AsGiven };
    match writer.delete(options).await {
        Ok(_) => Ok(()),
        // Somebody else was faster.
        Err(status) if status.is(Reason::NotFound) => Ok(()),
        Err(status) => Err(status),
    }
}

fn place(row: &Row, key: &Bytes) -> (String, String) {
    let relative = String::from_utf8_lossy(row.home.relative(key)).into_owned();
    match relative.split_once('/') {
        Some((namespace, name)) if row.namespaced() => (namespace.to_owned(), name.to_owned()),
        _ => (String::new(), relative),
    }
}

/// The answer: a list of what was deleted, as it was.
struct Items {
    presenter: Presenter,
    bytes: Chunk,
    count: usize,
    left_out: usize,
}

impl Items {
    fn push(&mut self, stored: &Stored) -> Result<(), Status> {
        if self.bytes.len() > MAX_ANSWER_BYTES {
            self.left_out += 1;
            return Ok(());
        }
        self.count += 1;
        self.presenter.push_item(&stored.borrowed(), self.count == 1, &mut self.bytes)
    }

    fn respond(self, call: &Call, metadata: &Value) -> Result<Response<Body>, Status> {
        if self.left_out > 0 {
            let all = self.count + self.left_out;
            call.warnings.add(format!("{all} objects were deleted, the answer holds the first {} of them", self.count));
        }
        self.presenter.respond_list(metadata, self.bytes)
    }
}
