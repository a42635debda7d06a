//! Version 2 of restic's REST protocol, over one repository in the bucket.

use std::ops::Range;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RANGE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use quorate_reflector::client::Error;
use quorate_restic::protocol::LISTING;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::folder::{CONFIG, Folder, KEYS, KINDS, LOCKS, MARKER, SNAPSHOTS, is_id, parse_repository};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    Read,
    /// Also to remove the locks that it wrote.
    Append,
    Delete,
}

#[derive(Debug)]
pub(crate) struct Repository<'a> {
    pub(crate) folder: &'a Folder,
    pub(crate) name: &'a str,
    pub(crate) permission: Permission,
}

/// A refusal keeps its status. Anything else is trouble with the bucket, and worth a retry.
pub(crate) fn status_of(error: anyhow::Error) -> Error {
    error.downcast().unwrap_or_else(|error| Error::status(502, format!("{error:#}")))
}

pub(crate) fn refusal(code: u16, message: impl Into<String>) -> anyhow::Error {
    Error::status(code, message).into()
}

impl Repository<'_> {
    /// `path` is relative to the repository.
    pub(crate) async fn serve(&self, path: &str, request: &Request<Bytes>) -> anyhow::Result<Response<Bytes>> {
        let invalid = || refusal(400, "this is no request of restic's REST protocol");
        parse_repository(self.name).ok_or_else(invalid)?;
        if self.permission == Permission::Read && !request.method().is_safe() {
            return Err(refusal(403, "the repository is read-only"));
        }

        let (kind, id) = path.split_once('/').unwrap_or((path, ""));
        let object = match (request.method(), kind, id) {
            // A bucket has no folders to create.
            (&Method::POST, "", "") => return Ok(Response::default()),
            (&Method::GET, _, "") if KINDS.contains(&kind) => return self.list(kind).await,
            (_, CONFIG, "") => self.folder.config(self.name),
            _ if KINDS.contains(&kind) && is_id(id) => self.folder.object(self.name, kind, id),
            _ => return Err(invalid()),
        };

        match *request.method() {
            Method::HEAD => self.head(&object).await,
            Method::GET => {
                let range = request.headers().get(RANGE).filter(|range| *range != "bytes=0-");
                let range = range.map(|range| parse_range(range).ok_or_else(invalid)).transpose()?;
                self.get(&object, range).await
            }
            Method::POST => self.put(&object, kind, id, request.body().clone()).await.map(|()| Response::default()),
            Method::DELETE => self.delete(&object, kind, id).await.map(|()| Response::default()),
            _ => Err(invalid()),
        }
    }

    async fn list(&self, kind: &str) -> anyhow::Result<Response<Bytes>> {
        let objects = self.folder.objects(self.name, kind).await?;
        let listing: Value = objects.iter().map(|object| json!({"name": object.name, "size": object.bytes})).collect();
        Ok(Response::builder().header(CONTENT_TYPE, LISTING).body(listing.to_string().into())?)
    }

    async fn head(&self, object: &str) -> anyhow::Result<Response<Bytes>> {
        let response = match self.folder.bucket.size(object).await? {
            Some(size) => Response::builder().header(CONTENT_LENGTH, size),
            None => Response::builder().status(StatusCode::NOT_FOUND),
        };
        Ok(response.body(Bytes::new())?)
    }

    async fn get(&self, object: &str, range: Option<Range<u64>>) -> anyhow::Result<Response<Bytes>> {
        let bucket = &self.folder.bucket;
        let respond = |status, content| Ok(Response::builder().status(status).body(content)?);

        match (bucket.get(object, range.clone()).await, range) {
            (Ok(None), _) => respond(StatusCode::NOT_FOUND, Bytes::new()),
            (Ok(Some(content)), None) => respond(StatusCode::OK, content),
            (Ok(Some(content)), Some(_)) => respond(StatusCode::PARTIAL_CONTENT, content),
            (Err(error), None) => Err(error),
            // A truncated object is damage, not an outage.
            (Err(error), Some(range)) => match bucket.size(object).await? {
                Some(size) if size <= range.start => respond(StatusCode::RANGE_NOT_SATISFIABLE, Bytes::new()),
                _ => Err(error),
            },
        }
    }

    async fn put(&self, object: &str, kind: &str, id: &str, content: Bytes) -> anyhow::Result<()> {
        let bucket = &self.folder.bucket;
        if [CONFIG, KEYS].contains(&kind) && self.folder.is_initialized(self.name).await? {
            let is_retry = bucket.get(object, None).await? == Some(content);
            return if is_retry { Ok(()) } else { Err(refusal(403, "the repository is already initialized")) };
        }

        // So an object can only be overwritten with itself.
        let hashed = content.clone();
        if kind != CONFIG && quorate_env::blocking(move || hex::encode(digest(&SHA256, &hashed))).await != id {
            return Err(refusal(400, "the object's name is not the SHA-256 of its content"));
        }

        if [LOCKS, SNAPSHOTS].contains(&kind) && bucket.size(object).await?.is_none() {
            let marker = if kind == LOCKS { self.folder.lock_marker(id) } else { self.folder.upload_marker(id) };
            bucket.put(&marker, MARKER).await?;
        }
        bucket.put(object, content).await
    }

    async fn delete(&self, object: &str, kind: &str, id: &str) -> anyhow::Result<()> {
        let bucket = &self.folder.bucket;
        let marker = self.folder.lock_marker(id);
        if kind == LOCKS && bucket.size(&marker).await?.is_some() {
            bucket.delete(object).await?;
            return bucket.delete(&marker).await;
        }

        if self.permission != Permission::Delete {
            return Err(refusal(403, "the repository is append-only"));
        }
        bucket.delete(object).await
    }
}

fn parse_range(header: &HeaderValue) -> Option<Range<u64>> {
    let (first, last) = header.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    let last: u32 = if last.is_empty() { u32::MAX } else { last.parse().ok()? };

    Some(first.parse().ok()?..u64::from(last) + 1).filter(|range| !range.is_empty())
}
