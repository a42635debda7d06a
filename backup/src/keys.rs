//! The keys of backups, and the envelope of what is not in one of the store's own formats.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_env::Random;
use quorate_raft_store::backup::BackupKey;
use quorate_raft_store::{KeyId, SealKey, SealNonce, SealTag, Sealer};

use crate::Damaged;

pub(crate) type Secret = [u8; 32];

const KIND: &[u8] = b"quorate backup ";
/// An envelope is this line, the key's id, a nonce, the ciphertext and its tag.
const FIRST_LINE: &[u8] = b"quorate backup 1\n";
const MAKE_A_KEY: &str = "make one with `(umask 077; head -c 32 /dev/urandom | base64 > FILE)`";

/// A file is encrypted with a key that was not given.
#[derive(Debug, thiserror::Error)]
#[error("it is encrypted with key {wanted}, not with the given {given}")]
pub(crate) struct UnknownKey {
    wanted: KeyId,
    given: String,
}

/// The first key encrypts; all of them decrypt.
#[derive(Clone)]
pub struct Keys {
    pub(crate) secrets: Vec<Secret>,
    sealers: Vec<Arc<dyn Sealer>>,
    pub(crate) writer: BackupKey,
    random: Random,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Keys").field(&self.sealers).finish()
    }
}

impl Keys {
    pub(crate) fn new(secrets: Vec<Secret>, random: &Random) -> anyhow::Result<Self> {
        let keys = secrets.iter().map(|secret| SealKey::lasting(secret, Vec::new())).collect::<Result<Vec<_>, _>>()?;
        let writer = keys.first().and_then(|first| BackupKey::new(first.clone(), random));
        let writer = writer.with_context(|| format!("there is no key in it; {MAKE_A_KEY}"))?;
        let sealers = keys.into_iter().map(|key| Arc::new(key) as Arc<dyn Sealer>).collect();
        Ok(Self { secrets, sealers, writer, random: random.clone() })
    }

    /// A file of recovery keys: one on each line, 32 bytes in base64.
    pub fn read(path: &Path, random: &Random) -> anyhow::Result<Self> {
        let text = read_private(path)?;
        let lines =
            (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let secrets = lines.map(|(number, line)| {
            let secret = STANDARD.decode(line).ok().and_then(|bytes| Secret::try_from(bytes).ok());
            secret.with_context(|| format!("line {number} is not 32 bytes in base64; {MAKE_A_KEY}"))
        });
        Self::new(secrets.collect::<anyhow::Result<_>>()?, random)
    }

    /// For the store's readers of snapshots and segments.
    pub fn find(&self, id: KeyId) -> Result<Arc<dyn Sealer>, String> {
        let found = self.sealers.iter().find(|sealer| sealer.id() == id);
        found.cloned().ok_or_else(|| "that key was not given; add it to the file of keys".to_owned())
    }

    /// The result opens only under the same `name`.
    pub(crate) fn seal(&self, name: &str, clear: &[u8]) -> anyhow::Result<Bytes> {
        seal(&*self.sealers[0], name, clear, &self.random)
    }

    pub(crate) fn open(&self, name: &str, envelope: &[u8]) -> anyhow::Result<Vec<u8>> {
        open(&self.sealers, name, envelope).with_context(|| name.to_owned())
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.sealers.iter().map(|sealer| sealer.id().0)
    }

    /// Whether the first key made this envelope.
    pub(crate) fn is_current(&self, envelope: &[u8]) -> bool {
        key_of(envelope) == Some(self.sealers[0].id())
    }

    /// All keys, the first one first.
    pub fn sealers(&self) -> &[Arc<dyn Sealer>] {
        &self.sealers
    }
}

/// The key that an envelope names.
pub(crate) fn key_of(envelope: &[u8]) -> Option<KeyId> {
    envelope.strip_prefix(FIRST_LINE)?.first_chunk().map(|id| KeyId(u64::from_be_bytes(*id)))
}

/// The text of a file that only its owner may read, without a byte order mark.
pub(crate) fn read_private(path: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(path)?;
    if std::fs::metadata(path)?.permissions().mode() & 0o077 != 0 {
        bail!("others than its owner may use it; run `chmod 600 {}`", path.display());
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

pub(crate) fn seal(sealer: &dyn Sealer, name: &str, clear: &[u8], random: &Random) -> anyhow::Result<Bytes> {
    let mut nonce = SealNonce::default();
    random.fill(&mut nonce);
    let mut envelope = [FIRST_LINE, &sealer.id().0.to_be_bytes(), &nonce, clear].concat();
    let start = envelope.len() - clear.len();
    let tag = sealer.seal(nonce, name.as_bytes(), &mut envelope[start..])?;
    envelope.extend(tag);
    Ok(envelope.into())
}

pub(crate) fn open(sealers: &[Arc<dyn Sealer>], name: &str, envelope: &[u8]) -> anyhow::Result<Vec<u8>> {
    let damaged = || Damaged("it is truncated or damaged".to_owned());
    let Some(rest) = envelope.strip_prefix(FIRST_LINE) else {
        let is_newer = envelope.starts_with(KIND) && envelope.len() > FIRST_LINE.len();
        ensure!(!is_newer, "it has a newer format; use the version that wrote it, or a later one");
        return Err(damaged().into());
    };
    let (id, rest) = rest.split_first_chunk().ok_or_else(damaged)?;
    let (nonce, rest): (&SealNonce, _) = rest.split_first_chunk().ok_or_else(damaged)?;
    let (body, tag): (_, &SealTag) = rest.split_last_chunk().ok_or_else(damaged)?;
    let wanted = KeyId(u64::from_be_bytes(*id));
    let Some(sealer) = sealers.iter().find(|sealer| sealer.id() == wanted) else {
        let given: Vec<String> = sealers.iter().map(|sealer| sealer.id().to_string()).collect();
        return Err(UnknownKey { wanted, given: given.join(", ") }.into());
    };
    let mut clear = body.to_vec();
    sealer.open(*nonce, name.as_bytes(), &mut clear, *tag).map_err(|_forged| damaged())?;
    Ok(clear)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(numbers: &[u8]) -> Keys {
        Keys::new(numbers.iter().map(|number| [*number; 32]).collect(), &Random::seeded(1)).unwrap()
    }

    #[test]
    fn an_envelope_opens_only_whole_under_its_name_and_with_its_key() {
        let envelope = keys(&[1]).seal("a", b"clear").unwrap();
        assert_eq!(keys(&[2, 1]).open("a", &envelope).unwrap(), b"clear");
        assert!(keys(&[1, 2]).is_current(&envelope) && !keys(&[2, 1]).is_current(&envelope));
        assert!(keys(&[2]).open("a", &envelope).unwrap_err().is::<UnknownKey>());
        assert!(keys(&[1]).open("b", &envelope).unwrap_err().is::<Damaged>());
        for length in 0..envelope.len() {
            assert!(keys(&[1]).open("a", &envelope[..length]).unwrap_err().is::<Damaged>(), "{length}");
            let mut flipped = envelope.to_vec();
            flipped[length] ^= 1;
            keys(&[1]).open("a", &flipped).unwrap_err();
        }
    }

    #[test]
    fn a_file_of_keys_is_private_and_names_its_bad_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        let read = |text: &str, mode| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            Keys::read(&path, &Random::seeded(1)).map(|keys| keys.secrets).map_err(|error| error.to_string())
        };
        let key = STANDARD.encode([7; 32]);
        assert_eq!(read(&format!("\u{feff}# new\r\n {key}\r\n\r\n"), 0o600), Ok(vec![[7; 32]]));
        assert!(read(&key, 0o644).unwrap_err().contains("chmod 600"));
        assert!(read("\n", 0o600).unwrap_err().starts_with("there is no key in it"));
        assert!(read(&format!("{key}\nhunter2"), 0o600).unwrap_err().starts_with("line 2 is not 32 bytes"));
    }
}
