//! Unmodified clients of Python's package index, led by the scripts of `tests/clients`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::Entrance;
use quorate_demo::tools::repository;
use quorate_lab::process::run;

/// The folder that `tests/clients/prepare` tells of.
pub fn clients() -> Result<PathBuf> {
    let told = run(Command::new(repository().join("tests/clients/prepare")));
    Ok(PathBuf::from(told.context("the Python clients cannot be installed")?.trim()))
}

/// What the script prints when it asks these members. Without `parts` it asks for everything.
pub fn ask(clients: &Path, script: &str, entrance: &Entrance, parts: &[&str]) -> Result<String> {
    let mut command = Command::new(clients.join("python/bin/python"));
    command.arg("-B").arg(repository().join("tests/clients").join(script));
    command.arg(&entrance.urls).args(parts).envs(entrance.variables());
    // For the client above requests these stand above the authority that it is told.
    command.env_remove("REQUESTS_CA_BUNDLE").env_remove("CURL_CA_BUNDLE");
    run(command)
}
