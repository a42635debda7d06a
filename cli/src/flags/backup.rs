//! The flags of backups: where a running store keeps them, and those of `quorate snapshot`, by etcdctl's and etcdutl's names
//! where they have them.

pub(crate) mod continuous;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use jiff::Timestamp;
use quorate_backup::{Archive, Schedule};
use quorate_operations::rehearsal::Rehearsal;
use quorate_raft_store::Revision;
use quorate_raft_store::backup::{Replay, Until};
use quorate_raft_store_server::Url;

use self::continuous::{Continuous, S3};
use crate::flags::commands::Output;
use crate::flags::endpoints::Endpoints;
use crate::flags::{self, default_paths};

/// The backups of a member with an API server.
#[derive(Debug, Clone, Args)]
pub(crate) struct Backup {
    #[command(flatten)]
    pub continuous: Continuous,
    #[command(flatten)]
    pub directories: Directories,
    /// Read from the PKI directory.
    #[arg(skip)]
    pub rehearsal: Option<Rehearsal>,
}

/// Backups in the operator's directories; the member that leads does it for all.
#[derive(Debug, Clone, Args)]
pub(crate) struct Directories {
    /// Take a snapshot of the store into this directory, which must exist, every --snapshot-interval.
    #[arg(long, value_name = "DIR")]
    pub snapshot_dir: Option<PathBuf>,
    /// The time between snapshots.
    #[arg(long, value_name = "DURATION", default_value = "1h", requires = "snapshot_dir", value_parser = flags::duration)]
    pub snapshot_interval: Duration,
    /// How many of the latest snapshots are kept.
    #[arg(long, value_name = "COUNT", default_value_t = 24, requires = "snapshot_dir",
        value_parser = clap::value_parser!(u32).range(1..))]
    pub snapshot_keep: u32,
    /// Archive the log in this directory, which must exist, for point-in-time recovery; members may share it.
    #[arg(long, value_name = "DIR")]
    pub archive_dir: Option<PathBuf>,
    /// Archived log older than this is removed; 0 keeps all of it.
    #[arg(long, value_name = "DURATION", default_value = "168h", requires = "archive_dir", value_parser = flags::duration)]
    pub archive_retention: Duration,
}

impl Directories {
    pub(crate) fn config(&self) -> anyhow::Result<quorate_backup::Directories> {
        Ok(quorate_backup::Directories { snapshots: self.schedule()?, archive: self.archive()? })
    }

    fn archive(&self) -> anyhow::Result<Option<Archive>> {
        let Some(directory) = &self.archive_dir else { return Ok(None) };
        Ok(Some(Archive { directory: absolute("--archive-dir", directory)?, retention: self.archive_retention }))
    }

    pub(crate) fn schedule(&self) -> anyhow::Result<Option<Schedule>> {
        let Some(directory) = &self.snapshot_dir else { return Ok(None) };
        let every = self.snapshot_interval;
        if every < Duration::from_secs(1) {
            bail!("--snapshot-interval {every:?}: must be at least 1s");
        }
        let keep = usize::try_from(self.snapshot_keep)?;
        Ok(Some(Schedule { directory: absolute("--snapshot-dir", directory)?, every, keep }))
    }
}

fn absolute(flag: &str, path: &std::path::Path) -> anyhow::Result<PathBuf> {
    std::path::absolute(path).with_context(|| format!("{flag} {}", path.display()))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Write a snapshot of a running store to a file: of the cluster in the kubeconfig, or of --endpoints.
    Save(Box<Save>),
    /// Verify a snapshot and describe its contents.
    Status {
        /// The snapshot.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[arg(long, short, value_enum, default_value_t = Output::Text)]
        output: Output,
    },
    /// List the backups in a data directory, under an s3:// URL, or in a --snapshot-dir.
    List(Box<List>),
    /// Make a member's data directory from a snapshot or from backups, for a new cluster that goes on where the old one was.
    Restore(Box<Restore>),
    /// Write a snapshot into an empty etcd; objects become kube-apiserver's /registry keys.
    Export(Box<Export>),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// A directory, or s3://BUCKET/PREFIX [default: the default data directory].
    #[arg(value_name = "SOURCE")]
    pub source: Option<PathBuf>,
    #[command(flatten)]
    pub s3: S3,
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Args)]
#[command(mut_arg("endpoints", |arg| arg.required(true).conflicts_with(clap::builder::Resettable::Reset).help("The etcd to write to")))]
pub(crate) struct Export {
    /// The snapshot.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub etcd: Endpoints,
    /// The EncryptionConfiguration that decrypts the snapshot.
    #[arg(long, value_name = "FILE")]
    pub encryption_provider_config: Option<PathBuf>,
    /// The file of keys that decrypts the snapshot.
    #[arg(long, value_name = "FILE")]
    pub seal_key_file: Option<PathBuf>,
    /// The recovery keys that decrypt the snapshot.
    #[arg(long, value_name = "FILE")]
    pub recovery_key_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Target {
    Server,
    Store,
}

/// Of a restore from a snapshot of etcd.
#[derive(Debug, Args)]
pub(crate) struct FromEtcd {
    /// With a snapshot of etcd: convert kube-apiserver's keys for `quorate server`, or keep them for `quorate store`.
    #[arg(long = "for", value_enum, value_name = "COMMAND")]
    pub target: Option<Target>,
    /// With a snapshot of etcd: accept a copy of member/snap/db, which has no hash.
    #[arg(long)]
    pub skip_hash_check: bool,
    /// With a snapshot of etcd: leave out its users and roles, and so turn authentication off.
    #[arg(long)]
    pub drop_auth: bool,
    /// With a snapshot of etcd: leave out objects of kinds and versions that are not served.
    #[arg(long)]
    pub skip_unconvertible: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Save {
    /// The snapshot.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// The cluster whose store is saved; an administrator's rights are needed [default: $KUBECONFIG, else
    /// DATA-DIR/kubeconfig, else ~/.kube/config].
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub store: Endpoints,
    /// A user of --endpoints with the role root, if authentication is enabled.
    #[arg(long, value_name = "NAME[:PASSWORD]", requires = "endpoints")]
    pub user: Option<String>,
    /// The password of --user.
    #[arg(long, requires = "user", env = "QUORATE_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// Read the data directory of a stopped member instead, with its whole log applied.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["kubeconfig", "endpoints"])]
    pub data_dir: Option<PathBuf>,
    /// With --data-dir: also read a member that was fenced or rolled back.
    #[arg(long, requires = "data_dir")]
    pub force: bool,
    #[command(flatten)]
    pub keys: Keys,
}

/// Clients read revisions as signed numbers of 64 bits; this leaves room for thousands of restores.
const MAX_BUMP_REVISION: u64 = 1_000_000_000_000_000;

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The file of a snapshot; or backups: a data directory, or s3://BUCKET/PREFIX.
    #[arg(value_name = "SOURCE")]
    pub file: PathBuf,
    /// Where the member is to keep its data: the --data-dir that it will be started with.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Name of the member [default: the only one of the list; without a list, the host name].
    #[arg(long)]
    pub name: Option<String>,
    /// All members of the new cluster, in the form of `quorate server` [default: this member alone].
    #[arg(long, value_name = "NAME=ADDR:PORT", value_delimiter = ',', conflicts_with = "initial_cluster")]
    pub initial_members: Vec<String>,
    /// The same, in the form of `quorate store`.
    #[arg(long, value_name = "NAME=URL", value_delimiter = ',')]
    pub initial_cluster: Vec<String>,
    /// Raise all revisions by exactly this much [default: up to the time in microseconds, so that none is ever reused].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(..=MAX_BUMP_REVISION))]
    pub bump_revision: Option<u64>,
    /// Accepted for compatibility with etcd: history before the snapshot always counts as compacted.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true",
        action = clap::ArgAction::Set)]
    pub mark_compacted: bool,
    /// Apply the log archived here, too, up to its end, --to-revision or --to-time.
    #[arg(long, value_name = "DIR")]
    pub archive: Option<PathBuf>,
    /// Go up to this revision of the old store.
    #[arg(long, value_name = "REVISION", conflicts_with = "to_time")]
    pub to_revision: Option<u64>,
    /// Go up to this moment, as in 2026-01-02T15:04:05Z.
    #[arg(long, value_name = "TIME")]
    pub to_time: Option<Timestamp>,
    /// The EncryptionConfiguration that decrypts the backup, and that the member will be started with.
    #[arg(long, value_name = "FILE")]
    pub encryption_provider_config: Option<PathBuf>,
    /// The file of keys that decrypts the backup, and that the member will be started with.
    #[arg(long, value_name = "FILE")]
    pub seal_key_file: Option<PathBuf>,
    /// The keys that decrypt backups in a bucket, and snapshots of a cluster that has one.
    #[arg(long, value_name = "FILE")]
    pub recovery_key_file: Option<PathBuf>,
    /// With backups of several clusters: the beginning of the wanted one's id [default: the one that wrote last, if it was restored from the others].
    #[arg(long, value_name = "ID")]
    pub cluster: Option<String>,
    /// Make a copy that can run beside the original: it has new CAs, takes no address, and only reads the bucket.
    #[arg(long, conflicts_with_all = ["target", "initial_cluster"])]
    pub rehearsal: bool,
    /// Restore although the backups or the archive are still being written, and so their cluster runs.
    #[arg(long)]
    pub force: bool,
    /// The namespaces in which the rehearsal starts pods [default: none].
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "rehearsal")]
    pub rehearsal_namespaces: Vec<String>,
    #[command(flatten)]
    pub s3: S3,
    #[command(flatten)]
    pub from_etcd: FromEtcd,
    #[command(flatten)]
    pub ignored: IgnoredByRestore,
}

/// Taken for etcd's sake, and without effect.
#[derive(Debug, Args)]
pub(crate) struct IgnoredByRestore {
    /// Accepted for compatibility with etcd: a restored cluster always gets a new id.
    #[arg(long, value_name = "NAME", hide = true)]
    pub initial_cluster_token: Option<String>,
    /// Accepted for compatibility with etcd: the address comes from --initial-cluster.
    #[arg(long, value_name = "URL", value_delimiter = ',', hide = true)]
    pub initial_advertise_peer_urls: Vec<String>,
}

impl Restore {
    /// This member's name, and name → `host:port` of all.
    pub(crate) fn members(&self) -> anyhow::Result<(String, BTreeMap<String, String>)> {
        let mut members = flags::members(&self.initial_members)?;
        for text in &self.initial_cluster {
            const FLAG: &str = "--initial-cluster";
            let (name, url) = text.split_once('=').with_context(|| format!("{FLAG} {text:?}: expected NAME=URL"))?;
            if members.insert(name.to_owned(), Url::parse(FLAG, url)?.address).is_some() {
                bail!("{FLAG} names {name} twice");
            }
        }
        let name = match (&self.name, members.len()) {
            (Some(name), _) => name.clone(),
            (None, 0) => default_paths::name(None)?,
            (None, 1) => members.keys().next().cloned().unwrap_or_default(),
            (None, _) => bail!("--name: which of the members is this one?"),
        };
        if members.is_empty() {
            members.insert(name.clone(), String::new());
        }
        Ok((name, members))
    }

    pub(crate) fn rehearsal(&self) -> anyhow::Result<Option<Rehearsal>> {
        if self.rehearsal && self.initial_members.len() > 1 {
            bail!("--rehearsal: restore one member, since it gets new CAs; `quorate member join` adds others");
        }
        for name in &self.rehearsal_namespaces {
            flags::refuse("--rehearsal-namespaces", name, &quorate_api::validate::dns1123_label(name))?;
        }

        Ok(self.rehearsal.then(|| Rehearsal { namespaces: self.rehearsal_namespaces.iter().cloned().collect() }))
    }

    pub(crate) fn until(&self) -> Until {
        match (self.to_revision, self.to_time) {
            (Some(revision), _) => Until::Revision(Revision(revision)),
            (None, Some(time)) => Until::Time(time),
            (None, None) => Until::End,
        }
    }

    pub(crate) fn replay(&self) -> Option<Replay> {
        self.archive.clone().map(|directory| Replay { directory, until: self.until() })
    }

    /// For the file of a snapshot.
    pub(crate) fn expect_no_backups(&self) -> anyhow::Result<()> {
        if self.archive.is_none() && self.until() != Until::End {
            bail!("--to-time and --to-revision need a log: pass --archive, or restore from a data directory or a URL");
        }
        if self.cluster.is_some() {
            bail!("--cluster is for backups in a directory or under a URL, and {} is neither", self.file.display());
        }
        self.s3.expect_unused("an s3:// URL")
    }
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

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn restore(words: &[&str]) -> Result<Restore, clap::Error> {
        let words = ["quorate", "snapshot", "restore", "f", "--data-dir", "d"].iter().chain(words);
        match crate::cli::Cli::try_parse_from(words)?.command {
            crate::cli::Command::Snapshot(Snapshot::Restore(flags)) => Ok(*flags),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn members_are_told_as_to_a_server_or_to_an_etcd() {
        let told = |words: &[&str]| {
            let told = restore(words).unwrap().members();
            told.map_or_else(|error| error.to_string(), |(name, members)| format!("{name} of {members:?}"))
        };
        assert_eq!(told(&["--name", "a"]), r#"a of {"a": ""}"#);
        assert_eq!(told(&["--initial-cluster", "m=http://h:1"]), r#"m of {"m": "h:1"}"#);
        let etcd = ["--name", "b", "--initial-cluster", "a=http://h:1,b=http://h:2", "--initial-cluster-token", "t"];
        assert_eq!(told(&etcd), r#"b of {"a": "h:1", "b": "h:2"}"#);
        assert_eq!(told(&["--initial-members", "a=h:1,b=h:2"]), "--name: which of the members is this one?");
        assert_eq!(told(&["--initial-cluster", "a"]), r#"--initial-cluster "a": expected NAME=URL"#);
    }

    #[test]
    fn a_point_in_time_needs_an_archive() {
        assert_eq!(restore(&[]).unwrap().replay().map(|replay| replay.until), None);
        let until = |words| restore(words).unwrap().replay().unwrap().until;
        assert_eq!(until(&["--archive", "a"]), Until::End);
        assert_eq!(until(&["--archive", "a", "--to-revision", "7"]), Until::Revision(Revision(7)));
        let time = "2026-01-02T15:04:05Z";
        assert_eq!(until(&["--archive", "a", "--to-time", time]), Until::Time(time.parse().unwrap()));
        for refused in [["--to-revision", "7"], ["--to-time", time], ["--cluster", "0f"], ["--s3-region", "r"]] {
            restore(&refused).unwrap().expect_no_backups().unwrap_err();
        }
        restore(&["--archive", "a", "--to-time", "noon"]).unwrap_err();
    }

    #[test]
    fn revisions_are_not_bumped_out_of_their_range() {
        let bumped = |by: u64| restore(&["--bump-revision", &by.to_string()]).ok()?.bump_revision;
        assert_eq!([0, MAX_BUMP_REVISION, u64::MAX].map(bumped), [Some(0), Some(MAX_BUMP_REVISION), None]);
    }
}
