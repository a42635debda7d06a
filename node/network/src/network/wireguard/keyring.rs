//! The node's private keys: their file, which never leaves the node, and their rotation.
//!
//! A key is replaced in two steps. The node first publishes the next key beside the current one, and peers accept both. It
//! switches only after every peer has been offered the next key, so a rotation waits while the API server or the hub is away.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::Random;
use quorate_env::durable::{self, Access};
use serde::{Deserialize, Serialize};

use super::key::{PrivateKey, PublicKey};

pub(super) const FILE: &str = "wireguard-keys.json";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Keyring {
    pub(super) current: PrivateKey,
    next: Option<PrivateKey>,
    /// When `current` came into use, in Unix seconds.
    since: i64,
}

impl Keyring {
    pub(super) fn generate(now: Timestamp, random: &Random) -> Self {
        Self { current: PrivateKey::generate(random), next: None, since: now.as_second() }
    }

    pub(super) fn public(&self) -> Vec<PublicKey> {
        std::iter::once(&self.current).chain(&self.next).map(PrivateKey::public).collect()
    }

    /// The next step of a rotation, if one is due. `peers_know_next` says that the next key has reached them.
    pub(super) fn rotated(
        &self,
        lifetime: Duration,
        peers_know_next: bool,
        now: Timestamp,
        random: &Random,
    ) -> Option<Self> {
        // A clock that was set back must not extend the key's life without a bound.
        let is_due = now.as_second().abs_diff(self.since) >= lifetime.as_secs();
        match &self.next {
            None if is_due => Some(Self { next: Some(PrivateKey::generate(random)), ..self.clone() }),
            Some(next) if peers_know_next => Some(Self { current: next.clone(), next: None, since: now.as_second() }),
            _ => None,
        }
    }

    /// `None` if there is no usable file.
    pub(super) fn load(directory: &Path) -> std::io::Result<Option<Self>> {
        let bytes = match std::fs::read(directory.join(FILE)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let keyring = serde_json::from_slice(&bytes).ok();
        if keyring.is_none() {
            tracing::warn!("{FILE} is damaged; generating a new WireGuard key");
        }
        Ok(keyring)
    }

    pub(super) fn save(&self, directory: &Path) -> std::io::Result<()> {
        durable::write(&directory.join(FILE), &serde_json::to_vec(self)?, Access::Private)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_old_key_is_replaced_only_once_peers_know_its_successor() {
        let (random, at) = (Random::seeded(1), |seconds| Timestamp::from_second(seconds).unwrap());
        let step = |keys: &Keyring, known, now| keys.rotated(Duration::from_secs(60), known, at(now), &random);
        let first = Keyring::generate(at(1000), &random);
        assert_eq!(step(&first, true, 1059), None);
        assert!(step(&first, false, 900).is_some(), "the clock was set back");
        let both = step(&first, false, 1060).unwrap();
        assert_eq!(both.current, first.current);
        assert_eq!(step(&both, false, 9000), None);
        let second = step(&both, true, 9000).unwrap();
        assert_eq!(second.public(), both.public()[1..]);
        assert_eq!(step(&second, true, 9059), None);
    }

    #[test]
    fn only_the_owner_reads_the_file_and_a_damaged_one_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let (path, keys) = (directory.path(), Keyring::generate(Timestamp::UNIX_EPOCH, &Random::seeded(1)));
        assert_eq!(Keyring::load(path).unwrap(), None);
        keys.save(path).unwrap();
        assert_eq!(Keyring::load(path).unwrap(), Some(keys));
        assert_eq!(std::fs::metadata(path.join(FILE)).unwrap().permissions().mode() & 0o777, 0o600);
        std::fs::write(path.join(FILE), "{").unwrap();
        assert_eq!(Keyring::load(path).unwrap(), None);
    }
}
