//! The program of `make demo`, run as people run it.

use std::path::Path;
use std::process::Command;

#[test]
fn the_demo_shows_each_step_and_ends_with_the_word_it_promises() {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-demo")).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    let last = said.lines().last().unwrap();
    if nix::unistd::geteuid().is_root() {
        assert_eq!(last, "demo: ok (containerd)", "root has real containers\n{said}");
    } else {
        assert!(last.starts_with("demo: ok (simulated: "), "{said}");
    }
    let begun = said.lines().filter(|line| line.starts_with('…')).count();
    let done = said.lines().filter(|line| line.trim_start().starts_with("ok ")).count();
    assert!(begun == done && done > 5, "a line for each step\n{said}");
    // That they work as typed is shown by the scenarios of `quorate up`.
    let (_, ending) = said.split_once("To start a lasting cluster, and view it from another terminal:\n").unwrap();
    let typed: Vec<&str> = ending.lines().map_while(|line| line.strip_prefix("  ")).collect();
    assert!(typed.len() == 2 && typed[0].contains("/quorate up --kubeconfig kubeconfig --"), "{said}");
}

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
