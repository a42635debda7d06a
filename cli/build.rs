//! Stamps the last commit that changed the program's sources, and its date, into the binary. So a commit of docs or tests
//! links nothing, and two builds of the same sources are alike.

use std::path::Path;
use std::process::Command;

/// Git pathspecs: everything but what `quorate` is not built from.
const SOURCES: [&str; 14] = [
    ".",
    ":!*.md",
    ":!.ci",
    ":!.github",
    ":!Makefile",
    ":!bench",
    ":!chaos",
    ":!demo",
    ":!docs",
    ":!examples",
    ":!images",
    ":!packaging",
    ":!tests",
    ":!*/tests/*",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let (commit, date) = stamp().unwrap_or_else(|| ("unknown".into(), "1970-01-01T00:00:00Z".into()));
    println!("cargo::rustc-env=QUORATE_COMMIT={commit}");
    println!("cargo::rustc-env=QUORATE_DATE={date}");
}

fn stamp() -> Option<(String, String)> {
    let last = on_sources(&["log", "-1", "--abbrev=12", "--date=format-local:%Y-%m-%dT%H:%M:%SZ", "--format=%h %cd"])?;
    let (commit, date) = last.split_once(' ')?;

    // Cargo would run this script in every build if it watched a file that is missing.
    let files = on_sources(&["ls-files"])?;
    for file in files.lines().map(|file| Path::new("..").join(file)).filter(|file| file.exists()) {
        println!("cargo::rerun-if-changed={}", file.display());
    }

    if on_sources(&["status", "--porcelain", "--untracked-files=no"])?.is_empty() {
        return Some((commit.to_owned(), date.to_owned()));
    }

    // Committing the changes touches no file, but a package must name that commit.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!(
            "cargo::rerun-if-changed={}",
            git(&["rev-parse", "--path-format=absolute", "--git-path", "logs/HEAD"])?
        );
    }
    Some((format!("{commit}-dirty"), date.to_owned()))
}

fn on_sources(arguments: &[&str]) -> Option<String> {
    git(&[arguments, &["--"], &SOURCES].concat())
}

fn git(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.env("TZ", "UTC").args(["-C", "..", "--no-optional-locks", "-c", "log.showSignature=false"]);
    let output = command.args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
