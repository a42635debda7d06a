//! One run of a credential provider: a request on its standard input, a response on its standard output.

use std::collections::BTreeMap;
use std::process::Stdio;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::{CredentialProvider, ProviderError};

const RESPONSE_BYTES_MAX: u64 = 1 << 20;
const LOGGED_BYTES_MAX: u64 = 4 << 10;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Request {
    /// A repository, without tag or digest.
    pub image: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_account_token: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_account_annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Response {
    api_version: String,
    kind: String,
    pub cache_key_type: CacheKeyType,
    pub cache_duration: Option<String>,
    /// By the pattern of images that each is for.
    pub auth: Option<BTreeMap<String, Auth>>,
}

#[derive(Clone, Copy, Deserialize)]
pub(super) enum CacheKeyType {
    Image,
    Registry,
    Global,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Auth {
    pub username: String,
    pub password: String,
}

/// The program is killed when this is dropped.
pub(super) async fn run(provider: &CredentialProvider, request: &Request) -> Result<Response, ProviderError> {
    let spec = &provider.spec;
    let mut body = serde_json::json!(request);
    (body["apiVersion"], body["kind"]) = (spec.api_version.as_str().into(), "CredentialProviderRequest".into());
    let mut child = Command::new(&provider.program)
        .args(spec.args.iter().flatten())
        .env_remove("NOTIFY_SOCKET")
        .env_remove("QUORATE_TOKEN")
        .envs(spec.env.iter().flatten().map(|variable| (&variable.name, &variable.value)))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdin = child.stdin.take();
    let send = async move {
        // A provider need not read its request.
        if let Some(mut stdin) = stdin
            && let Err(error) = stdin.write_all(format!("{body}\n").as_bytes()).await
        {
            tracing::debug!(%error, "a credential provider did not read its request");
        }
    };
    let ((), stdout, stderr) =
        tokio::join!(send, head(child.stdout.take(), RESPONSE_BYTES_MAX), head(child.stderr.take(), LOGGED_BYTES_MAX));
    let status = child.wait().await?;
    if !status.success() {
        // Not for the pod's event: it may describe the node's identity.
        tracing::warn!(provider = spec.name, %status, stderr = ?String::from_utf8_lossy(&stderr?), "a credential provider failed");
        return Err(ProviderError::Exit(status));
    }
    // The parser's message could quote a password.
    let response: Response = serde_json::from_slice(&stdout?)
        .map_err(|_secret| ProviderError::Response("it is not JSON with apiVersion, kind and a valid cacheKeyType"))?;
    if response.api_version != spec.api_version || response.kind != "CredentialProviderResponse" {
        return Err(ProviderError::Response("it is not a CredentialProviderResponse of the configured apiVersion"));
    }
    Ok(response)
}

/// The beginning of a stream. The rest is discarded, so that the program does not block.
async fn head(stream: Option<impl AsyncRead + Unpin>, limit: u64) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut stream) = stream {
        (&mut stream).take(limit).read_to_end(&mut bytes).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    }
    Ok(bytes)
}
