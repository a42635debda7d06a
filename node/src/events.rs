//! Events about pods and the node, as `kubectl describe` shows them: repeated ones are counted, not written again.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{Api, Patch, PatchParams, PostParams};
use quorate_env::{Env, Scope};
use tokio::sync::mpsc;

/// Events waiting to be written; more are dropped, since they must never hold up a pod.
const QUEUE_MAX: usize = 1024;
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

impl Level {
    fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Recorder {
    queue: mpsc::Sender<Entry>,
    env: Env,
}

#[derive(Clone, Debug)]
struct Entry {
    about: ObjectReference,
    level: Level,
    reason: Reason,
    message: String,
    at: Timestamp,
}

type Reason = Cow<'static, str>;
type Identity = (String, String, Level, Reason, String);

struct Written {
    name: String,
    count: i32,
}

impl Recorder {
    pub fn start(node: &str, client: kube::Client, env: &Env, scope: &Scope) -> Self {
        let (queue, entries) = mpsc::channel(QUEUE_MAX);
        let writer = Writer { node: node.to_owned(), client, known: BTreeMap::new(), order: VecDeque::new() };
        scope.spawn_until_cancelled("events", writer.run(entries, env.clone()));
        Self { queue, env: env.clone() }
    }

    pub fn record(&self, about: ObjectReference, level: Level, reason: impl Into<Reason>, message: String) {
        let entry = Entry { about, level, reason: reason.into(), message, at: self.env.clock.wall() };
        if let Err(error) = self.queue.try_send(entry) {
            tracing::debug!(%error, "event dropped");
        }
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

struct Writer {
    node: String,
    client: kube::Client,
    known: BTreeMap<Identity, Written>,
    order: VecDeque<Identity>,
}

impl Writer {
    async fn run(mut self, mut entries: mpsc::Receiver<Entry>, env: Env) {
        while let Some(entry) = entries.recv().await {
            for failures in 0..ATTEMPTS_MAX {
                let Err(error) = self.write(entry.clone()).await else { break };
                tracing::debug!(%error, "event not written");
                if !crate::outage::is_shed(&error) {
                    break;
                }
                env.clock.sleep(crate::outage::write_delay(failures, &env.random)).await;
            }
        }
    }

    async fn write(&mut self, entry: Entry) -> Result<(), kube::Error> {
        let namespace = entry.about.namespace.clone().unwrap_or_else(|| "default".into());
        let api: Api<Event> = Api::namespaced(self.client.clone(), &namespace);
        let identity = (
            entry.about.uid.clone().unwrap_or_default(),
            entry.about.field_path.clone().unwrap_or_default(),
            entry.level,
            entry.reason.clone(),
            entry.message.clone(),
        );
        if let Some(written) = self.known.get_mut(&identity) {
            written.count += 1;
            let patch = serde_json::json!({"count": written.count, "lastTimestamp": Time(entry.at)});
            let outcome = api.patch(&written.name, &PatchParams::default(), &Patch::Merge(patch)).await;
            written.count -= i32::from(outcome.as_ref().is_err_and(crate::outage::is_shed));
            match outcome {
                Ok(_) => return Ok(()),
                // It has expired: written anew below.
                Err(kube::Error::Api(status)) if status.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        let event = self.event(&namespace, entry);
        let name = event.metadata.name.clone().unwrap_or_default();
        api.create(&PostParams::default(), &event).await?;
        self.remember(identity, Written { name, count: 1 });
        Ok(())
    }

    fn event(&self, namespace: &str, entry: Entry) -> Event {
        let stamp = entry.at.as_nanosecond();
        Event {
            metadata: ObjectMeta {
                name: Some(format!("{}.{stamp:x}", entry.about.name.clone().unwrap_or_default())),
                namespace: Some(namespace.to_owned()),
                ..Default::default()
            },
            involved_object: entry.about,
            reason: Some(entry.reason.into_owned()),
            message: Some(entry.message),
            type_: Some(entry.level.as_str().to_owned()),
            source: Some(EventSource { component: Some(COMPONENT.into()), host: Some(self.node.clone()) }),
            reporting_component: Some(COMPONENT.into()),
            reporting_instance: Some(self.node.clone()),
            first_timestamp: Some(Time(entry.at)),
            last_timestamp: Some(Time(entry.at)),
            count: Some(1),
            ..Default::default()
        }
    }

    fn remember(&mut self, identity: Identity, written: Written) {
        if self.known.insert(identity.clone(), written).is_none() {
            self.order.push_back(identity);
        }
        if self.order.len() > REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use kube::client::Body;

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
