//! The credentials of a bucket. They can be replaced while it is in use.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use configparser::ini::{Ini, IniDefault};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use quorate_env::blocking;
use serde::{Deserialize, Serialize};

use crate::keys::read_private;

const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
/// The session token's former name, which some login tools still write, and which the AWS CLI prefers.
const SECURITY_TOKEN: &str = "AWS_SECURITY_TOKEN";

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

/// The profile `default` of the AWS CLI's file, which is in the dialect of Python's configparser.
fn parse(text: &str) -> anyhow::Result<Credentials> {
    let mut dialect = IniDefault::default();
    dialect.case_sensitive = true;
    dialect.enable_inline_comments = false;
    dialect.multiline = true;
    let profiles = Ini::new_from_defaults(dialect).read(text.to_owned()).map_err(anyhow::Error::msg)?;

    // Every profile inherits from [DEFAULT]. Only the names of profiles are case-sensitive.
    let value_of = |wanted: &str| {
        let mut sections = ["default", "DEFAULT"].into_iter().filter_map(|profile| profiles.get(profile));
        let found = sections.find_map(|all| all.iter().filter(|(name, _)| name.eq_ignore_ascii_case(wanted)).max());
        found?.1.clone()
    };

    credential(value_of).context("in the profile [default]")
}

fn credential(value_of: impl Fn(&str) -> Option<String>) -> anyhow::Result<Credentials> {
    let checked = |name: &str| {
        let value = value_of(name).filter(|value| !value.is_empty());
        // Two of them go into headers.
        let is_plain = value.iter().flat_map(|value| value.chars()).all(|c| c.is_ascii_graphic());
        ensure!(is_plain, "{name} has a space or a character that is not ASCII");
        Ok(value)
    };
    let [key_id, secret_key, token] = NAMES.map(checked);
    let token = checked(SECURITY_TOKEN)?.or(token?);

    // Quotes are part of a value, and no key ID has one.
    let key_id = key_id?;
    ensure!(!key_id.as_ref().is_some_and(|id| id.starts_with(['"', '\''])), "{} is in quotes; remove them", NAMES[0]);

    let required = |value: Option<String>, name| value.with_context(|| format!("{name} is not set"));
    Ok(Credentials { key_id: required(key_id, NAMES[0])?, secret_key: required(secret_key?, NAMES[1])?, token })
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
        assert_eq!(read("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nAWS_SESSION_TOKEN=c"), "a b Some(\"c\")");
        assert_eq!(read("aws_access_key_id = a"), "in the profile [default]: AWS_SECRET_ACCESS_KEY is not set");
        assert_eq!(read("# keys\nhunter2"), "in the profile [default]: AWS_ACCESS_KEY_ID is not set");
        assert_eq!(read("# keys\n[hunter2"), "line 2: Found opening bracket for section name but no closing bracket");
        assert!(read("aws_access_key_id = a # mine\naws_secret_access_key = b").ends_with("not ASCII"));
        assert!(read("aws_access_key_id = 'a'\naws_secret_access_key = 'b'").ends_with("is in quotes; remove them"));
    }

    #[test]
    fn values_are_those_of_the_aws_cli() {
        for (text, expected) in [
            ("[default]\naws_access_key_id = a\naws_secret_access_key = made'up'", "a made'up' None"),
            ("[default]\naws_access_key_id = a\naws_secret_access_key = b\naws_security_token = c", "a b Some(\"c\")"),
            ("[default]\naws_access_key_id: a\naws_secret_access_key: b#;=:", "a b#;=: None"),
            ("[default] ; mine\n  aws_access_key_id = a\n  aws_secret_access_key = b\n[other]\nregion: eu", "a b None"),
            (
                "[DEFAULT]\naws_access_key_id = x\naws_secret_access_key = b\n[default]\naws_access_key_id = a",
                "a b None",
            ),
            ("[default]\naws_access_key_id = a\naws_secret_access_key = b\ns3 =\n  aws_access_key_id = x", "a b None"),
            (
                "[default]\naws_access_key_id = a\naws_secret_access_key = b\n[Default]\naws_access_key_id = x",
                "a b None",
            ),
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
    }
}
