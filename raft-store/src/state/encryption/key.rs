//! The sealer with a key of its own: AES-256-GCM.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use sha2::{Digest, Sha256};

use super::{KeyId, KeySource, SealError, SealNonce, SealTag, Sealer};

const KEY_BYTES: usize = 32;

/// A key that values are sealed with.
#[derive(Clone)]
pub struct SealKey {
    id: KeyId,
    key: Arc<LessSafeKey>,
    for_backups: Option<Vec<u8>>,
    source: Option<KeySource>,
    private_key: [u8; KEY_BYTES],
}

/// Why a text is no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected 32 random bytes in base64, as `head -c 32 /dev/urandom | base64` prints them")]
pub struct NoSealKey;

impl SealKey {
    /// Read a key from its text.
    pub fn parse(text: &str) -> Result<Self, NoSealKey> {
        Self::new(&STANDARD.decode(text.trim()).map_err(|_invalid| NoSealKey)?)
    }

    /// From random bytes of any length, for a key that outlives its member: see [`Sealer::for_backups`].
    pub fn lasting(secret: &[u8], wrapped: Vec<u8>) -> Result<Self, NoSealKey> {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"quorate lasting key");
        Ok(Self { for_backups: Some(wrapped), ..Self::new(derived.as_ref())? })
    }

    /// Marks a key that the user holds.
    #[must_use]
    pub fn given_by(self, source: KeySource) -> Self {
        Self { source: Some(source), ..self }
    }

    /// For a data key that is found through the key `id`.
    pub(crate) fn with_id(self, id: KeyId) -> Self {
        Self { id, ..self }
    }

    fn new(bytes: &[u8]) -> Result<Self, NoSealKey> {
        let key = UnboundKey::new(&AES_256_GCM, bytes).map_err(|_length| NoSealKey)?;
        debug_assert_eq!(bytes.len(), KEY_BYTES, "the only length that is taken");
        let digest = Sha256::new_with_prefix("quorate seal key").chain_update(bytes).finalize();
        let id = KeyId(u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()));
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, bytes), b"quorate x25519 key");
        let private_key = derived.as_ref().try_into().map_err(|_length| NoSealKey)?;
        Ok(Self { id, key: Arc::new(LessSafeKey::new(key)), for_backups: None, source: None, private_key })
    }
}

impl Sealer for SealKey {
    fn id(&self) -> KeyId {
        self.id
    }

    fn for_backups(&self) -> Option<&[u8]> {
        self.for_backups.as_deref()
    }

    fn source(&self) -> Option<KeySource> {
        self.source
    }

    fn private_key(&self) -> Option<&[u8; KEY_BYTES]> {
        Some(&self.private_key)
    }

    fn seal(&self, nonce: SealNonce, place: &[u8], value: &mut [u8]) -> Result<SealTag, SealError> {
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(place), value);
        tag.map_err(|_too_long| SealError)?.as_ref().try_into().map_err(|_length| SealError)
    }

    fn open(&self, nonce: SealNonce, place: &[u8], value: &mut [u8], tag: SealTag) -> Result<(), SealError> {
        let nonce = Nonce::assume_unique_for_key(nonce);
        let opened = self.key.open_in_place_separate_tag(nonce, Aad::from(place), tag.into(), value, 0..);
        opened.map(drop).map_err(|_forged| SealError)
    }
}

impl PartialEq for SealKey {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for SealKey {}

impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealKey({})", self.id)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn key(number: u8) -> SealKey {
        SealKey::parse(&STANDARD.encode([number; KEY_BYTES])).unwrap()
    }

    #[test]
    fn keys_are_told_by_ids_that_do_not_change() {
        assert_eq!(format!("{:?}", key(7)), "SealKey(7368682a57d30928)");
        for bad in ["", "short", &STANDARD.encode([7; 31]), &STANDARD.encode([7; 33])] {
            assert_eq!(SealKey::parse(bad), Err(NoSealKey));
        }
    }
}
