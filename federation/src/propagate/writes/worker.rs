//! The task of one member: it watches the member's copies and works through the member's queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch::Receiver;

use super::turns::Cursor;
use super::write::{self, Task};
use crate::client::{Resource, text};
use crate::object::{self, Reference};
use crate::propagate::Catalog;
use crate::propagate::inputs::kinds::{self, Kind, ObjectKey};
use crate::propagate::inputs::{claims, lookup, served, survey};
use crate::propagate::link::{Copies, Link, Listing};
use crate::watcher::{self, Event, Source};

pub(crate) const AUTOSCALERS: Resource =
    Resource::new("autoscaling/v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler");
/// Requests in flight to one member, and those for one namespace, whose webhook may be slow.
const WRITES_MAX: usize = 12;
const NAMESPACE_WRITES_MAX: usize = 8;
const IDLE: Duration = Duration::from_secs(3600);

/// Works while the member is reachable. Each return starts with new lists, so it does not wait for a watch's back-off.
pub(crate) async fn run(link: Arc<Link>, mut reachable: Receiver<bool>) {
    let mut surveyed = BTreeSet::new();
    while reachable.wait_for(|reachable| *reachable).map(|result| result.is_ok()).await {
        link.copies.lock().autoscalers = None;
        tokio::select! {
            is_gone = reachable.wait_for(|reachable| !*reachable).map(|result| result.is_err()) => if is_gone { return },
            () = Box::pin(survey::run(&link, &mut surveyed)) => {}
            () = Box::pin(work(&link)) => {}
            () = Box::pin(claims::follow(&link)) => {}
            () = Box::pin(lookup::serve(&link)) => {}
            () = Box::pin(served::follow(&link)) => {}
        }

        // Now, because the planner may see the member's return before this task does.
        let copies = &mut *link.copies.lock();
        copies.kinds.values_mut().for_each(|listing| *listing = Listing::Outstanding);
        for (_, entry) in copies.entries.iter_mut() {
            entry.busy = false;
        }
    }
}

async fn work(link: &Link) {
    let clock = &link.rest.env().clock;
    let mut catalog = link.hub.catalog.subscribe();
    let mut watched: BTreeMap<Arc<str>, (Arc<Kind>, AbortHandle)> = BTreeMap::new();
    let mut watches: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
    let mut writes: FuturesUnordered<BoxFuture<'_, Arc<str>>> = FuturesUnordered::new();
    // The namespace of each write in flight.
    let mut writing: Vec<Arc<str>> = Vec::new();
    let (mut cursor, mut watches_autoscalers) = (Cursor::default(), false);
    loop {
        let mut kinds = Arc::clone(&catalog.borrow_and_update());
        let now = clock.now();
        let next_retry = {
            let copies = &mut *link.copies.lock();
            for (id, version) in &copies.versions {
                Arc::make_mut(&mut kinds).entry(Arc::clone(id)).and_modify(|kind| *kind = kind.in_version(version));
            }
            watched.retain(|id, (kind, handle)| {
                let current = copies.kinds.contains_key(id) && kinds.get(id) == Some(&*kind);
                if !current {
                    handle.abort();
                }
                current
            });
            for (id, listing) in &mut copies.kinds {
                let Some(kind) = kinds.get(id).filter(|_| !watched.contains_key(id)) else { continue };
                *listing = Listing::Outstanding;
                let (future, handle) = abortable(watch_copies(link, Arc::clone(kind)));
                watches.push(future.map(drop).boxed());
                watched.insert(Arc::clone(id), (Arc::clone(kind), handle));
                if kind.replicas.is_some() && !std::mem::replace(&mut watches_autoscalers, true) {
                    watches.push(watch_autoscalers(link).boxed());
                }
            }
            while let Some((_, key)) = copies.retries.first().filter(|(at, _)| *at <= now).cloned() {
                copies.retries.pop_first();
                if let Some(entry) = copies.entries.get_mut(&key) {
                    entry.retry_at = None;
                    copies.queue.insert(key);
                }
            }
            while writes.len() < WRITES_MAX
                && let Some(task) = next_task(copies, &kinds, &mut cursor, &writing)
            {
                let namespace = task.namespace();
                writing.push(Arc::clone(&namespace));
                writes.push(write::perform(link, task).map(|()| namespace).boxed());
            }
            copies.retries.first().map_or(now + IDLE, |(at, _)| *at)
        };
        tokio::select! {
            () = link.wake.notified() => {}
            _ = catalog.changed() => {}
            () = clock.sleep_until(next_retry) => {}
            Some(()) = watches.next() => {}
            Some(namespace) = writes.next() => {
                if let Some(index) = writing.iter().position(|it| *it == namespace) {
                    writing.swap_remove(index);
                }
            }
        }
        // Verifying a copy awaits nothing, and each of a thousand members may have thousands.
        tokio::task::yield_now().await;
    }
}

/// Takes the next key that can be worked on.
fn next_task(copies: &mut Copies, kinds: &Catalog, cursor: &mut Cursor, writing: &[Arc<str>]) -> Option<Task> {
    let has_room = |namespace: &str| writing.iter().filter(|it| ***it == *namespace).count() < NAMESPACE_WRITES_MAX;
    loop {
        let is_free = |key: &ObjectKey| copies.entries.get(key).is_none_or(|entry| !entry.busy);
        let key = cursor.take(&mut copies.queue, has_room, is_free)?;
        // What is skipped here is queued again when its list arrives, or when its Namespace is written.
        let Some(kind) = kinds.get(&key.kind) else { continue };
        let namespace = copies.entries.get(&ObjectKey::of_namespace(&key.namespace));
        let awaits_namespace = !key.is_namespace()
            && namespace
                .is_some_and(|entry| entry.target().is_some() && entry.copy.is_none() && entry.outcome.is_none());
        let awaits_list = copies.kinds.get(&key.kind) != Some(&Listing::Done)
            || kind.replicas.is_some() && copies.autoscalers.is_none();
        let autoscaled = kind.replicas.is_some() && copies.autoscaler_of(&key).is_some();
        let Some(entry) = copies.entries.get_mut(&key) else { continue };
        if !awaits_list && !awaits_namespace && entry.is_due() {
            return Some(Task::take(key, kind, entry, autoscaled).in_version(copies.versions.get(&kind.id)));
        }
    }
}

async fn watch_copies(link: &Link, kind: Arc<Kind>) {
    let pace = Some(Arc::clone(&link.hub.pace));
    let source = Source {
        streamed: true,
        pace,
        ..Source::new(&link.rest, kind.resource.clone()).labels(kind.selector_of_copies())
    };
    link.copies.lock().begin_list(&kind.id);
    let mut is_listing = true;

    let mut sink = |event| match event {
        Event::Changed(object) => link.observe(&kind, object, true, is_listing),
        Event::Deleted(object) => link.observe(&kind, object, false, false),
        Event::Listed(_) => {
            is_listing = false;
            end_list(link, &kind, Listing::Done);
        }
        // The watch resumes where it broke off.
        Event::Failed(error) if error.is_no_answer() && !is_listing => {}
        Event::Failed(error) => {
            link.copies.lock().begin_list(&kind.id);
            is_listing = true;
            if error.is_not_found() {
                return end_list(link, &kind, Listing::Failed(error));
            }
            let listing = if matches!(error.code(), None | Some(410 | 429)) {
                Listing::Outstanding
            } else {
                Listing::Failed(error)
            };
            let copies = &mut *link.copies.lock();
            copies.kinds.insert(Arc::clone(&kind.id), listing);
            link.report_all(copies);
        }
    };
    watcher::run(&source, &mut sink).await;
}

fn end_list(link: &Link, kind: &Kind, listing: Listing) {
    let copies = &mut *link.copies.lock();
    let absent = copies.entries.iter_mut().filter(|(key, entry)| key.kind == kind.id && !entry.is_listed);
    let absent: Vec<_> = absent
        .map(|(key, entry)| {
            entry.revision = 0;
            key.clone()
        })
        .collect();
    for key in &absent {
        link.forget(copies, key);
    }
    if listing != Listing::Done && !copies.entries.keys().any(|key| key.kind == kind.id) {
        copies.kinds.remove(&kind.id);
    } else if copies.kinds.insert(Arc::clone(&kind.id), listing.clone()) != Some(listing) {
        copies.enqueue_kind(&kind.id);
        link.report_all(copies);
    }
    link.wake.notify_one();
}

/// The workload that a HorizontalPodAutoscaler scales.
pub(crate) fn scale_target(autoscaler: &Value) -> ObjectKey {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Spec {
        scale_target_ref: Reference,
    }
    let target = object::spec::<Spec>(autoscaler).unwrap_or_default().scale_target_ref;
    ObjectKey::new(&kinds::id(&target.api_version, &target.kind), text(autoscaler, "/metadata/namespace"), &target.name)
}

async fn watch_autoscalers(link: &Link) {
    let id = kinds::id(&AUTOSCALERS.api_version, &AUTOSCALERS.kind);
    let row = |object: &Value| (ObjectKey::of(&id, object), scale_target(object));
    let mut sink = |event| {
        let copies = &mut *link.copies.lock();
        let exists = matches!(event, Event::Changed(_));
        match event {
            Event::Changed(object) | Event::Deleted(object) => {
                let ((key, target), known) = (row(&object), copies.autoscalers.get_or_insert_default());
                let old = if exists { known.insert(key, target.clone()) } else { known.remove(&key) };
                if exists && old.as_ref() == Some(&target) {
                    return;
                }
                copies.queue.extend(old.into_iter().chain([target]));
            }
            Event::Listed(objects) => {
                copies.autoscalers = Some(objects.iter().map(row).collect());
                copies.queue.extend(copies.entries.keys().cloned());
            }
            // Autoscalers that cannot be read must not stop every workload.
            Event::Failed(error) if matches!(error.code(), Some(403 | 404)) && copies.autoscalers.is_none() => {
                copies.autoscalers = Some(BTreeMap::new());
                copies.queue.extend(copies.entries.keys().cloned());
            }
            Event::Failed(_) => {}
        }
        link.wake.notify_one();
    };
    watcher::run(&Source::new(&link.rest, AUTOSCALERS), &mut sink).await;
}
