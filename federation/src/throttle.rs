//! `Retry-After`: how long a client stays away from a server that has turned a request down.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use quorate_env::Env;

use crate::rest::Error;

/// After a 429 without a header in seconds. A date would depend on two wall clocks.
const WAIT_DEFAULT: Duration = Duration::from_secs(1);
/// One answer cannot keep a client away for longer.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Within the deadline of a request.
const REPEAT_FOR: Duration = Duration::from_secs(10);
/// Clients that were turned down together must not return together.
const JITTER: f64 = 0.2;

/// A failed request, and how long the server wants to be left alone.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) error: Error,
    pub(crate) retry_after: Duration,
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self { error, retry_after: Duration::ZERO }
    }
}

impl Refusal {
    pub(crate) async fn of(response: http::Response<kube::client::Body>) -> Self {
        let (head, body) = response.into_parts();
        let error = Error::response(head.status.as_u16(), &body.collect_bytes().await.unwrap_or_default());
        Self { error, retry_after: retry_after(head.status, &head.headers) }
    }

    /// Returns the error once the server's time has passed, so that no caller's retry comes too early. The request is
    /// not repeated here: by then the caller may want another.
    pub(crate) async fn wait(self, env: &Env) -> Error {
        wait(self.retry_after, env).await;
        self.error
    }
}

pub(crate) fn retry_after(status: StatusCode, headers: &HeaderMap) -> Duration {
    let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
    delay(status.as_u16(), seconds)
}

pub(crate) fn delay(code: u16, seconds: Option<u64>) -> Duration {
    match (code, seconds) {
        (429 | 500.., Some(seconds)) => Duration::from_secs(seconds).min(WAIT_MAX),
        (429, None) => WAIT_DEFAULT,
        _ => Duration::ZERO,
    }
}

pub(crate) fn jittered(retry_after: Duration, env: &Env) -> Duration {
    if retry_after.is_zero() { retry_after } else { env.random.jitter(retry_after, JITTER) }
}

pub(crate) async fn wait(retry_after: Duration, env: &Env) {
    if !retry_after.is_zero() {
        env.clock.sleep(jittered(retry_after, env)).await;
    }
}

/// A client that repeats a request after a 429, which the server has not acted on, until [`REPEAT_FOR`] has passed.
pub(crate) fn repeating(client: kube::Client, env: Env) -> kube::Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let (client, env) = (client.clone(), env.clone());
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let (body, deadline) = (body.collect_bytes().await?, env.clock.now() + REPEAT_FOR);
            loop {
                let response = client.send(http::Request::from_parts(head.clone(), body.clone().into())).await?;
                let pause = retry_after(response.status(), response.headers()).max(WAIT_DEFAULT);
                if response.status() != StatusCode::TOO_MANY_REQUESTS || env.clock.now() + pause > deadline {
                    return Ok::<_, kube::Error>(response);
                }
                wait(pause, &env).await;
            }
        })
    });
    kube::Client::new(service, namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_request_fails_only_once_the_server_wants_the_next() {
        for (code, header, seconds) in [
            (429, "10", 10),
            (429, "Wed, 21 Oct 2015 07:28:00 GMT", 1),
            (429, "86400", 60),
            (503, "2", 2),
            (503, "", 0),
            (403, "10", 0),
        ] {
            let service = tower::service_fn(move |_: http::Request<kube::client::Body>| async move {
                http::Response::builder().status(code).header(RETRY_AFTER, header).body(kube::client::Body::empty())
            });
            let rest = crate::rest::Rest::new(kube::Client::new(service, "default"), Env::real());
            let began = rest.env.clock.now();
            assert_eq!(rest.get("/version").await.unwrap_err().code, code);
            let (waited, least) = (rest.env.clock.now() - began, Duration::from_secs(seconds));
            assert!((least..=least.mul_f64(1.21)).contains(&waited), "{code} {header}: {waited:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_repeats_a_throttled_request_for_a_while() {
        for (refusals, expected) in [(3, Ok(serde_json::json!("sent"))), (100, Err(429))] {
            let seen = std::sync::atomic::AtomicU32::new(0);
            let server = crate::mock::server(move |_, _, body| {
                (if seen.fetch_add(1, std::sync::atomic::Ordering::Relaxed) < refusals { 429 } else { 200 }, body)
            });
            assert_eq!(server.repeating().create("/a", &"sent".into()).await.map_err(|error| error.code), expected);
        }
    }
}
