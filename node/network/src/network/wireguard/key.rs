//! Curve25519 keys, spelled in base64 as `wg` does.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use boringtun::x25519;
use quorate_env::Random;
use serde::{Deserialize, Serialize};

/// The current key and the next one.
const MAX_KEYS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PublicKey(pub(super) [u8; 32]);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct PrivateKey(pub(super) [u8; 32]);

fn decode(text: &str) -> Option<[u8; 32]> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

/// The keys of a list with commas; none if any is invalid, since their order has a meaning.
pub(crate) fn parse_list(text: &str) -> Vec<PublicKey> {
    text.split(',').take(MAX_KEYS).map(|key| decode(key).map(PublicKey)).collect::<Option<_>>().unwrap_or_default()
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

impl PrivateKey {
    pub(super) fn generate(random: &Random) -> Self {
        let mut bytes = [0; 32];
        random.fill(&mut bytes);
        Self(bytes)
    }

    pub(super) fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&x25519::StaticSecret::from(self.0)).to_bytes())
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

impl TryFrom<String> for PrivateKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        decode(&text).map(Self).ok_or("a key is 32 bytes in base64")
    }
}

impl From<PrivateKey> for String {
    fn from(key: PrivateKey) -> Self {
        STANDARD.encode(key.0)
    }
}
