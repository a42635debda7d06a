//! Looks after the room on the disk: what adds to the state is refused before the disk is full, and the reserve is let go
//! of for the rest.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_env::Clock;

use crate::disk::log::LogDisk;
use crate::disk::space_guard::{Reserve, Room, Space};
use crate::disk::{StateDisk, directory};
use crate::metrics::Metrics;
use crate::pool::Pool;

/// Another program can fill a disk in less than a second, and until that is seen, what is held for deletes goes to any write.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The files are counted with each how-manieth look.
const COUNT_EACH: u32 = 100;

/// See the module.
pub(crate) struct Watch {
    pub(crate) path: PathBuf,
    pub(crate) disks: (Arc<dyn StateDisk>, Arc<dyn LogDisk>),
    pub(crate) room: Arc<Room>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) pool: Pool,
    pub(crate) clock: Clock,
}

impl Watch {
    /// Keep room, disks and metrics up to date.
    pub(crate) async fn run(self) {
        let mut before = Space::Ample;
        for look in (0..COUNT_EACH).cycle() {
            let (path, room, (state, log)) = (self.path.clone(), self.room.clone(), self.disks.clone());
            let looked = self.pool.run(move || {
                let unflushed = state.unflushed() + log.unflushed();
                let space = Reserve::new(&path).look(before, unflushed, state.compaction_debt(), room.waits());
                if let Ok((space, allowance)) = space {
                    room.set_space(space, allowance);
                    state.adapt(space);
                    log.adapt(space);
                }
                (space.map(|(space, _)| space), (look == 0).then(|| directory::size(&path)))
            });
            let Ok((space, size)) = looked.await else { return };
            match space {
                Ok(space) if space != before => {
                    tell(space, &self.path);
                    before = space;
                }
                Ok(_same) => {}
                Err(error) => {
                    tracing::warn!(%error, path = %self.path.display(), "cannot determine free disk space");
                }
            }
            if let Some(size) = size.and_then(|size| i64::try_from(size).ok()) {
                self.metrics.size.set(size);
                self.metrics.size_in_use.set(size);
            }
            self.clock.sleep(LOOK_EVERY).await;
        }
    }
}

fn tell(space: Space, path: &Path) {
    let path = path.display();
    match space {
        Space::Ample => tracing::info!(%path, "there is space again; all writes resume"),
        Space::Short => {
            tracing::error!(%path, "little space left; only deletes, updates of existing keys, and reads are served");
        }
        Space::Nothing => {
            tracing::error!(%path, "no space left; deletes and updates continue while their reserved space lasts");
        }
    }
}
