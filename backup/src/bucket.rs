//! A prefix of an S3 bucket. Credentials come from a file or the environment only: no metadata service is ever asked.

mod connection;
mod credentials;
mod errors;
mod transport;

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
use quorate_env::Clock;

pub(crate) use self::connection::Connection;
pub(crate) use self::credentials::{CredentialSource, Credentials};
use self::errors::{demands_checksum, explain, explain_read};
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
pub struct BucketSettings {
    pub url: BucketUrl,
    /// None for Amazon's.
    pub endpoint: Option<String>,
    pub region: String,
    /// None for the environment's variables.
    pub credentials_file: Option<PathBuf>,
    /// None for the machine's CAs.
    pub ca_file: Option<PathBuf>,
    /// The bucket's name goes into the host name, not into the path.
    pub is_virtual_hosted: bool,
    /// The server-side encryption that uploads ask for.
    pub sse: Option<String>,
    pub sse_kms_key_id: Option<String>,
}

impl BucketSettings {
    /// Reads no file, and sends nothing.
    pub fn validate(&self) -> anyhow::Result<()> {
        connection::endpoint(self).map(drop)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    pub(crate) url: BucketUrl,
    pub(crate) is_read_only: bool,
    store: Arc<dyn ObjectStore>,
    /// Object Lock demands a checksum header and some servers reject it, so it is sent only once a server has asked for it.
    with_checksums: Arc<dyn ObjectStore>,
    needs_checksums: Arc<AtomicBool>,
}

impl Bucket {
    /// Checks the settings; sends nothing.
    pub(crate) fn open(settings: &BucketSettings, clock: &Clock) -> anyhow::Result<Self> {
        let connection = Connection::read(settings)?;
        Credentials::read(settings.credentials_file.as_deref())?;

        Self::connect(&connection, CredentialSource::Local(settings.credentials_file.clone()), clock)
    }

    pub(crate) fn connect(
        connection: &Connection,
        credentials: CredentialSource,
        clock: &Clock,
    ) -> anyhow::Result<Self> {
        let url: BucketUrl = connection.url.parse().map_err(anyhow::Error::msg)?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&url.bucket)
            .with_region(&connection.region)
            .with_endpoint(&connection.endpoint)
            .with_virtual_hosted_style_request(connection.is_virtual_hosted)
            // With a provider of ours the library tries no other source.
            .with_credentials(Arc::new(credentials))
            .with_http_connector(transport::Transport::new(connection, clock.clone())?)
            .with_crypto_provider(Arc::new(transport::Ring))
            // Not every server has it.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_LIMIT, ..RetryConfig::default() });

        for (key, value) in
            [("server_side_encryption", &connection.sse), ("sse_kms_key_id", &connection.sse_kms_key_id)]
        {
            if let Some(value) = value {
                builder = builder.with_config(key.parse()?, value);
            }
        }

        let with_checksums = Arc::new(builder.clone().with_checksum_algorithm(Checksum::SHA256).build()?);
        Ok(Self { with_checksums, ..Self::on(url, Arc::new(builder.build()?)) })
    }

    pub(crate) fn on(url: BucketUrl, store: Arc<dyn ObjectStore>) -> Self {
        Self { url, is_read_only: false, with_checksums: Arc::clone(&store), store, needs_checksums: Arc::default() }
    }

    fn path(&self, name: &str) -> Path {
        self.url.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn expect_writable(&self) -> anyhow::Result<()> {
        ensure!(!self.is_read_only, "a rehearsal only reads the bucket");
        Ok(())
    }

    pub(crate) async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        self.expect_writable()?;
        let path = self.path(name);

        if !self.needs_checksums.load(Ordering::Relaxed) {
            match self.store.put(&path, content.clone().into()).await {
                Err(error) if demands_checksum(&error) => {}
                outcome => return outcome.map(drop).map_err(explain),
            }
        }

        self.with_checksums.put(&path, content.into()).await.map_err(explain)?;
        self.needs_checksums.store(true, Ordering::Relaxed);
        Ok(())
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
        self.expect_writable()?;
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

    /// The objects in `folder` whose names sort after `after`, page by page and in no particular order.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_plain() {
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
    }

    #[tokio::test]
    async fn a_read_only_bucket_stays_as_it_is() {
        let mut bucket = Bucket::on("s3://b".parse().unwrap(), Arc::new(object_store::memory::InMemory::new()));
        bucket.put("a", "old".into()).await.unwrap();

        bucket.is_read_only = true;
        bucket.put("a", "new".into()).await.unwrap_err();
        bucket.delete("a").await.unwrap_err();
        assert_eq!(bucket.get("a").await.unwrap(), "old");
    }
}
