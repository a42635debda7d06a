//! The leader's end of a checkpoint's way to a member: resumed where a connection broke.
//!
//! The consensus library asks for a new checkpoint after each failure, and each one flushes the state while no entry is applied.
//! So a member that is away is waited for here.

use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use prometheus::IntCounter;
use prost::Message;
use quorate_env::Clock;

use super::Place;
use crate::cluster::peer::link::{Failure, Link, Purpose};
use crate::cluster::peer::proto::{ArrivedRequest, CheckpointPiece, InstallResponse};
use crate::cluster::routes::Routes;
use crate::disk::Checkpoint;

/// One stream of pieces ends by then; a transfer that takes longer goes on with the next.
const STREAM_LIMIT: Duration = Duration::from_mins(10);
/// A member is waited for so long. The checkpoint holds files meanwhile that the state may need no longer.
const PATIENCE: Duration = Duration::from_secs(30);
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// Streams in a row that bring no piece further before a transfer fails.
const FRUITLESS_STREAMS: u32 = 3;

/// See the module.
pub(crate) struct Transfer {
    /// Names the receiver and the transfer.
    pub(crate) first: CheckpointPiece,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) place: Place,
    pub(crate) routes: Routes,
    pub(crate) sent_bytes: IntCounter,
    pub(crate) clock: Clock,
}

impl Transfer {
    /// Boxed, because the future of the library's trait must name no stream type.
    pub(crate) fn run(mut self) -> BoxFuture<'static, Result<InstallResponse, Failure>> {
        Box::pin(async move {
            let mut fruitless = 0;
            loop {
                let failure = match self.stream().await {
                    Ok(answer) if answer.wants_records && !self.first.records => {
                        self.first.records = true;
                        continue;
                    }
                    Ok(answer) => return Ok(answer),
                    Err(failure) => failure,
                };
                let arrived = self.await_receiver().await?;
                fruitless = if arrived > self.first.skipped { 0 } else { fruitless + 1 };
                // Who has nothing of this checkpoint is better served by a new one.
                if arrived == 0 || fruitless == FRUITLESS_STREAMS {
                    return Err(failure);
                }
                tracing::info!(member = self.first.receiver, arrived, %failure, "resuming a checkpoint");
                self.first.skipped = arrived;
            }
        })
    }

    fn link(&self) -> Result<Link, Failure> {
        let link = self.routes.kept(self.first.receiver, Purpose::Log);
        link.ok_or_else(|| Failure::unreachable("it is not known where this member is"))
    }

    async fn stream(&self) -> Result<InstallResponse, Failure> {
        let pieces = self.place.send(self.first.clone(), self.checkpoint.clone(), self.first.records).await;
        let pieces = pieces.map_err(|error| Failure::Broken(error.to_string()))?;
        let sent_bytes = self.sent_bytes.clone();
        let count = move |piece: CheckpointPiece| {
            sent_bytes.inc_by(piece.encoded_len() as u64);
            piece
        };
        let pieces = pieces.map(count).boxed();
        self.link()?.install_checkpoint(pieces, STREAM_LIMIT).await
    }

    /// How many pieces the receiver has, once it would take more.
    async fn await_receiver(&self) -> Result<u64, Failure> {
        let CheckpointPiece { cluster_tag, receiver, transfer, .. } = self.first;
        let deadline = self.clock.now() + PATIENCE;
        loop {
            let limit = self.routes.links().timing().stretch(ANSWER_LIMIT);
            match self.link()?.arrived(ArrivedRequest { cluster_tag, receiver, transfer }, limit).await {
                Ok(answer) => return Ok(answer.pieces),
                Err(failure) if self.clock.now() >= deadline => return Err(failure),
                Err(_away) => self.clock.sleep(ASK_AGAIN).await,
            }
        }
    }
}
