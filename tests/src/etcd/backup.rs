//! What etcdctl saves of one member becomes three, restored by etcdutl's flags.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Etcd, Program};
use quorate_demo::tools;
use quorate_lab::process::run;

pub(super) fn saved_and_restored(programs: &Path, directory: &Path) -> Result<()> {
    let one = Etcd::start(Program::Quorate, programs, &directory.join("one"), 1)?;
    let granted = one.run(&["lease", "grant", "600"])?;
    let lease = granted.split(' ').nth(1).context("a lease")?.to_owned();
    for key in ["a", "b", "c"] {
        one.run(&["put", key, "1"])?;
    }
    one.run(&["put", "leased", "1", "--lease", &lease])?;
    let saved = directory.join("one/saved");
    ensure!(one.run(&["snapshot", "save", "saved"])?.starts_with("Snapshot saved at saved\n"));
    one.run(&["put", "lost", "1"])?;
    one.stop()?;

    let status = quorate(&["snapshot", "status", "-o", "json"], &saved, &[])?;
    let status: Value = serde_json::from_str(&status)?;
    ensure!(status["totalKey"] == 4 && status["revision"] == 5, "{status}");
    let three = Etcd::prepared(Program::Quorate, programs, &directory.join("three"), 3, |name, data, list| {
        let data = data.to_str().context("UTF-8")?;
        let flags = ["--name", name, "--data-dir", data, "--initial-cluster", &list.join(",")];
        quorate(&["snapshot", "restore", "--initial-cluster-token", "another"], &saved, &flags).map(drop)
    })?;
    for member in &three.members {
        let told = three.ctl_at(&member.client, &["get", "", "--prefix", "--keys-only"], "")?;
        ensure!(told.output == "a\n\nb\n\nc\n\nleased\n\n", "{}: {told:?}", member.name);
    }
    let left = three.run(&["lease", "timetolive", &lease, "--keys"])?;
    ensure!(left.ends_with("attached keys([leased])\n"), "{left}");
    let compacted = three.ctl(&["get", "a", "--rev", "6"])?;
    ensure!(compacted.errors.contains("required revision has been compacted"), "{compacted:?}");
    three.run(&["put", "after", "1"])?;
    three.stop()
}

fn quorate(words: &[&str], file: &Path, flags: &[&str]) -> Result<String> {
    let mut command = Command::new(tools::quorate_binary()?);
    command.args(words).arg(file).args(flags);
    run(command)
}
