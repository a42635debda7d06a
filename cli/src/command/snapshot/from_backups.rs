//! `quorate snapshot restore` of continuous backups. From a bucket it also writes the PKI and a file of flags.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use quorate_apiserver_encryption::{Keyring, Settings};
use quorate_apiserver_pki::{token_key, write_private};
use quorate_backup::{Keys, Listed, Prepared, ScratchDir, Setup};
use quorate_env::Env;
use quorate_operations::rehearsal;
use quorate_raft_store::backup::{self, BackupError};
use serde_json::Value;

use super::clusters;
use super::source::Source;
use crate::command;
use crate::flags::backup::continuous::recovery_keys;
use crate::flags::backup::{self as backup_flags, Restore};
use crate::flags::commands::Server;
use crate::flags::yaml_file::is_repeated;
use crate::run::backups::KEY_FILES;

const CONFIG: &str = "restored.yaml";
/// Holds the files that flags name.
const FILES: &str = "restored";
/// Holds the cluster's last PKI, if that has other CAs than the restored one.
const LATEST_PKI: &str = "pki.latest";
const TOKEN_KEY_FLAGS: [&str; 2] = ["service-account-key-file", "service-account-signing-key-file"];
/// A cluster that wrote so recently may still run.
const RECENT: jiff::SignedDuration = jiff::SignedDuration::from_mins(2);

pub(super) fn run(flags: &Restore, wanted: &backup::Restore, data_dir: &Path) -> anyhow::Result<String> {
    ensure!(
        flags.archive.is_none(),
        "--archive: these backups have their own log; it goes with the file of a snapshot"
    );
    if std::fs::read_dir(&wanted.data_dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(BackupError::Occupied { path: wanted.data_dir.clone() }.into());
    }
    let env = Env::real();
    let source = Source::open(&flags.file, &flags.s3, &env)?;
    let keys = keys(flags, &source, &env)?;
    let scratch = ScratchDir::create(data_dir.join("restore.scratch"))?;
    let (prepared, mut text) = command::block_on(prepare(flags, &source, &keys, scratch.path(), data_dir, &env))
        .with_context(|| flags.file.display().to_string())?;
    for warning in &prepared.warnings {
        writeln!(text, "warning: {warning}; an earlier one is used, with the log after it")?;
    }
    // Before the store: a member that finds one without its PKI refuses to start, and a restore refuses to be repeated.
    let next = match source.directory {
        Some(_) => super::pki_hint(data_dir).to_owned(),
        None => write_setup(&prepared.setup, flags, wanted, data_dir, &env)?,
    };
    let (key_file, provider_config) = (flags.seal_key_file.clone(), flags.encryption_provider_config.clone());
    let settings = Settings { key_file, provider_config, ..Settings::default() };
    let sealing = command::block_on(Keyring::open(settings, data_dir, &env))?.sealing;
    let wanted = backup::Restore { snapshot: prepared.snapshot, ..wanted.clone() };
    let (made, _) = backup::restore_span(&wanted, &prepared.log, None, &|id, _| keys.find(id), &sealing, &env.random)?;
    writeln!(
        text,
        "restored cluster {} from its snapshot of {} and the log",
        prepared.cluster, prepared.position.taken_at
    )?;
    Ok(text + &super::restored(data_dir, &wanted.name, &made) + &next)
}

/// Also returns what the user must know about the choice.
async fn prepare(
    flags: &Restore,
    source: &Source,
    keys: &Keys,
    scratch: &Path,
    data_dir: &Path,
    env: &Env,
) -> anyhow::Result<(Prepared, String)> {
    let now = env.clock.wall();
    let all = source.repository.list().await?;
    let mut text = clusters::table(&source.repository, &all, now).await?;

    let mut prepared = match source.repository.prepare(flags.until(), flags.cluster.as_deref(), keys, scratch).await {
        Err(error) if !text.is_empty() => return Err(anyhow!("{error:#}\n{}", text.trim_end())),
        prepared => prepared?,
    };
    if !text.is_empty() {
        text.push_str("--cluster chooses among these\n");
    }

    let replaces_production = source.directory.is_none() && !flags.rehearsal;
    let Some(Listed { latest, last_written, .. }) =
        clusters::latest(&all, &prepared.cluster).filter(|_| replaces_production)
    else {
        return Ok((prepared, text));
    };
    if now.duration_since(*last_written) < RECENT {
        writeln!(
            text,
            "warning: the cluster wrote a backup {}; if it still runs, do not start this copy, and restore with --rehearsal",
            clusters::ago(*last_written, now)
        )?;
    }

    let last = source.repository.setup(latest, keys).await;
    if last.as_ref().is_ok_and(|last| take_token_keys(&mut prepared.setup, last)) {
        text.push_str(
            "warning: the token keys were changed after the restored time; the latest are used, so recreate older token \
             Secrets\n",
        );
    }

    match last {
        Ok(last) if last.pki.get("ca.crt") == prepared.setup.pki.get("ca.crt") => {}
        Ok(last) => {
            let directory = data_dir.join(LATEST_PKI);
            write_pki(&directory, &last.pki, env)?;
            writeln!(
                text,
                "warning: the CAs were changed after the restored time, so nodes and kubeconfigs may not trust the restored \
                 ones; to use the latest, put {} in the place of pki, and start once with --replace-pki",
                directory.display()
            )?;
        }
        Err(error) => {
            writeln!(
                text,
                "warning: cannot check whether the CAs or token keys were changed after the restored time: {error:#}"
            )?;
        }
    }
    Ok((prepared, text))
}

/// Gives `setup` the token keys of `latest`, since its own may have been retired. Returns whether they differed.
fn take_token_keys(setup: &mut Setup, latest: &Setup) -> bool {
    let replace = |own: &mut BTreeMap<String, String>, latest: &BTreeMap<String, String>, is_key: fn(&str) -> bool| {
        let before = own.clone();
        own.retain(|name, _| !is_key(name));
        own.extend(latest.clone().into_iter().filter(|(name, _)| is_key(name)));
        *own != before
    };
    let is_flag: fn(&str) -> bool = |name| TOKEN_KEY_FLAGS.contains(&name);

    // The paths differ between members, so only the contents count as a change.
    replace(&mut setup.flags, &latest.flags, is_flag);
    let files_differed = replace(&mut setup.files, &latest.files, is_flag);
    replace(&mut setup.pki, &latest.pki, token_key::is_file) || files_differed
}

fn keys(flags: &Restore, source: &Source, env: &Env) -> anyhow::Result<Keys> {
    let Some(root) = &source.directory else {
        return recovery_keys(
            flags.recovery_key_file.as_ref().context("backups in a bucket need --recovery-key-file")?,
            env,
        );
    };
    ensure!(
        flags.recovery_key_file.is_none(),
        "--recovery-key-file: backups in a directory are encrypted as their store was"
    );
    let (seal_key_file, encryption_provider_config) =
        (flags.seal_key_file.clone(), flags.encryption_provider_config.clone());
    let sealing =
        backup_flags::Keys { seal_key_file, encryption_provider_config }.sealing(root.parent().unwrap_or(root), env)?;
    Keys::of_directory(root, &sealing, &env.random)
}

/// Returns the next steps.
fn write_setup(
    setup: &Setup,
    flags: &Restore,
    wanted: &backup::Restore,
    data_dir: &Path,
    env: &Env,
) -> anyhow::Result<String> {
    if !flags.rehearsal {
        write_pki(&data_dir.join("pki"), &setup.pki, env)?;
    }
    let is_inherited = |flag: &str| !flags.rehearsal || rehearsal::inherits(flag);
    let (mut values, left_out): (BTreeMap<_, _>, BTreeMap<_, _>) =
        setup.flags.clone().into_iter().partition(|(flag, _)| is_inherited(flag));
    for (flag, content) in setup.files.iter().filter(|(flag, _)| is_inherited(flag)) {
        let path = write_into(&data_dir.join(FILES), flag, content, env)?;
        values.insert(flag.clone(), path.display().to_string());
    }
    let given = [
        &flags.encryption_provider_config,
        &flags.recovery_key_file,
        &flags.s3.s3_credentials_file,
        &flags.seal_key_file,
    ];
    for (flag, path) in KEY_FILES.into_iter().zip(given).filter_map(|(flag, path)| Some((flag, path.as_ref()?))) {
        values.insert(flag.to_owned(), std::path::absolute(path)?.display().to_string());
    }
    use_source_bucket(&mut values, flags)?;
    if let Some(path) = &flags.s3.s3_ca_file {
        let copy = write_into(&data_dir.join(FILES), "s3-ca-file", &std::fs::read_to_string(path)?, env)?;
        values.insert("s3-ca-file".to_owned(), copy.display().to_string());
    }
    if flags.rehearsal {
        values.insert("kubeconfig".to_owned(), data_dir.join("kubeconfig").display().to_string());
    }
    values.insert("data-dir".to_owned(), data_dir.display().to_string());
    let command = place_member(&mut values, setup, wanted);
    let path = data_dir.join(CONFIG);
    write_private(&path, config(&values, &setup.member_flags)?.as_bytes(), env)?;
    let mut next = format!(
        "wrote the PKI, and the old cluster's flags; check them, and start the member:\n  quorate {command} --config {}\n",
        path.display()
    );
    let is_missing = |(_, value): &(&String, &String)| value.starts_with('/') && !Path::new(value).exists();
    for (flag, value) in
        values.iter().filter(is_missing).filter(|(flag, _)| !["audit-log-path", "kubeconfig"].contains(&flag.as_str()))
    {
        writeln!(next, "--{flag} names {value}, which is not in backups: put it there, or change the flag")?;
    }
    if !left_out.is_empty() {
        writeln!(next, "the rehearsal leaves out --{}", left_out.into_keys().collect::<Vec<_>>().join(", --"))?;
    }
    Ok(next)
}

/// The backups may come from a replica of a bucket that is lost.
fn use_source_bucket(values: &mut BTreeMap<String, String>, flags: &Restore) -> anyhow::Result<()> {
    // A KMS key belongs to one region.
    if values.get("s3-region") != flags.s3.s3_region.as_ref() {
        values.remove("s3-sse-kms-key-id");
    }

    values.insert("backup-url".to_owned(), flags.file.display().to_string());
    for (flag, value) in flags.s3.values()? {
        values.remove(flag);
        values.extend(value.map(|value| (flag.to_owned(), value)));
    }
    Ok(())
}

/// Sets the flags that depend on the machine, as far as the restore knows them. Returns the command.
fn place_member(values: &mut BTreeMap<String, String>, setup: &Setup, wanted: &backup::Restore) -> &'static str {
    values.insert("name".to_owned(), wanted.name.clone());
    let own = wanted.members.get(&wanted.name).filter(|address| !address.is_empty());
    let listen = setup.member_flags.get("listen").and_then(|listen| listen.parse::<SocketAddr>().ok());
    let peer = own.and_then(|address| address.parse::<SocketAddr>().ok());
    // An address of the old machine becomes this one's, where that is known.
    let moved = |listen: SocketAddr| match peer {
        _ if listen.ip().is_unspecified() || listen.ip().is_loopback() => Some(listen),
        peer => Some(SocketAddr::new(peer?.ip(), listen.port())),
    };
    values.extend(listen.and_then(moved).map(|listen| ("listen".to_owned(), listen.to_string())));
    if own.is_none() && setup.command == "up" {
        return "up";
    }
    if own.is_some() {
        let members: Vec<String> = wanted.members.iter().map(|(name, address)| format!("{name}={address}")).collect();
        values.insert("initial-members".to_owned(), members.join(","));
        values.extend(peer.map(|peer| ("listen-peer".to_owned(), peer.to_string())));
    }
    // Without the flags of the node that `up` had.
    let server = Server::augment_args(clap::Command::new("server"));
    values.retain(|flag, _| server.get_arguments().any(|known| known.get_long() == Some(flag.as_str())));
    "server"
}

fn config(values: &BTreeMap<String, String>, old: &BTreeMap<String, String>) -> anyhow::Result<String> {
    let mut text = "# The flags of the cluster that was backed up.\n".to_owned();
    let server = Server::augment_args(clap::Command::new("server"));
    for (flag, value) in values {
        // A backup joins the values of every flag by commas.
        let is_list = server.get_arguments().any(|known| known.get_long() == Some(flag) && is_repeated(known));
        let value =
            if is_list && value.contains(',') { value.split(',').collect() } else { Value::from(value.as_str()) };
        writeln!(text, "{flag}: {value}")?;
    }
    text.push_str("\n# The member that took the snapshot had these. Set those that this machine needs.\n");
    for (flag, value) in old {
        writeln!(text, "# {flag}: {}", serde_json::to_string(value)?)?;
    }
    Ok(text)
}

/// Never replaces a key.
fn write_pki(directory: &Path, files: &BTreeMap<String, String>, env: &Env) -> anyhow::Result<()> {
    for (name, content) in files {
        let differs = std::fs::read_to_string(directory.join(name)).is_ok_and(|there| there != *content);
        ensure!(!differs, "{} holds another {name} than the backup; move that directory away", directory.display());
    }
    files.iter().try_for_each(|(name, content)| write_into(directory, name, content, env).map(drop))
}

fn write_into(directory: &Path, name: &str, content: &str, env: &Env) -> anyhow::Result<PathBuf> {
    use std::os::unix::fs::DirBuilderExt;
    ensure!(Path::new(name).file_name().is_some_and(|plain| plain == name), "the backup names a file {name:?}");
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.with_context(|| directory.display().to_string())?;
    write_private(&directory.join(name), content.as_bytes(), env)?;
    Ok(directory.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    #[test]
    fn a_repeated_flag_returns_as_a_list() {
        let text = config(&map(&[("service-account-issuer", "a,b"), ("zone", "c,d")]), &map(&[])).unwrap();
        assert!(text.contains("service-account-issuer: [\"a\",\"b\"]\nzone: \"c,d\"\n"), "{text}");
    }

    #[test]
    fn an_earlier_point_gets_the_latest_token_keys_and_nothing_else() {
        let flags = map(&[("service-account-key-file", "old"), ("oidc-ca-file", "old")]);
        let pki = map(&[("ca.crt", "old"), ("sa.key", "old"), ("sa.next.key", "new")]);
        let mut setup = Setup { pki, files: flags.clone(), flags, ..Setup::default() };
        let pki = map(&[("ca.crt", "new"), ("sa.key", "new"), ("sa.retired.pub", "old")]);
        let latest = Setup { pki, ..Setup::default() };

        assert!(take_token_keys(&mut setup, &latest));
        assert_eq!(setup.pki, map(&[("ca.crt", "old"), ("sa.key", "new"), ("sa.retired.pub", "old")]));
        assert_eq!([&setup.flags, &setup.files], [&map(&[("oidc-ca-file", "old")]); 2]);
        assert!(!take_token_keys(&mut setup, &latest));
    }
}
