//! `quorate recover` and `--force-new-cluster`: a new cluster from the directory of a member that has lost its quorum.

use std::collections::BTreeMap;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use quorate_apiserver_encryption::{Keyring, Settings};
use quorate_env::Env;
use quorate_raft_store::backup::{self, Bump, Survivor};
use quorate_raft_store::{Config, Disk, SealRule, Sealing};

use crate::command;
use crate::flags::backup::Keys;
use crate::flags::default_paths;

const DIAL_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// The data directory of the stopped member.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Go on although the member was fenced, removed or rolled back, or a quorum of the others accepts connections.
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub keys: Keys,
}

impl Keys {
    pub(crate) fn sealing(&self, data_dir: &Path, env: &Env) -> anyhow::Result<Sealing> {
        let (key_file, provider_config) = (self.seal_key_file.clone(), self.encryption_provider_config.clone());
        let mut settings = Settings { key_file, provider_config, ..Settings::default() };
        if !Keyring::is_in(data_dir) && settings.provider_config.is_none() {
            return settings.key_file_only(Vec::new());
        }
        let has_own_key = Keyring::has_local_key(data_dir);
        // Otherwise a key would be created in the directory.
        settings.disabled = !has_own_key && self.seal_key_file.is_none();
        let mut sealing = command::block_on(Keyring::open(settings, data_dir, env))?.sealing;
        // The member's --seal-resources are not known here. It decrypts the rest again when it starts.
        let rest = sealing.retired.first().filter(|_| has_own_key).cloned();
        sealing.rules.extend(rest.map(|sealer| SealRule { prefix: Vec::new(), sealer: Some(sealer) }));
        Ok(sealing)
    }
}

/// Opens a stopped member's store through a copy at `scratch`.
pub(crate) fn open(
    data_dir: &Path,
    scratch: &Path,
    sealing: &Sealing,
    force: bool,
    env: &Env,
) -> anyhow::Result<Survivor> {
    let survivor = Survivor::open_doubtful(&data_dir.join("store"), scratch, sealing, &env.random)?;
    if !force {
        survivor
            .expect_sound()
            .context("this member may lack acknowledged writes; use another one, or pass --force")?;
    }
    Ok(survivor)
}

/// A recovery beside a working cluster would make two that take writes under one CA.
fn expect_no_quorum(members: &[(String, String)], own: &str) -> anyhow::Result<()> {
    let answers = |address: &str| {
        address
            .to_socket_addrs()
            .into_iter()
            .flatten()
            .any(|address| TcpStream::connect_timeout(&address, DIAL_LIMIT).is_ok())
    };
    let running: Vec<&str> =
        members.iter().filter(|(name, at)| name != own && answers(at)).map(|(name, _)| name.as_str()).collect();
    ensure!(
        running.len() * 2 <= members.len(),
        "members {} accept connections, and are a quorum: start this member again, or use `quorate member replace {own}`; \
         if that cluster is beyond repair, stop them or pass --force",
        running.join(", ")
    );
    Ok(())
}

pub(crate) fn run(flags: &Recover) -> anyhow::Result<()> {
    let (env, data_dir) = (Env::real(), default_paths::data_dir(Some(&flags.data_dir))?);
    let (store, sealing) = (data_dir.join("store"), flags.keys.sealing(&data_dir, &env)?);
    let survivor = open(&data_dir, &store.with_extension("copy"), &sealing, flags.force, &env)?;
    if !flags.force {
        expect_no_quorum(&survivor.members()?, survivor.name())?;
    }
    let own = survivor.members()?.into_iter().find(|(name, _)| name == survivor.name());
    let (name, address) = (survivor.name(), own.unwrap_or_default().1);
    let outcome = replace(&survivor, &store, &address, &sealing, &env)?;
    let list = if address.is_empty() {
        String::new()
    } else {
        format!(" and with --initial-members {name}={address} (`quorate store`: --initial-cluster, with a URL)")
    };
    let next = format!("start it without --join and --witness{list}, then add members with `quorate member add`");
    Ok(command::print(&format!("{outcome}\n{next}\nlost members that return and reach it fence themselves\n"))?)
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
        replaces_at: Some(env.clock.wall()),
        snapshot: PathBuf::new(),
        data_dir: kept.clone(),
        disk: Disk::RocksDb,
        members: BTreeMap::from([(name.clone(), address.to_owned())]),
        name,
        bump_revision: Bump::to_time(env.clock.wall()),
        replay: None,
    };
    let made = survivor.recover(&wanted, sealing, &env.random)?;
    // In one step: a member that found no store after a crash would bootstrap an empty cluster.
    renameat2(AT_FDCWD, store, AT_FDCWD, &kept, RenameFlags::RENAME_EXCHANGE).with_context(|| {
        format!("cannot swap {} with the recovered {}; swap them by hand", store.display(), kept.display())
    })?;
    quorate_env::durable::sync(store.parent().unwrap_or(store))?;
    Ok(format!(
        "member {} is a new cluster with all up to revision {}, and goes on at revision {}; its old store is kept as {}",
        wanted.name,
        made.from,
        made.revision,
        kept.display()
    ))
}
