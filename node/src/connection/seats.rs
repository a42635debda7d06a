//! A bound on the requests that simulated nodes have in flight, and a time limit that leaves out the wait for it.
//!
//! If the wait counted, a long queue would send each request just before its deadline. The server would then work only on
//! requests that are abandoned, and their repetitions would keep the queue long.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::{Elapsed, Instant};
use tokio::sync::Semaphore;

/// The last wait for a seat.
#[derive(Clone, Copy)]
enum Wait {
    None,
    Ongoing,
    EndedAt(Instant),
}

tokio::task_local! {
    /// Set within [`timeout`]. A client's response future is polled by its caller, so [`limited`] finds it.
    static WAIT: Arc<Mutex<Wait>>;
}

/// Ends the wait also if its request is dropped.
struct Waiting<'a>(&'a Clock);

impl<'a> Waiting<'a> {
    fn begin(clock: &'a Clock) -> Self {
        note(Wait::Ongoing);
        Self(clock)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        note(Wait::EndedAt(self.0.now()));
    }
}

fn note(wait: Wait) {
    let _has_no_limit = WAIT.try_with(|last| *last.lock() = wait);
}

/// The same client with at most `in_flight` requests that wait for the head of their response.
pub(crate) fn limited(client: &kube::Client, in_flight: usize, clock: &Clock) -> kube::Client {
    let (client, seats, clock) = (client.clone(), Arc::new(Semaphore::new(in_flight)), clock.clone());
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let (client, seats, clock) = (client.clone(), seats.clone(), clock.clone());
        async move {
            let mut seat = seats.try_acquire().ok();
            if seat.is_none() {
                let _waiting = Waiting::begin(&clock);
                seat = seats.acquire().await.ok();
            }
            let response = client.send(request).await;
            drop(seat);
            response
        }
    });
    kube::Client::new(service, "default")
}

/// As [`Clock::timeout`], but `limit` starts again when one of the sequential `requests` has waited for a seat.
pub(crate) async fn timeout<F: Future>(clock: &Clock, limit: Duration, requests: F) -> Result<F::Output, Elapsed> {
    let wait = Arc::new(Mutex::new(Wait::None));
    let mut requests = pin!(WAIT.scope(wait.clone(), requests));
    let mut left = limit;
    loop {
        if let Ok(output) = clock.timeout(left, &mut requests).await {
            return Ok(output);
        }
        left = match *wait.lock() {
            Wait::None => Duration::ZERO,
            Wait::Ongoing => limit,
            Wait::EndedAt(at) => (at + limit).saturating_duration_since(clock.now()),
        };
        if left.is_zero() {
            return Err(Elapsed(limit));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::future::join_all;
    use kube::client::Body;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);

    /// Whether each of three requests for one seat is answered, and at which second it ends.
    async fn three_requests(latency: Duration) -> Vec<(bool, u64)> {
        let clock = Clock::real();
        let service = tower::service_fn(move |_: http::Request<Body>| async move {
            Clock::real().sleep(latency).await;
            Ok::<_, Infallible>(http::Response::new(Body::empty()))
        });
        let (client, start) = (limited(&kube::Client::new(service, "default"), 1, &clock), clock.now());
        let request = || async {
            let answer = timeout(&clock, LIMIT, client.send(http::Request::new(Body::empty()))).await;
            (answer.is_ok(), (clock.now() - start).as_secs())
        };
        join_all([request(), request(), request()]).await
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_seat_does_not_count() {
        assert_eq!(three_requests(Duration::from_secs(4)).await, [(true, 4), (true, 8), (true, 12)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_an_answer_frees_its_seat_at_the_limit() {
        assert_eq!(three_requests(Duration::from_hours(1)).await, [(false, 5), (false, 10), (false, 15)]);
    }
}
