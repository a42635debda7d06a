//! The token by which a list is continued: a revision and the key to go on from.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use serde::{Deserialize, Serialize};

use crate::codec::{self, FieldValidation};
use crate::status::Status;

/// Longer tokens were not made here: a key's own bound is far below.
const MAX_TOKEN_BYTES: usize = 4096;
const VERSION: &str = "meta.k8s.io/v1";
/// As upstream reads tokens, which does not look at bits that are left over.
const TOKEN: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// Where a list goes on. Opaque to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The snapshot that all pages show; `None` to go on at whatever is newest (after the snapshot expired).
    pub revision: Option<u64>,
    /// The first key wanted, relative to the resource's prefix.
    pub start: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Wire {
    v: String,
    rv: i64,
    start: String,
}

impl Token {
    pub fn encode(&self) -> String {
        let rv = self.revision.map_or(-1, |revision| i64::try_from(revision).unwrap_or(i64::MAX));
        let wire = Wire { v: VERSION.to_owned(), rv, start: self.start.clone() };
        TOKEN.encode(serde_json::to_vec(&wire).unwrap_or_default())
    }

    pub fn decode(token: &str) -> Result<Self, Status> {
        Self::read(token)
            .map_err(|why| Status::bad_request(format!("invalid continue token: continue key is not valid: {why}")))
    }

    /// The error is in upstream's words.
    fn read(token: &str) -> Result<Self, String> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err("too long".to_owned());
        }
        let bytes = TOKEN.decode(token).map_err(|error| codec::base64_fault(&error, token.len()))?;
        let wire = codec::json::decode(&bytes, None, FieldValidation::Ignore).map_err(|error| error.to_string())?;
        let wire: Wire =
            serde_json::from_value(wire.value).map_err(|_other| "it was not made by a server".to_owned())?;
        if wire.v != VERSION {
            return Err(format!("server does not recognize this encoded version {}", wire.v));
        }
        let revision = match wire.rv {
            -1 => None,
            rv => Some(
                u64::try_from(rv)
                    .ok()
                    .filter(|rv| *rv > 0)
                    .ok_or_else(|| format!("incorrect encoded start resourceVersion (version {VERSION})"))?,
            ),
        };
        if wire.start.is_empty() {
            return Err(format!("encoded start key empty (version {VERSION})"));
        }
        Ok(Self { revision, start: wire.start })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip() {
        for revision in [None, Some(7)] {
            let token = Token { revision, start: "ns/name\0".to_owned() };
            assert_eq!(Token::decode(&token.encode()), Ok(token));
        }
    }

    /// Each as kube-apiserver 1.37 says it.
    #[test]
    fn foreign_tokens_are_refused() {
        for (token, why) in [
            ("*", "illegal base64 data at input byte 0"),
            ("abc*", "illegal base64 data at input byte 3"),
            ("aaa", "invalid character 'i' looking for beginning of value"),
            ("eyJ2IjoieCJ9", "server does not recognize this encoded version x"),
            ("eyJ2IjoibWV0YS5rOHMuaW8vdjEifQ", "incorrect encoded start resourceVersion (version meta.k8s.io/v1)"),
            ("eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MX0", "encoded start key empty (version meta.k8s.io/v1)"),
        ] {
            let refused = Token::decode(token).unwrap_err();
            let message = format!("invalid continue token: continue key is not valid: {why}");
            assert_eq!((refused.code, refused.message), (400, message), "{token}");
        }
        assert_eq!(Token::decode(&"a".repeat(5000)).unwrap_err().code, 400);
    }
}
