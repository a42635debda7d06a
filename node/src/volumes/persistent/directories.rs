//! The directories of the built-in class. One that has existed is never made anew: an empty one in its place would make a
//! database start afresh. So each is marked outside `volumes`, which may be a disk that failed to mount.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use quorate_env::durable::{self, Access};

use super::PersistentError;
use crate::volumes::{DIRECTORY_MODE, remove};

const MARKS: &str = "volumes-created";
/// Among the marks: when this node directory was first used. An older volume was made for an earlier installation.
const SINCE: &str = ".since";
/// Between the node's clock and the members'.
const MAX_SKEW: SignedDuration = SignedDuration::from_mins(5);

pub(super) fn begin(root: &Path, now: Timestamp) -> std::io::Result<()> {
    mark(root, SINCE, &now.to_string())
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

/// `created` is the time of the PersistentVolume.
pub(super) fn provide(
    root: &Path,
    name: &str,
    created: Option<Timestamp>,
    now: Timestamp,
) -> Result<(), PersistentError> {
    let (path, marks) = (root.join("volumes").join(name), root.join(MARKS));
    let described = |error| PersistentError::io(&path, error);
    if !path.try_exists().map_err(described)? {
        let since = first_start(&marks.join(SINCE));
        // The clock was ahead at the first start: that time says nothing about a volume that was created just now.
        let is_new = created.is_some_and(|created| now.duration_since(created).abs() <= MAX_SKEW);
        let since = since.filter(|since| *since <= now || !is_new);
        if marks.join(name).try_exists().map_err(described)?
            || since.zip(created).is_some_and(|(since, created)| since.duration_since(created) > MAX_SKEW)
        {
            return Err(PersistentError::DirectoryMissing(path));
        }
        create(&path).map_err(described)?;
    }
    mark(root, name, "").map_err(described)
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
    let (path, mark) = (root.join("volumes").join(name), root.join(MARKS).join(name));
    if mark.exists() && !path.exists() {
        return Err(PersistentError::DirectoryMissing(path));
    }
    durable::remove(&mark).and_then(|()| remove::tree(&path)).map_err(|error| PersistentError::io(&path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn provide(root: &Path, name: &str, created: Option<Timestamp>, now: Timestamp) -> Result<(), String> {
        super::provide(root, name, created, now).map_err(|error| error.to_string())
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
