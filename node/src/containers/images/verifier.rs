//! Keeps the records of pulls in a file, and in step with the runtime's images.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::durable::{self, Access};
use quorate_env::{Clock, Scope, blocking};
use tokio::sync::Notify;

use super::policy::VerificationPolicy;
use super::records::{Records, SecretId};
use crate::runtime::{Image, Runtime, RuntimeError};

pub(crate) const RECORDS_FILE: &str = "image-pulls.json";
/// How often the records of removed images are dropped.
const PRUNE_PERIOD: Duration = Duration::from_mins(5);
/// For the runtime to notice that a pull was cancelled, or to finish it.
const CANCEL_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("cannot write {RECORDS_FILE} in the node's directory: {0}")]
    File(#[from] std::io::Error),
}

#[derive(Debug)]
pub(crate) struct Verifier {
    policy: VerificationPolicy,
    runtime: Runtime,
    /// A simulated runtime's images do not outlive the process either.
    file: Option<PathBuf>,
    records: Mutex<Records>,
    /// What the file holds. Locked by the thread that writes, so that a cancelled caller cannot reorder two writes.
    saved: Mutex<Records>,
    /// Held from a listing of the images until the records are changed by it, and by each change that it could miss.
    listing: tokio::sync::Mutex<()>,
    /// Pulls that were cancelled, or cut off by the agent's exit.
    abandoned: Mutex<BTreeSet<u64>>,
    has_abandoned: Notify,
}

/// A pull with a secret. Dropped before [`Verifier::end`], its outcome is unknown.
pub(super) struct Pull<'a> {
    verifier: &'a Verifier,
    number: Option<u64>,
}

impl Drop for Pull<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.verifier.abandoned.lock().insert(number);
            self.verifier.has_abandoned.notify_one();
        }
    }
}

impl Verifier {
    pub(crate) async fn start(
        policy: VerificationPolicy,
        runtime: Runtime,
        directory: &Path,
        clock: Clock,
        scope: &Scope,
    ) -> Arc<Self> {
        let file = (!runtime.is_simulated()).then(|| directory.join(RECORDS_FILE));
        let records = match file.clone() {
            Some(file) => blocking(move || load(&file)).await,
            None => Records::default(),
        };
        let verifier = Arc::new(Self {
            policy,
            runtime,
            file,
            abandoned: Mutex::new(records.pulls().into_iter().collect()),
            saved: Mutex::new(records.clone()),
            records: Mutex::new(records),
            listing: tokio::sync::Mutex::default(),
            has_abandoned: Notify::new(),
        });
        let this = Arc::clone(&verifier);
        scope.spawn_until_cancelled("image-pulls", async move {
            loop {
                if let Err(error) = this.reconcile().await {
                    tracing::debug!(%error, "the records of image pulls were not reconciled");
                }
                if clock.timeout(PRUNE_PERIOD, this.has_abandoned.notified()).await.is_ok() {
                    clock.sleep(CANCEL_DELAY).await;
                }
            }
        });
        verifier
    }

    /// Whether every pod may use `image` under `name`.
    pub(super) fn is_open(&self, name: &str, image: &Image) -> bool {
        self.records.lock().is_open(&self.policy, name, image)
    }

    /// Whether one of a pod's `secrets` has pulled the image. A copy or a rotation of it is remembered, too.
    pub(super) async fn admits(self: &Arc<Self>, name: &str, image: &Image, secrets: &[SecretId]) -> bool {
        let Some(known) = secrets.iter().find(|secret| self.records.lock().knows(name, image, secret)) else {
            return false;
        };
        self.end(None, name, Some((image, Some(known)))).await;
        true
    }

    /// Before a pull with a secret, which must not start if this fails.
    pub(super) async fn begin(self: &Arc<Self>, name: &str) -> Result<Pull<'_>, RecordError> {
        let listing = self.listing.lock().await;
        let present = self.runtime.images().await?;
        let number = self.records.lock().begin(name, &present);
        let pull = Pull { verifier: self, number: Some(number) };
        drop(listing);
        self.save().await?;
        Ok(pull)
    }

    /// Records the outcome of a pull: its image and the secret that got it, if any.
    pub(super) async fn end(
        self: &Arc<Self>,
        pull: Option<Pull<'_>>,
        name: &str,
        pulled: Option<(&Image, Option<&SecretId>)>,
    ) {
        {
            let _listing = self.listing.lock().await;
            let mut records = self.records.lock();
            if let Some((image, secret)) = pulled {
                records.grant(name, image, secret);
            }
            if let Some(number) = pull.and_then(|mut pull| pull.number.take()) {
                records.end(number);
            }
        }
        // The file still shows the pull as running, which closes its image after a restart.
        if let Err(error) = self.save().await {
            tracing::warn!(%error, "an image pull is not recorded; it is repeated after a restart");
        }
    }

    async fn reconcile(self: &Arc<Self>) -> Result<(), RecordError> {
        {
            let _listing = self.listing.lock().await;
            if *self.records.lock() != Records::default() {
                let abandoned = self.abandoned.lock().clone();
                let present = self.runtime.images().await?;
                self.abandoned.lock().retain(|number| !abandoned.contains(number));
                let mut records = self.records.lock();
                for number in abandoned {
                    records.abandon(number, &present);
                }
                // A runtime that lists nothing, not even its sandbox image, may be starting.
                if !present.is_empty() {
                    records.prune(&present);
                }
            }
        }
        Ok(self.save().await?)
    }

    async fn save(self: &Arc<Self>) -> std::io::Result<()> {
        let (Some(file), this) = (self.file.clone(), Arc::clone(self)) else { return Ok(()) };
        blocking(move || {
            let mut saved = this.saved.lock();
            let records = this.records.lock().clone();
            if records != *saved {
                store(&file, &records)?;
                *saved = records;
            }
            Ok(())
        })
        .await
    }
}

/// Without the file, every image counts as preloaded: a node of an earlier version has none.
fn load(file: &Path) -> Records {
    match std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(records) => records,
        Err(error) if error.kind() == ErrorKind::NotFound => Records::default(),
        Err(error) => {
            tracing::error!(
                file = %file.display(),
                %error,
                "cannot read the records of image pulls, so the images on this node count as preloaded; \
                 remove the private ones, or use the verification policy AlwaysVerify"
            );
            Records::default()
        }
    }
}

fn store(file: &Path, records: &Records) -> std::io::Result<()> {
    durable::write(file, &serde_json::to_vec(records)?, Access::Private)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::SimulatedRuntime;

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_pull_closes_its_image_and_no_later_import() {
        let (env, scope) = (quorate_env::Env::real(), Scope::root("test"));
        let runtime = Runtime::Simulated(SimulatedRuntime::new(env.clone(), "10.244.1.0/24".parse().unwrap()));
        let policy = VerificationPolicy::default();
        let verifier = Verifier::start(policy, runtime.clone(), Path::new(""), env.clock.clone(), &scope).await;
        let arrive = async |name: &str| {
            runtime.pull(name, None).await.unwrap();
            runtime.image_status(name).await.unwrap().unwrap()
        };
        let pull = verifier.begin("r.example/a:1").await.unwrap();
        let pulled = arrive("r.example/a:1").await;
        drop(pull);
        env.clock.sleep(CANCEL_DELAY * 2).await;
        let imported = arrive("r.example/a:2").await;
        assert_eq!([&pulled, &imported].map(|image| verifier.is_open(&image.id, image)), [false, true]);
    }

    #[test]
    fn records_survive_a_restart() {
        let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::default());
        let file = directory.path().join(RECORDS_FILE);
        assert_eq!(load(&file), records);
        records.begin("r.example/a:1", &[]);
        store(&file, &records).unwrap();
        assert_eq!(load(&file), records);
    }
}
