//! A watch on `all`: one watch in each member, merged into one stream.
//!
//! The stream outlives its members' watches. A member that was away resumes where it stopped, and one that joins later
//! or was missing from the list starts with an ADDED event for each of its objects.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_api::query::Query;
use quorate_api::status::Status;
use quorate_env::Backoff;
use quorate_env::fair_pool::Permit;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::fan_out::Reader;
use super::request::{Revisions, Target, decode_revisions};
use super::{View, merge};
use crate::client::{escape, text};
use crate::members::MemberCluster;
use crate::routes::{self, Answer, BoxError};

/// Events that wait for a slow client; beyond that the members' watches wait.
const EVENTS_QUEUED_MAX: usize = 64;
const EVENT_BYTES_MAX: usize = 16 << 20;
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(3);
/// Without `timeoutSeconds`, as an API server does.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3600);

struct Watch {
    view: View,
    reader: Reader,
    target: Target,
    events: mpsc::Sender<Bytes>,
}

/// Why the watch in one member stopped.
enum Stop {
    /// It can be resumed.
    Interrupted,
    /// Events are lost, so the client must list again.
    Expired,
}

pub(super) async fn start(
    view: &View,
    reader: Reader,
    members: &[MemberCluster],
    target: Target,
    query: &Query,
    permit: Permit,
) -> Answer {
    if query.flag("sendInitialEvents") {
        return Err(Status::bad_request("the view over all members does not support sendInitialEvents; list first"));
    }
    let revisions = decode_revisions(query.get("resourceVersion"))
        .ok_or_else(|| Status::expired("a watch over all members resumes only from the resourceVersion of a list"))?;
    let seconds = query.integer("timeoutSeconds")?.filter(|seconds| *seconds > 0);
    let timeout = seconds.map_or(DEFAULT_TIMEOUT, |seconds| Duration::from_secs(seconds.unsigned_abs()));
    // Refusals and warnings can only be sent before the stream starts.
    let gathered = reader.gather(members, &target.url("limit=1")).await;
    if let Some(refusal) = gathered.refusal() {
        return Ok(refusal);
    }
    let (events, mut queue) = mpsc::channel(EVENTS_QUEUED_MAX);
    let watch = Watch { view: view.clone(), reader, target, events };
    view.scope.spawn_until_cancelled("watch", async move {
        tokio::select! {
            () = Box::pin(watch.follow_all(revisions)) => {}
            () = watch.events.closed() => {}
            () = watch.view.env.clock.sleep(timeout) => {}
        }
        drop(permit);
    });
    let frames = futures::stream::poll_fn(move |context| queue.poll_recv(context));
    let body = StreamBody::new(frames.map(|event| Ok::<_, BoxError>(Frame::data(event)))).boxed_unsync();
    Ok(gathered.annotate(routes::json(&Value::Null).map(|_| body)))
}

impl Watch {
    /// Resolves when a member's history has expired.
    async fn follow_all(&self, mut revisions: Revisions) {
        let mut registry = self.view.members.subscribe();
        let (mut followed, mut followers) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let snapshot = registry.borrow_and_update().clone();
            for (name, member) in snapshot.iter().filter(|(_, member)| self.target.includes(member)) {
                if followed.insert(member.cluster.metadata.uid.clone()) {
                    followers.push(Box::pin(self.follow(member.clone(), revisions.remove(name))));
                }
            }
            tokio::select! {
                Some(()) = followers.next() => break,
                changed = registry.changed() => if changed.is_err() { return },
            }
        }
        drop(followers);
        let status = Status::expired("a member has left or its history has expired; list again");
        self.send(&json!({"type": "ERROR", "object": status})).await;
    }

    /// Resolves when the client's picture of this member cannot be kept right any more.
    async fn follow(&self, first: MemberCluster, mut revision: Option<String>) {
        let env = &self.view.env;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, env.random.clone());
        while let Some(member) = self.view.members.get(first.cluster.name()).filter(|_| !first.left.is_cancelled()) {
            if revision.is_none() {
                revision = self.list(&member).await;
            }
            if let Some(revision) = &mut revision
                && matches!(self.resume(&member, revision).await, Stop::Expired)
            {
                return;
            }
            env.clock.sleep(backoff.next_delay()).await;
        }
    }

    /// Sends every object as added, and returns the revision of the list.
    async fn list(&self, member: &MemberCluster) -> Option<String> {
        let mut list = match self.reader.get(member, &self.target.url("")).await {
            Ok((list, _)) => list,
            Err(failure) => {
                failure.error.wait(&self.view.env).await;
                return None;
            }
        };
        let is_table = merge::is_table(&list);
        for entry in
            merge::take(&mut list, if is_table { "rows" } else { "items" }).into_iter().filter(Value::is_object)
        {
            let mut object = entry;
            if is_table {
                list["rows"] = json!([object]);
                object = list.clone();
            } else {
                object["apiVersion"] = list["apiVersion"].clone();
                if object["kind"].is_null() {
                    object["kind"] = json!(text(&list, "/kind").trim_end_matches("List"));
                }
            }
            self.mark(&mut object, member);
            self.send(&json!({"type": "ADDED", "object": object})).await;
        }
        Some(text(&list, "/metadata/resourceVersion").to_owned())
    }

    async fn resume(&self, member: &MemberCluster, revision: &mut String) -> Stop {
        let url = self.target.url(&format!("watch=true&allowWatchBookmarks=true&resourceVersion={}", escape(revision)));
        let mut body = match self.reader.open(member, &url).await {
            Ok(response) => response.into_body(),
            Err(failure) if failure.error.code() == Some(410) => return Stop::Expired,
            Err(failure) => {
                failure.error.wait(&self.view.env).await;
                return Stop::Interrupted;
            }
        };
        let mut line = Vec::new();
        while let Some(Ok(frame)) = body.frame().await {
            let data = frame.into_data().unwrap_or_default();
            for part in data.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > EVENT_BYTES_MAX {
                    return Stop::Expired;
                }
                if !line.ends_with(b"\n") {
                    continue;
                }
                let mut event: Value = serde_json::from_slice(&std::mem::take(&mut line)).unwrap_or_default();
                if !event["object"].is_object() || event["type"] == "ERROR" {
                    return if event["object"]["code"] == 410 { Stop::Expired } else { Stop::Interrupted };
                }
                let reached = text(&event, "/object/metadata/resourceVersion");
                if !reached.is_empty() {
                    reached.clone_into(revision);
                }
                if event["type"] != "BOOKMARK" {
                    self.mark(&mut event["object"], member);
                    self.send(&event).await;
                }
            }
        }
        Stop::Interrupted
    }

    fn mark(&self, object: &mut Value, member: &MemberCluster) {
        merge::mark(object, member.cluster.name());
        if self.target.cluster.is_some() {
            merge::qualify(object, member.cluster.name());
        }
    }

    /// A client that has gone ends the whole watch elsewhere.
    async fn send(&self, event: &Value) {
        drop(self.events.send(format!("{event}\n").into()).await);
    }
}
