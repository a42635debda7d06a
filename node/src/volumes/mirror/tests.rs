use std::os::unix::fs::{FileExt, FileTypeExt, PermissionsExt, symlink};

use super::*;

/// Copies what `before` creates, lets `between` change it, and returns the directory above `source` and `target`.
fn copied(before: impl Fn(&Path), between: impl Fn(&Path)) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    let mut mirror = mirror_in(home.path());

    before(&mirror.source);
    mirror.pass(Writers::Running, &mut |_| Ok(())).unwrap();
    between(&mirror.source);
    mirror.pass(Writers::Paused, &mut |_| Ok(())).unwrap();
    home
}

/// Does not sync the file system, which other tests keep busy.
fn mirror_in(home: &Path) -> Mirror {
    let source = home.join("source");
    fs::create_dir(&source).unwrap();
    Mirror { source, target: home.join("target"), clock: Clock::real(), synced: Some(0), root: None }
}

#[test]
fn the_last_pass_finds_every_kind_of_change() {
    let before = |source: &Path| {
        fs::create_dir_all(source.join("directory/below")).unwrap();
        for name in ["same", "rewritten", "shortened", "removed", "linked"] {
            fs::write(source.join(name), "before").unwrap();
        }
        fs::hard_link(source.join("linked"), source.join("separated")).unwrap();
    };
    let between = |source: &Path| {
        fs::remove_dir_all(source.join("directory")).unwrap();
        fs::remove_file(source.join("removed")).unwrap();
        fs::remove_file(source.join("separated")).unwrap();
        for (name, text) in [("rewritten", "BEFORE"), ("shortened", "b"), ("directory", "file"), ("separated", "own")] {
            fs::write(source.join(name), text).unwrap();
        }
    };
    let home = copied(before, between);

    let files = |side: &str| -> BTreeMap<OsString, String> {
        let entries = fs::read_dir(home.path().join(side)).unwrap().map(Result::unwrap);
        entries.map(|entry| (entry.file_name(), fs::read_to_string(entry.path()).unwrap())).collect()
    };
    assert_eq!(files("target"), files("source"));
}

#[test]
fn links_and_special_files_are_copied_and_never_followed() {
    let before = |source: &Path| {
        fs::write(source.join("../outside"), "untouched").unwrap();
        symlink("..", source.join("up")).unwrap();
        symlink("../outside", source.join("replaced")).unwrap();
        nix::unistd::mkfifo(&source.join("fifo"), Mode::S_IRWXU).unwrap();
    };
    let between = |source: &Path| {
        fs::remove_file(source.join("replaced")).unwrap();
        fs::write(source.join("replaced"), "inside").unwrap();
        fs::hard_link(source.join("replaced"), source.join("twin")).unwrap();
        fs::set_permissions(source, fs::Permissions::from_mode(0o1750)).unwrap();
    };
    let home = copied(before, between);

    let metadata = |path: &str| fs::symlink_metadata(home.path().join(path)).unwrap();
    assert_eq!(fs::read_to_string(home.path().join("outside")).unwrap(), "untouched");
    assert_eq!(fs::read_link(home.path().join("target/up")).unwrap(), Path::new(".."));
    assert!(metadata("target/fifo").file_type().is_fifo());
    assert_eq!(metadata("target/twin").ino(), metadata("target/replaced").ino());
    assert_eq!(metadata("target/twin").modified().unwrap(), metadata("source/twin").modified().unwrap());
    assert_eq!(metadata("target").mode() & 0o7777, 0o1750);
}

#[test]
fn holes_stay_holes_and_a_new_hole_erases_the_data() {
    const GIB: u64 = 1 << 30;
    let write_only_at =
        |offset| move |source: &Path| File::create(source.join("sparse")).unwrap().write_all_at(b"x", offset).unwrap();
    let home = copied(write_only_at(GIB), write_only_at(2 * GIB));

    let copy = File::open(home.path().join("target/sparse")).unwrap();
    for (offset, expected) in [(GIB, 0), (2 * GIB, b'x')] {
        let mut byte = [1];
        copy.read_exact_at(&mut byte, offset).unwrap();
        assert_eq!(byte, [expected]);
    }
    assert!(copy.metadata().unwrap().blocks() * 512 < GIB / 100);
}

#[test]
fn small_holes_stay_holes() {
    let write_every = |step: u64| {
        move |source: &Path| {
            let file = File::create(source.join("sparse")).unwrap();
            for index in 0..64 {
                file.write_all_at(&[1; 5000], index * step).unwrap();
            }
        }
    };
    let home = copied(write_every(128 << 10), write_every(64 << 10));

    let source = home.path().join("source/sparse");
    let target = home.path().join("target/sparse");
    assert_eq!(fs::read(&target).unwrap(), fs::read(&source).unwrap());
    assert!(target.metadata().unwrap().blocks() <= 2 * source.metadata().unwrap().blocks());
}

#[test]
fn a_tree_that_is_too_deep_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let mut mirror = mirror_in(home.path());
    fs::create_dir_all(mirror.source.join("d/".repeat(DEPTH_MAX + 1))).unwrap();

    let error = mirror.pass(Writers::Running, &mut |_| Ok(())).unwrap_err();
    assert_eq!(error.to_string(), "it has more than 128 levels of directories");
}

#[test]
fn a_file_that_cannot_be_cloned_asks_for_its_space_before_it_is_written() {
    let home = tempfile::tempdir().unwrap();
    // No reflink crosses file systems, and tmpfs has none.
    let elsewhere = tempfile::tempdir_in("/dev/shm").unwrap();
    let mut mirror = Mirror { target: elsewhere.path().join("target"), ..mirror_in(home.path()) };
    fs::write(mirror.source.join("table"), vec![1; 1 << 20]).unwrap();

    let mut refuse = |needed: u64| if needed == 0 { Ok(()) } else { Err(io::Error::other(needed.to_string())) };
    let error = mirror.pass(Writers::Running, &mut refuse).unwrap_err();

    assert_eq!(error.to_string(), "1048576");
    assert_eq!(fs::metadata(mirror.target.join("table")).unwrap().blocks(), 0);
}
