//! The controller's requests to fill a built-in volume, or to set an outdated one aside.
//!
//! Data is prepared in a scratch directory and gets the volume's name last, so a pod never sees a part of it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::quorate::volumes::Annotations;
use quorate_api::quorate::volumes::node::{Outcome, REQUEST_PREFIX, Request, Task, TrashEntry, decode, encode};
use quorate_api::quorate::volumes::volume::{Fill, Spec, VolumeId};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{Persistent, PersistentError, checked, directories};

const RETRY_INITIAL: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The node waits at least as long as a failed attempt took. A clone, which pauses the source's pods, waits this many times.
const CLONE_RETRY_FACTOR: u32 = 20;
const COSTLY_RETRY_MAX: Duration = Duration::from_mins(10);
/// A node restores one backup at a time, so that no two count on the same free space.
const RESTORE_LOCK: &str = "restore/all";
const SPACE_POLL: Duration = Duration::from_millis(500);
const ERROR_CHARS_MAX: usize = 600;

/// The requests that are being worked on, by volume. A task cancels its own token when it is done.
pub(super) type Running = BTreeMap<String, (Task, CancellationToken)>;

impl Persistent {
    /// Starts a task for each open request, and cancels those whose request has changed or is gone.
    pub(super) fn follow_requests(self: &Arc<Self>, annotations: &Annotations, running: &mut Running) {
        let requests = annotations
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(REQUEST_PREFIX)?, decode::<Request>(value)?)));
        let mut open: BTreeMap<&str, Task> =
            requests.filter(|(_, request)| !request.is_done()).map(|(name, request)| (name, request.task)).collect();

        running.retain(|name, (task, token)| {
            if open.get(name.as_str()) != Some(&*task) {
                token.cancel();
            }
            !token.is_cancelled()
        });
        open.retain(|name, _| !running.contains_key(*name));

        for (name, task) in open {
            let token = CancellationToken::new();
            running.insert(name.to_owned(), (task.clone(), token.clone()));

            let this = Arc::clone(self);
            let name = name.to_owned();
            self.scope.spawn_until_cancelled("volume-request", async move {
                token.run_until_cancelled(Box::pin(this.work_on(&name, &task))).await;
                token.cancel();
            });
        }
    }

    async fn work_on(&self, name: &str, task: &Task) {
        let is_clone = matches!(task, Task::Provide(Spec { fill: Some(Fill::Clone(_)), .. }));
        let factor = if is_clone { CLONE_RETRY_FACTOR } else { 1 };

        let mut delay = RETRY_INITIAL;
        loop {
            let began = self.env.clock.now();
            let cost = match self.attempt(name, task).await {
                Ok(true) => return,
                Ok(false) => self.env.clock.now() - began,
                Err(error) => {
                    tracing::debug!(%error, volume = name, "a request was not read or not answered");
                    Duration::ZERO
                }
            };

            self.env.clock.sleep((cost * factor).clamp(delay, COSTLY_RETRY_MAX)).await;
            delay = (delay * 2).min(RETRY_MAX);
        }
    }

    /// Returns whether the request is settled.
    async fn attempt(&self, name: &str, task: &Task) -> Result<bool, PersistentError> {
        // The watch may lag behind a request that was withdrawn.
        let annotations = self.current_annotations().await?;
        let Some(request) = Request::of(&annotations, checked(name)?).filter(|own| own.task == *task && !own.is_done())
        else {
            return Ok(true);
        };

        let outcome = match task {
            Task::Provide(spec) => Box::pin(self.fill(name, spec)).await,
            Task::Retire { claim, generation } => self.retire(name, claim, *generation).await.map(|()| Outcome::Done),
        };
        let outcome =
            outcome.unwrap_or_else(|error| Outcome::Failed(error.to_string().chars().take(ERROR_CHARS_MAX).collect()));

        let answer = Request { task: task.clone(), outcome: Some(outcome) };
        if answer != request {
            tracing::info!(volume = name, ?answer, "answering a request");
            self.annotate(json!({format!("{REQUEST_PREFIX}{name}"): encode(&answer)})).await?;
        }
        Ok(answer.is_done())
    }

    /// Moves the directory to the trash for good, if it is older than `generation`.
    async fn retire(&self, name: &str, claim: &str, generation: u64) -> Result<(), PersistentError> {
        let _alone = self.locks.acquire(name).await;
        let current = VolumeId { name: name.to_owned(), generation };
        let own = current.clone();
        if let Some(outdated) = self.on_disk(name, move |root| directories::older_than(root, &own)).await? {
            self.check_unused(name)?;
            let entry = TrashEntry { claim: claim.to_owned(), since: self.env.clock.wall(), expires: None, bytes: 0 };
            self.on_disk(name, move |root| Ok(directories::discard(root, &outdated, entry))).await??;
        }
        self.on_disk(name, move |root| directories::note_moved(root, &current)).await
    }

    async fn fill(&self, name: &str, spec: &Spec) -> Result<Outcome, PersistentError> {
        let alone = self.locks.acquire(name).await;
        if self.provide(name, spec).await? {
            return Ok(Outcome::Done);
        }
        drop(alone);

        self.retire(name, &spec.claim, spec.generation).await?;
        let id = VolumeId { name: name.to_owned(), generation: spec.generation };
        let own = id.clone();
        self.on_disk(name, move |root| directories::begin_fill(root, &own)).await?;

        if let Some(Fill::Clone(source)) = &spec.fill {
            let copy = self.instant_copy(std::slice::from_ref(source)).await;
            let copy = copy.map_err(|error| PersistentError::Clone(error.to_string()))?;
            return self.install(id, copy.path(&source.name)).await.map(|()| Outcome::Done);
        }

        let _only_restore = self.locks.acquire(RESTORE_LOCK).await;
        let path = directories::path(&self.root, name);
        let scratch = self.scratch().await.map_err(|error| PersistentError::io(&path, error))?;
        let space = self.space();
        let spare = self.on_disk(name, move |_| space.spare_bytes()).await?;

        let restored = tokio::select! {
            restored = quorate_restic::restore(&self.api, name, scratch.path(), spare) => restored,
            () = self.await_shortage(name) => Err("the node ran short of disk space; free some".to_owned()),
        };
        let restored = restored.map_err(|cause| PersistentError::Restore { path, cause })?;
        self.install(id, restored).await.map(|()| Outcome::Restored)
    }

    /// A backup's size is a lower bound: restic fills small holes, and pods write to the same disk meanwhile.
    async fn await_shortage(&self, name: &str) {
        loop {
            self.env.clock.sleep(SPACE_POLL).await;
            let space = self.space();
            if self.on_disk(name, move |_| Ok(space.is_short())).await.unwrap_or(false) {
                return;
            }
        }
    }

    async fn install(&self, id: VolumeId, data: PathBuf) -> Result<(), PersistentError> {
        let name = id.name.clone();
        let _alone = self.locks.acquire(&name).await;
        let synced = data.clone();
        self.on_disk(&name, move |_| Ok(rustix::fs::syncfs(std::fs::File::open(synced)?)?)).await?;

        // A cancellation removes the scratch directory. On another thread, the rename could catch half of it.
        let path = directories::path(&self.root, &name);
        let flags = rustix::fs::RenameFlags::NOREPLACE;
        let renamed = rustix::fs::renameat_with(rustix::fs::CWD, &data, rustix::fs::CWD, &path, flags);
        renamed.map_err(|error| PersistentError::io(&path, error.into()))?;

        self.on_disk(&name, move |root| directories::end_fill(root, &id)).await
    }
}
