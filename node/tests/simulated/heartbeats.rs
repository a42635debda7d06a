//! An agent whose member offers to take its renewals as a stream, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use kube::client::Body;
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use quorate_node::run_agent;
use quorate_node::runtime::SimulatedRuntime;

use crate::api::Api;
use crate::config;

#[derive(Clone, Copy)]
enum Then {
    Ends,
    FallsSilent,
    /// These follow answers that only say that the renewal is queued.
    ReportsLoss,
    Breaks,
    Closes,
}

/// A letter for each renewal of 95 s: `r` for a request, `s` for one on a stream. A stream answers `answered` of them, and then
/// does as `then` says.
async fn renewals(answered: usize, then: Then) -> String {
    let (api, env) = (Api::new(), Env::simulated("2026-06-01T00:00:00Z".parse().unwrap(), 1));
    let (inner, seen) = (api.client(), Arc::new(Mutex::new(String::new())));
    let noted = Arc::clone(&seen);
    let service = tower::service_fn(move |request: Request<Body>| {
        let (inner, noted) = (inner.clone(), Arc::clone(&noted));
        async move {
            if request.headers().get("content-type").is_some_and(|kind| kind == "application/vnd.quorate.renewals") {
                assert!(request.uri().query().unwrap().starts_with("resourceVersion="));
                let answers = request.into_body().into_data_stream().take(answered).map(move |time| {
                    std::str::from_utf8(&time.unwrap()).unwrap().parse::<jiff::Timestamp>().unwrap();
                    noted.lock().push('s');
                    Ok(Frame::data(Bytes::from(if matches!(then, Then::Ends | Then::FallsSilent) { "+" } else { "~" })))
                });
                let last: Option<Result<_, tower::BoxError>> = match then {
                    Then::ReportsLoss => Some(Ok(Frame::data(Bytes::from("-")))),
                    Then::Breaks => Some(Err("reset".into())),
                    Then::Ends | Then::FallsSilent | Then::Closes => None,
                };
                let silence = futures::stream::pending().take(usize::from(matches!(then, Then::FallsSilent)));
                let answers = answers.chain(futures::stream::iter(last)).chain(silence);
                return Ok(Response::new(StreamBody::new(answers).boxed_unsync()));
            }
            let is_renewal = request.method() == Method::PATCH && request.uri().path().ends_with("/leases/n1");
            let mut response = inner.send(request).await?;
            if is_renewal {
                noted.lock().push('r');
                response.headers_mut().insert("quorate-renewals", HeaderValue::from_static("stream"));
            }
            Ok::<_, kube::Error>(response.map(|body| body.map_err(tower::BoxError::from).boxed_unsync()))
        }
    });
    let mut settings = config("/nonexistent".as_ref());
    settings.runtime.simulated_machine = Some(SimulatedRuntime::new(env.clone(), "10.244.1.0/24".parse().unwrap()));
    let agent = run_agent(settings, env.clone(), Scope::root("test"), kube::Client::new(service, "default"));
    env.clock.timeout(Duration::from_secs(95), agent).await.unwrap_err();
    seen.lock().clone()
}

#[tokio::test(start_paused = true)]
async fn no_renewal_is_missed_when_a_stream_ends_and_a_silent_one_is_awaited_for_a_time() {
    assert_eq!(renewals(usize::MAX, Then::Ends).await, "rrssssssss");
    assert_eq!(renewals(2, Then::Ends).await, "rrssrrrssr");
    assert_eq!(renewals(2, Then::FallsSilent).await, "rrssrrrss");
}

#[tokio::test(start_paused = true)]
async fn a_queued_renewal_is_repeated_at_once_if_it_may_be_lost() {
    assert_eq!(renewals(usize::MAX, Then::Closes).await, "rrssssssss");
    assert_eq!(renewals(2, Then::Closes).await, "rrssrrrssr");
    for then in [Then::ReportsLoss, Then::Breaks] {
        assert_eq!(renewals(2, then).await, "rrssrrrssrrr");
    }
}
