//! The untyped client of `quorate_reflector`, with the federation's limits, and what it writes to every kind.

use std::time::Duration;

use quorate_env::Env;
pub use quorate_reflector::client::{Client, Error, Request, Resource, escape, items, text};
pub(crate) use quorate_reflector::events::Severity;
use quorate_reflector::events::{self, Event, Naming, Recorder};
use serde_json::Value;

/// How long a request may take, including its response body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Objects in one page of a list. A new leader holds a page of every member at once.
pub(crate) const PAGE_SIZE: usize = 200;
/// The longest message of an Event, in characters.
const EVENT_MESSAGE_MAX: usize = 1000;

/// A client of a hub or of a member.
pub fn api_client(kube: kube::Client, env: Env) -> Client {
    Client::new(kube, env).with_timeout(REQUEST_TIMEOUT).with_page_size(PAGE_SIZE)
}

/// A client of the API that `client` serves below a path.
pub(crate) fn below(client: &Client, prefix: String) -> Client {
    let kube = client.kube().clone();
    let service = tower::service_fn(move |mut request: http::Request<kube::client::Body>| {
        let kube = kube.clone();
        let uri = format!("{prefix}{}", request.uri()).parse::<http::Uri>();
        async move {
            *request.uri_mut() = uri.map_err(|error| kube::Error::HttpError(error.into()))?;
            kube.send(request).await
        }
    });
    api_client(kube::Client::new(service, "default"), client.env().clone())
}

/// The same failure in other words.
pub(crate) fn reworded(error: &Error, message: String) -> Error {
    match error.code() {
        Some(code) => Error::status(code, message),
        None => Error::NoAnswer(message),
    }
}

/// Records an Event about `object`. A failure is only logged. Returns once the server's Retry-After has passed.
pub(crate) async fn record_event(client: &Client, object: &Value, severity: Severity, reason: &str, message: &str) {
    let recorder = Recorder::core(client.clone(), "federation").naming(Naming::Random).message_max(EVENT_MESSAGE_MAX);
    Box::pin(recorder.publish(Event::new(events::reference(object), severity, reason.to_owned(), message))).await;
}

/// A condition for `status.conditions`. It keeps the `lastTransitionTime` of `previous` while its status is the same.
pub(crate) fn condition(previous: &[Value], kind: &str, holds: bool, reason: &str, message: &str, now: &str) -> Value {
    use quorate_api::condition::{new, next, status};

    next(previous, new(kind, status(holds), reason, message, now))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test(start_paused = true)]
    async fn an_event_waits_for_the_retry_after_of_a_server_error() {
        // 30 s is longer than the deadline of the request.
        // With 429 it means that the server sheds events, and the event is dropped.
        let answers = [(503, 30, 30..37), (429, 20, 20..25), (429, 30, 0..1), (503, 0, 0..1), (201, 30, 0..1)];
        for (code, retry_after, waited) in answers {
            let status = serde_json::json!({"message": "busy", "details": {"retryAfterSeconds": retry_after}});
            let server = crate::mock::server(move |_, _, _| (code, status.clone()));
            let (clock, object) = (&server.env().clock, serde_json::json!({"metadata": {"name": "eu"}}));
            let started = clock.now();
            super::record_event(&server, &object, super::Severity::Normal, "Joined", "").await;
            assert!(waited.contains(&(clock.now() - started).as_secs()), "{code} {retry_after}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_repeats_a_throttled_request_for_a_while() {
        for (refusals, expected) in [(3, Ok(serde_json::json!("sent"))), (100, Err(Some(429)))] {
            let seen = AtomicU32::new(0);
            let server = crate::mock::server(move |_, _, body| {
                (if seen.fetch_add(1, Ordering::Relaxed) < refusals { 429 } else { 200 }, body)
            });
            assert_eq!(server.repeating().create("/a", &"sent".into()).await.map_err(|error| error.code()), expected);
        }
    }
}
