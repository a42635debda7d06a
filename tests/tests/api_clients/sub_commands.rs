//! The scripts are held against kubectl's own help, so that a new version's sub-commands cannot be overlooked.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_lab::process::run;
use quorate_tests::script::Script;

/// These, and all below them, never speak to a server.
const LOCAL: [&str; 5] = ["completion", "config", "kuberc", "kustomize", "plugin"];

pub(crate) fn all_tried(kubectl: &Path, scripts: &[&str]) -> Result<()> {
    let scripts: Vec<Script> = scripts.iter().map(|name| Script::read(name)).collect::<Result<_>>()?;
    let typed: Vec<&str> = scripts.iter().flat_map(Script::commands).flat_map(str::split_whitespace).collect();
    let typed = typed.join(" ") + " ";
    let mut leaves = leaves(kubectl, &[])?;
    ensure!(leaves.contains(&"create secret tls".to_owned()), "kubectl's help is not understood: {leaves:?}");
    leaves.retain(|leaf| !typed.contains(&format!("kubectl {leaf} ")));
    ensure!(leaves.is_empty(), "no script runs {leaves:?}");
    Ok(())
}

fn leaves(kubectl: &Path, path: &[&str]) -> Result<Vec<String>> {
    let mut command = Command::new(kubectl);
    // Without the user's plugins and language.
    command.args(path).arg("--help").env_clear();
    let help = run(command)?;
    let sections = help.split("\n\n").filter_map(|section| section.split_once(":\n"));
    let lists = sections.filter(|(heading, _)| heading.contains(" Commands"));
    let below: Vec<&str> =
        lists.flat_map(|(_, list)| list.lines()).filter_map(|line| line.split_whitespace().next()).collect();
    let mut found = if below.is_empty() { vec![path.join(" ")] } else { Vec::new() };
    for name in below.into_iter().filter(|name| !LOCAL.contains(name)) {
        found.extend(leaves(kubectl, &[path, &[name]].concat())?);
    }
    Ok(found)
}
