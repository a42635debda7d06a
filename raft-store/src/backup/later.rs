//! Evidence, beside an archived log, of a later state than that log reaches. A restore to the log's end would pass off
//! older data as the latest. Only what the files say counts, never their modification times.

use std::path::{Path, PathBuf};
use std::{fs, io};

use jiff::Timestamp;
use quorate_env::durable::{self, Access};

use super::proto::SnapshotHeader;
use super::replay::Until;
use super::{head, segment};
use crate::model::Revision;
use crate::status::MemberId;

/// The name of a marker, before its member's id. It holds the index of an entry, in decimal.
const MARKER: &str = "archived-before-";

/// Notes in a folder of segments that the cluster has archived all entries before `next`, possibly elsewhere.
pub fn mark_archived(folder: &Path, member: MemberId, next: u64) -> io::Result<()> {
    durable::write(&folder.join(format!("{MARKER}{member}")), format!("{next}\n").as_bytes(), Access::Private)
}

/// A state that existed.
pub(super) struct Sighting {
    /// Its last entry and its revision; the greatest number where they are not known or cannot be compared.
    index: u64,
    revision: u64,
    /// When it existed, if that is known.
    at: Option<Timestamp>,
    pub(super) description: String,
}

impl Sighting {
    /// Whether a restore that stopped at the end of the log, at `index` and `revision`, lacks it although it was asked for.
    pub(super) fn is_missed(&self, index: u64, revision: Revision, until: Until) -> bool {
        let is_wanted = match until {
            Until::End => true,
            Until::Time(wanted) => self.at.is_none_or(|at| at <= wanted),
            Until::Revision(_) => false,
        };
        is_wanted && self.index > index && self.revision > revision.0
    }
}

/// Call it before the replay, since the cluster may still be writing.
pub(super) fn sightings(snapshot: &Path, header: &SnapshotHeader, folder: &Path) -> Vec<Sighting> {
    let beside = |path: &Path| entries(path.parent().filter(|up| !up.as_os_str().is_empty()).unwrap_or(Path::new(".")));
    let last_begun = segment::list(folder).unwrap_or_default().iter().rev().find_map(segment::Segment::begun_at);
    let last_written = last_begun.unwrap_or_default().max(super::time_of(header.taken_at_ms));

    let markers = entries(folder).into_iter().filter_map(|path| marker(&path));
    let snapshots = beside(snapshot).into_iter().filter_map(|path| other_snapshot(&path, header));
    let others = beside(folder).into_iter().filter(|other| other != folder);
    markers.chain(snapshots).chain(others.filter_map(|other| successor(&other, last_written))).collect()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn marker(path: &Path) -> Option<Sighting> {
    path.file_name()?.to_str()?.strip_prefix(MARKER)?;
    let index = fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()?.checked_sub(1)?;

    let description = format!(
        "the cluster has archived its log up to entry {index}, which is missing here; copy the files of this folder from \
         all members into one"
    );
    Some(Sighting { index, revision: u64::MAX, at: None, description })
}

fn other_snapshot(path: &Path, own: &SnapshotHeader) -> Option<Sighting> {
    path.extension().filter(|extension| *extension == "snapshot")?;
    let position = head(path).ok().filter(|head| head.cluster_id == own.cluster_id)?.position;

    let description = format!("{} has revision {}; restore that snapshot", path.display(), position.revision);
    Some(Sighting { index: position.index, revision: position.revision.0, at: Some(position.taken_at), description })
}

/// The log of a restored cluster goes on behind its origin's, while that of an unrelated one begins at the first entry.
fn successor(folder: &Path, after: Timestamp) -> Option<Sighting> {
    let oldest = segment::list(folder).ok()?.into_iter().next().filter(|oldest| oldest.first > 1)?;
    let begun_at = oldest.begun_at().filter(|begun_at| *begun_at > after)?;

    let description = format!(
        "{} has the log of a cluster that went on at {begun_at}; restore a snapshot of that cluster",
        folder.display()
    );
    Some(Sighting { index: u64::MAX, revision: u64::MAX, at: Some(begun_at), description })
}
