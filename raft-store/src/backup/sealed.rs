//! Blocks of snapshots and of the archive, sealed whole. Each carries what leads to its key, because the member that wrote it
//! may be gone by the time of a restore, and the next block may have another key.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::BackupError;
use super::proto::SealedBlock;
use crate::disk::DiskError;
use crate::state::encryption::{self, KeyId, Sealer, Seals};

const PLACE: &[u8] = b"backup";

/// Finds a key by its id and by what its [`Sealer::for_backups`] gave, or says why it cannot. It is asked for each block.
pub type FindKey<'a> = &'a dyn Fn(KeyId, &[u8]) -> Result<Arc<dyn Sealer>, String>;

/// None where backups are clear.
pub(super) fn close(seals: Option<&Seals>, block: &impl Message) -> Result<Option<SealedBlock>, DiskError> {
    let Some((seals, sealer)) = seals.and_then(|seals| Some((seals, seals.for_backups()?))) else { return Ok(None) };
    let mut body = Vec::new();
    seals.seal(&*sealer, PLACE, &block.encode_to_vec(), &mut body)?;
    let wrapped_key = Bytes::copy_from_slice(sealer.for_backups().unwrap_or_default());
    Ok(Some(SealedBlock { wrapped_key, body: body.into(), last_index: 0 }))
}

pub(super) fn open<M: Message + Default>(
    block: &SealedBlock,
    find: FindKey<'_>,
    path: &Path,
) -> Result<M, BackupError> {
    let damaged = |detail: String| BackupError::Damaged { path: path.to_owned(), detail };
    let key = encryption::id_of(&block.body).ok_or_else(|| damaged("an encrypted block names no key".to_owned()))?;
    let sealer =
        find(key, &block.wrapped_key).map_err(|why| BackupError::Sealed { path: path.to_owned(), key, why })?;
    let mut clear = Vec::new();
    encryption::open(&*sealer, PLACE, &block.body, &mut clear).map_err(|error| damaged(error.to_string()))?;
    M::decode(Bytes::from(clear)).map_err(|error| damaged(error.to_string()))
}
