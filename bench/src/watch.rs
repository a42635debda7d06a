//! A watch that is resumed when the server ends it, as kube-apiserver does with one that falls behind for a moment.

use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::connection::Pool;

/// An event's object, with as much of its spec and status as the caller reads.
#[derive(Deserialize)]
pub(crate) struct Object<Spec, Status> {
    pub(crate) metadata: Metadata,
    pub(crate) spec: Spec,
    pub(crate) status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    pub(crate) resource_version: String,
}

#[derive(Deserialize)]
struct Event<T> {
    object: T,
}

pub(crate) struct Watch<'a> {
    pool: &'a Pool,
    path: String,
    events: Incoming,
    unread: Vec<u8>,
    version: String,
}

impl<'a> Watch<'a> {
    /// `path` has a query with `watch=true`.
    pub(crate) async fn open(pool: &'a Pool, path: String) -> Result<Self> {
        let events = pool.client(0).open(pool.prepare(Method::GET, &path, None)?).await?.into_body();
        Ok(Self { pool, path, events, unread: Vec::new(), version: String::new() })
    }

    /// The objects that have arrived, possibly none; an error if nothing comes within `limit`.
    pub(crate) async fn next<Spec: DeserializeOwned, Status: DeserializeOwned>(
        &mut self,
        limit: Duration,
    ) -> Result<Vec<Object<Spec, Status>>> {
        let Some(objects) = self.next_as::<Object<Spec, Status>>(limit).await? else {
            let resumed = Self::open(self.pool, format!("{}&resourceVersion={}", self.path, self.version)).await?;
            (self.events, self.unread) = (resumed.events, Vec::new());
            return Ok(Vec::new());
        };
        if let Some(last) = objects.last() {
            self.version.clone_from(&last.metadata.resource_version);
        }
        Ok(objects)
    }

    /// Like [`Self::next`] for objects of any shape, but `None` when the server has ended the watch.
    #[expect(clippy::disallowed_methods, reason = "it waits for a real server")]
    pub(crate) async fn next_as<T: DeserializeOwned>(&mut self, limit: Duration) -> Result<Option<Vec<T>>> {
        let Some(frame) = tokio::time::timeout(limit, self.events.frame()).await? else { return Ok(None) };
        self.unread.extend_from_slice(&frame?.into_data().unwrap_or_default());
        let whole = self.unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let events = serde_json::Deserializer::from_slice(&self.unread[..whole]).into_iter::<Event<T>>();
        let objects = events.map(|event| Ok(event.context("a watch event")?.object)).collect::<Result<_>>()?;
        self.unread.drain(..whole);
        Ok(Some(objects))
    }
}
