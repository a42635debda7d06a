//! The receiving end of a checkpoint. What has arrived outlasts its connection for a while, so that the sender can resume.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use quorate_env::Clock;
use tonic::Status;

use super::{Place, Sums, finish, write_records};
use crate::cluster::peer::proto::CheckpointPiece;
use crate::cluster::peer::service::{damaged, stopped};
use crate::disk::{Checkpoint, DiskError, StateDisk};

/// A transfer that makes no progress for so long gives its space back, after twice that at the latest.
pub(super) const KEPT_FOR: Duration = Duration::from_mins(1);

/// The transfer that began last; only that one can be resumed. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Arrivals(Arc<Mutex<Option<Arc<Arrival>>>>);

struct Arrival {
    transfer: u64,
    /// Pieces with content that are written. Changed under the lock of `partial`, read without waiting for the disk.
    pieces: AtomicU64,
    /// None once the transfer has ended, well or not.
    partial: Mutex<Option<Partial>>,
}

struct Partial {
    /// Where it travels as records. Declared first: it must close before its directory is removed.
    state: Option<Arc<dyn StateDisk>>,
    checkpoint: Checkpoint,
    sums: Sums,
}

impl Arrivals {
    /// How many pieces of a transfer need not be sent again.
    pub(crate) fn pieces(&self, transfer: u64) -> u64 {
        self.find(transfer).map_or(0, |arrival| arrival.pieces.load(Ordering::Acquire))
    }

    fn find(&self, transfer: u64) -> Option<Arc<Arrival>> {
        self.0.lock().clone().filter(|arrival| arrival.transfer == transfer)
    }

    /// Receive what follows the first piece beside the state. It is returned only if all has arrived as it was sent, and
    /// can be read.
    pub(crate) async fn receive(
        &self,
        place: &Place,
        first: &CheckpointPiece,
        mut pieces: BoxStream<'static, Result<CheckpointPiece, Status>>,
    ) -> Result<Checkpoint, Status> {
        let arrival = match first.skipped {
            0 => self.begin(place, first).await.map_err(refuse)?,
            _ => self.find(first.transfer).ok_or_else(|| refuse(abandoned()))?,
        };
        let mut number = first.skipped;
        while let Some(piece) = pieces.next().await {
            let (piece, arrival) = (piece?, Arc::clone(&arrival));
            if crc32c::crc32c(&piece.content) != piece.crc32c {
                return Err(damaged(format!("a piece of {} fails its checksum", piece.file)));
            }
            if piece.end {
                return place.run(move |disk| arrival.complete(disk, &piece)).await.map_err(refuse);
            }
            place.run(move |_| arrival.write(number, &piece)).await.map_err(refuse)?;
            number += 1;
        }
        Err(Status::data_loss("the checkpoint ended early"))
    }

    async fn begin(&self, place: &Place, first: &CheckpointPiece) -> Result<Arc<Arrival>, DiskError> {
        let (latest, transfer, as_records) = (Arc::clone(&self.0), first.transfer, first.records);
        let begin = move |disk: &dyn StateDisk| {
            let checkpoint = disk.receive()?;
            let state = if as_records { Some(disk.open_received(&checkpoint)?) } else { None };
            let partial = Mutex::new(Some(Partial { state, checkpoint, sums: Sums::default() }));
            let arrival = Arc::new(Arrival { transfer, pieces: AtomicU64::new(0), partial });
            let earlier = latest.lock().replace(Arc::clone(&arrival));
            // Its connection may be dead without anybody knowing, and would hold the files for ever.
            drop(earlier.and_then(|earlier| earlier.end()));
            Ok(arrival)
        };
        place.run(begin).await
    }

    /// Remove what nobody resumes, until the store closes.
    pub(crate) async fn expire(self, place: Place, clock: Clock) {
        loop {
            let before = self.0.lock().as_deref().map(Arrival::progress);
            clock.sleep(KEPT_FOR).await;
            let Some(idle) = self.0.lock().take_if(|arrival| before == Some(arrival.progress())) else { continue };
            if place.pool.run(move || drop(idle.end())).await.is_err() {
                return;
            }
        }
    }
}

impl Arrival {
    fn progress(&self) -> (u64, u64) {
        (self.transfer, self.pieces.load(Ordering::Acquire))
    }

    fn write(&self, number: u64, piece: &CheckpointPiece) -> Result<(), DiskError> {
        let mut held = self.partial.lock();
        let partial = held.as_mut().ok_or_else(abandoned)?;
        // A broken connection may still deliver pieces after the sender has asked how many there are.
        if number < self.pieces.load(Ordering::Acquire) {
            return Ok(());
        }
        partial.sums.add(&piece.file, &piece.content);
        let written = match &partial.state {
            Some(state) => write_records(&**state, piece),
            None => partial.checkpoint.append(&piece.file, &piece.content),
        };
        self.pieces.store(if written.is_ok() { number + 1 } else { 0 }, Ordering::Release);
        // A part of it may be in the file.
        written.inspect_err(|_| *held = None)
    }

    fn complete(&self, disk: &dyn StateDisk, last: &CheckpointPiece) -> Result<Checkpoint, DiskError> {
        let partial = self.end().ok_or_else(abandoned)?;
        if last.files != partial.sums.0 {
            return Err(DiskError::Corrupt("a checkpoint has not arrived as it was sent".to_owned()));
        }
        finish(disk, &partial.checkpoint, partial.state, &last.files)?;
        Ok(partial.checkpoint)
    }

    fn end(&self) -> Option<Partial> {
        let mut held = self.partial.lock();
        self.pieces.store(0, Ordering::Release);
        held.take()
    }
}

fn abandoned() -> DiskError {
    DiskError::Io("the transfer of this checkpoint was abandoned".to_owned())
}

fn refuse(error: DiskError) -> Status {
    if matches!(error, DiskError::Corrupt(_)) { damaged(error) } else { stopped(error) }
}
