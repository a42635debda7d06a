//! How many trials run at once. A trial mostly waits for the operator, so more begin while a CPU and memory are free.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use procfs::{Current, LoadAverage, Meminfo};

use crate::world::on_each;

const LEAST_PER_CPU: usize = 2;
const LEAST_MAX: usize = 8;
const MOST_PER_CPU: usize = 8;
const MOST_MAX: usize = 32;
/// A trial's cluster and operator take about 200 MB, and several may still be starting.
const SPARE_BYTES: u64 = 1 << 30;
/// Long enough for the trial that began last to show in the run queue.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
pub(super) struct Jobs {
    /// So many run however busy the machine is.
    pub(super) least: usize,
    most: usize,
    cpus: usize,
    has_room: fn(usize) -> bool,
}

impl Jobs {
    pub(super) fn exactly(count: usize) -> Self {
        Self { least: count, most: count, cpus: 0, has_room: |_| false }
    }

    pub(super) fn for_cpus(cpus: usize) -> Self {
        let least = (cpus * LEAST_PER_CPU).min(LEAST_MAX);
        Self { least, most: (cpus * MOST_PER_CPU).min(MOST_MAX), cpus, has_room: machine_has_room }
    }

    /// Begins the items in order, and returns their results in that order.
    pub(super) fn run<I: Sync, T: Send>(self, items: &[I], work: impl Fn(&I) -> T + Sync) -> Result<Vec<T>> {
        let next = Mutex::new(0);
        let running = AtomicUsize::new(0);
        let begin = || {
            let mut next = next.lock();
            let index = Some(*next).filter(|index| *index < items.len())?;
            self.await_room(&running);

            *next += 1;
            running.fetch_add(1, Ordering::Relaxed);
            Some(index)
        };
        let perform = |index: usize| {
            let _ends = Running(&running);
            (index, work(&items[index]))
        };

        let workers = vec![(); self.most];
        let by_worker = on_each(&workers, |()| Ok(std::iter::from_fn(&begin).map(&perform).collect::<Vec<_>>()))?;
        let mut results: Vec<_> = by_worker.into_iter().flatten().collect();
        results.sort_by_key(|(index, _)| *index);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    fn await_room(self, running: &AtomicUsize) {
        while running.load(Ordering::Relaxed) >= self.least {
            std::thread::sleep(PAUSE);

            if (self.has_room)(self.cpus) {
                return;
            }
        }
    }
}

/// Frees its place after a panic too.
struct Running<'a>(&'a AtomicUsize);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn machine_has_room(cpus: usize) -> bool {
    // This thread is one of those that can run.
    let has_cpu = LoadAverage::current().is_ok_and(|load| load.cur as usize <= cpus);
    has_cpu && free_bytes().is_some_and(|free| free >= SPARE_BYTES)
}

/// In a container, the root of the cgroups is its own.
fn free_bytes() -> Option<u64> {
    let bytes = |file| std::fs::read_to_string(format!("/sys/fs/cgroup/{file}")).ok()?.trim().parse::<u64>().ok();
    let own = bytes("memory.max").zip(bytes("memory.current")).map(|(limit, used)| limit.saturating_sub(used));
    Some(Meminfo::current().ok()?.mem_available?.min(own.unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn only_the_least_run_at_once_while_no_cpu_is_free() {
        let running = AtomicUsize::new(0);
        let together = Barrier::new(2);
        let work = |item: &usize| {
            assert!(running.fetch_add(1, Ordering::SeqCst) < 2);
            together.wait();
            running.fetch_sub(1, Ordering::SeqCst);
            *item
        };

        assert_eq!(Jobs { most: 4, ..Jobs::exactly(2) }.run(&[0, 1, 2, 3, 4, 5], work).unwrap(), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn the_most_run_at_once_on_an_idle_machine() {
        let together = Barrier::new(4);
        let jobs = Jobs { most: 4, has_room: |_| true, ..Jobs::exactly(1) };
        let leaders = jobs.run(&[(); 4], |()| together.wait().is_leader());

        assert_eq!(leaders.unwrap().into_iter().filter(|is_leader| *is_leader).count(), 1);
    }
}
