//! Events between the requests and a sink: lines in one buffer, which the sink takes whole.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::sync::{Notify, oneshot};

use super::{Delivery, Mode};

/// Beside the number of events that [`Delivery`] allows; the sink holds as much again.
const MAX_BYTES: usize = 64 << 20;
/// So much does not wait for its batch to fill, and a buffer keeps no more room than this.
const URGENT_BYTES: usize = 4 << 20;

/// Resolves when the event has been delivered, and fails if it is lost.
pub(super) type Receipt = oneshot::Receiver<()>;

#[derive(Debug)]
pub(super) struct Queue {
    name: &'static str,
    pub(super) delivery: Delivery,
    waiting: Mutex<Lines>,
    wake: Notify,
    lost: IntCounter,
    /// The log tells when losses begin, not of each.
    is_losing: AtomicBool,
}

#[derive(Debug, Default)]
pub(super) struct Lines {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    /// One for each line if the mode is a blocking one.
    pub(super) waiters: Vec<oneshot::Sender<()>>,
}

impl Lines {
    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn line(&self, index: usize) -> &[u8] {
        &self.bytes[index.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[index]]
    }
}

impl Queue {
    pub(super) fn new(name: &'static str, delivery: Delivery, lost: IntCounter) -> Self {
        Self { name, delivery, waiting: Mutex::default(), wake: Notify::new(), lost, is_losing: AtomicBool::new(false) }
    }

    /// Never waits. There is a receipt in the blocking modes.
    pub(super) fn push(&self, write: impl FnOnce(&mut Vec<u8>)) -> Option<Receipt> {
        let (waiter, receipt) = (self.delivery.mode != Mode::Batch).then(oneshot::channel).unzip();
        let lines = &mut *self.waiting.lock();
        if lines.count() >= self.delivery.buffer || lines.bytes.len() >= MAX_BYTES {
            self.lose(1, "the queue is full");
            return receipt;
        }
        write(&mut lines.bytes);
        lines.ends.push(lines.bytes.len());
        lines.waiters.extend(waiter);
        if lines.count() == 1 || self.is_urgent(lines) {
            self.wake.notify_one();
        }
        receipt
    }

    fn is_urgent(&self, lines: &Lines) -> bool {
        let Delivery { batch, buffer, .. } = self.delivery;
        !lines.waiters.is_empty() || lines.count() >= batch.min(buffer) || lines.bytes.len() >= URGENT_BYTES
    }

    pub(super) async fn has_any(&self) {
        while self.waiting.lock().count() == 0 {
            self.wake.notified().await;
        }
    }

    pub(super) async fn has_batch(&self) {
        while !self.is_urgent(&self.waiting.lock()) {
            self.wake.notified().await;
        }
    }

    /// Takes what waits, and leaves the memory of `lines` for what comes next.
    pub(super) fn exchange(&self, lines: &mut Lines) {
        lines.bytes.clear();
        lines.bytes.shrink_to(URGENT_BYTES);
        lines.ends.clear();
        std::mem::swap(lines, &mut self.waiting.lock());
    }

    pub(super) fn lose(&self, events: usize, why: &str) {
        self.lost.inc_by(events as u64);
        if !self.is_losing.swap(true, Ordering::Relaxed) {
            tracing::error!(
                sink = self.name,
                why,
                "audit events are being lost; apiserver_audit_error_total counts them"
            );
        }
    }

    pub(super) fn delivered(&self) {
        self.is_losing.store(false, Ordering::Relaxed);
    }
}
