//! The flags of continuous backups: in the data directory, and in a bucket.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use quorate_backup::{BucketSettings, BucketUrl, Keys, Upload};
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
    /// How many snapshots of backups are kept, with the log from the first of them on.
    #[arg(long, value_name = "COUNT", default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..))]
    pub backup_keep: u16,
    /// Upload backups to s3://BUCKET/PREFIX too, with the PKI and the flags; the same on all members.
    #[arg(long, value_name = "URL", requires = "recovery_key_file")]
    pub backup_url: Option<BucketUrl>,
    /// Encrypt uploads with the first key of this file: one key per line, 32 random bytes in base64. Keep a copy elsewhere.
    #[arg(long, value_name = "FILE", requires = "backup_url")]
    pub recovery_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub s3: S3,
    /// The command, and the flags that were given to it.
    #[arg(skip)]
    pub given: (String, Vec<Given>),
}

/// A flag of the command line or of `--config`.
#[derive(Debug, Clone)]
pub(crate) struct Given {
    pub name: String,
    /// A list is joined by commas.
    pub value: String,
    /// Such as `FILE`.
    pub value_name: String,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = flags::duration(text)?;
    let is_sensible = (Duration::from_secs(1)..=Duration::from_hours(24 * 365)).contains(&interval);
    if is_sensible { Ok(interval) } else { Err("must be at least 1s, and at most a year".to_owned()) }
}

impl Continuous {
    pub(crate) fn upload(&self, env: &Env) -> anyhow::Result<Option<Upload>> {
        let Some((url, key_file)) = self.backup_url.clone().zip(self.recovery_key_file.as_ref()) else {
            return self.s3.expect_unused("--backup-url").map(|()| None);
        };
        Upload::new(&self.s3.settings(url)?, recovery_keys(key_file, env)?, env).map(Some)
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
    /// Credentials in the AWS CLI's format, read for each request [default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY].
    #[arg(long, value_name = "FILE")]
    pub s3_credentials_file: Option<PathBuf>,
    /// The CAs that --s3-endpoint is checked against [default: the machine's].
    #[arg(long, value_name = "FILE")]
    pub s3_ca_file: Option<PathBuf>,
}

impl S3 {
    pub(crate) fn settings(&self, url: BucketUrl) -> anyhow::Result<BucketSettings> {
        let mut settings =
            BucketSettings::new(url, self.s3_region.clone().unwrap_or_else(|| DEFAULT_REGION.to_owned()));
        (settings.endpoint, settings.ca_file) = (self.s3_endpoint.clone(), self.s3_ca_file.clone());
        settings.credentials_file = self.s3_credentials_file.as_ref().map(std::path::absolute).transpose()?;
        Ok(settings)
    }

    pub(crate) fn expect_unused(&self, missing: &str) -> anyhow::Result<()> {
        let given = [
            ("--s3-endpoint", self.s3_endpoint.is_some()),
            ("--s3-region", self.s3_region.is_some()),
            ("--s3-credentials-file", self.s3_credentials_file.is_some()),
            ("--s3-ca-file", self.s3_ca_file.is_some()),
        ];
        match flags::first_given(given) {
            Some(flag) => bail!("{flag} has no effect without {missing}"),
            None => Ok(()),
        }
    }
}
