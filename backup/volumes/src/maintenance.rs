//! Trial restores and pruning, one volume at a time. They run on the leader, so they prove that the bucket and the recovery key
//! suffice.

use anyhow::Context;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, Response};
use quorate_backup::ScratchDir;
use quorate_env::blocking;
use quorate_reflector::client::Error;
use quorate_restic::record::Backup;
use quorate_restic::{Backend, Restic, ResticError};

use crate::folder::{Folder, KEYS, SNAPSHOTS};
use crate::leader::Leader;
use crate::rest::{Permission, Repository, status_of};
use crate::retention;
use crate::schedule::{self, Maintenance};
use crate::volume::{Policy, Volume};

pub(crate) async fn run(leader: &Leader) {
    let mut updates = leader.volumes.subscribe();

    while !leader.offsite.is_rehearsal() && updates.changed().await.is_ok() {
        let volumes = updates.borrow_and_update().clone();
        for (volume, policy) in volumes.iter() {
            if schedule::maintenance(volume, policy, leader.now()).is_some()
                && let Err(error) = maintain(leader, &volume.name, policy).boxed().await
            {
                tracing::debug!(volume = volume.name, %error, "cannot record the maintenance of a volume's backups");
            }
        }
    }
}

async fn maintain(leader: &Leader, name: &str, policy: &Policy) -> Result<(), Error> {
    let Some(reservation) = leader.reserve(name) else { return Ok(()) };
    let volume = leader.volume(name).await?;
    let Some(task) = schedule::maintenance(&volume, policy, leader.now()) else { return Ok(()) };

    let outcome = match &task {
        Maintenance::Trial(backup) => {
            drop(reservation);
            run_restic(leader, &volume, backup, &task).boxed().await.context("the leader's trial restore failed")
        }
        Maintenance::Prune => prune(leader, &volume).boxed().await.context("the leader cannot remove old backups"),
    };

    let cause = outcome.as_ref().err().and_then(anyhow::Error::downcast_ref::<ResticError>);
    if matches!(cause, Some(ResticError::Backend(error)) if error.is_conflict()) {
        return Ok(());
    }

    let store = |current: &mut Volume| {
        let record = &mut current.record;
        match &outcome {
            Ok(()) => record.maintenance_failure = None,
            Err(error) => leader.note_failure(&mut record.maintenance_failure, &format!("{error:#}"), ""),
        }

        match (&task, &outcome) {
            (Maintenance::Prune, Ok(())) => record.needs_pruning = false,
            (Maintenance::Trial(backup), Ok(())) => {
                record.verified = Some(backup.clone());
                record.damaged_repository = None;
                record.needs_pruning = true;
            }
            // Later snapshots would share the damaged data. Only one repository is abandoned between two successes, so a
            // cause that is not in the bucket cannot fill it with full backups.
            (Maintenance::Trial(backup), Err(_)) if matches!(cause, Some(ResticError::Failed(_))) => {
                record.verified = None;
                record.damaged_repository.get_or_insert_with(|| backup.repository.clone());
            }
            (_, Err(_)) => {}
        }
        Ok(())
    };
    leader.update(name, &store).await
}

async fn prune(leader: &Leader, volume: &Volume) -> anyhow::Result<()> {
    let folder = leader.folder(&volume.name)?;
    let verified = volume.record.verified.as_ref().context("no backup is verified")?;

    folder.remove_stale_locks(&verified.repository, leader.now()).await?;
    forget(&folder, verified).await?;
    run_restic(leader, volume, verified, &Maintenance::Prune).await
}

/// Removes expired backups, and what interrupted ones left before `verified` was written.
pub(crate) async fn forget(folder: &Folder, verified: &Backup) -> anyhow::Result<()> {
    let catalog = folder.catalog().await?;
    let is_listed = |id: &str| catalog.iter().any(|entry| entry.backup.snapshot == id);
    let snapshots = folder.objects(&verified.repository, SNAPSHOTS).await?;
    let found = snapshots.iter().find(|snapshot| snapshot.name == verified.snapshot && is_listed(&snapshot.name));
    let cutoff = found.context("the verified backup is missing from the bucket")?.modified;

    for entry in retention::expendable(&catalog, &verified.snapshot, folder.bucket.retention) {
        folder.forget(entry).await?;
    }
    // A snapshot without a marker is a user's own.
    for marker in folder.upload_markers().await?.iter().filter(|marker| marker.modified < cutoff) {
        if !is_listed(&marker.name) {
            folder.bucket.delete(&folder.object(&verified.repository, SNAPSHOTS, &marker.name)).await?;
        }
        folder.bucket.delete(&folder.upload_marker(&marker.name)).await?;
    }

    let kept = folder.catalog().await?;
    for repository in folder.repositories().await? {
        let is_used =
            repository == verified.repository || kept.iter().any(|entry| entry.backup.repository == repository);
        if !is_used && folder.objects(&repository, KEYS).await?.iter().all(|key| key.modified < cutoff) {
            folder.remove_repository(&repository).await?;
        }
    }
    Ok(())
}

async fn run_restic(leader: &Leader, volume: &Volume, backup: &Backup, task: &Maintenance) -> anyhow::Result<()> {
    let folder = leader.folder(&volume.name)?;
    let password = folder.access(&backup.repository)?.password;
    let path = std::path::absolute(&leader.scratch)?;
    let scratch = blocking(move || ScratchDir::create(path)).await?;

    let permission = if *task == Maintenance::Prune { Permission::Delete } else { Permission::Read };
    let repository = Repository { folder: &folder, name: &backup.repository, permission };
    let backend = Fenced { leader, volume, repository };
    let restic = Restic { backend: &backend, password: &password, scratch: scratch.path(), env: leader.api.env() };

    match task {
        Maintenance::Trial(_) => Ok(restic.trial_restore(&backup.snapshot).boxed().await?),
        Maintenance::Prune => Ok(restic.prune().boxed().await?),
    }
}

/// Refuses writes once a later leader has let an upload begin, which may rely on data that this prune takes for unused; and
/// once a restore is pending, which takes no lock.
struct Fenced<'a> {
    leader: &'a Leader,
    volume: &'a Volume,
    repository: Repository<'a>,
}

impl Backend for Fenced<'_> {
    fn call(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>, Error>> {
        Box::pin(async move {
            if !request.method().is_safe() {
                let current = self.leader.volume(&self.volume.name).await?;
                if current.is_filling || current.record != self.volume.record {
                    return Err(Error::status(409, "a backup or a restore has begun"));
                }
            }

            self.repository.serve(request.uri().path().trim_start_matches('/'), &request).await.map_err(status_of)
        })
    }
}
