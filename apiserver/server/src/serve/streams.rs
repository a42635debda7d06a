//! Runs the streams of one HTTP/2 connection.
//!
//! Most reads are answered without a wait. In a task of its own, such a read would wake a second thread, and its answer would
//! leave in a write of its own: a quarter of its cost, for a client that sends few requests at a time, as Go's does. So a read
//! begins in the connection's task, and gets its own only if it has to wait.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use http::{Method, Request};
use hyper::rt::Executor;
use hyper_util::rt::TokioExecutor;
use quorate_env::Clock;
use tokio::task::coop;

use super::write_timeout::until_due;

#[derive(Clone, Debug)]
pub(super) struct Streams {
    clock: Clock,
    is_next_a_read: Arc<AtomicBool>,
}

impl Streams {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, is_next_a_read: Arc::default() }
    }

    /// hyper gives a request to the service, and then at once its stream to the executor.
    pub(super) fn expect<B>(&self, request: &Request<B>) {
        let is_read = request.method() == Method::GET && request.uri().path().starts_with("/api");
        self.is_next_a_read.store(is_read, Ordering::Relaxed);
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Streams {
    /// Streams end with their connection. A panic, which its hook has logged, ends only its stream.
    fn execute(&self, stream: F) {
        let mut stream =
            AssertUnwindSafe(until_due(self.clock.clone(), stream.boxed())).catch_unwind().map(drop).boxed();

        // The task's budget keeps a flood of reads from holding its thread.
        let begins_here =
            self.is_next_a_read.swap(false, Ordering::Relaxed) && coop::consume_budget().now_or_never().is_some();
        if !begins_here || (&mut stream).now_or_never().is_none() {
            TokioExecutor::new().execute(stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn only_a_bounded_number_of_reads_is_answered_in_the_connections_turn() {
        let streams = Streams::new(Clock::real());
        let (answer, mut answered) = mpsc::channel(1000);
        let request = |method: Method, waits: bool| {
            streams.expect(&Request::builder().method(method).uri("/api/v1/pods").body(()).unwrap());
            let answer = answer.clone();
            streams.execute(async move {
                if waits {
                    tokio::task::yield_now().await;
                }
                answer.try_send(()).unwrap();
            });
        };

        streams.expect(&Request::get("/api").body(()).unwrap());
        streams.execute(async { panic!("as this test wants") });
        request(Method::POST, false);
        request(Method::GET, true);
        assert_eq!(answered.len(), 0);
        (0..998).for_each(|_| request(Method::GET, false));
        assert!((1..=128).contains(&answered.len()), "{}", answered.len());

        for _ in 0..1000 {
            answered.recv().await.unwrap();
        }
    }
}
