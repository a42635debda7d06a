//! Where a bucket is, in a form that depends on no file and that members can therefore share.

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};

use super::BucketSettings;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Connection {
    pub(crate) url: String,
    /// With the bucket's name in its host if `is_virtual_hosted`.
    pub(super) endpoint: String,
    pub(super) is_virtual_hosted: bool,
    pub(super) region: String,
    pub(super) ca_pem: Option<String>,
    pub(super) sse: Option<String>,
    pub(super) sse_kms_key_id: Option<String>,
}

impl Connection {
    pub(crate) fn read(settings: &BucketSettings) -> anyhow::Result<Self> {
        let endpoint = endpoint(settings)?;
        let ca_pem = settings
            .ca_file
            .as_ref()
            .map(|path| std::fs::read_to_string(path).with_context(|| format!("--s3-ca-file {}", path.display())));

        Ok(Self {
            url: settings.url.to_string(),
            endpoint,
            is_virtual_hosted: settings.is_virtual_hosted,
            region: settings.region.clone(),
            ca_pem: ca_pem.transpose()?,
            sse: settings.sse.clone(),
            sse_kms_key_id: settings.sse_kms_key_id.clone(),
        })
    }

    pub(super) fn is_tls(&self) -> bool {
        self.endpoint.starts_with("https:")
    }
}

/// Validates the settings without reading a file.
pub(super) fn endpoint(settings: &BucketSettings) -> anyhow::Result<String> {
    let region = &settings.region;
    if region.is_empty() || !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
        bail!("--s3-region {region:?}: expected a name such as eu-central-1");
    }

    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    let given = settings.endpoint.clone().unwrap_or_else(|| format!("https://s3.{region}.{domain}"));
    let (scheme, authority) = split(&given)?;
    ensure!(
        scheme == "https" || settings.ca_file.is_none(),
        "--s3-ca-file: --s3-endpoint is not https://, so no certificate would be checked"
    );

    if !settings.is_virtual_hosted {
        return Ok(format!("{scheme}://{authority}"));
    }
    let is_address = authority.host().trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    ensure!(!is_address, "--s3-addressing virtual: --s3-endpoint must have a host name, not an IP address");
    Ok(format!("{scheme}://{}.{authority}", settings.url.bucket))
}

fn split(endpoint: &str) -> anyhow::Result<(String, http::uri::Authority)> {
    // The endpoint is not repeated in the error, since it may hold a password.
    const EXPECTED: &str =
        "--s3-endpoint: expected https://HOST[:PORT] or http://HOST[:PORT], without user, bucket or query";

    let uri: http::Uri = endpoint.parse().ok().context(EXPECTED)?;
    let authority = uri.authority().context(EXPECTED)?;
    let has_valid_port = authority.as_str() == authority.host() || authority.port_u16().is_some();
    let is_plain = !endpoint.contains(['@', '?', '#']) && uri.path() == "/" && !authority.host().is_empty();

    match uri.scheme_str() {
        Some(scheme @ ("http" | "https")) if is_plain && has_valid_port => Ok((scheme.to_owned(), authority.clone())),
        _ => bail!(EXPECTED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(given: Option<&str>, region: &str, is_virtual_hosted: bool) -> String {
        let settings = BucketSettings {
            url: "s3://b/p".parse().unwrap(),
            endpoint: given.map(str::to_owned),
            region: region.to_owned(),
            credentials_file: None,
            ca_file: None,
            is_virtual_hosted,
            sse: None,
            sse_kms_key_id: None,
        };
        endpoint(&settings).unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn the_endpoint_follows_the_region_and_the_addressing() {
        assert_eq!(resolved(None, "eu-west-1", false), "https://s3.eu-west-1.amazonaws.com");
        assert_eq!(resolved(None, "cn-north-1", true), "https://b.s3.cn-north-1.amazonaws.com.cn");
        assert_eq!(resolved(Some("http://h:9000/"), "r", true), "http://b.h:9000");
        assert_eq!(resolved(Some("http://[::1]:1"), "r", false), "http://[::1]:1");
        assert!(resolved(Some("http://[::1]:1"), "r", true).ends_with("not an IP address"));
    }

    #[test]
    fn a_bad_endpoint_is_not_repeated() {
        for bad in
            ["", "h:9000", "ftp://h", "http://k:secret@h", "http://h/b", "http://h?a", "http://h:99999", "http://:1"]
        {
            let refusal = resolved(Some(bad), "r", false);
            assert!(refusal.starts_with("--s3-endpoint: expected") && !refusal.contains("secret"), "{bad}");
        }
    }
}
