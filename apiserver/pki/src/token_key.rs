//! The files of the key that signs service-account tokens.

use std::path::Path;

use rcgen::KeyPair;

use super::{PkiError, files};
use crate::keys::{PublicKey, SigningKey};

impl SigningKey {
    /// A new key; private and public part in PEM.
    pub(super) fn generate() -> Result<(String, String), PkiError> {
        let pair = KeyPair::generate().map_err(|error| PkiError::Issue { reason: error.to_string() })?;
        Ok((pair.serialize_pem(), pair.public_key_pem()))
    }

    pub(super) fn open(dir: &Path) -> Result<Self, PkiError> {
        let (private, public) = (dir.join("sa.key"), dir.join("sa.pub"));
        let malformed = |path: &Path, reason| PkiError::Malformed { path: path.to_owned(), reason };
        let key = Self::from_pem(&files::read(&private)?).map_err(|reason| malformed(&private, reason))?;
        let known = PublicKey::all_in(&files::read(&public)?).map_err(|reason| malformed(&public, reason))?;
        if known.iter().any(|known| known.id != key.id()) {
            return Err(PkiError::Mismatch { certificate: public, key: private });
        }
        Ok(key)
    }
}
