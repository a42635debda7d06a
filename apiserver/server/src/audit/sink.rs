//! The task that takes a queue's events to the file or the webhook.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_apiserver_outbound::{Client, Reply};
use quorate_env::{Backoff, Env};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::file::Rotating;
use super::queue::{Lines, Queue};
use super::{Mode, Throttle, event};

const POST_LIMIT: Duration = Duration::from_secs(30);
const POST_ATTEMPTS: u32 = 5;
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// For what is left at shutdown.
const LAST_CHANCE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) enum Destination {
    File(Arc<Mutex<Rotating>>),
    Webhook { client: Client, backoff: Duration, _connections: DropGuard },
}

#[derive(Debug)]
pub(super) struct Sink {
    pub(super) queue: Arc<Queue>,
    pub(super) destination: Destination,
    pub(super) env: Env,
    pub(super) ending: CancellationToken,
}

impl Sink {
    pub(super) async fn run(self) {
        let too_late = async {
            self.ending.cancelled().await;
            self.env.clock.sleep(LAST_CHANCE).await;
        };
        tokio::select! {
            biased;
            () = self.tidy_backups() => {}
            () = self.serve() => {}
            () = too_late => tracing::error!("the last audit events could not be delivered before shutdown"),
        }
    }

    /// Never returns.
    async fn tidy_backups(&self) {
        let Destination::File(file) = &self.destination else { return std::future::pending().await };
        // A copy, so that no write waits for the lock.
        let file = Arc::new(file.lock().clone());

        loop {
            file.rotated.notified().await;

            let (file, now) = (Arc::clone(&file), self.env.clock.wall());
            if let Err(error) = quorate_env::blocking(move || file.tidy(now)).await {
                tracing::warn!(%error, "compressing and removing old audit logs");
            }
        }
    }

    async fn serve(&self) {
        let (mut lines, mut paid_until) = (Lines::default(), self.env.clock.now());
        loop {
            let gathered = async {
                self.queue.has_any().await;
                self.env.clock.timeout(self.queue.delivery.wait, self.queue.has_batch()).await
            };
            let is_ending = self.ending.run_until_cancelled(gathered).await.is_none();
            self.queue.exchange(&mut lines);
            if is_ending && lines.count() == 0 {
                return;
            }
            let mut waiters = std::mem::take(&mut lines.waiters).into_iter();
            let mut next = 0;
            while next < lines.count() {
                let (batch, kept) = self.batch(&lines, next);
                next += kept.len();
                self.throttle(&mut paid_until).await;
                let outcome = self.deliver(batch).await;
                match &outcome {
                    Ok(()) => self.queue.delivered(),
                    Err(why) => self.queue.lose(kept.iter().filter(|kept| **kept).count(), why),
                }
                for (kept, waiter) in kept.into_iter().zip(&mut waiters) {
                    if kept && outcome.is_ok() {
                        // Its request may have gone on without it.
                        waiter.send(()).unwrap_or_default();
                    }
                }
            }
        }
    }

    /// The lines from `first` on that make a batch, and for each whether it is in it.
    fn batch(&self, lines: &Lines, first: usize) -> (Vec<u8>, Vec<bool>) {
        let delivery = &self.queue.delivery;
        let (event_bytes, batch_bytes) =
            delivery.truncate.map_or((usize::MAX, usize::MAX), |most| (most.event_bytes, most.batch_bytes));
        let (mut taken, mut kept, mut length) = (Vec::<Cow<'_, [u8]>>::new(), Vec::new(), 0);
        for line in (first..lines.count()).take(delivery.batch.max(1)).map(|index| lines.line(index)) {
            let line =
                if line.len() <= event_bytes { Some(line.into()) } else { event::truncated(line).map(Cow::Owned) };
            let line = line.filter(|line: &Cow<'_, [u8]>| line.len() <= event_bytes);
            length += line.as_deref().map_or(0, <[u8]>::len);
            if length > batch_bytes && !kept.is_empty() {
                break;
            }
            if line.is_none() {
                self.queue.lose(1, "an event is too large even without its bodies");
            }
            kept.push(line.is_some());
            taken.extend(line);
        }
        (taken.concat(), kept)
    }

    async fn throttle(&self, paid_until: &mut Instant) {
        let delivery = &self.queue.delivery;
        let Some(Throttle { pause, burst }) = delivery.throttle.filter(|_| delivery.mode == Mode::Batch) else {
            return;
        };
        let now = self.env.clock.now();
        *paid_until = now.max(*paid_until) + pause;
        self.pause((*paid_until - now).saturating_sub(pause.saturating_mul(burst))).await;
    }

    async fn pause(&self, time: Duration) {
        self.ending.run_until_cancelled(self.env.clock.sleep(time)).await;
    }

    async fn deliver(&self, lines: Vec<u8>) -> Result<(), String> {
        match &self.destination {
            _ if lines.is_empty() => Ok(()),
            Destination::File(file) => {
                let (file, now) = (Arc::clone(file), self.env.clock.wall());
                quorate_env::blocking(move || file.lock().append(&lines, now)).await.map_err(|error| error.to_string())
            }
            Destination::Webhook { client, backoff, .. } => self.post(client, *backoff, list(&lines)).await,
        }
    }

    async fn post(&self, client: &Client, first_pause: Duration, list: Bytes) -> Result<(), String> {
        let mut backoff = Backoff::new(first_pause, MAX_BACKOFF.max(first_pause), self.env.random.clone());
        // Requests that wait would be refused for the length of a pause, and none of them sees its end.
        let mut attempts = if self.queue.delivery.mode == Mode::BlockingStrict { 1 } else { POST_ATTEMPTS };
        loop {
            let why = match client.post("timeout=30s", list.clone(), POST_LIMIT).await.map(Reply::success) {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(status)) if status.code < 500 && status.code != 429 => return Err(status.message),
                Ok(Err(status)) => status.message,
                Err(error) => error.to_string(),
            };
            attempts -= 1;
            if attempts == 0 {
                return Err(why);
            }
            self.pause(backoff.next_delay()).await;
        }
    }
}

fn list(lines: &[u8]) -> Bytes {
    let mut out = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#.to_vec();
    out.extend(lines.trim_ascii_end().iter().map(|byte| if *byte == b'\n' { b',' } else { *byte }));
    out.extend_from_slice(b"]}\n");
    out.into()
}
