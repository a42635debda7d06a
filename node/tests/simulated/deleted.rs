//! An agent whose Node is deleted, in simulated time.

use std::time::Duration;

use futures::StreamExt;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use kube::client::Body;
use quorate_env::{Env, Scope};
use quorate_node::run_agent;
use quorate_node::runtime::SimulatedRuntime;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tower::BoxError;

use crate::api::Api;
use crate::config;

#[tokio::test(start_paused = true)]
async fn it_registers_again_although_its_watch_was_revoked_before_the_event() {
    let (api, env) = (Api::new(), Env::simulated("2026-06-01T00:00:00Z".parse().unwrap(), 1));
    let (inner, revoked) = (api.client(), CancellationToken::new());
    let revocation = revoked.clone();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (inner, revoked) = (inner.clone(), revoked.clone());
        async move {
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            if is_watch && revoked.is_cancelled() {
                let status = json!({"kind": "Status", "status": "Failure", "code": 403, "reason": "Forbidden"});
                let refusal = Body::from(status.to_string().into_bytes()).map_err(BoxError::from).boxed_unsync();
                return Ok(Response::builder().status(403).body(refusal).unwrap());
            }
            let ended = if is_watch { revoked } else { CancellationToken::new() }.cancelled_owned();
            Ok::<_, kube::Error>(inner.send(request).await?.map(|body| {
                let frames = body.into_data_stream().take_until(ended).map(|data| data.map(Frame::data));
                StreamBody::new(frames).map_err(BoxError::from).boxed_unsync()
            }))
        }
    });
    let mut settings = config("/nonexistent".as_ref());
    settings.runtime.simulated_machine = Some(SimulatedRuntime::new(env.clone(), "10.244.1.0/24".parse().unwrap()));
    let agent = run_agent(settings, env.clone(), Scope::root("test"), kube::Client::new(service, "default"));
    let deletion = async {
        env.clock.sleep(Duration::from_secs(65)).await;
        revocation.cancel();
        api.client().send(Request::delete("/api/v1/nodes/n1").body(Body::empty()).unwrap()).await.unwrap();
        env.clock.sleep(Duration::from_secs(20)).await;
    };
    tokio::select! {
        ended = agent => panic!("{ended:?}"),
        () = deletion => {}
    }
    assert!(api.get("nodes", "", "n1").unwrap()["status"]["conditions"].is_array());
}
