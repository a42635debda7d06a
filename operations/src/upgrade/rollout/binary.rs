//! The new binary: read or downloaded, and checked against its digest before any machine is touched.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use http::Request;
use http::header::LOCATION;
use http_body_util::{BodyExt, Empty};
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_env::Env;
use url::Url;

use crate::upgrade::protocol::{BINARY_BYTES_MAX, is_sha256};

const REDIRECTS_MAX: usize = 10;
const SILENCE_MAX: Duration = Duration::from_secs(60);

pub(super) struct Binary {
    pub(super) sha256: String,
    pub(super) bytes: Bytes,
}

impl Binary {
    pub(super) async fn open(to: &str, sha256: &str, env: &Env) -> anyhow::Result<Self> {
        let sha256 = sha256.trim().trim_start_matches("sha256:").to_ascii_lowercase();
        ensure!(is_sha256(&sha256), "--sha256 must be 64 hexadecimal digits, as `sha256sum` prints them");
        let bytes = if to.starts_with("http://") || to.starts_with("https://") {
            // A URL may hold a credential, so it is not repeated.
            download(to, env)
                .await
                .context("--to: the download failed; download the binary yourself, and give its file")?
        } else {
            tokio::fs::read(to).await.with_context(|| format!("--to {to}"))?
        };
        let found = quorate_apiserver_pki::digest(&bytes);
        ensure!(
            found == sha256,
            "--sha256: the binary's digest is {found}; nothing was changed, check where it came from"
        );
        let is_archive = [&b"\x1f\x8b"[..], b"!<arch>"].iter().any(|start| bytes.starts_with(start));
        ensure!(
            !is_archive,
            "--to: this is an archive or a package; unpack it, and give the file `quorate` and its digest"
        );
        Ok(Self { sha256, bytes: bytes.into() })
    }
}

async fn download(url: &str, env: &Env) -> anyhow::Result<Vec<u8>> {
    let tls = quorate_net::tls::system_client_config().context("the system's CA certificates")?;
    let connector =
        hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
    let (client, mut url) =
        (Client::builder(TokioExecutor::new()).build::<_, Empty<Bytes>>(connector), Url::parse(url)?);
    for _ in 0..REDIRECTS_MAX {
        let asked = client.request(Request::get(url.as_str()).body(Empty::new())?);
        let (head, mut body) = env.clock.timeout(SILENCE_MAX, asked).await??.into_parts();
        if let Some(location) = head.headers.get(LOCATION).filter(|_| head.status.is_redirection()) {
            url = url.join(location.to_str()?)?;
            continue;
        }
        ensure!(head.status.is_success(), "the server answered {}", head.status);
        let mut bytes = Vec::new();
        while let Some(frame) = env.clock.timeout(SILENCE_MAX, body.frame()).await? {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
            ensure!(bytes.len() as u64 <= BINARY_BYTES_MAX, "it has more than {BINARY_BYTES_MAX} bytes");
        }
        return Ok(bytes);
    }
    bail!("more than {REDIRECTS_MAX} redirects")
}
