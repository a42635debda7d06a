//! `quorate snapshot restore` of continuous backups. From a bucket it also writes the PKI and a file of flags.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use quorate_apiserver_encryption::{Keyring, Settings};
use quorate_apiserver_pki::{token_key, write_private};
use quorate_backup::{Activity, FlagValue, Keys, Listed, Prepared, ScratchDir, Setup};
use quorate_env::Env;
use quorate_operations::rehearsal;
use quorate_raft_store::Revision;
use quorate_raft_store::backup::{self, BackupError, Bump};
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
const TOKEN_KEY_FLAGS: [&str; 2] = ["service-account-key-file", "service-account-signing-key-file"];

/// The values of repeated flags, by name.
type Lists = BTreeMap<String, Vec<String>>;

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
    let (prepared, highest, mut text) = command::block_on(prepare(flags, &source, &keys, scratch.path(), &env))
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
    let bump_revision = flags.bump_revision.map_or(Bump::ToTime { now: env.clock.wall(), above: highest }, Bump::By);
    let wanted = backup::Restore { snapshot: prepared.snapshot, bump_revision, ..wanted.clone() };
    let (made, _) = backup::restore_span(&wanted, &prepared.log, None, &|id, _| keys.find(id), &sealing, &env.random)?;
    writeln!(
        text,
        "restored cluster {} from its snapshot of {} and the log",
        prepared.cluster, prepared.position.taken_at
    )?;
    Ok(text + &super::restored(data_dir, &wanted.name, &made) + &next)
}

/// Also returns the highest revision of any snapshot in the source, and what the user must know about the choice.
async fn prepare(
    flags: &Restore,
    source: &Source,
    keys: &Keys,
    scratch: &Path,
    env: &Env,
) -> anyhow::Result<(Prepared, Revision, String)> {
    let is_watched = !flags.force && !flags.rehearsal;
    let activity = if is_watched { Some(Activity::of(&source.repository, &env.clock).await?) } else { None };
    let repository = source.repository.with_deleted().await?;
    let all = repository.list().await?;
    let mut text = clusters::table(&repository, &all, env.clock.wall()).await?;

    let mut prepared = match repository.prepare(flags.until(), flags.cluster.as_deref(), keys, scratch).await {
        Err(error) if !text.is_empty() => return Err(anyhow!("{error:#}\n{}", text.trim_end())),
        prepared => prepared?,
    };
    if let Some(activity) = activity {
        activity.expect_none().await?;
    }
    if !text.is_empty() {
        text.push_str("--cluster chooses among these\n");
    }
    if repository.has_read_deleted() {
        text.push_str("warning: some of the restored objects were behind delete markers\n");
    }

    let highest = all.iter().map(|series| series.latest.position.revision).max().unwrap_or_default();
    let replaces_production = source.directory.is_none() && !flags.rehearsal;
    let Some(Listed { latest, .. }) = clusters::latest(&all, &prepared.cluster).filter(|_| replaces_production) else {
        return Ok((prepared, highest, text));
    };

    let last = repository.setup(latest, keys).await;
    if last.as_ref().is_ok_and(|last| take_token_keys(&mut prepared.setup, last)) {
        text.push_str(
            "warning: the token keys were changed after the restored time; the latest are used, so recreate older token \
             Secrets\n",
        );
    }

    match last {
        Ok(last) if last.pki.get("ca.crt") == prepared.setup.pki.get("ca.crt") => {}
        Ok(last) => {
            // Retired CAs may have been compromised, and nodes no longer trust them.
            prepared.setup.pki = last.pki;
            text.push_str(
                "warning: the CAs were changed after the restored time; the latest are used, so add --replace-pki to the \
                 first start\n",
            );
        }
        Err(error) => {
            writeln!(
                text,
                "warning: cannot check whether the CAs or token keys were changed after the restored time: {error:#}"
            )?;
        }
    }
    Ok((prepared, highest, text))
}

/// Gives `setup` the token keys of `latest`, since its own may have been retired. Returns whether they differed.
fn take_token_keys(setup: &mut Setup, latest: &Setup) -> bool {
    fn replace<T: Clone + Eq>(
        own: &mut BTreeMap<String, T>,
        latest: &BTreeMap<String, T>,
        is_key: fn(&str) -> bool,
    ) -> bool {
        let before = own.clone();
        own.retain(|name, _| !is_key(name));
        own.extend(latest.clone().into_iter().filter(|(name, _)| is_key(name)));
        *own != before
    }
    let is_flag: fn(&str) -> bool = |name| TOKEN_KEY_FLAGS.contains(&name);

    // The paths differ between members, so only the contents count as a change.
    replace(&mut setup.flags, &latest.flags, is_flag);
    let listed = |setup: &Setup| {
        let lists = setup.lists.iter().filter(|(flag, _)| is_flag(flag));
        lists.flat_map(|(_, items)| items).map(|item| item.file.clone()).collect::<Vec<_>>()
    };
    let lists_differed = listed(setup) != listed(latest);
    replace(&mut setup.lists, &latest.lists, is_flag);
    let files_differed = replace(&mut setup.files, &latest.files, is_flag) || lists_differed;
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
    let mut setup = setup.clone();
    let left_out = if flags.rehearsal { isolate(&mut setup) } else { Vec::new() };
    let mut values = setup.flags.clone();
    for (flag, content) in &setup.files {
        let path = write_into(&data_dir.join(FILES), flag, content, env)?;
        values.insert(flag.clone(), path.display().to_string());
    }
    let lists = write_lists(&setup, &data_dir.join(FILES), env)?;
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
    let command = place_member(&mut values, &setup, wanted);
    let path = data_dir.join(CONFIG);
    write_private(&path, config(&values, &lists, &setup.member_flags)?.as_bytes(), env)?;
    let mut next = format!(
        "wrote the PKI, and the old cluster's flags; check them, and start the member:\n  quorate {command} --config {}\n",
        path.display()
    );
    for (flag, joined) in values.iter().filter(|(flag, _)| !["audit-log-path", "kubeconfig"].contains(&flag.as_str())) {
        let all = lists.get(flag).map_or(std::slice::from_ref(joined), Vec::as_slice);
        for value in all.iter().filter(|value| value.starts_with('/') && !Path::new(value).exists()) {
            writeln!(next, "--{flag} names {value}, which is not in backups: put it there, or change the flag")?;
        }
    }
    if !left_out.is_empty() {
        writeln!(next, "the rehearsal leaves out --{}", left_out.join(", --"))?;
    }
    Ok(next)
}

/// Takes out what would act on production. Returns those flags, with the value where only one goes.
fn isolate(setup: &mut Setup) -> Vec<String> {
    let left_out = rehearsal::isolate_flags(&mut setup.flags);
    setup.files.retain(|flag, _| setup.flags.contains_key(flag));
    setup.lists.retain(|flag, _| setup.flags.contains_key(flag));
    left_out
}

/// The values of the flags that were repeated, with the files that they name written into `directory`.
fn write_lists(setup: &Setup, directory: &Path, env: &Env) -> anyhow::Result<Lists> {
    let server = Server::augment_args(clap::Command::new("server"));
    let mut lists = Lists::new();
    for (flag, joined) in setup.flags.iter().filter(|(_, joined)| joined.contains(',')) {
        let Some(items) = setup.lists.get(flag) else {
            // Up to 0.3.0 a backup had only the joined values.
            if server.get_arguments().any(|known| known.get_long() == Some(flag) && is_repeated(known)) {
                lists.insert(flag.clone(), joined.split(',').map(str::to_owned).collect());
            }
            continue;
        };

        for (number, FlagValue { value, file }) in items.iter().enumerate() {
            let write = |content: &String| write_into(directory, &format!("{flag}.{number}"), content, env);
            let copy = file.as_ref().map(write).transpose()?.map(|path| path.display().to_string());
            lists.entry(flag.clone()).or_default().push(copy.unwrap_or_else(|| value.clone()));
        }
    }
    Ok(lists)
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

fn config(values: &BTreeMap<String, String>, lists: &Lists, old: &BTreeMap<String, String>) -> anyhow::Result<String> {
    let mut text = "# The flags of the cluster that was backed up.\n".to_owned();
    for (flag, value) in values {
        let value = lists.get(flag).map_or_else(|| Value::from(value.as_str()), |list| Value::from(list.as_slice()));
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
    fn a_repeated_flag_returns_with_its_values_and_files() {
        let home = tempfile::tempdir().unwrap();
        let restored = |manifest: &str| {
            let setup: Setup = serde_json::from_str(manifest).unwrap();
            let lists = write_lists(&setup, home.path(), &Env::real()).unwrap();
            let text = config(&setup.flags, &lists, &map(&[])).unwrap().replace(home.path().to_str().unwrap(), "DIR");
            text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n")
        };

        let released = r#"{"flags": {"service-account-issuer": "a,b", "zone": "c,d"}}"#;
        assert_eq!(restored(released), "service-account-issuer: [\"a\",\"b\"]\nzone: \"c,d\"\n");
        assert_eq!(
            restored(include_str!("../../../../backup/golden/setup-lists-1.json")),
            "oidc-required-claim: [\"groups=a,b\",\"team=c\"]\n\
             service-account-key-file: [\"DIR/service-account-key-file.0\",\"/keys/large\"]\n"
        );
        assert_eq!(std::fs::read_to_string(home.path().join("service-account-key-file.0")).unwrap(), "PEM");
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
