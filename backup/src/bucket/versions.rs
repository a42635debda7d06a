//! The objects that delete markers hide in a bucket with versioning. The S3 library cannot list them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use http::StatusCode;
use jiff::Timestamp;
use object_store::CredentialProvider;
use object_store::aws::AwsAuthorizer;
use object_store::client::{HttpRequestBody, HttpService};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::transport::{Ring, Transport};
use super::{CredentialSource, RETRIES, errors};

const RETRY_AFTER: Duration = Duration::from_millis(300);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Versioning {
    /// It was never enabled, or the server has none.
    Off,
    Listable,
    /// The credentials may not list versions.
    Forbidden,
}

/// A version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub(super) key: String,
    /// Of its last content; none if that has expired.
    pub(super) version_id: Option<String>,
    #[serde(default)]
    is_latest: bool,
    #[serde(default)]
    pub(super) size: u64,
    #[serde(default)]
    pub(super) last_modified: Timestamp,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    is_truncated: bool,
    next_key_marker: String,
    next_version_id_marker: String,
    /// For each key, the latest first.
    version: Vec<Entry>,
    delete_marker: Vec<Entry>,
    common_prefixes: Vec<Folder>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Folder {
    prefix: String,
}

#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) deleted: BTreeMap<String, Entry>,
    /// With a delimiter: the prefixes that have any version.
    pub(super) folders: Vec<String>,
}

impl Listing {
    /// Returns where the next page begins.
    fn add(&mut self, answer: &str) -> anyhow::Result<Option<(String, String)>> {
        let page: Page = quick_xml::de::from_str(answer).context("the bucket's list of versions is malformed")?;
        self.folders.extend(page.common_prefixes.into_iter().map(|folder| folder.prefix));

        for marker in page.delete_marker.into_iter().filter(|marker| marker.is_latest) {
            self.deleted.insert(marker.key.clone(), Entry { version_id: None, ..marker });
        }
        for version in page.version {
            if let Some(hidden) = self.deleted.get_mut(&version.key).filter(|hidden| hidden.version_id.is_none()) {
                *hidden = version;
            }
        }
        Ok(page.is_truncated.then_some((page.next_key_marker, page.next_version_id_marker)))
    }
}

#[derive(Debug)]
pub(super) struct Versions {
    pub(super) transport: Transport,
    pub(super) credentials: CredentialSource,
    pub(super) bucket_url: String,
}

impl Versions {
    /// `Forbidden` does not imply that the bucket has versioning.
    pub(super) async fn probe(&self, prefix: &str) -> anyhow::Result<Versioning> {
        let (status, answer) = self.request(&[("versioning", "")]).await?;
        if status.is_success() && !answer.contains("Enabled</Status>") && !answer.contains("Suspended</Status>") {
            return Ok(Versioning::Off);
        }

        Ok(match self.request(&[("versions", ""), ("prefix", prefix), ("max-keys", "1")]).await? {
            (StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED, _) => Versioning::Forbidden,
            // A server that does not know the request may answer with an ordinary listing.
            (status, answer) if status.is_success() && answer.contains("VersionsResult") => Versioning::Listable,
            _ => Versioning::Off,
        })
    }

    /// `parameters` are those of ListObjectVersions, and `after` is a key.
    pub(super) async fn list(&self, parameters: &[(&str, &str)], after: &str) -> anyhow::Result<Listing> {
        let mut listing = Listing::default();
        let mut from = (after.to_owned(), String::new());
        loop {
            let markers = [("key-marker", from.0.as_str()), ("version-id-marker", from.1.as_str())];
            let mut query = [&[("versions", "")], parameters].concat();
            query.extend(markers.into_iter().filter(|(_, marker)| !marker.is_empty()));

            let (status, answer) = self.request(&query).await?;
            ensure!(status.is_success(), errors::explain_answer(status, &answer));
            let Some(next) = listing.add(&answer)? else { return Ok(listing) };
            ensure!(next != from && !next.0.is_empty(), "the bucket's list of versions does not advance");
            from = next;
        }
    }

    /// Repeats the request after a failure of the network or the server, and returns any other answer.
    async fn request(&self, query: &[(&str, &str)]) -> anyhow::Result<(StatusCode, String)> {
        let pair = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, ESCAPED));
        let url = format!("{}?{}", self.bucket_url, query.iter().map(pair).collect::<Vec<_>>().join("&"));

        for _ in 0..RETRIES {
            if let Ok(answer) = self.attempt(&url).await {
                return Ok(answer);
            }
            self.transport.clock.sleep(RETRY_AFTER).await;
        }
        self.attempt(&url).await
    }

    async fn attempt(&self, url: &str) -> anyhow::Result<(StatusCode, String)> {
        let credential = self.credentials.get_credential().await.map_err(errors::explain)?;
        let mut request = http::Request::get(url).body(HttpRequestBody::empty())?;
        let signer = AwsAuthorizer::new(&credential, "s3", &self.transport.region).with_crypto(&Ring);
        signer.try_authorize(&mut request, None)?;

        let (head, body) = self.transport.call(request).await.map_err(errors::explain_failure)?.into_parts();
        let answer = String::from_utf8_lossy(&body.bytes().await?).into_owned();
        let is_passing = head.status.is_server_error() && head.status != StatusCode::NOT_IMPLEMENTED;
        ensure!(
            !is_passing && head.status != StatusCode::TOO_MANY_REQUESTS,
            errors::explain_answer(head.status, &answer)
        );
        Ok((head.status, answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: &str, key: &str, id: &str, is_latest: bool) -> String {
        let time = "<LastModified>2026-01-02T03:04:05.000Z</LastModified><Owner><ID>o</ID></Owner>";
        format!("<{kind}><Key>{key}</Key><VersionId>{id}</VersionId><IsLatest>{is_latest}</IsLatest>{time}</{kind}>")
    }

    #[test]
    fn a_deleted_object_has_its_last_content_also_across_pages() {
        let first = [
            entry("Version", "current", "3", true),
            entry("DeleteMarker", "current", "2", false),
            entry("Version", "current", "1", false),
            entry("DeleteMarker", "expired", "9", true),
            entry("DeleteMarker", "hidden", "7", true),
            "<IsTruncated>true</IsTruncated><NextKeyMarker>hidden</NextKeyMarker>".to_owned(),
            "<NextVersionIdMarker>7</NextVersionIdMarker>".to_owned(),
        ];
        let second = [entry("Version", "hidden", "6", false), entry("Version", "hidden", "5", false)];

        let mut listing = Listing::default();
        let mut add =
            |page: &[String]| listing.add(&format!("<ListVersionsResult>{}</ListVersionsResult>", page.concat()));
        assert_eq!(add(&first).unwrap(), Some(("hidden".to_owned(), "7".to_owned())));
        assert_eq!(add(&second).unwrap(), None);

        let found: Vec<_> = listing.deleted.values().map(|it| (it.key.as_str(), it.version_id.as_deref())).collect();
        assert_eq!(found, [("expired", None), ("hidden", Some("6"))]);
    }
}
