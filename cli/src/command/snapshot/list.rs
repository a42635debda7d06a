//! `quorate snapshot list`: the backups in a directory or under a URL. It needs no key.

use std::path::Path;

use anyhow::Context;
use jiff::Timestamp;
use quorate_backup::{Listed, Repository};
use quorate_env::Env;
use quorate_raft_store::backup::{self, Summary};
use serde::Serialize;

use super::SHOWN_DIGITS;
use super::source::Source;
use crate::command;
use crate::flags::backup::List;
use crate::flags::commands::Output;
use crate::flags::default_paths;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    #[serde(rename = "clusterID")]
    cluster: String,
    time: String,
    revision: u64,
    bytes: u64,
    verified_at: Option<String>,
    /// How far the log after it goes.
    log_until: Option<String>,
    /// Of a snapshot of `--snapshot-dir`.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
}

pub(super) fn run(flags: &List) -> anyhow::Result<String> {
    let path = flags.source.clone().map_or_else(|| default_paths::data_dir(None), Ok)?;
    let is_found = flags.source.is_some() || path.exists();
    anyhow::ensure!(is_found, "there is no {}; name a member's data directory, or an s3:// URL", path.display());
    let source = Source::open(&path, &flags.s3, &Env::real())?;
    let mut rows = command::block_on(backups(&source.repository)).with_context(|| path.display().to_string())?;
    rows.extend(source.directory.as_deref().map(files).transpose()?.into_iter().flatten());
    if flags.output == Output::Json {
        return Ok(serde_json::to_string_pretty(&rows)? + "\n");
    }
    if rows.is_empty() {
        return Ok(format!("{} holds no backups\n", path.display()));
    }
    let cells = rows.into_iter().map(|row| {
        let cluster = row.cluster.chars().take(SHOWN_DIGITS).collect();
        let [verified, log, file] =
            [row.verified_at, row.log_until, row.file].map(|cell| cell.unwrap_or_else(|| "-".into()));
        [cluster, row.time, row.revision.to_string(), row.bytes.to_string(), verified, log, file]
    });
    let mut text = String::new();
    command::table(
        &mut text,
        ["CLUSTER", "TIME", "REVISION", "BYTES", "VERIFIED", "LOG UNTIL", "FILE"],
        cells.collect(),
    );
    Ok(text)
}

fn second(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

async fn backups(repository: &Repository) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for series in repository.list().await? {
        rows.extend(rows_of(&series, repository.log_ends(&series).await?));
    }
    Ok(rows)
}

fn rows_of(series: &Listed, ends: Vec<Option<Timestamp>>) -> Vec<Row> {
    let row = |(backup, end): (&quorate_backup::Backup, Option<Timestamp>)| Row {
        cluster: backup.cluster().to_owned(),
        // To the millisecond, so that --to-time with this value chooses this snapshot.
        time: backup.position.taken_at.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string(),
        revision: backup.position.revision.0,
        bytes: backup.bytes,
        verified_at: backup.verified_at.map(second),
        log_until: end.map(second),
        file: None,
    };
    series.backups().zip(ends).map(row).collect()
}

/// Each is read whole, and one that is damaged is an error.
fn files(directory: &Path) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "snapshot") {
            let Summary { revision, bytes, cluster_id: cluster, taken_at, .. } = backup::inspect(&path)?;
            let file = path.file_name().map(|name| name.display().to_string());
            rows.push(Row {
                cluster,
                time: second(taken_at),
                revision: revision.0,
                bytes,
                verified_at: None,
                log_until: None,
                file,
            });
        }
    }
    rows.sort_by_key(|row| row.revision);
    Ok(rows)
}
