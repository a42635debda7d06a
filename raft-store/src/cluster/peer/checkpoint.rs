//! A checkpoint on its way to another member: pieces with a checksum each, then what all of them must have come to.
//!
//! It travels as the files that it is, or, where one of the two seals what it stores, as records: sealed files are of no
//! use to others, and what is not sealed must not get to the disk of a member that seals.

pub(crate) mod arrival;
pub(crate) mod transfer;

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;

use super::proto;
use crate::disk::checkpoint::{put_record, records};
use crate::disk::walk::Walk;
use crate::disk::{Batch, Checkpoint, DiskError, Family, StateDisk};
use crate::pool::Pool;

/// A checkpoint travels in pieces of this size, or a little more if it does as records.
const PIECE_BYTES: usize = 512 << 10;

/// Where a checkpoint is read or written.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) disk: Arc<dyn StateDisk>,
    pub(crate) pool: Pool,
}

impl Place {
    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn StateDisk) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let disk = Arc::clone(&self.disk);
        let done = self.pool.run(move || call(&*disk)).await;
        done.unwrap_or_else(|_closed| Err(DiskError::Io("the store is closing".to_owned())))
    }

    /// The checkpoint as a stream, without the pieces that `first` says are skipped. A read error ends it without the end mark.
    pub(crate) async fn send(
        &self,
        mut first: proto::CheckpointPiece,
        checkpoint: Checkpoint,
        as_records: bool,
    ) -> Result<BoxStream<'static, proto::CheckpointPiece>, DiskError> {
        first.records = as_records || self.disk.is_sealed();
        let source = if first.records {
            let open = move |disk: &dyn StateDisk| disk.open_made(&checkpoint).map(|state| (state, checkpoint));
            let (state, checkpoint) = self.run(open).await?;
            Source::Records { state, walk: Walk::default(), _files: checkpoint }
        } else {
            Source::Files { names: checkpoint.files()?.into_iter(), open: None, checkpoint }
        };
        let mut sending = Sending { place: self.clone(), source: Some(source), sent: Sums::default() };
        // They are read all the same: the sums at the end cover the whole.
        for _ in 0..first.skipped {
            if sending.next().await?.is_none() {
                break;
            }
        }
        let rest = futures::stream::unfold(sending, |mut sending| async move {
            match sending.next().await {
                Ok(piece) => Some((piece?, sending)),
                Err(error) => {
                    tracing::error!(%error, "cannot read a checkpoint");
                    None
                }
            }
        });
        Ok(futures::stream::iter([first]).chain(rest).boxed())
    }
}

/// What has gone by of each file or family.
#[derive(Default)]
struct Sums(Vec<proto::CheckpointFile>);

impl Sums {
    fn add(&mut self, name: &str, content: &[u8]) {
        if self.0.last().is_none_or(|last| last.name != name) {
            self.0.push(proto::CheckpointFile { name: name.to_owned(), ..proto::CheckpointFile::default() });
        }
        if let Some(file) = self.0.last_mut() {
            file.bytes += content.len() as u64;
            file.crc32c = crc32c::crc32c_append(file.crc32c, content);
        }
    }
}

struct Sending {
    place: Place,
    /// None once all of it is sent.
    source: Option<Source>,
    sent: Sums,
}

enum Source {
    Files {
        checkpoint: Checkpoint,
        names: std::vec::IntoIter<String>,
        /// The file that is being sent, and how much of it is.
        open: Option<(String, u64)>,
    },
    Records {
        state: Arc<dyn StateDisk>,
        walk: Walk,
        _files: Checkpoint,
    },
}

impl Sending {
    async fn next(&mut self) -> Result<Option<proto::CheckpointPiece>, DiskError> {
        let Some(source) = self.source.take() else { return Ok(None) };
        let (source, part) = self.place.run(move |_| source.next()).await?;
        let Some((file, content)) = part else {
            let files = std::mem::take(&mut self.sent.0);
            return Ok(Some(proto::CheckpointPiece { end: true, files, ..proto::CheckpointPiece::default() }));
        };
        self.source = Some(source);
        self.sent.add(&file, &content);
        let crc32c = crc32c::crc32c(&content);
        Ok(Some(proto::CheckpointPiece { file, content, crc32c, ..proto::CheckpointPiece::default() }))
    }
}

impl Source {
    /// The next part of a file or family; none after the last one.
    fn next(mut self) -> Result<(Self, Option<(String, Bytes)>), DiskError> {
        let part = match &mut self {
            Self::Files { checkpoint, names, open } => next_of_files(checkpoint, names, open)?,
            Self::Records { state, walk, .. } => next_of_records(&**state, walk)?,
        };
        Ok((self, part))
    }
}

fn next_of_files(
    checkpoint: &Checkpoint,
    names: &mut std::vec::IntoIter<String>,
    open: &mut Option<(String, u64)>,
) -> Result<Option<(String, Bytes)>, DiskError> {
    loop {
        let Some((name, offset)) = open.take().or_else(|| Some((names.next()?, 0))) else { return Ok(None) };
        let content = checkpoint.read(&name, offset, PIECE_BYTES)?;
        // An empty file is sent as one empty piece, so that it exists on the other side.
        if !content.is_empty() || offset == 0 {
            *open = (!content.is_empty()).then(|| (name.clone(), offset + content.len() as u64));
            return Ok(Some((name, content)));
        }
    }
}

fn next_of_records(state: &dyn StateDisk, walk: &mut Walk) -> Result<Option<(String, Bytes)>, DiskError> {
    let mut content = Vec::new();
    let mut family = Ok(None);
    state.view(&mut |view| {
        family = walk.step(view, PIECE_BYTES, &mut |_family, key, value| {
            put_record(&mut content, key, value);
            Ok(())
        });
    });
    Ok(family?.map(|family| (family.name().to_owned(), content.into())))
}

fn write_records(state: &dyn StateDisk, piece: &proto::CheckpointPiece) -> Result<(), DiskError> {
    let unknown = || DiskError::Corrupt(format!("a checkpoint with an unknown family {}", piece.file));
    let family = Family::of_name(&piece.file).ok_or_else(unknown)?;
    let mut batch = Batch::default();
    records(&piece.content)?.into_iter().for_each(|(key, value)| batch.put(family, key, value));
    state.write(&batch)
}

/// Make what was received durable, and read it once as it is on the disk.
fn finish(
    disk: &dyn StateDisk,
    checkpoint: &Checkpoint,
    state: Option<Arc<dyn StateDisk>>,
    sent: &[proto::CheckpointFile],
) -> Result<(), DiskError> {
    match state {
        Some(state) => state.flush()?,
        None => compare_files(checkpoint, sent)?,
    }
    checkpoint.sync()?;
    let state = disk.open_made(checkpoint)?;
    let mut walk = Walk::default();
    while next_of_records(&*state, &mut walk)?.is_some() {}
    Ok(())
}

fn compare_files(checkpoint: &Checkpoint, sent: &[proto::CheckpointFile]) -> Result<(), DiskError> {
    for file in sent {
        let mut sums = Sums::default();
        loop {
            let offset = sums.0.last().map_or(0, |written| written.bytes);
            let content = checkpoint.read(&file.name, offset, PIECE_BYTES)?;
            sums.add(&file.name, &content);
            if content.is_empty() {
                break;
            }
        }
        if sums.0.last() != Some(file) {
            return Err(DiskError::Corrupt(format!("file {} of a checkpoint is not as it was sent", file.name)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_env::Clock;
    use tonic::Status;

    use super::arrival::{Arrivals, KEPT_FOR};
    use super::*;
    use crate::disk::memory_state::MemoryState;

    fn place() -> Place {
        Place { disk: Arc::new(MemoryState::default()), pool: Pool::inline() }
    }

    async fn sent(as_records: bool, skipped: u64) -> Vec<proto::CheckpointPiece> {
        let place = place();
        let mut batch = Batch::default();
        for number in 0..3u8 {
            batch.put(Family::Current, vec![number], vec![number; PIECE_BYTES / 2]);
        }
        place.disk.write(&batch).unwrap();
        let checkpoint = place.disk.checkpoint().unwrap();
        let first = proto::CheckpointPiece { transfer: 7, skipped, ..proto::CheckpointPiece::default() };
        place.send(first, checkpoint, as_records).await.unwrap().collect().await
    }

    async fn received(pieces: &[proto::CheckpointPiece]) -> Result<(), Status> {
        received_by(&Arrivals::default(), pieces).await
    }

    async fn received_by(arrivals: &Arrivals, pieces: &[proto::CheckpointPiece]) -> Result<(), Status> {
        let place = place();
        let rest = futures::stream::iter(pieces[1..].to_vec()).map(Ok).boxed();
        let checkpoint = arrivals.receive(&place, &pieces[0], rest).await?;
        place.disk.install(&checkpoint).unwrap();
        let mut found = 0;
        place.disk.view(&mut |view| found = view.get(Family::Current, &[2]).unwrap().unwrap().len());
        assert_eq!(found, PIECE_BYTES / 2);
        Ok(())
    }

    #[tokio::test]
    async fn a_checkpoint_arrives_whole_or_not_at_all() {
        for as_records in [false, true] {
            let sound = sent(as_records, 0).await;
            assert!(sound.iter().filter(|piece| piece.file == "cur").count() > 1, "in pieces");
            received(&sound).await.unwrap();
            for at in 1..sound.len() {
                let mut lost = sound.clone();
                lost.remove(at);
                assert!(received(&lost).await.is_err(), "without piece {at}");
                if sound[at].content.is_empty() {
                    continue;
                }
                let mut doubled = sound.clone();
                doubled.insert(at, sound[at].clone());
                assert!(received(&doubled).await.is_err(), "piece {at} twice");
                let mut flipped = sound.clone();
                let mut content = flipped[at].content.to_vec();
                content[7] ^= 1;
                flipped[at].content = content.into();
                assert!(received(&flipped).await.is_err(), "a flipped bit in piece {at}");
            }
        }
    }

    #[tokio::test]
    async fn a_checkpoint_is_resumed_at_any_piece_that_leaves_no_gap() {
        for as_records in [false, true] {
            let whole = sent(as_records, 0).await;
            for cut in 1..whole.len() - 2 {
                let arrived = cut as u64;
                for skipped in arrived - 1..=arrived + 1 {
                    let arrivals = Arrivals::default();
                    received_by(&arrivals, &whole[..=cut]).await.unwrap_err();
                    assert_eq!((arrivals.pieces(7), arrivals.pieces(8)), (arrived, 0));
                    let resumed = received_by(&arrivals, &sent(as_records, skipped).await).await;
                    assert_eq!(
                        (resumed.is_ok(), arrivals.pieces(7)),
                        (skipped <= arrived, 0),
                        "{skipped} of {arrived}"
                    );
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_resumes_is_removed() {
        let (arrivals, clock) = (Arrivals::default(), Clock::real());
        received_by(&arrivals, &sent(false, 0).await[..2]).await.unwrap_err();
        for (time, left) in [(KEPT_FOR / 2, 1), (KEPT_FOR * 2, 0)] {
            clock.timeout(time, arrivals.clone().expire(place(), clock.clone())).await.unwrap_err();
            assert_eq!(arrivals.pieces(7), left);
        }
        let refused = received_by(&arrivals, &sent(false, 1).await).await.unwrap_err();
        assert_eq!(refused.message(), "the transfer of this checkpoint was abandoned");
    }
}
