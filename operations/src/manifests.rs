//! `--manifests DIR`: applies the files of a directory at the start and when they change.
//!
//! Every member applies its own directory, so a file takes effect on whichever member it is put. A [`record`] in the cluster
//! keeps a member with an older copy from undoing a newer one. Nothing is ever deleted: an empty file or a missing disk
//! looks the same as a deliberate removal.

mod apply;
pub mod documents;
mod record;
mod scan;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::server::Server;
use quorate_env::clock::Instant;
use quorate_env::{Backoff, blocking};
use quorate_reflector::client::{Client, Error};
use quorate_reflector::events::Severity;
use serde_json::Value;

use self::record::{Records, Verdict};
use self::scan::Stamp;

const USER: &str = "system:quorate-manifests";
/// A file may hold objects of any kind.
const ADMINISTRATORS: &str = "system:masters";
/// A file is read once it has not changed for this long, so that half of a slow write is not applied.
const SCAN_PERIOD: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A member that is still applying renews or ends its claim many times within this.
const CLAIM_LIFETIME: Duration = Duration::from_mins(5);
/// Refusals that one message lists.
const LISTED_MAX: usize = 5;

/// One version of a file.
struct Manifest {
    digest: String,
    /// The objects that are not applied yet, or why the file cannot be read.
    pending: Result<Vec<Value>, String>,
    attempts: u32,
    /// All objects are applied, and are kept until no other member can overwrite them with an earlier version.
    awaits_others: bool,
    read_at: Instant,
    retry_at: Instant,
    backoff: Backoff,
}

struct Applier {
    directory: PathBuf,
    api: Client,
    records: Records,
    /// By path below the directory, in the order of applying.
    stamps: BTreeMap<PathBuf, Stamp>,
    unfinished: BTreeMap<PathBuf, Manifest>,
}

/// The member must be ready. A directory that is missing or unreadable is reported, and does not keep it from serving.
pub fn keep_applied(directory: &Path, member: &str, server: &Server) -> BoxFuture<'static, Infallible> {
    let identity = Identity::new(USER, &[ADMINISTRATORS]).authenticated();
    let api = Client::new(kube::Client::new(server.in_process(identity, None), "default"), server.env().clone());

    Box::pin(run(directory.to_owned(), member.to_owned(), api))
}

async fn run(directory: PathBuf, member: String, api: Client) -> Infallible {
    let (clock, records) = (api.env().clock.clone(), Records::new(api.clone(), member));
    let mut applier = Applier { directory, api, records, stamps: BTreeMap::new(), unfinished: BTreeMap::new() };
    let mut before = scan::Listing::default();
    loop {
        let directory = applier.directory.clone();
        let now = blocking(move || scan::list(&directory)).await;
        for problem in now.problems.difference(&before.problems) {
            applier.records.report_directory(problem).await;
        }
        applier.read_changes(&before.files, &now.files).await;
        Box::pin(applier.apply_due()).await;
        before = now;
        clock.sleep(SCAN_PERIOD).await;
    }
}

impl Applier {
    async fn read_changes(&mut self, before: &BTreeMap<PathBuf, Stamp>, now: &BTreeMap<PathBuf, Stamp>) {
        // Some editors remove a file before they write it, so it must be missing twice.
        let is_gone = |file: &PathBuf, _: &mut Stamp| !before.contains_key(file) && !now.contains_key(file);
        for (file, _) in self.stamps.extract_if(.., is_gone).collect::<Vec<_>>() {
            self.unfinished.remove(&file);
            self.records.report_removed(&file).await;
        }
        for (file, stamp) in now {
            if before.get(file) != Some(stamp) || self.stamps.get(file) == Some(stamp) {
                continue;
            }
            let (path, expected) = (self.directory.join(file), *stamp);
            let Some((digest, pending)) = blocking(move || read(&path, expected)).await else { continue };
            let env = self.api.env();
            let backoff = Backoff::new(SCAN_PERIOD, RETRY_MAX, env.random.clone());
            let retry_at = env.clock.now();
            let manifest =
                Manifest { digest, pending, attempts: 0, awaits_others: false, read_at: retry_at, retry_at, backoff };
            self.stamps.insert(file.clone(), *stamp);
            self.unfinished.insert(file.clone(), manifest);
        }
    }

    async fn apply_due(&mut self) {
        let clock = self.api.env().clock.clone();
        for (file, mut manifest) in std::mem::take(&mut self.unfinished) {
            if manifest.retry_at <= clock.now() {
                match self.attempt(&file, &mut manifest).await {
                    Ok(true) => continue,
                    Ok(false) => {}
                    // Another member has written the record.
                    Err(error) if error.code() == Some(409) => {}
                    Err(error) => tracing::warn!(%error, file = %file.display(), "cannot record a manifest; retrying"),
                }
                manifest.retry_at = clock.now() + manifest.backoff.next_delay();
            }
            self.unfinished.insert(file, manifest);
        }
    }

    /// Returns whether this version needs no further attempt.
    async fn attempt(&self, file: &Path, manifest: &mut Manifest) -> Result<bool, Error> {
        let others_expired = self.api.env().clock.now() >= manifest.read_at + CLAIM_LIFETIME;
        let (record, verdict) = self.records.claim(file, &manifest.digest, others_expired).await?;
        if let Verdict::Outdated { newer_on } = verdict {
            let message = format!(
                "{} is not applied, because member {newer_on} has applied a newer version; copy that one here, or edit this one",
                file.display()
            );
            self.records.report(&record, Severity::Warning, "ManifestOutdated", message).await;
            return Ok(true);
        }
        let objects = match &mut manifest.pending {
            Ok(objects) => objects,
            Err(why) => {
                let refusal = format!("{why}; nothing in the file is applied");
                return self.records.conclude(record, file, Some(refusal)).await.map(|()| true);
            }
        };
        let is_contested = verdict == Verdict::Contested;
        if is_contested && manifest.awaits_others {
            return Ok(false);
        }
        let refusals = if is_contested {
            apply::all(&self.api, &mut objects.clone()).await
        } else {
            apply::all(&self.api, objects).await
        };
        manifest.attempts = manifest.attempts.saturating_add(1);
        if refusals.is_empty() {
            self.records.conclude(record, file, None).await?;
            manifest.awaits_others = is_contested;
            return Ok(!is_contested);
        }
        // The first attempt may only have come before the file with a namespace or a definition.
        if manifest.attempts > 1 {
            self.records.conclude(record, file, Some(summary(&refusals))).await?;
        }
        Ok(false)
    }
}

/// The digest and the objects of a file; `None` if it has changed since `stamp`.
fn read(path: &Path, stamp: Stamp) -> Option<(String, Result<Vec<Value>, String>)> {
    let content = scan::read(path);
    let digest = record::digest(content.as_deref().unwrap_or_default());
    (Stamp::of(path) == Some(stamp)).then(|| (digest, content.and_then(|bytes| documents::objects(&bytes))))
}

fn summary(refusals: &[String]) -> String {
    let listed = refusals[..refusals.len().min(LISTED_MAX)].join("; ");
    match refusals.len().saturating_sub(LISTED_MAX) {
        0 => listed,
        more => format!("{listed}; and {more} more"),
    }
}
