//! How the program of `make demo` is started and interrupted. `cluster.rs` runs its steps, and the whole program without
//! root; `tests/install` runs both acts on real containers.

use std::path::Path;
use std::process::Command;

#[test]
fn make_starts_programs_that_there_are() {
    let repository = std::fs::canonicalize("..").unwrap();
    for target in ["demo", "simulation", "chaos-short", "chaos", "failover", "calm"] {
        let output = Command::new("make").args(["--dry-run", target]).current_dir(&repository).output().unwrap();
        let lines = String::from_utf8(output.stdout).unwrap();
        let program = lines
            .split_whitespace()
            .find(|word| word.contains("/release/quorate-") || word.contains("/debug/quorate-"));
        let program = Path::new(program.unwrap_or_else(|| panic!("make {target} starts nothing of ours:\n{lines}")));
        // Some targets start the optimised build, which `make test` does not need.
        let program = Path::new(env!("CARGO_BIN_EXE_quorate-demo")).with_file_name(program.file_name().unwrap());
        assert!(program.is_file(), "make {target} starts {}, which nobody builds", program.display());
    }
}

#[test]
fn whoever_stops_reading_ends_the_demo_without_a_word() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join("unread-demo");
    std::fs::create_dir_all(&place).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-demo"));
    let output = command.env("TMPDIR", &place).stdout(writer).output().unwrap();
    assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr)), (Some(141), "".into()));
    std::fs::remove_dir_all(&place).unwrap();
}
