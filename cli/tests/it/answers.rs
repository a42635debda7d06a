//! What short commands answer, and how they end when nobody reads it.

use std::fs::File;
use std::process::Command;

use crate::process::{quorate, said};

#[test]
fn the_version_tells_commit_and_levels() {
    let release = quorate_api::level::release();
    let level = quorate_raft_store::FEATURE_LEVEL;
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("QUORATE_COMMIT"));
    assert_eq!(
        said(quorate("version")),
        format!("quorate {version}\ncommit: {commit}\nkubernetes: {release}\nfeature level: {level}\n")
    );
}

#[test]
fn bash_completes_commands_and_flags() {
    // The script is longer than one argument may be.
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, said(quorate("completion bash"))).unwrap();
    let completed = |begun: &str, before: &str| {
        let words = format!("COMP_WORDS=(quorate {before} {begun}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))");
        let mut bash = Command::new("bash");
        bash.args(["--norc", "-c", &format!(". \"$0\"; {words}; _quorate quorate {begun}; echo ${{COMPREPLY[@]}}")]);
        bash.arg(script.path());
        said(bash)
    };
    assert_eq!(completed("sta", ""), "status\n");
    assert_eq!(completed("--zone-", "server"), "--zone-failover\n");
}

#[test]
fn an_answer_that_nobody_reads_ends_the_command_without_a_word() {
    for words in ["completion bash", "version"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = quorate(words).stdout(writer).output().unwrap();
        // As a shell shows a death by SIGPIPE.
        assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr)), (Some(141), "".into()), "{words}");
    }
}

#[test]
fn an_answer_that_cannot_be_written_is_a_failure() {
    let full = File::options().write(true).open("/dev/full").unwrap();
    let output = quorate("version").stdout(full).output().unwrap();
    let told = "quorate: the answer cannot be written to standard output: No space left on device (os error 28)\n";
    assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr)), (Some(1), told.into()));
}
