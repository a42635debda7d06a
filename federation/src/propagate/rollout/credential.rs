//! The credential of a check, from a Secret on the hub.
//!
//! The hub reads the Secret with its own rights. The API server's admission has verified that the check's author may too.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use serde_json::Value;

use crate::client::Client;
use crate::cluster::SECRETS;
use crate::placement::rollout::SecretRef;

#[derive(Default)]
pub(super) struct Credential {
    pub authorization: Option<HeaderValue>,
    /// What no message may repeat.
    pub secrets: Vec<String>,
}

impl Credential {
    /// `namespace` is the Placement's.
    pub(super) async fn read(hub: &Client, reference: Option<&SecretRef>, namespace: &str) -> Result<Self, String> {
        let Some(reference) = reference else { return Ok(Self::default()) };
        let namespace = reference.namespace.as_deref().unwrap_or(namespace);

        let found = match hub.get(&SECRETS.path(namespace, &reference.name)).await {
            Ok(Some(secret)) => Self::of(&secret).map_err(str::to_owned),
            Ok(None) => Err("does not exist; create it on the hub".to_owned()),
            Err(error) => Err(format!("cannot be read ({error})")),
        };
        found.map_err(|problem| format!("Secret {namespace}/{} {problem}", reference.name))
    }

    fn of(secret: &Value) -> Result<Self, &'static str> {
        // A value that comes from a file often ends with a line break.
        let value = |key: &str| {
            let text = String::from_utf8(STANDARD.decode(secret["data"][key].as_str()?).ok()?).ok()?;
            Some(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
        };

        match ["token", "username", "password"].map(value) {
            [Some(token), None, None] if !token.is_empty() => Self::new(format!("Bearer {token}"), vec![token]),
            [None, Some(username), Some(password)] => {
                let encoded = STANDARD.encode(format!("{username}:{password}"));
                Self::new(format!("Basic {encoded}"), vec![encoded, password])
            }
            _ => Err("needs UTF-8 text in either the key token, or the keys username and password"),
        }
    }

    fn new(header: String, mut secrets: Vec<String>) -> Result<Self, &'static str> {
        let mut header =
            HeaderValue::try_from(header).ok().ok_or("has control characters in its token; remove them")?;
        header.set_sensitive(true);

        secrets.retain(|secret| !secret.is_empty());
        Ok(Self { authorization: Some(header), secrets })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_holds_one_token_or_one_password() {
        for (entries, expected) in [
            (&[("token", "\u{feff}abc\r\n")][..], Some("Bearer abc")),
            (&[("username", "ann"), ("password", "a b\n")], Some("Basic YW5uOmEgYg==")),
            (&[("token", "a\nb")], None),
            (&[("token", "")], None),
            (&[("token", "abc"), ("username", "ann"), ("password", "b")], None),
            (&[("password", "b")], None),
        ] {
            let data: Value = entries.iter().map(|(key, value)| (*key, STANDARD.encode(value))).collect();
            let header = Credential::of(&json!({ "data": data })).ok().map(|found| found.authorization.unwrap());
            assert_eq!(header, expected.map(HeaderValue::from_static), "{entries:?}");
        }
    }
}
