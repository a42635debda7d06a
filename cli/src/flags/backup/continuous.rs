//! The flags of continuous backups: in the data directory, and in a bucket.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use quorate_backup::{BucketSettings, BucketUrl, Keys, OwnBucket, Retention};
use quorate_env::Env;

use crate::flags;

const DEFAULT_REGION: &str = "us-east-1";

#[derive(Debug, Clone, Args)]
pub(crate) struct Continuous {
    /// The share of the disk that the backups in DATA-DIR/backups may take, at most 20; 0 turns them off.
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = clap::value_parser!(u8).range(..=20))]
    pub backup_disk_percent: u8,
    /// The time between the snapshots of backups. The log is copied every second.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = interval)]
    pub backup_interval: Duration,
    /// For how many intervals the snapshots of backups are kept, with their log.
    #[arg(long, value_name = "COUNT", default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..))]
    pub backup_keep: u16,
    /// For how many days the bucket also keeps the day's last snapshot, without its log.
    #[arg(long, value_name = "COUNT", default_value_t = 7, requires = "backup_url")]
    pub backup_keep_daily: u16,
    /// For how many weeks the bucket also keeps the week's last snapshot, without its log.
    #[arg(long, value_name = "COUNT", default_value_t = 4, requires = "backup_url")]
    pub backup_keep_weekly: u16,
    /// The time between uploads of the log, at most 1m. Each is one request, and a disaster loses the writes since the last.
    #[arg(long, value_name = "DURATION", default_value = "1s", requires = "backup_url", value_parser = upload_interval)]
    pub backup_upload_interval: Duration,
    /// Upload backups to s3://BUCKET/PREFIX too, with the PKI and the flags. Members without this flag use the same bucket.
    #[arg(long, value_name = "URL", requires = "recovery_key_file")]
    pub backup_url: Option<BucketUrl>,
    /// Encrypt uploads with the first key of this file: one key per line, 32 random bytes in base64. Keep a copy elsewhere.
    #[arg(long, value_name = "FILE", requires = "backup_url")]
    pub recovery_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub s3: S3,
    /// Ask for server-side encryption, where the bucket's policy demands it.
    #[arg(long, value_name = "ALGORITHM", requires = "backup_url", value_parser = ["AES256", "aws:kms", "aws:kms:dsse"])]
    pub s3_sse: Option<String>,
    /// The key of --s3-sse aws:kms [default: the server's].
    #[arg(long, value_name = "ID", requires = "s3_sse")]
    pub s3_sse_kms_key_id: Option<String>,
    /// The command, and the flags that were given to it.
    #[arg(skip)]
    pub given: (String, Vec<Given>),
}

/// A flag of the command line or of `--config`.
#[derive(Debug, Clone)]
pub(crate) struct Given {
    pub name: String,
    pub values: Vec<String>,
    /// A comma does not separate its values.
    pub is_repeated: bool,
    /// Such as `FILE`.
    pub value_name: String,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = flags::duration(text)?;
    let is_sensible = (Duration::from_secs(1)..=Duration::from_hours(24 * 365)).contains(&interval);
    if is_sensible { Ok(interval) } else { Err("must be at least 1s, and at most a year".to_owned()) }
}

fn upload_interval(text: &str) -> Result<Duration, String> {
    let interval = flags::duration(text)?;
    let is_sensible = (Duration::from_secs(1)..=Duration::from_mins(1)).contains(&interval);
    if is_sensible { Ok(interval) } else { Err("must be at least 1s, and at most 1m".to_owned()) }
}

impl Continuous {
    /// Reads no file: a member starts whatever has happened to them.
    pub(crate) fn own_bucket(&self, flags: BTreeMap<String, String>) -> anyhow::Result<Option<OwnBucket>> {
        let Some((url, key_file)) = self.backup_url.clone().zip(self.recovery_key_file.as_ref()) else {
            return self.s3.expect_unused("--backup-url").map(|()| None);
        };
        ensure!(
            self.s3_sse_kms_key_id.is_none() || self.s3_sse.as_deref() != Some("AES256"),
            "--s3-sse-kms-key-id has no effect with --s3-sse AES256; pass --s3-sse aws:kms"
        );

        let mut settings = self.s3.settings(url)?;
        settings.sse.clone_from(&self.s3_sse);
        settings.sse_kms_key_id.clone_from(&self.s3_sse_kms_key_id);
        settings.validate()?;

        let retention = Retention {
            interval: self.backup_interval,
            latest: self.backup_keep.into(),
            daily: self.backup_keep_daily.into(),
            weekly: self.backup_keep_weekly.into(),
        };
        let recovery_key_file = key_file.clone();
        Ok(Some(OwnBucket {
            settings,
            recovery_key_file,
            retention,
            upload_interval: self.backup_upload_interval,
            flags,
        }))
    }
}

pub(crate) fn recovery_keys(path: &Path, env: &Env) -> anyhow::Result<Keys> {
    Keys::read(path, &env.random).with_context(|| format!("--recovery-key-file {}", path.display()))
}

/// How to reach a bucket.
#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_field_names, reason = "they are the names of the flags")]
pub(crate) struct S3 {
    /// The bucket's server, as https://HOST[:PORT] [default: Amazon's, in --s3-region].
    #[arg(long, value_name = "URL")]
    pub s3_endpoint: Option<String>,
    /// The bucket's region [default: us-east-1].
    #[arg(long, value_name = "NAME")]
    pub s3_region: Option<String>,
    /// Credentials in the AWS CLI's format; the file can be replaced at any time [default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY].
    #[arg(long, value_name = "FILE")]
    pub s3_credentials_file: Option<PathBuf>,
    /// The CAs that --s3-endpoint is checked against [default: the machine's].
    #[arg(long, value_name = "FILE")]
    pub s3_ca_file: Option<PathBuf>,
    /// Whether requests have the bucket's name in the path or in the host name [default: path].
    #[arg(long, value_name = "STYLE", value_enum)]
    pub s3_addressing: Option<Addressing>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Addressing {
    Path,
    Virtual,
}

impl S3 {
    pub(crate) fn settings(&self, url: BucketUrl) -> anyhow::Result<BucketSettings> {
        Ok(BucketSettings {
            url,
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone().unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            credentials_file: self.s3_credentials_file.as_ref().map(std::path::absolute).transpose()?,
            ca_file: self.s3_ca_file.clone(),
            is_virtual_hosted: self.s3_addressing == Some(Addressing::Virtual),
            sse: None,
            sse_kms_key_id: None,
        })
    }

    /// Each flag with its value, for a file of flags.
    pub(crate) fn values(&self) -> anyhow::Result<[(&'static str, Option<String>); 5]> {
        let absolute = |path: &PathBuf| std::path::absolute(path).map(|path| path.display().to_string());

        Ok([
            ("s3-endpoint", self.s3_endpoint.clone()),
            ("s3-region", self.s3_region.clone()),
            ("s3-credentials-file", self.s3_credentials_file.as_ref().map(absolute).transpose()?),
            ("s3-ca-file", self.s3_ca_file.as_ref().map(absolute).transpose()?),
            (
                "s3-addressing",
                self.s3_addressing.and_then(|style| Some(style.to_possible_value()?.get_name().to_owned())),
            ),
        ])
    }

    pub(crate) fn expect_unused(&self, missing: &str) -> anyhow::Result<()> {
        match self.values()?.into_iter().find(|(_, value)| value.is_some()) {
            Some((flag, _)) => bail!("--{flag} has no effect without {missing}"),
            None => Ok(()),
        }
    }
}
