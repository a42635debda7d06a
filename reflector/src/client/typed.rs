//! Retry-After for code that calls `kube::Api` or `kube::Client`.
//!
//! A `kube::Error` has no headers, and a server that sheds load answers in plain text with the time in a header only.
//! So either wrap the client once with [`keeping_retry_after`], or send each request with [`request`]; both copy the
//! header into the error. Then pass the caller's own back-off through [`backoff`]:
//!
//! ```text
//! let client = typed::keeping_retry_after(client);
//! if let Err(error) = Api::<Pod>::all(client).patch_status(..).await {
//!     env.clock.sleep(typed::backoff(&error, own_delay, &env.random)).await;
//! }
//! ```
//!
//! Only a 429 counts here: after a 5xx these callers reach another member. A [`crate::Watch`] needs none of this.

use std::time::Duration;

use http::header::CONTENT_LENGTH;
use kube::client::Body;
use kube::core::Status;
use quorate_env::{Env, Random};
use serde::de::DeserializeOwned;

use super::error::{self, DELAY_DEFAULT, JITTER, TOO_MANY_REQUESTS};

/// Within the deadline of a request.
const REPEAT_FOR: Duration = Duration::from_secs(10);

/// The time that a 429 asks for, at most a minute. `None` for any other error, and for a 429 that names no time.
pub fn retry_after(error: &kube::Error) -> Option<Duration> {
    match error {
        kube::Error::Api(status) => throttled_for(status),
        _ => None,
    }
}

pub(crate) fn throttled_for(status: &Status) -> Option<Duration> {
    error::requested(status).filter(|_| status.code == TOO_MANY_REQUESTS)
}

/// The longer of the caller's `own` delay and [`retry_after`] with jitter.
pub fn backoff(error: &kube::Error, own: Duration, random: &Random) -> Duration {
    retry_after(error).map_or(own, |delay| own.max(random.jitter(delay, JITTER)))
}

/// As `kube::Client::request`, but the error keeps Retry-After. The caller sets the deadline.
pub async fn request<T: DeserializeOwned>(client: &kube::Client, request: http::Request<Vec<u8>>) -> kube::Result<T> {
    let body = successful(client, request).await?.into_body().collect_bytes().await?;
    serde_json::from_slice(&body).map_err(kube::Error::SerdeError)
}

/// As [`request`], with the head of the response.
pub async fn exchange<T: DeserializeOwned>(
    client: &kube::Client,
    request: http::Request<Vec<u8>>,
) -> kube::Result<http::Response<T>> {
    let (head, body) = successful(client, request).await?.into_parts();
    let object = serde_json::from_slice(&body.collect_bytes().await?).map_err(kube::Error::SerdeError)?;
    Ok(http::Response::from_parts(head, object))
}

/// The response with its body unread, unless it is an error.
pub(crate) async fn successful(
    client: &kube::Client,
    request: http::Request<Vec<u8>>,
) -> kube::Result<http::Response<Body>> {
    let response = client.send(request.map(Body::from)).await?;
    if response.status().as_u16() < 400 {
        return Ok(response);
    }
    Err(kube::Error::Api(error::read_status(response).await))
}

/// A client whose errors keep the Retry-After of a 429. It spawns one task, which every request passes.
pub fn keeping_retry_after(client: kube::Client) -> kube::Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let client = client.clone();
        Box::pin(async move {
            let response = client.send(request).await?;
            if response.status() != TOO_MANY_REQUESTS {
                return Ok::<_, kube::Error>(response);
            }
            let (mut head, body) = response.into_parts();
            let status = error::status_of(TOO_MANY_REQUESTS, &head.headers, &body.collect_bytes().await?);
            head.headers.remove(CONTENT_LENGTH);
            Ok(http::Response::from_parts(head, serde_json::to_vec(&status).map_err(kube::Error::SerdeError)?.into()))
        })
    });
    kube::Client::new(service, namespace)
}

/// A client that repeats a request after a 429, which the server has not acted on, until [`REPEAT_FOR`] has passed.
pub(super) fn repeating(client: kube::Client, env: Env) -> kube::Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (client, env) = (client.clone(), env.clone());
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let (body, deadline) = (body.collect_bytes().await?, env.clock.now() + REPEAT_FOR);
            loop {
                let response = client.send(http::Request::from_parts(head.clone(), body.clone().into())).await?;
                if response.status() != TOO_MANY_REQUESTS {
                    return Ok::<_, kube::Error>(response);
                }
                let (head, body) = response.into_parts();
                let body = body.collect_bytes().await?;
                let status = error::status_of(TOO_MANY_REQUESTS, &head.headers, &body);
                let delay = error::requested(&status).unwrap_or(DELAY_DEFAULT);
                if env.clock.now() + delay > deadline {
                    return Ok(http::Response::from_parts(head, body.into()));
                }
                env.clock.sleep(env.random.jitter(delay, JITTER)).await;
            }
        })
    });
    kube::Client::new(service, namespace)
}
