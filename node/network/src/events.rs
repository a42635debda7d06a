//! Events about pods and the node, as `kubectl describe` shows them: repeated ones are counted, not written again.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use quorate_env::{Env, Scope};
use quorate_reflector::client::Client;
use quorate_reflector::events::{self, Event, Queue, Severity};

/// Different events whose repetition is recognised.
const REMEMBERED_MAX: usize = 4096;
/// How often an event is sent to a member that sheds it.
const ATTEMPTS_MAX: u32 = 4;
/// The component name that clients expect beside a node's events.
const COMPONENT: &str = "kubelet";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Normal,
    Warning,
}

#[derive(Clone, Debug)]
pub struct Recorder(Queue);

type Reason = Cow<'static, str>;

impl Recorder {
    pub fn start(node: &str, client: kube::Client, env: &Env, scope: &Scope) -> Self {
        let recorder = events::Recorder::core(Client::new(client, env.clone()), COMPONENT).host(node);
        Self(recorder.aggregating(REMEMBERED_MAX).attempts(ATTEMPTS_MAX).spawn("events", scope))
    }

    pub fn record(&self, about: ObjectReference, level: Level, reason: impl Into<Reason>, message: String) {
        let severity = match level {
            Level::Normal => Severity::Normal,
            Level::Warning => Severity::Warning,
        };
        self.0.record(Event::new(about, severity, reason, message));
    }

    pub fn pod(&self, pod: &Pod, level: Level, reason: impl Into<Reason>, message: impl Into<String>) {
        self.record(pod_reference(pod, None), level, reason, message.into());
    }

    /// About one container; `field` is its path in the specification, as `spec.containers{web}`.
    pub fn container(
        &self,
        pod: &Pod,
        field: &str,
        level: Level,
        reason: impl Into<Reason>,
        message: impl Into<String>,
    ) {
        self.record(pod_reference(pod, Some(field.to_owned())), level, reason, message.into());
    }
}

fn pod_reference(pod: &Pod, field_path: Option<String>) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Pod".into()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        resource_version: pod.metadata.resource_version.clone(),
        field_path,
    }
}

/// A reference to the Node object. Its uid is its name, as other components write it, so that `kubectl describe node`
/// finds the events.
pub fn node_reference(node: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Node".into()),
        name: Some(node.to_owned()),
        uid: Some(node.to_owned()),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use jiff::Timestamp;
    use kube::client::Body;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_event_that_is_shed_is_sent_again_ever_later_and_then_dropped() {
        let (env, scope) = (Env::simulated(Timestamp::UNIX_EPOCH, 1), Scope::root("test"));
        let (clock, start, (sent, mut times)) = (env.clock.clone(), env.clock.now(), mpsc::channel(16));
        let shedding = tower::service_fn(move |_request: http::Request<Body>| {
            sent.try_send(clock.now() - start).unwrap();
            std::future::ready(Ok::<_, Infallible>(http::Response::builder().status(429).body(Body::empty()).unwrap()))
        });
        let recorder = Recorder::start("n", kube::Client::new(shedding, "default"), &env, &scope);
        recorder.record(node_reference("n"), Level::Normal, "Starting", String::new());
        env.clock.sleep(Duration::from_secs(60)).await;
        let times: Vec<Duration> = std::iter::from_fn(|| times.try_recv().ok()).collect();
        let doublings: Vec<u32> =
            times.windows(2).map(|pair| (pair[1].saturating_sub(pair[0]).as_millis() / 500).ilog2()).collect();
        assert_eq!(doublings, [0, 1, 2]);
    }
}
