//! What a store offers to a caller that keeps backups of it.

use std::ops::Range;

use quorate_env::blocking;

use super::Store;
use crate::backup::{self, BackupKey, BackupReport, Contents, Excerpt, Snapshot, StateDigest};
use crate::cluster::peer::proto;
use crate::error::ReadError;
use crate::state::encryption::Sealing;
use crate::state::read::view_once;

impl Store {
    /// The indexes of the committed entries that this member's log still has.
    pub fn committed_log(&self) -> Range<u64> {
        self.0.entries.first()..self.0.machine.applied_index() + 1
    }

    /// Committed entries from the start of `wanted`, a few megabytes at most; none if the first is not in [`Store::committed_log`].
    pub async fn log_excerpt(&self, wanted: Range<u64>, key: &BackupKey) -> Result<Option<Excerpt>, ReadError> {
        self.0.reader.expect_sound()?;
        let end = wanted.end.min(self.committed_log().end);
        let entries = self.0.entries.read(wanted.start, end).await;
        let entries = entries.map_err(|error| ReadError::Disk(error.to_string()))?;
        if entries.first().is_none_or(|first| first.log_id.index != wanted.start) {
            return Ok(None);
        }
        let key = key.clone();
        Ok(blocking(move || Excerpt::of(entries, &key)).await?)
    }

    /// Keeps the log from an entry on, as for an archive: up to a bound, and only while the disk has free space.
    pub fn hold_log(&self, from: Option<u64>) {
        *self.0.held.lock() = from;
    }

    /// This member's state as it stands now, encrypted under `key`.
    pub fn snapshot_under(&self, key: &BackupKey) -> Result<Snapshot, ReadError> {
        self.0.reader.expect_sound()?;
        let source = backup::Source { log: None, seals: Some(key.0.clone()), ..self.source() };
        Snapshot::begin(source, Contents::All, &self.0.scope)
    }

    /// Hashes this member's whole state, on another thread. Writes do not wait for it.
    pub async fn digest(&self) -> Result<StateDigest, ReadError> {
        self.0.reader.expect_sound()?;
        let (disk, stop) = (self.0.reader.disk(), self.0.scope.token());
        blocking(move || view_once(&*disk, |view| Ok(backup::digest::of(view, &|| stop.is_cancelled())?))).await
    }

    /// The keys for encryption at rest that are in force.
    pub fn sealing(&self) -> Sealing {
        self.0.sealed.as_ref().map(|disks| disks.seals.sealing()).unwrap_or_default()
    }

    /// Replaces this member's reports, which the other members then learn.
    pub fn report_backups(&self, reports: Vec<BackupReport>) {
        self.0.members.update_own(|own| own.backups = reports.into_iter().map(BackupReport::into_proto).collect());
    }

    /// The reports of all live members, each with the member's name.
    pub fn backups(&self) -> Vec<(String, BackupReport)> {
        let members = [self.0.members.own()].into_iter().chain(self.0.members.alive());
        let named = |member: proto::Member| {
            member.backups.into_iter().map(move |report| (member.name.clone(), BackupReport::from_proto(report)))
        };
        let mut reports: Vec<_> = members.flat_map(named).collect();
        reports.sort_by(|(one, _), (other, _)| one.cmp(other));
        reports
    }
}
