//! The flags of `quorate store`: etcd's, by etcd's names, and what they come to.

pub(crate) mod etcd_words;
mod unserved;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use quorate_env::Clock;
use quorate_net::peer::{PeerIdentity, PeerTls};
use quorate_raft_store::etcd::{MAX_REQUEST_BYTES, Options, stored_key};
use quorate_raft_store::{Config, MAX_TXN_OPS, NO_ZONE, Timers};
use quorate_raft_store_server::tls_files::{Followed, Named};
use quorate_raft_store_server::{ClientTls, Url};

use crate::flags;
use crate::flags::commands::LogFormat;
use crate::flags::encryption::SealFlags;
use crate::flags::raft_timers::Pace;
use unserved::Unserved;

/// Old history is looked for this often, at least.
const COMPACT_EVERY: Duration = Duration::from_mins(5);
const LISTEN_PEER: &str = "--listen-peer-urls";
const ADVERTISE_PEER: &str = "--initial-advertise-peer-urls";
const CLUSTER: &str = "--initial-cluster";
/// Within the data directory.
const STORE: &str = "store";
/// As in etcd, watches are not told their progress more often, and 0 stands for the default.
const PROGRESS_EVERY_MIN: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ClusterState {
    New,
    Existing,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Store {
    /// A YAML file of flags, named without the dashes; the command line takes precedence.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Read flags from a file of etcd's own form; it wins over the command line. Without it, variables such as `ETCD_NAME`
    /// stand for flags that the command line does not have.
    #[arg(long, value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Name of this member, one of --initial-cluster.
    #[arg(long, default_value = "default")]
    pub name: String,
    /// The data directory [default: NAME.etcd].
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The URLs to listen on for clients; in plain text only on loopback.
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "http://localhost:2379")]
    pub listen_client_urls: Vec<String>,
    /// Further addresses for clients, on which etcd would speak nothing but HTTP.
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub listen_client_http_urls: Vec<String>,
    /// The URLs advertised to clients [default: --listen-client-urls].
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub advertise_client_urls: Vec<String>,
    /// Where only health and metrics are served, beside --listen-client-urls.
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub listen_metrics_urls: Vec<String>,
    /// The URLs to listen on for the other members.
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "http://localhost:2380")]
    pub listen_peer_urls: Vec<String>,
    /// The URLs advertised to the other members.
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "http://localhost:2380")]
    pub initial_advertise_peer_urls: Vec<String>,
    /// All members, the same on each of them [default: this member alone]. A cluster that exists keeps its own record of them.
    #[arg(long, value_name = "NAME=URL", value_delimiter = ',')]
    pub initial_cluster: Vec<String>,
    /// `existing` joins a cluster that `etcdctl member add` has added this member to, and never bootstraps a new one.
    #[arg(long, value_enum, default_value_t = ClusterState::New)]
    pub initial_cluster_state: ClusterState,
    /// Make a new cluster of this member alone, with every write in its log. For a quorum that is lost for good.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true",
        action = clap::ArgAction::Set)]
    pub force_new_cluster: bool,
    #[command(flatten)]
    pub ignored_clusters: super::ignored_clusters::IgnoredClusters,
    /// Refuse to remove a member if that would lose the quorum.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true",
        action = clap::ArgAction::Set)]
    pub strict_reconfig_check: bool,
    /// The maximum number of learners.
    #[arg(long, alias = "experimental-max-learners", value_name = "COUNT", default_value_t = 1)]
    pub max_learners: usize,
    /// This member's zone; not a flag of etcd's.
    #[arg(long, default_value = NO_ZONE)]
    pub zone: String,
    /// Vote and keep the log, but serve no clients, for a third zone beside two with full members; not a flag of etcd's.
    #[arg(long)]
    pub witness: bool,
    /// Let a learner that has caught up take the place of a member that was dead for so long, the same on all members; not a
    /// flag of etcd's.
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub replace_dead_after: Option<Duration>,
    #[command(flatten)]
    pub pace: Pace,
    #[command(flatten)]
    pub client_tls: ClientTlsFlags,
    #[command(flatten)]
    pub peer_tls: PeerTlsFlags,
    /// The maximum size of a write request.
    #[arg(long, value_name = "BYTES", default_value_t = Options::default().max_request_bytes)]
    pub max_request_bytes: usize,
    /// The maximum number of operations in a transaction.
    #[arg(long, value_name = "COUNT", default_value_t = Options::default().max_txn_ops)]
    pub max_txn_ops: usize,
    /// The interval of progress notifications on watches that ask for them.
    #[arg(long, alias = "experimental-watch-progress-notify-interval", value_name = "DURATION", default_value = "10m",
        value_parser = flags::duration)]
    pub watch_progress_notify_interval: Duration,
    /// History older than this is compacted; 0 leaves it to clients. It is a time, where a number without a unit means hours, or a
    /// number of revisions.
    #[arg(long, value_name = "DURATION|COUNT", default_value = "0")]
    pub auto_compaction_retention: String,
    /// Whether retention is a time or a number of revisions.
    #[arg(long, value_enum, default_value_t = CompactionMode::Periodic)]
    pub auto_compaction_mode: CompactionMode,
    /// Seconds after its last use at which a user's token expires.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub auth_token_ttl: u32,
    #[command(flatten)]
    pub seal: SealFlags,
    /// Encrypt only the values of keys with these prefixes [default: all].
    #[arg(long, value_name = "PREFIX", value_delimiter = ',', requires = "seal_key_file", conflicts_with = "unseal")]
    pub seal_prefixes: Vec<String>,
    #[command(flatten)]
    pub backup: flags::backup::Directories,
    #[command(flatten)]
    pub unserved: Unserved,
    /// What to log: a level, or `target=level` pairs.
    #[arg(long, value_name = "FILTER", default_value = "info", value_parser = log_level)]
    pub log_level: String,
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum CompactionMode {
    Periodic,
    Revision,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ClientTlsFlags {
    /// The serving certificate. TLS files are reloaded for each connection.
    #[arg(long, value_name = "FILE", requires = "key_file")]
    pub cert_file: Option<PathBuf>,
    /// The key of --cert-file.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    pub key_file: Option<PathBuf>,
    /// The CAs for clients; a client certificate is then required.
    #[arg(long, value_name = "FILE")]
    pub trusted_ca_file: Option<PathBuf>,
    /// The common name of a client's certificate is the user whose rights it has.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true",
        action = clap::ArgAction::Set)]
    pub client_cert_auth: bool,
}

impl ClientTlsFlags {
    pub(crate) fn files(&self) -> ClientTls {
        let Self { cert_file, key_file, trusted_ca_file, client_cert_auth } = self.clone();
        ClientTls { cert_file, key_file, trusted_ca_file, client_cert_auth }
    }
}

#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_field_names, reason = "they stand among the flags for clients")]
pub(crate) struct PeerTlsFlags {
    /// This member's certificate, for peer connections in both directions.
    #[arg(long, value_name = "FILE", requires_all = ["peer_key_file", "peer_trusted_ca_file"])]
    pub peer_cert_file: Option<PathBuf>,
    /// The key of --peer-cert-file.
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    pub peer_key_file: Option<PathBuf>,
    /// The CAs for members.
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    pub peer_trusted_ca_file: Option<PathBuf>,
    /// Accepted for compatibility with etcd: members with certificates always present them.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true",
        action = clap::ArgAction::Set)]
    pub peer_client_cert_auth: bool,
}

impl Store {
    pub(crate) fn data_dir(&self) -> anyhow::Result<PathBuf> {
        let dir = self.data_dir.clone().unwrap_or_else(|| PathBuf::from(format!("{}.etcd", self.name)));
        std::path::absolute(&dir).with_context(|| format!("--data-dir {}", dir.display()))
    }

    pub(crate) fn client_urls(&self) -> anyhow::Result<Vec<Url>> {
        let mut urls = Url::parse_all("--listen-client-urls", &self.listen_client_urls)?;
        urls.extend(Url::parse_all("--listen-client-http-urls", &self.listen_client_http_urls)?);
        Ok(urls)
    }

    pub(crate) fn metrics_urls(&self) -> anyhow::Result<Vec<Url>> {
        Url::parse_all("--listen-metrics-urls", &self.listen_metrics_urls)
    }

    pub(crate) fn options(&self) -> anyhow::Result<Options> {
        at_most("--max-request-bytes", self.max_request_bytes, MAX_REQUEST_BYTES)?;
        at_most("--max-txn-ops", self.max_txn_ops, MAX_TXN_OPS)?;
        let usual = Options::default().watch_progress_notify_interval;
        let every = Some(self.watch_progress_notify_interval).filter(|every| !every.is_zero()).unwrap_or(usual);
        Ok(Options {
            max_request_bytes: self.max_request_bytes,
            max_txn_ops: self.max_txn_ops,
            watch_progress_notify_interval: every.max(PROGRESS_EVERY_MIN),
            auth_token_ttl: Duration::from_secs(u64::from(self.auth_token_ttl)),
            shares_history: false,
            strict_reconfig_check: self.strict_reconfig_check,
        })
    }

    /// What the store itself is told.
    pub(crate) fn config(&self) -> anyhow::Result<Config> {
        self.unserved.check()?;
        let members = self.members()?;
        let is_alone = members.len() <= 1;
        let peer_tls = self.peer_tls()?;
        let urls = Url::parse_all(LISTEN_PEER, &self.listen_peer_urls)?;
        if urls.iter().any(|url| url.is_tls != peer_tls.is_some()) {
            bail!(
                "{LISTEN_PEER}: https:// needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, and they need it"
            );
        }
        let listen = heard(&urls, is_alone)?.into_iter();
        let advertised =
            if self.advertise_client_urls.is_empty() { &self.listen_client_urls } else { &self.advertise_client_urls };
        let own = members.get(&self.name).cloned().unwrap_or_default();
        let mut config = Config::single(&self.name, self.data_dir()?.join(STORE));
        config.timers = self.timers()?;
        Ok(Config {
            peer_listen: listen.collect(),
            peer_advertise: own,
            client_urls: if self.witness { Vec::new() } else { advertised.clone() },
            initial_members: if is_alone { BTreeMap::new() } else { members },
            joins: !is_alone && self.initial_cluster_state == ClusterState::Existing,
            ignored_clusters: self.ignored_clusters.ids.clone(),
            zone: self.zone.clone(),
            witness: self.witness,
            max_learners: self.max_learners,
            replace_dead_after: self.replace_dead_after,
            peer_tls,
            sealing: self.seal.sealing(self.seal_prefixes.iter().map(|prefix| stored_key(prefix)).collect())?,
            archives: self.backup.config()?.archive.is_some(),
            ..config
        })
    }

    /// What is not as the flags say, and not refused either.
    pub(crate) fn warnings(&self) -> anyhow::Result<Vec<String>> {
        let mut warnings = Vec::new();
        let is_alone = self.listed()?.len() <= 1;
        for url in Url::parse_all(LISTEN_PEER, &self.listen_peer_urls)? {
            if heard(std::slice::from_ref(&url), is_alone)?.is_empty() {
                warnings.push(format!(
                    "{LISTEN_PEER} {url} is not listened on: without TLS any client that reaches it could impersonate \
                     a member; for others to join use https:// with --peer-cert-file, --peer-key-file and \
                     --peer-trusted-ca-file"
                ));
            }
        }
        for (name, urls) in self.listed()? {
            if let [first, _, ..] = &urls[..] {
                warnings.push(format!("of the peer URLs of {name} only the first is used: {first}"));
            }
        }
        Ok(warnings)
    }

    fn timers(&self) -> anyhow::Result<Timers> {
        const FLAG: &str = "--auto-compaction-retention";
        let (timers, kept) = (self.pace.timers()?, &self.auto_compaction_retention);
        match self.auto_compaction_mode {
            CompactionMode::Periodic => {
                let keep_history = retention(kept).map_err(|error| anyhow::anyhow!("{FLAG}: {error}"))?;
                Ok(Timers { keep_history, compact_every: keep_history.min(COMPACT_EVERY), ..timers })
            }
            CompactionMode::Revision => {
                let kept: u64 =
                    kept.parse().with_context(|| format!("{FLAG} {kept:?}: expected a number of revisions"))?;
                let compact_every = if kept == 0 { Duration::ZERO } else { COMPACT_EVERY };
                Ok(Timers { keep_revisions: Some(kept), compact_every, ..timers })
            }
        }
    }

    /// Name → URLs of all members.
    fn listed(&self) -> anyhow::Result<BTreeMap<String, Vec<Url>>> {
        if self.initial_cluster.is_empty() {
            return Ok(BTreeMap::from([(self.name.clone(), self.advertised()?)]));
        }
        let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
        for text in &self.initial_cluster {
            let (name, url) = text.split_once('=').with_context(|| format!("{CLUSTER} {text:?}: expected NAME=URL"))?;
            members.entry(name.to_owned()).or_default().push(Url::parse(CLUSTER, url)?);
        }
        Ok(members)
    }

    fn advertised(&self) -> anyhow::Result<Vec<Url>> {
        Url::parse_all(ADVERTISE_PEER, &self.initial_advertise_peer_urls)
    }

    /// Name → `host:port`.
    fn members(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let (members, advertised) = (self.listed()?, self.advertised()?);
        let Some(listed) = members.get(&self.name) else {
            let names: Vec<&str> = members.keys().map(String::as_str).collect();
            bail!("--name {} is not one of {CLUSTER} ({})", self.name, names.join(", "))
        };
        // A member that has been of a cluster goes by what that knows, as etcd's do.
        if !self.data_dir()?.join(STORE).exists() {
            let lacks = |urls: &[Url], url: &Url| !urls.iter().any(|known| known.is_same(url));
            let text = |urls: &[Url]| urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",");
            if let Some(missing) = listed.iter().find(|url| lacks(&advertised, url)) {
                bail!("{CLUSTER} has {}={missing} but missing from {ADVERTISE_PEER}={}", self.name, text(&advertised));
            }
            if let Some(missing) = advertised.iter().find(|url| lacks(listed, url)) {
                bail!("{ADVERTISE_PEER} has {missing} but missing from {CLUSTER}={}={}", self.name, text(listed));
            }
        }
        let first = |(name, urls): (String, Vec<Url>)| Some((name, urls.into_iter().next()?.address));
        Ok(members.into_iter().filter_map(first).collect())
    }

    fn peer_tls(&self) -> anyhow::Result<Option<PeerTls>> {
        let PeerTlsFlags { peer_cert_file, peer_key_file, peer_trusted_ca_file, .. } = &self.peer_tls;
        let (Some(cert), Some(key), Some(ca)) = (peer_cert_file, peer_key_file, peer_trusted_ca_file) else {
            return Ok(None);
        };
        let files: [Named<'_>; 3] =
            [("--peer-trusted-ca-file", ca), ("--peer-cert-file", cert), ("--peer-key-file", key)];
        let identity = Followed::new("connections between members".to_owned(), &files, |texts| {
            let [ca, cert, key] = texts else { bail!("expected three files") };
            Ok(PeerIdentity::new(ca, cert, key, &Clock::real())?)
        })?;
        Ok(Some(PeerTls::new(move || identity.get())))
    }
}

/// What is larger could be asked for, but not be written to the log.
fn at_most(flag: &str, given: usize, limit: usize) -> anyhow::Result<()> {
    if given > limit {
        bail!("{flag} {given}: the members' log takes at most {limit}");
    }
    Ok(())
}

/// The URLs to listen on for the other members. Nobody can join a member that is alone where everybody could pretend to be one.
fn heard(urls: &[Url], is_alone: bool) -> anyhow::Result<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    for url in urls {
        let address = url.resolve(LISTEN_PEER)?;
        if !is_alone || url.is_tls || address.ip().is_loopback() {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// What etcd has above errors is an error here.
#[expect(clippy::unnecessary_wraps, reason = "so do parsers of flags answer")]
fn log_level(text: &str) -> Result<String, std::convert::Infallible> {
    let is_higher = ["dpanic", "panic", "fatal"].contains(&text);
    Ok(if is_higher { "error" } else { text }.to_owned())
}

/// A time, or a number of hours.
fn retention(text: &str) -> Result<Duration, String> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { flags::duration(&format!("{text}h")) } else { flags::duration(text) }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn told(words: &[&str]) -> Store {
        let words = ["quorate", "store"].iter().chain(words);
        let cli = crate::cli::Cli::try_parse_from(words).unwrap();
        let crate::cli::Command::Store(store) = cli.command else { panic!("store expected") };
        *store
    }

    fn refused(words: &[&str]) -> String {
        told(words).config().unwrap_err().to_string()
    }

    #[test]
    fn without_flags_it_is_etcd_alone() {
        let store = told(&[]);
        let config = store.config().unwrap();
        assert_eq!(config.name, "default");
        assert!(config.peer_listen.first().is_some_and(|listen| listen.port() == 2380), "others may join");
        assert_eq!(
            (config.peer_advertise.as_str(), config.client_urls),
            ("localhost:2380", vec!["http://localhost:2379".to_owned()])
        );
        assert!(config.data_dir.ends_with("default.etcd/store") && config.initial_members.is_empty());
        assert!(config.timers.compact_every.is_zero());
        let url = Url { is_tls: false, address: "localhost:2379".to_owned() };
        assert_eq!(store.client_urls().unwrap(), [url]);
    }

    #[test]
    fn no_request_may_be_larger_than_the_log_takes() {
        let text = |flag: &str| told(&[flag]).options().map(drop).unwrap_err().to_string();
        assert_eq!(
            [text("--max-request-bytes=15728641"), text("--max-txn-ops=4097")],
            [
                "--max-request-bytes 15728641: the members' log takes at most 15728640",
                "--max-txn-ops 4097: the members' log takes at most 4096"
            ]
        );
        let most = told(&["--max-request-bytes=15728640", "--max-txn-ops=4096"]).options().unwrap();
        assert_eq!((most.max_request_bytes, most.max_txn_ops), (15 << 20, 4096));
    }

    #[test]
    fn three_members_are_those_of_the_list() {
        let list = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
        let own = ["--listen-peer-urls=http://127.0.0.1:1", "--initial-advertise-peer-urls=http://127.0.0.1:1"];
        let config = told(&[list, "--name=a", own[0], own[1]]).config().unwrap();
        assert_eq!((config.initial_members.len(), config.peer_listen), (3, vec!["127.0.0.1:1".parse().unwrap()]));
        let text = refused(&[list, "--name=d"]);
        assert_eq!(text, "--name d is not one of --initial-cluster (a, b, c)");
        let (listed, told) = ("b=http://127.0.0.1:2", "--initial-advertise-peer-urls=http://127.0.0.1:1");
        let text = refused(&[list, "--name=b", own[0], own[1]]);
        assert_eq!(text, format!("--initial-cluster has {listed} but missing from {told}"), "as etcd says it");
        assert!(
            refused(&[list, "--name=a", "--listen-peer-urls=https://127.0.0.1:1", own[1]]).contains("--peer-cert-file")
        );
    }

    #[test]
    fn one_that_is_alone_says_the_same_of_itself_everywhere_until_it_has_a_cluster() {
        let list = "--initial-cluster=default=http://127.0.0.1:1";
        let elsewhere = "--initial-advertise-peer-urls=http://127.0.0.1:2";
        assert_eq!(
            refused(&[list, elsewhere]),
            "--initial-cluster has default=http://127.0.0.1:1 but missing from --initial-advertise-peer-urls=http://127.0.0.1:2"
        );
        assert!(refused(&[list]).ends_with("but missing from --initial-advertise-peer-urls=http://localhost:2380"));
        assert!(
            refused(&[list, "--initial-advertise-peer-urls=https://127.0.0.1:1"]).ends_with("=https://127.0.0.1:1")
        );
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(STORE)).unwrap();
        let data = format!("--data-dir={}", home.path().display());
        assert!(told(&[list, elsewhere, &data]).config().is_ok());
    }

    #[test]
    fn members_may_have_several_urls_of_which_the_first_is_used() {
        let list = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2,a=http://127.0.0.2:1";
        let both = ["--listen-peer-urls", "--initial-advertise-peer-urls"]
            .map(|flag| format!("{flag}=http://127.0.0.1:1,http://127.0.0.2:1"));
        let store = told(&[list, "--name=a", &both[0], &both[1]]);
        let config = store.config().unwrap();
        assert_eq!(config.initial_members["a"], "127.0.0.1:1");
        assert_eq!(
            [config.peer_listen[0], config.peer_listen[1]].map(|at| at.ip().to_string()),
            ["127.0.0.1", "127.0.0.2"]
        );
        assert_eq!(store.warnings().unwrap(), ["of the peer URLs of a only the first is used: http://127.0.0.1:1"]);
        assert_eq!(
            refused(&["--initial-cluster=a=http://127.0.0.1:1", "--name=a", &both[1]]),
            "--initial-advertise-peer-urls has http://127.0.0.2:1 but missing from --initial-cluster=a=http://127.0.0.1:1"
        );
    }

    #[test]
    fn a_lone_member_says_where_nobody_can_join_it() {
        let store = told(&["--listen-peer-urls=http://127.0.0.1:2380,http://0.0.0.0:2381"]);
        let config = store.config().unwrap();
        assert_eq!((config.peer_listen[0].port(), config.peer_listen.len()), (2380, 1));
        let warnings = store.warnings().unwrap();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(
            warnings[0]
                .starts_with("--listen-peer-urls http://0.0.0.0:2381 is not listened on: without TLS any client")
        );
        assert_eq!(told(&[]).warnings().unwrap(), [""; 0]);
    }

    #[test]
    fn urls_and_durations_are_read_as_etcd_reads_them() {
        assert!(Url::parse("--f", "127.0.0.1:2379").is_err() && Url::parse("--f", "http://a").is_err());
        assert_eq!(Url::parse("--f", "https://a:1/").unwrap(), Url { is_tls: true, address: "a:1".to_owned() });
        let kept = |text: &str| told(&["--auto-compaction-retention", text]).timers().unwrap().keep_history.as_secs();
        assert_eq!([kept("0"), kept("2"), kept("1h30m")], [0, 7200, 5400]);
        let timers = |text: &str| {
            let timers = told(&["--auto-compaction-mode=revision", "--auto-compaction-retention", text]).timers();
            timers.map(|timers| (timers.keep_revisions, timers.compact_every.as_secs()))
        };
        assert_eq!([timers("1000").unwrap(), timers("0").unwrap()], [(Some(1000), 300), (Some(0), 0)]);
        assert!(timers("1h").is_err());
        let progress = |text: &str| {
            let store = told(&["--watch-progress-notify-interval", text]);
            store.options().unwrap().watch_progress_notify_interval.as_millis()
        };
        assert_eq!([progress("0"), progress("5ms"), progress("5s")], [600_000, 100, 5000]);
        assert!(told(&["--client-cert-auth"]).client_tls.client_cert_auth);
        assert!(!told(&["--client-cert-auth=false"]).client_tls.client_cert_auth);
        assert!(told(&[]).options().unwrap().strict_reconfig_check);
        assert!(!told(&["--strict-reconfig-check=false"]).options().unwrap().strict_reconfig_check);
        assert_eq!(["fatal", "debug"].map(|level| told(&["--log-level", level]).log_level), ["error", "debug"]);
        assert_eq!(told(&["--log-format=console"]).log_format, LogFormat::Text);
    }

    #[test]
    fn what_kubeadm_tells_etcd_starts_a_store() {
        let line = "--advertise-client-urls=https://10.0.0.1:2379 --cert-file=c --client-cert-auth=true --data-dir=d \
                    --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s \
                    --feature-gates=InitialCorruptCheck=true --initial-advertise-peer-urls=https://10.0.0.1:2380 \
                    --initial-cluster=n=https://10.0.0.1:2380 --key-file=k \
                    --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 \
                    --listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=http://127.0.0.1:2380 --name=n \
                    --peer-client-cert-auth=true --snapshot-count=10000 --trusted-ca-file=t --auth-token=simple \
                    --initial-cluster-token=k8s";
        let store = told(&line.split(' ').collect::<Vec<_>>());
        store.unserved.check().unwrap();
        assert_eq!(store.client_urls().unwrap().len(), 2);
        assert_eq!(store.options().unwrap().watch_progress_notify_interval.as_secs(), 5);
    }
}
