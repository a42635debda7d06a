//! `quorate recover` and `--force-new-cluster`: a new cluster from the directory of a member that has lost its quorum.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use quorate_env::Env;
use quorate_raft_store::backup::{self, BUMP_REVISION, Survivor};
use quorate_raft_store::{Config, Disk, Sealing};

use crate::sealing::{AtRest, Keyring};
use crate::{command, places};

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// The data directory of the stopped member.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    #[command(flatten)]
    pub keys: Keys,
}

/// What opens a directory that is encrypted at rest, beside the member's own keys.
#[derive(Debug, Args)]
#[group(id = "directory_keys")]
pub(crate) struct Keys {
    /// The member's --seal-key-file, if it has one.
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    pub seal_key_file: Option<PathBuf>,
    /// The member's EncryptionConfiguration, if it has one.
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    pub encryption_provider_config: Option<PathBuf>,
}

impl Keys {
    pub(crate) fn sealing(&self, data_dir: &Path, env: &Env) -> anyhow::Result<Sealing> {
        let mut flags =
            AtRest { encryption_provider_config: self.encryption_provider_config.clone(), ..AtRest::default() };
        flags.seal.seal_key_file.clone_from(&self.seal_key_file);
        if !Keyring::is_in(data_dir) && flags.encryption_provider_config.is_none() {
            return flags.seal.sealing(Vec::new());
        }
        Ok(command::block_on(Keyring::open(&flags, data_dir, env))?.sealing)
    }
}

pub(crate) fn run(flags: &Recover) -> anyhow::Result<()> {
    let (env, data_dir) = (Env::real(), places::data_dir(Some(&flags.data_dir))?);
    let (store, sealing) = (data_dir.join("store"), flags.keys.sealing(&data_dir, &env)?);
    let survivor = Survivor::open(&store, &store.with_extension("copy"), &sealing, &env.random)?;
    let own = survivor.members()?.into_iter().find(|(name, _)| name == survivor.name());
    let (name, address) = (survivor.name(), own.unwrap_or_default().1);
    let outcome = replace(&survivor, &store, &address, &sealing, &env)?;
    let list = if address.is_empty() { String::new() } else { format!(" with --initial-members {name}={address}") };
    Ok(command::print(&format!("{outcome}\nstart it{list}, then add members with `quorate member add`\n"))?)
}

/// etcd's flag. Left on over restarts, it does nothing to a directory that it has recovered and that is still alone.
pub(crate) fn force_new_cluster(config: &mut Config) -> anyhow::Result<()> {
    let (env, store) = (Env::real(), &config.data_dir);
    let survivor = Survivor::open(store, &store.with_extension("copy"), &config.sealing, &env.random)
        .context("--force-new-cluster")?;
    ensure!(survivor.name() == config.name, "--force-new-cluster: the directory is that of member {}", survivor.name());
    if survivor.members()?.len() > 1 || !survivor.was_restored()? {
        let outcome = replace(&survivor, store, &config.peer_advertise, &config.sealing, &env)?;
        tracing::warn!("{outcome}; remove --force-new-cluster before you add members");
    }
    (config.initial_members, config.joins) = (BTreeMap::new(), false);
    Ok(())
}

/// Puts a recovered store in the place of `store`, which is kept beside it.
fn replace(survivor: &Survivor, store: &Path, address: &str, sealing: &Sealing, env: &Env) -> anyhow::Result<String> {
    let name = survivor.name().to_owned();
    let kept = store.with_extension(format!("before-{}", env.clock.wall().strftime("%Y%m%dT%H%M%SZ")));
    let wanted = backup::Restore {
        snapshot: PathBuf::new(),
        data_dir: kept.clone(),
        disk: Disk::RocksDb,
        members: BTreeMap::from([(name.clone(), address.to_owned())]),
        name,
        bump_revision: BUMP_REVISION,
        replay: None,
    };
    let made = survivor.recover(&wanted, sealing, &env.random)?;
    // In one step: a member that found no store after a crash would bootstrap an empty cluster.
    renameat2(AT_FDCWD, store, AT_FDCWD, &kept, RenameFlags::RENAME_EXCHANGE).with_context(|| {
        format!("cannot swap {} with the recovered {}; swap them by hand", store.display(), kept.display())
    })?;
    File::open(store.parent().unwrap_or(store))?.sync_all()?;
    Ok(format!(
        "member {} is a new cluster with all up to revision {}, and goes on at revision {}; its old store is kept as {}",
        wanted.name,
        made.from,
        made.revision,
        kept.display()
    ))
}
