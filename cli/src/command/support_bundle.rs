//! `quorate support-bundle`: what a bug report needs, as one text file that its sender can read first.
//!
//! It holds no Secret, ConfigMap or pod spec, and what looks like a credential in logs and messages is replaced. A part that
//! cannot be had is named with its cause, since a bundle is wanted most when the cluster is down.

mod lists;

use std::fmt::Write;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_apiserver_pki::write_private;
use quorate_env::Env;
use quorate_operations::redact::Redactor;
use quorate_reflector::client::{Client, Request};
use quorate_terminal::escape;

use crate::command;
use crate::flags::commands::{self, Output};
use crate::process::version;

const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const MAX_LOG_BYTES: u64 = 2 << 20;
const PAGES: [&str; 4] = [STATUS_PATH, "/readyz?verbose", "/flagz", "/metrics"];
const PROGRAMS: [&[&str]; 3] = [
    &["uname", "-srm"],
    &["df", "-h", "--local", "--exclude-type=tmpfs", "--exclude-type=overlay"],
    &["journalctl", "--unit=quorate*", "--lines=5000", "--no-pager", "--output=short-iso"],
];

#[derive(Debug, Args)]
pub(crate) struct SupportBundle {
    /// The file to write.
    #[arg(long, value_name = "FILE", default_value = "quorate-support.txt")]
    out: PathBuf,
    /// Log files to add, beside the journal of the units quorate*; the last 2 MiB of each.
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
    /// The cluster to ask [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

type Part = (String, anyhow::Result<String>);

pub(crate) fn run(flags: &SupportBundle) -> anyhow::Result<()> {
    ensure!(!flags.out.exists(), "--out {}: it exists; remove it, or name another file", flags.out.display());
    let (env, mut parts) = (Env::real(), vec![("quorate version".to_owned(), Ok(version::describe()))]);
    for path in &flags.log {
        parts.push((path.display().to_string(), Ok(tail(path).with_context(|| format!("--log {}", path.display()))?)));
    }
    parts.extend(PROGRAMS.map(|words| (words.join(" "), output(words))));
    parts.extend(command::block_on(async { Ok(ask_cluster(flags, &env).await) })?);
    let (mut text, missing) = (String::new(), parts.iter().filter(|(_, content)| content.is_err()).count());
    let redactor = Redactor::new()?;
    for (title, content) in parts {
        let content = content.unwrap_or_else(|error| format!("not available: {error:#}"));
        writeln!(text, "==== {title}\n{}\n", redactor.redact(content.trim_end()))?;
    }
    write_private(&flags.out, escape::text(&text).as_bytes(), &env)?;
    let missing = if missing == 0 { String::new() } else { format!(" ({missing} parts are not available)") };
    Ok(command::print(&format!(
        "wrote {}{missing}; it has names and addresses, so read it before you share it\n",
        flags.out.display()
    ))?)
}

async fn ask_cluster(flags: &SupportBundle, env: &Env) -> Vec<Part> {
    let cluster = commands::Client { kubeconfig: flags.kubeconfig.clone(), output: Output::Text };
    let client = match command::token::connect(&cluster).await {
        Ok(client) => Client::new(client, env.clone()).with_timeout(ANSWER_LIMIT),
        Err(error) => return vec![("the cluster".to_owned(), Err(error))],
    };
    let mut parts = Vec::new();
    for path in PAGES {
        let page = client.exchange(&Request::get(path)).await;
        parts.push((
            path.to_owned(),
            page.map(|page| String::from_utf8_lossy(page.body()).into_owned()).map_err(Into::into),
        ));
    }
    for list in &lists::LISTS {
        parts.push((list.title(), list.read(&client).await.map_err(Into::into)));
    }
    parts
}

/// A dead mount can make `df` hang.
fn output(words: &[&str]) -> anyhow::Result<String> {
    let output = std::process::Command::new("timeout").args(["--signal=KILL", "20"]).args(words).output()?;
    ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn tail(path: &Path) -> std::io::Result<String> {
    let (mut file, mut bytes) = (std::fs::File::open(path)?, Vec::new());
    let start = file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(MAX_LOG_BYTES)))?;
    file.take(MAX_LOG_BYTES).read_to_end(&mut bytes)?;

    // A partial first line may hold a credential without the name by which it is recognised.
    Ok(String::from_utf8_lossy(&bytes).split_inclusive('\n').skip(usize::from(start > 0)).collect())
}
