//! A long range in pieces, for work in the background: unlike pages they leave the store's cache to what is read often.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::status::Status;
use quorate_raft_store::{Consistency, Revision, Scan, Scanned, Visitor};

use super::{Storage, Stored, StoredError, read_status};

/// To parse so much takes a few milliseconds.
const PIECE_BYTES: usize = 384 << 10;

#[derive(Default)]
struct Piece {
    objects: Vec<Result<Stored, StoredError>>,
    bytes: usize,
}

impl Visitor for Piece {
    fn visit(&mut self, key: &[u8], value: &[u8], modified: Revision) -> ControlFlow<()> {
        if self.bytes >= PIECE_BYTES {
            return ControlFlow::Break(());
        }
        self.bytes += key.len() + value.len();
        self.objects.push(Stored::from_parts(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value), modified));
        ControlFlow::Continue(())
    }
}

impl Storage {
    /// The first piece of `scan`, as this member has it.
    pub async fn sweep(&self, scan: Scan) -> Result<(Vec<Result<Stored, StoredError>>, Scanned), Status> {
        let (piece, scanned) =
            self.store.scan(scan, Consistency::Local, Piece::default()).await.map_err(read_status)?;
        Ok((piece.objects, scanned))
    }
}
