//! The credentials of a bucket. They can be replaced while it is in use.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use quorate_env::blocking;
use serde::{Deserialize, Serialize};

use crate::keys::read_private;

const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Credentials {
    key_id: String,
    secret_key: String,
    token: Option<String>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
pub(crate) enum CredentialSource {
    /// A file, or else the environment, which is read for each request.
    Local(Option<PathBuf>),
    Shared(Arc<Mutex<Credentials>>),
}

impl Credentials {
    pub(crate) fn read(file: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = file else {
            return credential(|name| std::env::var(name).ok())
                .context("the bucket needs credentials: pass --s3-credentials-file, or set them in the environment");
        };
        read_private(path)
            .and_then(|text| parse(&text))
            .with_context(|| format!("--s3-credentials-file {}", path.display()))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialSource {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let read = match self.clone() {
            Self::Local(file) => blocking(move || Credentials::read(file.as_deref())).await,
            Self::Shared(current) => Ok(current.lock().clone()),
        };
        read.map(|Credentials { key_id, secret_key, token }| Arc::new(AwsCredential { key_id, secret_key, token }))
            .map_err(|error| object_store::Error::Generic { store: "S3", source: format!("{error:#}").into() })
    }
}

/// The profile `default` of the AWS CLI's file, or lines of `NAME=VALUE` without a profile.
fn parse(text: &str) -> anyhow::Result<Credentials> {
    let (mut values, mut is_default) = (BTreeMap::new(), true);
    let lines = (1..).zip(text.lines().map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';'])) {
        if let Some((profile, _comment)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            is_default = profile.trim() == "default";
            continue;
        }
        let Some((name, value)) = line.split_once('=') else { bail!("line {number}: expected NAME = VALUE") };
        let name = name.trim_start_matches("export ").trim().to_ascii_uppercase();
        let is_repeated = is_default && values.insert(name, value.trim().trim_matches(['"', '\''])).is_some();
        ensure!(!is_repeated, "line {number} repeats a setting");
    }
    credential(|name| values.get(name).map(|value| (*value).to_owned())).context("in the profile [default]")
}

fn credential(value_of: impl Fn(&str) -> Option<String>) -> anyhow::Result<Credentials> {
    let [key_id, secret_key, token] = NAMES.map(|name| {
        let value = value_of(name).filter(|value| !value.is_empty());
        // Two of them go into headers.
        let is_plain = value.iter().flat_map(|value| value.chars()).all(|c| c.is_ascii_graphic());
        ensure!(is_plain, "{name} has a space or a character that is not ASCII");
        Ok(value)
    });
    let required = |value: Option<String>, name| value.with_context(|| format!("{name} is not set"));
    Ok(Credentials {
        key_id: required(key_id?, NAMES[0])?,
        secret_key: required(secret_key?, NAMES[1])?,
        token: token?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        let found = parse(text).map(|found| format!("{} {} {:?}", found.key_id, found.secret_key, found.token));
        found.unwrap_or_else(|error| format!("{error:#}"))
    }

    #[test]
    fn the_default_profile_is_read_and_errors_show_no_secret() {
        let profiles =
            "[other]\naws_access_key_id = x\n[default]\r\naws_access_key_id = a\r\naws_secret_access_key=b=\n";
        assert_eq!(read(profiles), "a b= None");
        assert_eq!(
            read("export AWS_ACCESS_KEY_ID='a'\nAWS_SECRET_ACCESS_KEY=b\nAWS_SESSION_TOKEN=c"),
            "a b Some(\"c\")"
        );
        assert_eq!(read("aws_access_key_id = a"), "in the profile [default]: AWS_SECRET_ACCESS_KEY is not set");
        assert_eq!(read("# keys\nhunter2"), "line 2: expected NAME = VALUE");
        assert_eq!(read("aws_access_key_id = a\naws_access_key_id = b"), "line 2 repeats a setting");
        assert!(read("aws_access_key_id = a # mine\naws_secret_access_key = b").ends_with("not ASCII"));
    }
}
