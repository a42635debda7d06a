//! What is read only while an object is open: its details and events, a container's log, and why a pod is pending.
//!
//! The browser supplies names only. Each is validated before it becomes part of a path.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use quorate_env::Env;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::access::Refusal;
use crate::rows::{self, detail, items, text};
use crate::watch::Kind;
use crate::{Explain, cause, client};

const DEADLINE: Duration = Duration::from_secs(30);
/// Usage is scraped from the node, and a dead node must not hold up the rest of its details.
const USAGE_DEADLINE: Duration = Duration::from_secs(2);
const EVENTS_MAX: usize = 100;
const LOG_TAIL_LINES: usize = 500;

pub(crate) struct Lookup {
    client: kube::Client,
    explain: Explain,
    /// An explanation lists the whole cluster, so one runs at a time.
    explaining: Mutex<()>,
    env: Env,
}

impl Lookup {
    pub(crate) fn new(client: kube::Client, explain: Explain, env: Env) -> Self {
        Self { client, explain, explaining: Mutex::new(()), env }
    }

    /// `namespace` is ignored for a cluster-scoped kind.
    pub(crate) async fn detail(&self, kind: &str, namespace: &str, name: &str) -> Result<Value, Refusal> {
        let unknown = || (StatusCode::NOT_FOUND, format!("The console does not show objects of kind {kind:?}."));
        let kind = Kind::named(kind).ok_or_else(unknown)?;
        let namespace = kind.is_namespaced.then(|| valid(namespace)).transpose()?;
        let path = format!("{}/{}", kind.collection(namespace), valid(name)?);
        let (object, events, usage) = tokio::join!(
            self.within(client::get(&self.client, &path)),
            self.events(kind.name, namespace, name),
            self.usage(kind.name, namespace, name),
        );
        let mut detail = detail::of(&object?);
        detail["usage"] = usage.unwrap_or_default();
        match events {
            Ok(events) => detail["events"] = events,
            Err((_, message)) => detail["eventsError"] = json!(message),
        }
        Ok(detail)
    }

    async fn events(&self, kind: &str, namespace: Option<&str>, name: &str) -> Result<Value, Refusal> {
        // Events of cluster-scoped objects are in the namespace `default`.
        let namespace = namespace.unwrap_or("default");
        let selector = format!("involvedObject.kind%3D{kind},involvedObject.name%3D{name}");
        let path = format!("/api/v1/namespaces/{namespace}/events?fieldSelector={selector}");
        let list = self.within(client::get(&self.client, &path)).await?;
        let mut events: Vec<_> = items(&list, "/items").iter().map(|it| (rows::key(it), rows::event(it))).collect();
        events.sort_by(|(_, one), (_, other)| text(other, "/time").cmp(text(one, "/time")));
        Ok(events.into_iter().take(EVENTS_MAX).collect())
    }

    async fn usage(&self, kind: &str, namespace: Option<&str>, name: &str) -> Option<Value> {
        let path = match kind {
            "Node" => format!("/apis/metrics.k8s.io/v1beta1/nodes/{name}"),
            "Pod" => format!("/apis/metrics.k8s.io/v1beta1/namespaces/{}/pods/{name}", namespace?),
            _ => return None,
        };
        let metrics = self.env.clock.timeout(USAGE_DEADLINE, client::get(&self.client, &path)).await.ok()?.ok()?;
        Some(detail::usage(&metrics))
    }

    pub(crate) async fn why(&self, namespace: &str, pod: &str) -> Result<String, Refusal> {
        let key = (valid(namespace)?.to_owned(), valid(pod)?.to_owned());
        let explanation = self.within(async {
            let _alone = self.explaining.lock().await;
            Ok((self.explain)(self.client.clone(), key, self.env.clone()).await)
        });
        explanation.await?.map_err(|message| (StatusCode::BAD_GATEWAY, message))
    }

    /// The last lines, and then new ones until the container exits or the console moves to another member.
    pub(crate) async fn logs(
        &self,
        namespace: &str,
        pod: &str,
        container: &str,
        previous: bool,
    ) -> Result<BoxStream<'static, Bytes>, Refusal> {
        let (namespace, pod, container) = (valid(namespace)?, valid(pod)?, valid(container)?);
        let mode = if previous { "previous" } else { "follow" };
        let query = format!("container={container}&tailLines={LOG_TAIL_LINES}&{mode}=true");
        let request = Request::get(format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?{query}"));
        let opened = self.within(async {
            let request = request.body(kube::client::Body::empty()).map_err(kube::Error::HttpError)?;
            let (head, body) = self.client.send(request).await?.into_parts();
            if head.status.is_success() {
                return Ok(Ok(body));
            }
            let answer = body.collect_bytes().await?;
            let status: Value = serde_json::from_slice(&answer).unwrap_or_default();
            let message = status["message"].as_str().map_or_else(|| String::from_utf8_lossy(&answer), Into::into);
            Ok(Err((head.status, message.into_owned())))
        });
        let chunks = opened.await??.into_data_stream();
        Ok(chunks.scan((), |(), chunk| std::future::ready(chunk.ok())).boxed())
    }

    async fn within<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T, Refusal> {
        let answer = self.env.clock.timeout(DEADLINE, request).await;
        answer.map_err(|elapsed| (StatusCode::GATEWAY_TIMEOUT, elapsed.to_string()))?.map_err(|error| {
            let code =
                if let kube::Error::Api(status) = &error { StatusCode::from_u16(status.code).ok() } else { None };
            (code.unwrap_or(StatusCode::BAD_GATEWAY), cause(&error))
        })
    }
}

fn valid(name: &str) -> Result<&str, Refusal> {
    match quorate_api::validate::dns1123_subdomain(name).first() {
        None => Ok(name),
        Some(problem) => Err((StatusCode::BAD_REQUEST, format!("Invalid name {name:?}: {problem}"))),
    }
}
