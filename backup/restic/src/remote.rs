//! A node's client of the leader's routes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RANGE};
use http::{Request, Response, StatusCode};
use quorate_reflector::client::{Client, Error};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::endpoint::Backend;
use crate::process::{Restic, ResticError};
use crate::protocol::{self, BackupJob, Begin, Finish, GROUP, PROXY, RESOURCE, RestoreJob, Snapshot};

/// The leader asks the bucket before it answers.
const CALL_TIMEOUT: Duration = Duration::from_secs(65);
/// A finished upload should outlast an election.
const FINISH_ATTEMPTS: usize = 20;
const FINISH_RETRY: Duration = Duration::from_secs(3);
/// Takes the few encrypted packs that await their upload, so that a volume on a full disk can be backed up.
const MEMORY: &str = "/dev/shm";

/// The backups of one volume of this node.
#[derive(Debug)]
pub struct Remote {
    api: Client,
    path: String,
}

impl Remote {
    pub fn new(api: &Client, volume: &str) -> Self {
        Self { api: api.clone().with_timeout(CALL_TIMEOUT), path: format!("/apis/{GROUP}/v1/{RESOURCE}/{volume}") }
    }

    /// Call it before the volume is copied. It revokes any earlier job.
    pub async fn begin(&self, is_companion: bool) -> Result<Option<BackupJob>, Error> {
        self.post(protocol::BEGIN, &json!(Begin { is_companion })).await
    }

    /// Creates the job's repository if it is new.
    pub async fn prepare(&self, job: &BackupJob) -> Result<(), ResticError> {
        if !job.needs_init {
            return Ok(());
        }

        let backend = Relay { remote: self, repository: &job.access.repository, upload: &job.upload };
        let restic = Restic {
            backend: &backend,
            password: &job.access.password,
            scratch: Path::new(MEMORY),
            env: self.api.env(),
        };
        restic.init().boxed().await
    }

    /// Returns the snapshot's id. It needs no disk space.
    pub async fn upload(&self, job: &BackupJob, directory: &Path) -> Result<String, ResticError> {
        let (parent, name) =
            directory.parent().zip(directory.file_name()).ok_or_else(|| std::io::Error::other("no directory"))?;
        let scratch = if Path::new(MEMORY).is_dir() { Path::new(MEMORY) } else { parent };

        let backend = Relay { remote: self, repository: &job.access.repository, upload: &job.upload };
        let restic = Restic { backend: &backend, password: &job.access.password, scratch, env: self.api.env() };
        restic.backup(parent, Path::new(name), &job.claim).boxed().await
    }

    pub async fn finish(&self, job: &BackupJob, outcome: Result<Snapshot, String>) -> Result<(), Error> {
        let report = json!(Finish { upload: job.upload.clone(), outcome });

        for _ in 1..FINISH_ATTEMPTS {
            match self.post(protocol::FINISH, &report).await {
                Err(error) if error.is_transient() => self.api.env().clock.sleep(FINISH_RETRY).await,
                answer => return answer,
            }
        }
        self.post(protocol::FINISH, &report).await
    }

    async fn post<T: DeserializeOwned>(&self, subresource: &str, body: &Value) -> Result<T, Error> {
        let answer = self.api.create(&format!("{}/{subresource}", self.path), body).await?;
        serde_json::from_value(answer).map_err(|error| Error::transport(&error))
    }
}

/// Restores the latest backup into the empty directory `scratch`, and returns the volume's root within it.
pub async fn restore(api: &Client, volume: &str, scratch: &Path, max_bytes: u64) -> Result<PathBuf, String> {
    let remote = Remote::new(api, volume);
    let job: RestoreJob = remote.post(protocol::LOCATE, &json!({})).await.map_err(|error| {
        // Nodes are authorized for these routes only once some volume is backed up.
        let is_off = error.code() == Some(403) && error.message().contains(GROUP);
        if is_off { "the cluster has no volume backups".to_owned() } else { error.to_string() }
    })?;

    if job.snapshot.bytes > max_bytes {
        let missing = (job.snapshot.bytes - max_bytes).div_ceil(1_000_000);
        return Err(format!("the backup needs {missing} MB more disk space than the node can spare; free some"));
    }

    let backend = Relay { remote: &remote, repository: &job.access.repository, upload: "" };
    let restic = Restic { backend: &backend, password: &job.access.password, scratch, env: api.env() };
    let target = scratch.join("restored");
    restic.restore(&job.snapshot.id, &target).boxed().await.map_err(|error| error.to_string())?;

    quorate_env::blocking(move || only_directory(&target)).await.map_err(|error| error.to_string())
}

/// Another node wrote the snapshot, and a symlink in place of the root would be mounted into pods.
fn only_directory(parent: &Path) -> std::io::Result<PathBuf> {
    match std::fs::read_dir(parent)?.take(2).collect::<Result<Vec<_>, _>>()?.as_slice() {
        [root] if root.file_type()?.is_dir() => Ok(root.path()),
        _ => Err(std::io::Error::other("the snapshot does not hold exactly one directory")),
    }
}

struct Relay<'a> {
    remote: &'a Remote,
    repository: &'a str,
    upload: &'a str,
}

impl Relay<'_> {
    async fn forward(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let (head, body) = request.into_parts();
        let path = format!("{}/{PROXY}/{}{}", self.remote.path, self.repository, head.uri.path());
        let mut request = Request::builder().method(head.method).uri(path).header(protocol::UPLOAD_HEADER, self.upload);
        if let Some(range) = head.headers.get(RANGE) {
            request = request.header(RANGE, range);
        }
        let request = request.body(body.into()).map_err(|error| Error::transport(&error))?;

        let (head, body) = self.remote.api.kube().send(request).await?.into_parts();
        let body = body.collect_bytes().await?;
        // A 404 with a body is a refusal by the member, not a missing file.
        let is_absent =
            matches!(head.status, StatusCode::NOT_FOUND | StatusCode::RANGE_NOT_SATISFIABLE) && body.is_empty();
        if !head.status.is_success() && !is_absent {
            return Err(Error::response(head.status.as_u16(), &head.headers, &body));
        }

        let mut response = Response::new(body);
        *response.status_mut() = head.status;
        for name in [CONTENT_LENGTH, CONTENT_TYPE] {
            if let Some(value) = head.headers.get(&name) {
                response.headers_mut().insert(name, value.clone());
            }
        }
        Ok(response)
    }
}

impl Backend for Relay<'_> {
    fn call(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>, Error>> {
        self.forward(request).boxed()
    }
}
