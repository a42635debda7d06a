//! The client for objects: it only reads, and it follows the member that `members` has chosen.

use std::time::Duration;

use futures::StreamExt;
use http::{Method, Request, Response};
use http_body_util::{BodyStream, StreamBody};
use kube::client::Body;
use quorate_env::Clock;
use tokio::sync::watch;
use tower::BoxError;

/// Members that one request is sent to.
const ATTEMPTS_MAX: usize = 3;
/// How long a failed request waits for another member to be chosen.
const MOVE_WAIT: Duration = Duration::from_secs(1);

pub(crate) fn following(chosen: watch::Receiver<kube::Client>, clock: Clock) -> kube::Client {
    let namespace = chosen.borrow().default_namespace().to_owned();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (mut chosen, clock, head) = (chosen.clone(), clock.clone(), request.into_parts().0);
        async move {
            let response = send(head, &mut chosen, &clock).await?;
            // A silent member never ends its watches. Ending them here makes them resume on the next one.
            let moved = async move { drop(chosen.changed().await) };
            Ok::<_, BoxError>(response.map(|body| StreamBody::new(BodyStream::new(body).take_until(moved))))
        }
    });
    kube::Client::new(service, namespace)
}

async fn send(
    head: http::request::Parts,
    chosen: &mut watch::Receiver<kube::Client>,
    clock: &Clock,
) -> Result<Response<Body>, BoxError> {
    if head.method != Method::GET {
        return Err(format!("the console is read-only, and does not send {} requests", head.method).into());
    }
    for _ in 0..ATTEMPTS_MAX {
        let member = chosen.borrow_and_update().clone();
        let error = tokio::select! {
            answer = member.send(Request::from_parts(head.clone(), Body::empty())) => match answer {
                Ok(response) => return Ok(response),
                Err(error) => error,
            },
            Ok(()) = chosen.changed() => continue,
        };
        if !matches!(clock.timeout(MOVE_WAIT, chosen.changed()).await, Ok(Ok(()))) {
            return Err(error.into());
        }
    }
    Err("no member answers".into())
}

/// The JSON at a path.
pub(crate) async fn get(client: &kube::Client, path: &str) -> kube::Result<serde_json::Value> {
    client.request(Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?).await
}
