//! Blocks of snapshots and of the archive, sealed whole. Each carries what leads to its key, because the member that wrote it
//! may be gone by the time of a restore, and the next block may have another key.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_env::Random;
use x25519_dalek::{PublicKey, SharedSecret, StaticSecret};

use super::BackupError;
use super::proto::SealedBlock;
use crate::disk::DiskError;
use crate::state::encryption::{self, KeyId, SealKey, Sealer, Sealing, Seals};

const PLACE: &[u8] = b"backup";

/// Finds a key by its id and by what its [`Sealer::for_backups`] gave, or says why it cannot. It is asked for each block.
pub type FindKey<'a> = &'a dyn Fn(KeyId, &[u8]) -> Result<Arc<dyn Sealer>, String>;

/// Encrypts snapshots and excerpts of the log. Clones share one sequence of nonces.
#[derive(Clone, Debug)]
pub struct BackupKey {
    sealer: Arc<dyn Sealer>,
    nonces: Arc<Seals>,
    /// Empty unless `sealer` comes from a key agreement.
    ephemeral_key: Bytes,
}

impl BackupKey {
    /// The key is made by [`SealKey::lasting`]; another one is refused, because it may die with its member.
    pub fn new(key: SealKey, random: &Random) -> Option<Self> {
        Self::direct(Arc::new(key), random)
    }

    pub(super) fn direct(sealer: Arc<dyn Sealer>, random: &Random) -> Option<Self> {
        sealer.for_backups()?;
        Some(Self { sealer, nonces: Arc::new(Seals::new(Sealing::default(), random)), ephemeral_key: Bytes::new() })
    }

    /// A new data key that only the holder of the key `id`, whose [`public_key`] this is, can derive again.
    pub(super) fn for_recipient(id: KeyId, recipient: PublicKey, random: &Random) -> Option<Self> {
        let mut secret = [0; 32];
        random.fill(&mut secret);
        let secret = StaticSecret::from(secret);
        let ephemeral = PublicKey::from(&secret);

        let key = data_key(id, &secret.diffie_hellman(&recipient), ephemeral, recipient)?;
        Some(Self { ephemeral_key: Bytes::copy_from_slice(ephemeral.as_bytes()), ..Self::new(key, random)? })
    }

    /// The key that a restore needs.
    pub fn id(&self) -> KeyId {
        self.sealer.id()
    }

    pub(super) fn close(&self, block: &impl Message) -> Result<SealedBlock, DiskError> {
        let mut body = Vec::new();
        self.nonces.seal(&*self.sealer, PLACE, &block.encode_to_vec(), &mut body)?;

        let wrapped_key = Bytes::copy_from_slice(self.sealer.for_backups().unwrap_or_default());
        Ok(SealedBlock { wrapped_key, body: body.into(), last_index: 0, ephemeral_key: self.ephemeral_key.clone() })
    }
}

pub(super) fn public_key(key: &dyn Sealer) -> Option<PublicKey> {
    Some(PublicKey::from(&StaticSecret::from(*key.private_key()?)))
}

pub(super) fn parse_public_key(bytes: &[u8]) -> Option<PublicKey> {
    <[u8; 32]>::try_from(bytes).ok().map(PublicKey::from)
}

/// None for a public key of low order, with which anybody could compute the result.
fn data_key(id: KeyId, shared: &SharedSecret, ephemeral: PublicKey, recipient: PublicKey) -> Option<SealKey> {
    let material = [*shared.as_bytes(), ephemeral.to_bytes(), recipient.to_bytes()].concat();
    Some(SealKey::lasting(&material, Vec::new()).ok().filter(|_| shared.was_contributory())?.with_id(id))
}

/// Decrypts blocks. It remembers the last key agreement, which consecutive blocks share.
#[derive(Default)]
pub(super) struct Opener(Option<(Bytes, Arc<dyn Sealer>)>);

impl Opener {
    pub(super) fn open<M: Message + Default>(
        &mut self,
        block: &SealedBlock,
        find: FindKey<'_>,
        path: &Path,
    ) -> Result<M, BackupError> {
        let damaged = |detail: String| BackupError::Damaged { path: path.to_owned(), detail };
        let key =
            encryption::id_of(&block.body).ok_or_else(|| damaged("an encrypted block names no key".to_owned()))?;
        let given =
            find(key, &block.wrapped_key).map_err(|why| BackupError::Sealed { path: path.to_owned(), key, why })?;
        let sealer =
            self.sealer(given, block).ok_or_else(|| damaged("a block has an invalid public key".to_owned()))?;

        let mut clear = Vec::new();
        encryption::open(&*sealer, PLACE, &block.body, &mut clear).map_err(|error| damaged(error.to_string()))?;
        M::decode(Bytes::from(clear)).map_err(|error| damaged(error.to_string()))
    }

    fn sealer(&mut self, given: Arc<dyn Sealer>, block: &SealedBlock) -> Option<Arc<dyn Sealer>> {
        if block.ephemeral_key.is_empty() {
            return Some(given);
        }

        if self.0.as_ref().is_none_or(|(known, _)| *known != block.ephemeral_key) {
            let secret = StaticSecret::from(*given.private_key()?);
            let ephemeral = parse_public_key(&block.ephemeral_key)?;
            let key = data_key(given.id(), &secret.diffie_hellman(&ephemeral), ephemeral, PublicKey::from(&secret))?;
            self.0 = Some((block.ephemeral_key.clone(), Arc::new(key)));
        }
        self.0.as_ref().map(|(_, sealer)| Arc::clone(sealer))
    }
}
