//! The directories of the built-in class. One that has existed is never made anew: an empty one in its place would make a
//! database start afresh. So each is marked outside `volumes`, which may be a disk that failed to mount.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use quorate_api::quorate::volumes::holdings::Holding;
use quorate_api::quorate::volumes::node::TrashEntry;
use quorate_api::quorate::volumes::volume::{Fill, Spec, VolumeId};
use quorate_env::durable::{self, Access};

use super::{PersistentError, trash};
use crate::volumes::{DIRECTORY_MODE, remove};

const MARKS: &str = "volumes-created";
/// Among the marks: when this node directory was first used. An older volume was made for an earlier installation.
const SINCE: &str = ".since";
/// Among the marks: the id of the cluster in which the directories were last known to be current.
const CLUSTER: &str = ".cluster";
/// Between the node's clock and the members'.
const MAX_SKEW: SignedDuration = SignedDuration::from_mins(5);
/// How long a mark outlasts its directory.
const MARK_RETENTION: SignedDuration = SignedDuration::from_hours(90 * 24);

/// A mark's content: the generation, then ` filling` while the data is not in place, then ` moved` if another node has that
/// generation. Release 0.2.0 wrote empty marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    generation: u64,
    is_filling: bool,
    is_moved: bool,
}

impl Mark {
    fn read(root: &Path, name: &str) -> std::io::Result<Option<Self>> {
        let file = root.join(MARKS).join(name);
        let bytes = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };

        let text = String::from_utf8_lossy(&bytes);
        let mut words = text.split_whitespace();
        let generation = words.next().map_or(Ok(0), str::parse).map_err(|_| {
            std::io::Error::other(format!(
                "{} is damaged; delete it if the directory has the current data",
                file.display()
            ))
        })?;
        let is_filling = words.next() == Some("filling");
        Ok(Some(Self { generation, is_filling, is_moved: words.next() == Some("moved") }))
    }

    fn write(self, root: &Path, name: &str) -> std::io::Result<()> {
        let filling = if self.is_filling { " filling" } else { "" };
        let text = format!("{}{filling}{}", self.generation, if self.is_moved { " moved" } else { "" });
        durable::create_dir_all(&root.join(MARKS), Access::Default)?;
        durable::write(&root.join(MARKS).join(name), text.as_bytes(), Access::Default)
    }
}

pub(super) fn path(root: &Path, name: &str) -> PathBuf {
    root.join("volumes").join(name)
}

/// Returns the time of the first start.
pub(super) fn begin(root: &Path, now: Timestamp) -> std::io::Result<Option<Timestamp>> {
    mark(root, SINCE, &now.to_string())?;
    for entry in marks(root)? {
        if let Err(error) = expire_mark(root, &entry, now) {
            tracing::warn!(%error, file = %entry.path().display(), "cannot check a volume's mark");
        }
    }
    Ok(first_start(&root.join(MARKS).join(SINCE)))
}

fn marks(root: &Path) -> std::io::Result<impl Iterator<Item = fs::DirEntry>> {
    let is_mark = |entry: &fs::DirEntry| super::checked(&entry.file_name().to_string_lossy()).is_ok();
    Ok(fs::read_dir(root.join(MARKS))?.flatten().filter(is_mark))
}

pub(super) fn confirmed_cluster(root: &Path) -> Option<String> {
    match fs::read_to_string(root.join(MARKS).join(CLUSTER)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        // An unreadable id matches no cluster, so the directories are compared again.
        read => Some(read.unwrap_or_default()),
    }
}

pub(super) fn confirm_cluster(root: &Path, cluster: &str) -> std::io::Result<()> {
    durable::write(&root.join(MARKS).join(CLUSTER), cluster.as_bytes(), Access::Default)
}

/// By volume, for those that have ever changed nodes. A damaged mark is left out; mounting its volume reports it.
pub(super) fn holdings(root: &Path) -> std::io::Result<BTreeMap<String, Holding>> {
    let names = marks(root)?.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let holdings = names.filter_map(|name| holding(root, &name).ok()?.map(|holding| (name, holding)));
    Ok(holdings.filter(|(_, holding)| holding.generation > 0).collect())
}

fn holding(root: &Path, name: &str) -> std::io::Result<Option<Holding>> {
    let Some(Mark { generation, is_filling, is_moved }) = Mark::read(root, name)? else { return Ok(None) };
    let has_data = !is_moved && path(root, name).try_exists()?;
    if has_data || is_moved || !is_filling {
        return Ok(Some(Holding { generation, has_data }));
    }

    // Release 0.3.0 left only the outdated copy to show that a later generation exists.
    let copy = trash::get(root, &VolumeId { name: name.to_owned(), generation })?;
    let is_outdated = copy.is_some_and(|entry| entry.expires.is_none());
    Ok(is_outdated.then_some(Holding { generation: generation.saturating_add(1), has_data: false }))
}

fn expire_mark(root: &Path, entry: &fs::DirEntry, now: Timestamp) -> std::io::Result<()> {
    let written = Timestamp::try_from(entry.metadata()?.modified()?).unwrap_or(now);
    let has_expired = now.duration_since(written) > MARK_RETENTION
        && Mark::read(root, &entry.file_name().to_string_lossy())?.is_some_and(|mark| mark.is_filling);
    if has_expired { fs::remove_file(entry.path()) } else { Ok(()) }
}

/// An existing mark stays, so a full disk keeps no volume from being mounted again.
fn mark(root: &Path, name: &str, content: &str) -> std::io::Result<()> {
    let marks = root.join(MARKS);
    if marks.join(name).try_exists()? {
        return Ok(());
    }

    durable::create_dir_all(&marks, Access::Default)?;
    durable::write(&marks.join(name), content.as_bytes(), Access::Default)
}

/// The file is written once, so its modification time can stand in for damaged content.
fn first_start(file: &Path) -> Option<Timestamp> {
    fs::read_to_string(file).ok().and_then(|text| text.trim().parse().ok()).or_else(|| {
        let modified = Timestamp::try_from(fs::metadata(file).ok()?.modified().ok()?).ok()?;
        tracing::warn!(file = %file.display(), "cannot read the time of the node's first start; assuming {modified}, which you may write into the file");
        Some(modified)
    })
}

/// Finds the directory, takes it out of the trash, or creates it for a new volume. Returns false if it has to be filled.
pub(super) fn provide(root: &Path, name: &str, spec: &Spec, now: Timestamp) -> Result<bool, PersistentError> {
    let path = path(root, name);
    let described = |error| PersistentError::io(&path, error);
    let id = VolumeId { name: name.to_owned(), generation: spec.generation };

    // A higher generation is current too: the store was restored to an earlier time.
    let mark = Mark::read(root, name).map_err(described)?;
    let current = mark.filter(|mark| mark.generation >= spec.generation);
    let has_existed = current.is_some_and(|mark| !mark.is_filling);

    let known = holding(root, name).map_err(described)?;
    if known.is_some_and(|known| !known.has_data && known.generation > spec.generation) {
        return Err(PersistentError::Superseded(spec.claim.clone()));
    }
    if spec.fill == Some(Fill::Kept) && !has_existed {
        if !path.try_exists().map_err(described)? && !trash::take_latest(root, name, &path).map_err(described)? {
            return Err(PersistentError::NotKept(path));
        }
        return end_fill(root, &id).map(|()| true).map_err(described);
    }

    if path.try_exists().map_err(described)? {
        // A directory without a mark is on a disk that has outlasted a reinstallation.
        if current.is_none() && (mark.is_some() || spec.fill == Some(Fill::Backup)) {
            return Ok(false);
        }
    } else if !trash::take(root, &id, &path).map_err(described)? {
        if has_existed {
            return Err(PersistentError::DirectoryMissing(path));
        }
        if mark.is_some() || !is_new(spec, first_start(&root.join(MARKS).join(SINCE)), now) {
            return Ok(false);
        }
        create(&path).map_err(described)?;
    }

    if !has_existed {
        end_fill(root, &id).map_err(described)?;
    }
    Ok(true)
}

/// Whether a volume that this installation has never had cannot have had data elsewhere.
fn is_new(spec: &Spec, first_start: Option<Timestamp>, now: Timestamp) -> bool {
    if spec.fill.is_some() {
        return false;
    }
    let Some((since, created)) = first_start.zip(spec.created) else { return true };

    match &spec.installation {
        Some(installation) if *installation == since.to_string() => true,
        // The Node may still have named the previous installation when the volume was provisioned.
        Some(_) => created > since && !spec.may_have_backup,
        None if spec.may_have_backup => created > since,
        None => {
            // The clock was ahead at the first start: that time says nothing about a volume that was created just now.
            let was_ahead = since > now && now.duration_since(created).abs() <= MAX_SKEW;
            was_ahead || since.duration_since(created) <= MAX_SKEW
        }
    }
}

/// From here on, a directory of this name has this generation: a fill puts it there whole, or an administrator creates it.
pub(super) fn begin_fill(root: &Path, id: &VolumeId) -> std::io::Result<()> {
    Mark { generation: id.generation, is_filling: true, is_moved: false }.write(root, &id.name)
}

/// Records that another node has this generation, so that a store from before then gets no older data here.
pub(super) fn note_moved(root: &Path, id: &VolumeId) -> std::io::Result<()> {
    if Mark::read(root, &id.name)?.is_some_and(|mark| mark.generation >= id.generation) {
        return Ok(());
    }

    match (Mark { generation: id.generation, is_filling: true, is_moved: true }).write(root, &id.name) {
        // The new owner reports the generation too.
        Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
        written => written,
    }
}

pub(super) fn end_fill(root: &Path, id: &VolumeId) -> std::io::Result<()> {
    durable::sync(&root.join("volumes"))?;
    Mark { generation: id.generation, is_filling: false, is_moved: false }.write(root, &id.name)
}

/// The directory's id, if it exists and is of an earlier generation.
pub(super) fn older_than(root: &Path, id: &VolumeId) -> std::io::Result<Option<VolumeId>> {
    let generation = Mark::read(root, &id.name)?.map_or(0, |mark| mark.generation);
    let is_older = generation < id.generation && path(root, &id.name).try_exists()?;
    Ok(is_older.then(|| VolumeId { name: id.name.clone(), generation }))
}

pub(super) fn is_present(root: &Path, id: &VolumeId) -> std::io::Result<bool> {
    Ok(path(root, &id.name).try_exists()? && older_than(root, id)?.is_none())
}

/// The mode is set before the directory gets its name, so a crash cannot leave one that containers may not write to.
fn create(path: &Path) -> std::io::Result<()> {
    let partial = path.with_extension("partial");
    durable::create_dir_all(&partial, Access::Default)?;
    fs::set_permissions(&partial, Permissions::from_mode(DIRECTORY_MODE))?;
    durable::sync(&partial)?;
    durable::rename(&partial, path)
}

/// The mark goes first, so that a deletion that was interrupted can be repeated.
pub(super) fn delete(root: &Path, name: &str) -> Result<(), PersistentError> {
    let path = path(root, name);
    let described = |error| PersistentError::io(&path, error);
    if !path.exists() && Mark::read(root, name).map_err(described)?.is_some_and(|mark| !mark.is_filling) {
        return Err(PersistentError::DirectoryMissing(path));
    }

    durable::remove(&root.join(MARKS).join(name)).and_then(|()| remove::tree(&path)).map_err(described)
}

/// Moves the directory to the trash. A mark stays: a restore of the store may bring the volume back after the purge.
pub(super) fn discard(root: &Path, id: &VolumeId, entry: TrashEntry) -> Result<(), PersistentError> {
    let path = path(root, &id.name);
    let described = |error| PersistentError::io(&path, error);
    let mark = Mark::read(root, &id.name).map_err(described)?;
    let id =
        VolumeId { generation: mark.map_or(id.generation, |mark| mark.generation.min(id.generation)), ..id.clone() };

    if path.try_exists().map_err(described)? {
        let is_expendable = entry.expires.is_some();
        match trash::put(root, &id, &path, entry) {
            // Deleting a claim is how a full disk is freed.
            Err(error) if is_expendable && error.kind() == ErrorKind::StorageFull => return delete(root, &id.name),
            moved => moved.map_err(described)?,
        }
    } else if trash::get(root, &id).map_err(described)?.is_none() {
        return delete(root, &id.name);
    }
    begin_fill(root, &id).or_else(|_full_disk| durable::remove(&root.join(MARKS).join(&id.name))).map_err(described)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn provide(root: &Path, name: &str, created: Option<Timestamp>, now: Timestamp) -> Result<(), String> {
        let provided = super::provide(root, name, &Spec { created, ..Spec::default() }, now);
        provided.map_err(|error| error.to_string())?.then_some(()).ok_or_else(|| missing(&path(root, name)))
    }

    fn delete(root: &Path, name: &str) -> Result<(), String> {
        super::delete(root, name).map_err(|error| error.to_string())
    }

    fn missing(path: &Path) -> String {
        let path = path.display();
        format!(
            "the volume's directory {path} is missing: mount its disk or restore it, or give up its data with \
             `mkdir -m 777 {path}`"
        )
    }

    #[test]
    fn a_directory_that_has_existed_is_not_made_anew() {
        let (root, now) = (tempfile::tempdir().unwrap(), Timestamp::from_second(10_000).unwrap());
        let (root, path) = (root.path(), root.path().join("volumes/a"));
        begin(root, now).unwrap();
        assert_eq!(
            provide(root, "a", Some(Timestamp::UNIX_EPOCH), now),
            Err(missing(&path)),
            "of an earlier installation"
        );
        provide(root, "a", Some(now), now).unwrap();
        fs::remove_dir(&path).unwrap();
        assert_eq!([provide(root, "a", Some(now), now), delete(root, "a")], [Err(missing(&path)), Err(missing(&path))]);
        fs::create_dir(&path).unwrap();
        assert_eq!(
            [provide(root, "a", Some(now), now), delete(root, "a"), delete(root, "a")],
            [Ok(()), Ok(()), Ok(())]
        );
        assert!(!path.exists());
    }

    #[test]
    fn a_volume_that_had_data_elsewhere_is_never_created_empty() {
        let now = Timestamp::from_second(10_000).unwrap();
        let recent = Spec { created: Some(now - SignedDuration::from_secs(1)), ..Spec::default() };
        let own = Spec { installation: Some(now.to_string()), ..recent.clone() };

        for (spec, expected) in [
            (recent.clone(), true),
            (Spec { may_have_backup: true, ..own.clone() }, true),
            (Spec { fill: Some(Fill::Done), ..own }, false),
            (Spec { installation: Some("another".to_owned()), ..recent.clone() }, false),
            (Spec { may_have_backup: true, ..recent }, false),
        ] {
            assert_eq!(is_new(&spec, Some(now), now), expected, "{spec:?}");
        }
    }

    #[test]
    fn a_store_from_before_a_move_gets_neither_the_outdated_copy_nor_an_empty_one() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let id = VolumeId { name: "a".to_owned(), generation: 0 };
        let provided = |generation, fill| {
            let spec = Spec { generation, fill, ..Spec::default() };
            super::provide(root, "a", &spec, Timestamp::UNIX_EPOCH)
        };
        let is_refused = || matches!(provided(0, None), Err(PersistentError::Superseded(_)));
        let reported = || holdings(root).unwrap()["a"].to_string();
        assert!(provided(0, None).unwrap());
        fs::write(path(root, "a").join("data"), "old").unwrap();

        discard(root, &id, TrashEntry { claim: "shop/db".to_owned(), ..TrashEntry::default() }).unwrap();
        assert!(is_refused(), "as release 0.3.0 leaves it");
        note_moved(root, &VolumeId { generation: 7, ..id.clone() }).unwrap();
        assert_eq!(fs::read_to_string(root.join("volumes-created/a")).unwrap(), "7 filling moved");
        assert_eq!(reported(), "7/moved");
        assert!(!provided(8, Some(Fill::Backup)).unwrap());

        assert!(provided(8, Some(Fill::Kept)).unwrap(), "a user has chosen the outdated copy");
        assert_eq!(fs::read_to_string(path(root, "a").join("data")).unwrap(), "old");
        assert_eq!(reported(), "8");

        let id = VolumeId { generation: 8, ..id };
        discard(root, &id, TrashEntry::default()).unwrap();
        note_moved(root, &VolumeId { generation: 9, ..id.clone() }).unwrap();
        trash::purge(root, &id).unwrap();
        assert!(is_refused());
        assert!(matches!(provided(10, Some(Fill::Kept)), Err(PersistentError::NotKept(_))));
    }

    #[test]
    fn stored_directories_serve_only_their_own_generation() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let copied = std::process::Command::new("cp").args(["-r", "tests/golden/volumes-trash/."]).arg(root).status();
        assert!(copied.unwrap().success());
        let data = |name: &str, generation| {
            let spec = Spec { generation, fill: Some(Fill::Done), ..Spec::default() };
            let is_there = super::provide(root, name, &spec, Timestamp::UNIX_EPOCH).unwrap();
            is_there.then(|| fs::read_to_string(path(root, name).join("data")).unwrap())
        };

        assert_eq!(trash::list(root).unwrap().0.pop_first().unwrap().1.claim, "shop/db");
        assert_eq!(data("unfilled", 7), None);
        for (name, generation) in [("released", 0), ("moved", 7), ("renamed", 7), ("deleted", 7)] {
            assert_eq!(data(name, generation + 1), None, "{name}");
            assert_eq!(data(name, generation).as_deref(), Some(name));
        }
    }

    #[test]
    fn a_first_start_under_a_clock_that_was_ahead_blocks_no_new_volume() {
        let (root, now) = (tempfile::tempdir().unwrap(), Timestamp::from_second(10_000).unwrap());
        begin(root.path(), now + SignedDuration::from_hours(2)).unwrap();
        assert_eq!(provide(root.path(), "new", Some(now), now), Ok(()));
        let lost = provide(root.path(), "old", Some(Timestamp::UNIX_EPOCH), now);
        assert_eq!(lost, Err(missing(&root.path().join("volumes/old"))));
    }

    #[test]
    fn a_damaged_time_of_the_first_start_still_reveals_a_lost_volume() {
        let root = tempfile::tempdir().unwrap();
        mark(root.path(), SINCE, "").unwrap();

        let lost = provide(root.path(), "old", Some(Timestamp::UNIX_EPOCH), Timestamp::MAX);
        assert_eq!(lost, Err(missing(&root.path().join("volumes/old"))));
    }
}
