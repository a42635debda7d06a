//! The command from outside.
#![expect(clippy::unwrap_used, reason = "test helpers fail by panicking")]

use std::process::Command;

fn run(seed: u64) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-rigs")).args(["seed", &seed.to_string()]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_seed_does_the_same_again_and_another_does_not() {
    for seed in [1, 2, 3] {
        let (first, second) = (run(seed), run(seed));
        assert!(first.contains("trace ") && first.ends_with("violations: 0\n"), "{first}");
        assert_eq!(first, second);
    }
    let trace = |seed| run(seed).split("trace ").nth(1).unwrap().to_owned();
    assert_ne!(trace(1), trace(2));
}

#[test]
fn clients_make_up_for_the_time_that_faults_took() {
    let said = run(717);
    assert!(said.ends_with("violations: 0\n"), "{said}");
}

fn control_plane(arguments: &[&str]) -> std::process::Output {
    Command::new(env!("CARGO_BIN_EXE_quorate-rigs")).arg("control-plane").args(arguments).output().unwrap()
}

#[test]
fn a_seed_of_the_control_plane_gives_the_same_history_again_also_with_logs() {
    // One cluster, and a federation.
    for seed in ["0", "4"] {
        let run = |flags: &[&str]| control_plane(&[&["seed", seed, "--history"], flags].concat()).stdout;
        let [first, second] = [run(&[]), run(&["--log", "warn"])].map(|said| String::from_utf8(said).unwrap());
        let verdict = first.lines().skip_while(|line| !line.starts_with("seed ")).collect::<Vec<_>>().join("\n");
        assert!(verdict.contains("trace ") && verdict.ends_with("violations: 0"), "{verdict}");
        assert_eq!(first.lines().zip(second.lines()).find(|(first, second)| first != second), None);
        assert_eq!(first.len(), second.len());
    }
}

#[cfg(not(feature = "seeded-bugs"))]
#[test]
fn an_ordinary_build_refuses_to_enable_a_seeded_bug() {
    let output = control_plane(&["seed", "0", "--bug", "force-delete"]);
    assert_eq!(output.stderr, b"quorate-rigs: --bug needs a build with the cargo feature seeded-bugs\n");
    assert!(!output.status.success());
}
