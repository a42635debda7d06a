//! Answers the nodes. Every request is checked against the PersistentVolume as it is now.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use anyhow::ensure;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use quorate_api::status::{Status, without_reason};
use quorate_reflector::client::{Error, items};
use quorate_restic::protocol::{self, BackupJob, Begin, Finish, RestoreJob, Snapshot};
use quorate_restic::record::{Backup, Upload};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::Semaphore;

use crate::folder::{DELETED, OWNER, SNAPSHOTS, is_id};
use crate::leader::{Leader, NODES};
use crate::rest::{Permission, Repository, refusal, status_of};
use crate::schedule;
use crate::volume::Volume;

/// Each holds one object in memory.
const MAX_TRANSFERS: usize = 16;
/// So that a slow node cannot take them all.
const MAX_TRANSFERS_PER_NODE: usize = 4;
const MAX_MESSAGE_BYTES: usize = 256 << 10;
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

type Body = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// An authenticated request for a subresource.
#[derive(Debug)]
pub struct Call {
    /// None if the client is no node.
    pub node: Option<String>,
    pub volume: String,
    pub subresource: String,
    /// The path after the subresource.
    pub rest: String,
    pub request: Request<Body>,
}

/// Lasts as long as the member, and serves while it leads.
#[derive(Debug)]
pub struct Routes {
    pub(crate) leader: Mutex<Weak<Leader>>,
    transfers: Semaphore,
    node_transfers: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Default for Routes {
    fn default() -> Self {
        Self { leader: Mutex::default(), transfers: Semaphore::new(MAX_TRANSFERS), node_transfers: Mutex::default() }
    }
}

impl Routes {
    pub fn call(self: Arc<Self>, call: Call) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        Box::pin(async move {
            let leader = self.leader.lock().upgrade();
            let leader = leader.ok_or_else(|| Status::service_unavailable("the leader is starting; try again"))?;

            let answer = leader.api.env().clock.timeout(protocol::TRANSFER_TIMEOUT, self.answer(&leader, call).boxed());
            let answer = answer.await.map_err(|_| Status::timeout("the transfer took too long", 0))?;
            answer
                .map_err(status_of)
                .map_err(|error| without_reason(error.message()).with_code(error.code().unwrap_or(500)))
        })
    }

    async fn answer(&self, leader: &Leader, call: Call) -> anyhow::Result<Response<Body>> {
        let volume = owned_volume(leader, &call.volume, call.node.clone()).await?;
        if call.subresource == protocol::PROXY {
            return self.transfer(leader, call).boxed().await;
        }

        let (head, body) = call.request.into_parts();
        let answer = match (head.method, call.subresource.as_str()) {
            (Method::POST, protocol::BEGIN) => json!(begin(leader, &volume, decode(body).await?).boxed().await?),
            (Method::POST, protocol::LOCATE) => json!(locate(leader, &volume).boxed().await?),
            (Method::POST, protocol::FINISH) => {
                finish(leader, &volume, decode(body).await?).boxed().await?;
                json!(null)
            }
            _ => return Err(refusal(404, "there is no such subresource")),
        };
        Ok(Response::builder().header(CONTENT_TYPE, "application/json").body(full(answer.to_string().into()))?)
    }

    async fn transfer(&self, leader: &Leader, call: Call) -> anyhow::Result<Response<Body>> {
        let _of_node = self.transfers_of(call.node.clone().unwrap_or_default()).acquire_owned().await?;
        let _of_all = self.transfers.acquire().await?;

        let path = call.rest.strip_prefix('/').unwrap_or_default();
        let (name, path) = path.split_once('/').unwrap_or((path, ""));
        let (head, body) = call.request.into_parts();
        let request = Request::from_parts(head, read(body, protocol::MAX_OBJECT_BYTES).await?);

        let permission = if request.method().is_safe() {
            Permission::Read
        } else {
            // Again, since the body may have taken minutes.
            let volume = owned_volume(leader, &call.volume, call.node).await?;
            let id = request.headers().get(protocol::UPLOAD_HEADER).and_then(|id| id.to_str().ok());
            let upload = current_upload(&volume, id.unwrap_or_default())?;
            check_in_service(leader, &volume).await?;
            if upload.repository == name { Permission::Append } else { Permission::Read }
        };

        let folder = leader.folder(&call.volume)?;
        Ok(Repository { folder: &folder, name, permission }.serve(path, &request).await?.map(full))
    }

    fn transfers_of(&self, node: String) -> Arc<Semaphore> {
        let mut nodes = self.node_transfers.lock();
        nodes.retain(|_, transfers| Arc::strong_count(transfers) > 1);
        Arc::clone(nodes.entry(node).or_insert_with(|| Arc::new(Semaphore::new(MAX_TRANSFERS_PER_NODE))))
    }
}

fn full(content: Bytes) -> Body {
    Full::new(content).map_err(|never| match never {}).boxed_unsync()
}

async fn read(mut body: Body, max_bytes: usize) -> Result<Bytes, Error> {
    let mut content = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(|error| Error::transport(&*error))?.into_data().unwrap_or_default();
        if content.len() + data.len() > max_bytes {
            return Err(Error::status(413, format!("the request is larger than {max_bytes} bytes")));
        }
        content.extend_from_slice(&data);
    }
    Ok(content.into())
}

async fn decode<T: DeserializeOwned>(body: Body) -> Result<T, Error> {
    serde_json::from_slice(&read(body, MAX_MESSAGE_BYTES).await?).map_err(|error| Error::status(400, error.to_string()))
}

async fn owned_volume(leader: &Leader, name: &str, node: Option<String>) -> Result<Volume, Error> {
    match leader.volume(name).await {
        Ok(volume) if node.is_some() && volume.node == node => Ok(volume),
        Err(error) if !error.is_not_found() => Err(error),
        _ => Err(Error::status(403, format!("only the node that holds volume {name} can reach its backups"))),
    }
}

/// A node that was declared lost must not change what a recovery restores.
async fn check_in_service(leader: &Leader, volume: &Volume) -> Result<(), Error> {
    let name = volume.node.as_deref().unwrap_or_default();

    match leader.api.get(&NODES.path("", name)).await? {
        Some(node) if items(&node, "/spec/taints").iter().all(|taint| taint["key"] != OUT_OF_SERVICE) => Ok(()),
        _ => Err(Error::status(
            403,
            format!("node {name} is out of service; remove its taint, or run `quorate volume recover`"),
        )),
    }
}

fn current_upload(volume: &Volume, id: &str) -> Result<Upload, Error> {
    let upload = volume.record.upload.clone().filter(|upload| upload.id == id && volume.is_uploading());
    upload.ok_or_else(|| Error::status(403, "the upload was revoked"))
}

async fn begin(leader: &Leader, volume: &Volume, wish: Begin) -> anyhow::Result<Option<BackupJob>> {
    let policy = leader.policy(volume).await?;
    let comes_along = wish.is_companion && policy.interval.is_some() && !volume.is_filling && !volume.is_superseded();
    if !comes_along && !schedule::is_due(volume, &policy, leader.now()) {
        return Ok(None);
    }

    let _reservation = leader.reserve(&volume.name).ok_or_else(|| refusal(409, "the repository is being pruned"))?;
    let message = match open_upload(leader, volume).await {
        Ok(job) => return Ok(Some(job)),
        Err(error) => format!("{error:#}"),
    };

    let fail = |current: &mut Volume| {
        current.record.upload = None;
        leader.note_failure(&mut current.record.failure, &message, &volume.request);
        Ok(())
    };
    leader.update(&volume.name, &fail).await?;
    Err(refusal(502, message))
}

async fn open_upload(leader: &Leader, volume: &Volume) -> anyhow::Result<BackupJob> {
    let folder = leader.folder(&volume.name)?;
    ensure!(!folder.bucket.is_read_only, "a rehearsal only reads the bucket, so it makes no backups");
    check_in_service(leader, volume).await?;

    // These also reveal a bucket that refuses writes, before any pod is paused.
    folder.bucket.put(&folder.path(OWNER), leader.cluster_uid().await?.into()).await?;
    folder.bucket.delete(&folder.path(DELETED)).await?;
    folder.raise_generation(volume.generation).await?;

    let upload = Upload {
        id: leader.api.env().random.uuid().to_string(),
        repository: folder.writable_repository(volume.record.damaged_repository.as_deref()).await?,
        time: leader.now(),
        request: volume.request.clone(),
        generation: volume.generation,
    };
    let revoke_others = |current: &mut Volume| {
        current.record.upload = Some(upload.clone());
        Ok(())
    };
    leader.update(&volume.name, &revoke_others).await?;
    folder.remove_stale_locks(&upload.repository, leader.now()).await?;

    Ok(BackupJob {
        access: folder.access(&upload.repository)?,
        needs_init: !folder.is_initialized(&upload.repository).await?,
        upload: upload.id,
        generation: volume.generation,
        claim: format!("{}/{}", volume.claim_namespace, volume.claim_name),
    })
}

async fn finish(leader: &Leader, volume: &Volume, report: Finish) -> anyhow::Result<()> {
    let upload = current_upload(volume, &report.upload)?;
    let outcome = match report.outcome {
        Ok(snapshot) => Ok(add_to_catalog(leader, volume, &upload, snapshot).await?),
        Err(message) => Err(format!("node {}: {message}", volume.node.as_deref().unwrap_or_default())),
    };

    let close = |current: &mut Volume| {
        current_upload(current, &upload.id)?;
        let record = &mut current.record;
        record.upload = None;

        match &outcome {
            Ok(backup) => {
                record.last = Some(backup.clone());
                record.failure = None;
            }
            Err(message) => leader.note_failure(&mut record.failure, message, &upload.request),
        }
        Ok(())
    };
    Ok(leader.update(&volume.name, &close).await?)
}

async fn add_to_catalog(
    leader: &Leader,
    volume: &Volume,
    upload: &Upload,
    snapshot: Snapshot,
) -> anyhow::Result<Backup> {
    check_in_service(leader, volume).await?;
    let folder = leader.folder(&volume.name)?;
    if !is_id(&snapshot.id)
        || folder.bucket.size(&folder.object(&upload.repository, SNAPSHOTS, &snapshot.id)).await?.is_none()
    {
        return Err(refusal(400, "the repository has no such snapshot"));
    }

    let backup = Backup {
        time: upload.time,
        duration_seconds: leader.now().duration_since(upload.time).as_secs().try_into().unwrap_or(0),
        snapshot: snapshot.id,
        repository: upload.repository.clone(),
        bytes: snapshot.bytes,
        request: upload.request.clone(),
    };
    folder.add(&backup).await?;
    Ok(backup)
}

async fn locate(leader: &Leader, volume: &Volume) -> anyhow::Result<RestoreJob> {
    let folder = leader.folder(&volume.name)?;
    let none = || refusal(404, format!("{} has no backup of volume {}", folder.bucket.url(), volume.name));
    let backup = folder.catalog().await?.pop().ok_or_else(none)?.backup;

    // A bucket that refuses writes must not prevent a restore.
    if let Err(error) = folder.raise_generation(volume.generation).await {
        tracing::warn!(volume = volume.name, "cannot record the volume's generation in the bucket: {error:#}");
    }

    let access = folder.access(&backup.repository)?;
    Ok(RestoreJob { access, snapshot: Snapshot { id: backup.snapshot, bytes: backup.bytes } })
}
