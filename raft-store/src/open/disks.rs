//! The disks of a member, and the threads that wait for them.

use std::path::Path;
use std::sync::Arc;

use quorate_env::Random;

use crate::cluster::peer::checkpoint::Place;
use crate::config::Config;
use crate::disk::directory::{self, Lock};
use crate::disk::log::{LogDisk, RocksLog};
use crate::disk::rocks_state::RocksState;
use crate::disk::space_guard::Reserve;
use crate::disk::{Disk, DiskError, StateDisk};
use crate::error::OpenError;
use crate::pool::Pool;
use crate::raft::executor::Lane;
use crate::raft::machine::APPLY_THREAD;
use crate::raft::sealed_disks::SealedDisks;

/// Threads for reads that may wait for the disk.
const READ_THREADS: usize = 2;
/// With more processors there is one for each, up to this: scans do their visitors' work.
const MAX_READ_THREADS: usize = 16;

/// The disks and how to wait for them.
pub(super) struct Disks {
    pub(super) state: Arc<dyn StateDisk>,
    pub(super) log: Arc<dyn LogDisk>,
    pub(super) lock: Option<Arc<Lock>>,
    pub(super) pool: Pool,
    pub(super) keeper: Pool,
    pub(super) applier: Pool,
    /// For what may take long, and nobody waits for but who closes the store.
    pub(super) rewriter: Pool,
    pub(super) lane: Lane,
    pub(super) simulated: bool,
    pub(super) sealed: Option<SealedDisks>,
}

pub(super) fn disk_error(path: &Path) -> impl Fn(DiskError) -> OpenError + '_ {
    |source| OpenError::of_disk(path, source)
}

/// The same for the state, which other members have, too.
pub(super) fn state_error(path: &Path) -> impl Fn(DiskError) -> OpenError + '_ {
    |source| OpenError::of_state(path, source)
}

pub(super) fn thread_error(path: &Path) -> impl Fn(std::io::Error) -> OpenError + '_ {
    |error| OpenError::Disk { path: path.to_owned(), source: DiskError::Io(format!("cannot start a thread: {error}")) }
}

impl Disks {
    /// With what is sealed on them looking clear.
    pub(super) async fn open(config: &Config, random: &Random) -> Result<Self, OpenError> {
        let mut disks = Self::open_as_they_are(config).await?;
        let (path, both) = (&config.data_dir, (disks.state.clone(), disks.log.clone()));
        if let Some(sealed) = SealedDisks::open(path, both, &config.sealing, random)? {
            (disks.state, disks.log) = (sealed.state.clone(), sealed.log.clone());
            disks.sealed = Some(sealed);
        }
        Ok(disks)
    }

    async fn open_as_they_are(config: &Config) -> Result<Self, OpenError> {
        if let Disk::Simulated(disk) = &config.disk {
            return Ok(Self {
                state: disk.state.clone(),
                log: disk.log.clone(),
                lock: None,
                pool: Pool::inline(),
                keeper: Pool::inline(),
                applier: Pool::inline(),
                rewriter: Pool::inline(),
                lane: Lane::current(),
                simulated: true,
                sealed: None,
            });
        }
        let path = &config.data_dir;
        let readers = std::thread::available_parallelism().map_or(0, usize::from).clamp(READ_THREADS, MAX_READ_THREADS);
        let pool = Pool::threads("store-read", readers).map_err(thread_error(path))?;
        let keeper = Pool::vital_thread("store-keep").map_err(thread_error(path))?;
        let applier = Pool::vital_thread(APPLY_THREAD).map_err(thread_error(path))?;
        let rewriter = Pool::threads("store-rewrite", 1).map_err(thread_error(path))?;
        let lane = Lane::thread().map_err(thread_error(path))?;
        let (root, is_alone) = (path.clone(), config.members().len() <= 1);
        let opened = pool.run(move || {
            let lock = directory::lock(&root)?;
            // Only together are they made anew: where one of them is missing, what it held is lost.
            let (disk, damaged) = (disk_error(&root), state_error(&root));
            Reserve::new(&root).give_way().map_err(&disk)?;
            let state = root.join(directory::STATE);
            let has_state = RocksState::exists(&state).map_err(&disk)?;
            let log = RocksLog::open(&root.join(directory::LOG), !has_state).map_err(&disk)?;
            let is_new = !directory::is_identified(&log).map_err(&disk)?;
            // What was moved away as a whole is had from the other members.
            let comes_anew = !is_alone && RocksState::is_gone(&state).map_err(&disk)?;
            let state = RocksState::open(&state, is_new || comes_anew).map_err(&damaged)?;
            // They have taken some themselves, and the start may need a flush yet.
            Reserve::new(&root).give_way().map_err(&disk)?;
            directory::sync(&root).map_err(&disk)?;
            Ok((lock, log, state))
        });
        let (lock, log, state) = opened.await.map_err(|_closed| OpenError::Stopped)??;
        Ok(Self {
            state: Arc::new(state),
            log: Arc::new(log),
            lock: Some(Arc::new(lock)),
            pool,
            keeper,
            applier,
            rewriter,
            lane,
            simulated: false,
            sealed: None,
        })
    }

    pub(super) fn pools(&self) -> [Pool; 4] {
        [self.pool.clone(), self.keeper.clone(), self.applier.clone(), self.rewriter.clone()]
    }

    /// Where checkpoints are read and written.
    pub(super) fn place(&self) -> Place {
        Place { disk: self.state.clone(), pool: self.keeper.clone() }
    }
}
