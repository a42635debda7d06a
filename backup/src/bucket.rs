//! A prefix of an S3 bucket. Credentials come from a file or the environment only: no metadata service is ever asked.

mod credentials;
mod transport;

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
use quorate_env::Clock;

use crate::Damaged;
use crate::catalog::File;

/// Snapshots are uploaded as objects of this size, so that each request is bounded and no multipart upload is left over.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// Requests at a time for the small objects of the log.
pub(crate) const PARALLEL_REQUESTS: usize = 16;
const RETRIES: usize = 4;
const RETRY_LIMIT: Duration = Duration::from_secs(30);

/// `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    bucket: String,
    prefix: Path,
}

impl FromStr for BucketUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let rest = text.strip_prefix("s3://").ok_or("expected s3://BUCKET or s3://BUCKET/PREFIX")?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |text: &str, more: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || more.contains(c));
        if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric()) || !is_plain(bucket, "._-") {
            return Err(
                "expected a bucket's name after s3://; the server and the credentials have flags of their own".into()
            );
        }
        let prefix = Path::parse(prefix).ok().filter(|_| is_plain(prefix, "._-/="));
        let prefix = prefix.ok_or("a prefix has letters, digits and ._-= between single slashes, and no . or ..")?;
        Ok(Self { bucket: bucket.to_owned(), prefix })
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_root() { "" } else { "/" };
        write!(f, "s3://{}{slash}{}", self.bucket, self.prefix)
    }
}

/// How to reach a bucket.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BucketSettings {
    pub url: BucketUrl,
    /// None for Amazon's.
    pub endpoint: Option<String>,
    pub region: String,
    /// None for the environment's variables.
    pub credentials_file: Option<PathBuf>,
    /// None for the machine's CAs.
    pub ca_file: Option<PathBuf>,
}

impl BucketSettings {
    pub fn new(url: BucketUrl, region: String) -> Self {
        Self { url, endpoint: None, region, credentials_file: None, ca_file: None }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    pub(crate) url: BucketUrl,
    store: Arc<dyn ObjectStore>,
}

impl Bucket {
    /// Checks the settings; sends nothing.
    pub(crate) fn open(settings: &BucketSettings, clock: &Clock) -> anyhow::Result<Self> {
        let BucketSettings { url, endpoint, region, credentials_file, ca_file } = settings;
        if region.is_empty() || !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            bail!("--s3-region {region:?}: expected a name such as eu-central-1");
        }
        let endpoint = endpoint.clone().unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let is_tls = check_endpoint(&endpoint)?;
        if !is_tls && ca_file.is_some() {
            bail!("--s3-ca-file: --s3-endpoint is not https://, so no certificate would be checked");
        }
        let store = AmazonS3Builder::new()
            .with_bucket_name(&url.bucket)
            .with_region(region)
            .with_endpoint(endpoint)
            // With a provider of ours the library tries no other source.
            .with_credentials(Arc::new(credentials::Source::open(credentials_file.clone())?))
            .with_http_connector(transport::Transport::new(is_tls, ca_file.as_deref(), clock.clone())?)
            .with_crypto_provider(Arc::new(transport::Ring))
            // Not every server has it.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_LIMIT, ..RetryConfig::default() })
            .build()?;
        Ok(Self::on(url.clone(), Arc::new(store)))
    }

    pub(crate) fn on(url: BucketUrl, store: Arc<dyn ObjectStore>) -> Self {
        Self { url, store }
    }

    fn path(&self, name: &str) -> Path {
        self.url.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    pub(crate) async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        self.store.put(&self.path(name), content.into()).await.map(drop).map_err(explain)
    }

    pub(crate) async fn get(&self, name: &str) -> anyhow::Result<Bytes> {
        let content = async { self.store.get(&self.path(name)).await?.bytes().await };
        content.await.map_err(|error| explain_read(name, error))
    }

    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>) -> anyhow::Result<Bytes> {
        self.store.get_range(&self.path(name), range).await.map_err(|error| explain_read(name, error))
    }

    /// None if there is no such object.
    pub(crate) async fn size(&self, name: &str) -> anyhow::Result<Option<u64>> {
        match self.store.head(&self.path(name)).await {
            Ok(object) => Ok(Some(object.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(explain(error)),
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self.store.delete(&self.path(name)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            outcome => outcome.map_err(explain),
        }
    }

    /// The names one level below the prefix.
    pub(crate) async fn folders(&self) -> anyhow::Result<Vec<String>> {
        self.folders_in("").await
    }

    pub(crate) async fn folders_in(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        let listed = self.store.list_with_delimiter(Some(&self.path(folder))).await.map_err(explain)?;
        Ok(listed.common_prefixes.iter().filter_map(|folder| folder.filename().map(str::to_owned)).collect())
    }

    /// The objects in `folder` whose names sort after `after`, page by page.
    pub(crate) fn list(&self, folder: &str, after: Option<&str>) -> BoxStream<'static, anyhow::Result<File>> {
        let prefix = self.path(folder);
        let objects = match after {
            Some(after) => self.store.list_with_offset(Some(&prefix), &prefix.clone().join(after)),
            None => self.store.list(Some(&prefix)),
        };
        let file = |object: ObjectMeta| File {
            name: object.location.filename().unwrap_or_default().to_owned(),
            bytes: object.size,
            modified: Timestamp::from_millisecond(object.last_modified.timestamp_millis()).unwrap_or_default(),
        };
        objects.map_ok(file).map_err(explain).boxed()
    }
}

/// Returns whether it is reached by TLS.
fn check_endpoint(endpoint: &str) -> anyhow::Result<bool> {
    // Not repeated in the error, since it may hold a password.
    const EXPECTED: &str =
        "--s3-endpoint: expected https://HOST[:PORT] or http://HOST[:PORT], without user, bucket or query";
    let uri: http::Uri = endpoint.parse().ok().context(EXPECTED)?;
    let authority = uri.authority().context(EXPECTED)?;
    let has_valid_port = authority.as_str() == authority.host() || authority.port_u16().is_some();
    let is_plain = !endpoint.contains(['@', '?', '#']) && uri.path() == "/" && !authority.host().is_empty();
    match uri.scheme_str() {
        Some(scheme @ ("http" | "https")) if is_plain && has_valid_port => Ok(scheme == "https"),
        _ => bail!(EXPECTED),
    }
}

fn explain_read(name: &str, error: object_store::Error) -> anyhow::Error {
    let is_missing =
        matches!(error, object_store::Error::NotFound { .. }) && !error.to_string().contains("NoSuchBucket");
    if is_missing { Damaged(format!("{name} is missing")).into() } else { explain(error) }
}

/// The cause and the next step. A server's answer may repeat the access key, so only its code is kept.
fn explain(error: object_store::Error) -> anyhow::Error {
    let text = error.to_string();
    let between = |start: &str, end: char| {
        let found = text.split_once(start)?.1.split(end).next()?;
        Some(found.chars().filter(|c| c.is_ascii_alphanumeric() || *c == ' ').take(64).collect::<String>())
    };
    let Some(code) = between("<Code>", '<').or_else(|| between("status code: ", ':')) else {
        if text.contains("redirect") {
            return anyhow!("the bucket is elsewhere; check --s3-region and --s3-endpoint");
        }
        let error = anyhow::Error::new(error);
        return anyhow!("a request to the bucket failed: {}; check --s3-endpoint and the network", error.root_cause());
    };
    let has = |words: &[&str]| words.iter().any(|word| code.contains(word));
    let advice = if has(&["NoSuchBucket", "404"]) {
        "the bucket does not exist; create it, or correct the URL"
    } else if has(&["Quota", "StorageFull", "InsufficientStorage", "507"]) {
        "the bucket is full; raise its quota, or lower --backup-keep"
    } else if has(&["TimeTooSkewed"]) {
        "the server refuses this machine's time; set the clock"
    } else if has(&["AuthorizationHeaderMalformed", "Redirect"]) {
        "the bucket is elsewhere; check --s3-region and --s3-endpoint"
    } else if has(&["AccessDenied", "AccessKey", "Signature", "Token", "401", "403"]) {
        "the bucket refuses the credentials; they must allow to list, get, put and delete objects"
    } else {
        "the bucket's server fails; see its log"
    };
    anyhow!("{advice} ({code})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_endpoints_are_plain() {
        let url = |text: &str| text.parse::<BucketUrl>().map(|url| url.to_string()).ok();
        assert_eq!([url("s3://b/"), url("s3://b/a/c/")], [Some("s3://b".to_owned()), Some("s3://b/a/c".to_owned())]);
        for bad in [
            "b",
            "https://b",
            "s3://",
            "s3:///a",
            "s3://k:s@b",
            "s3://h:9000/b",
            "s3://b/a//c",
            "s3://b/..",
            "s3://b/a?x",
        ] {
            assert_eq!(url(bad), None, "{bad}");
        }
        let endpoints = ["https://h", "http://127.0.0.1:9000/", "http://[::1]:1"];
        assert_eq!(endpoints.map(|endpoint| check_endpoint(endpoint).unwrap()), [true, false, false]);
        for bad in
            ["", "h:9000", "ftp://h", "http://k:secret@h", "http://h/b", "http://h?a", "http://h:99999", "http://:1"]
        {
            assert!(!check_endpoint(bad).unwrap_err().to_string().contains("secret"), "{bad}");
        }
    }
}
