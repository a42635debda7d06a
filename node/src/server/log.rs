//! `GET /containerLogs/NAMESPACE/POD/CONTAINER`.

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{ContainerPath, Node, Refusal, find};
use crate::containers::logs::paths::{log_directory, log_path};
use crate::containers::logs::{self, CHUNKS_MAX, Options};
use crate::pod::manager::is_over;
use crate::pod_spec::PodKey;
use crate::pod_spec::state::reported_status;
use crate::runtime::{Container, ContainerState, PodObservation, RuntimeError};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct LogQuery {
    follow: Option<String>,
    previous: Option<String>,
    timestamps: Option<String>,
    tail_lines: Option<u64>,
    limit_bytes: Option<u64>,
    since_seconds: Option<i64>,
    since_time: Option<String>,
    stream: Option<String>,
}

/// As flags in queries are read everywhere in the API: present and not false.
fn flag(value: Option<&String>) -> bool {
    value.is_some_and(|value| !matches!(value.to_ascii_lowercase().as_str(), "0" | "f" | "false"))
}

impl LogQuery {
    fn options(&self, now: Timestamp) -> Result<Options, Refusal> {
        let since = match (&self.since_time, self.since_seconds) {
            (Some(time), _) => Some(
                time.parse::<Timestamp>()
                    .map_err(|error| Refusal::bad_request(format!("invalid sinceTime \"{time}\": {error}")))?,
            ),
            (None, Some(seconds)) => now.checked_sub(SignedDuration::from_secs(seconds)).ok(),
            (None, None) => None,
        };
        Ok(Options {
            follow: flag(self.follow.as_ref()),
            timestamps: flag(self.timestamps.as_ref()),
            tail_lines: self.tail_lines,
            limit_bytes: self.limit_bytes,
            since,
            stream: match self.stream.as_deref() {
                Some("Stdout") => Some("stdout".to_owned()),
                Some("Stderr") => Some("stderr".to_owned()),
                Some(_) | None => None,
            },
        })
    }
}

pub(super) async fn container_logs(
    State(node): State<Node>,
    Path((namespace, name, container)): ContainerPath,
    Query(query): Query<LogQuery>,
) -> Result<Response, Refusal> {
    let pod = find(&node, &namespace, &name)?;
    let options = query.options(node.env.clock.wall())?;
    if crate::pod_spec::container(&pod, &container).is_none() {
        return Err(Refusal::not_found(format!("container \"{container}\" not found in pod \"{name}\"")));
    }
    let key = PodKey::of(&pod);
    let chosen = choose(&node, &key, &container, flag(query.previous.as_ref())).await?;
    if node.runtime.is_simulated() {
        let text = simulated(&key, &container, &node.config.name, &options);
        return Ok(([(header::CONTENT_TYPE, "text/plain")], text).into_response());
    }
    let path = log_directory(&node.config.pod_logs_dir(), &key).join(log_path(&container, chosen.attempt));
    let (out, chunks) = mpsc::channel(CHUNKS_MAX);
    let (runtime, clock, uid, id) = (node.runtime.clone(), node.env.clock.clone(), key.uid, chosen.id);
    let ended = move || {
        let (runtime, uid, id) = (runtime.clone(), uid.clone(), id.clone());
        async move { !is_running(&runtime, &uid, &id).await }
    };
    node.scope.spawn_until_cancelled("log", async move {
        logs::send(path, options, clock, ended, out).await;
    });
    let body = Body::from_stream(ReceiverStream::new(chunks));
    Ok(([(header::CONTENT_TYPE, "text/plain")], body).into_response())
}

/// The one line that is true of every simulated container, cut to what was asked for.
fn simulated(key: &PodKey, container: &str, node: &str, options: &Options) -> String {
    let unwanted = options.tail_lines == Some(0) || options.stream.as_deref() == Some("stderr");
    let mut text = format!(
        "simulated: container \"{container}\" of pod \"{}\" only seems to run on node \"{node}\" and writes no log\n",
        key.name
    );
    let most = options.limit_bytes.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    let most = if unwanted { 0 } else { most.min(text.len()) };
    text.truncate((0..=most).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0));
    text
}

async fn choose(node: &Node, key: &PodKey, name: &str, previous: bool) -> Result<Container, Refusal> {
    let observed = node.runtime.observe_pod(&key.uid).await.map_err(|error| Refusal::internal(error.to_string()))?;
    let mut of_name = observed.containers.into_iter().filter(|container| container.name == name);
    let pod = &key.name;
    if previous {
        // The run that `lastState` describes: in a back-off, that is the newest container. This node's copy of the status
        // may lag behind the client's, and have none yet.
        let found = match last_terminated_id(node, key, name) {
            Some(id) => of_name.find(|container| id.ends_with(&container.id)),
            None => of_name.nth(1),
        };
        return found.ok_or_else(|| {
            Refusal::bad_request(format!("previous terminated container \"{name}\" in pod \"{pod}\" not found"))
        });
    }
    let reason = waiting_reason(node, key, name);
    match of_name.next() {
        Some(container) if container.state != ContainerState::Created => Ok(container),
        None if reason.is_none() && node.pods.find(&key.namespace, &key.name).is_some_and(|own| is_over(&own)) => {
            Err(Refusal::bad_request(format!("container \"{name}\" in pod \"{pod}\" is terminated")))
        }
        Some(_) | None => {
            let reason = match reason.as_deref().unwrap_or("ContainerCreating") {
                "ErrImagePull" => "image can't be pulled",
                "ImagePullBackOff" => "trying and failing to pull image",
                other => other,
            };
            Err(Refusal::bad_request(format!("container \"{name}\" in pod \"{pod}\" is waiting to start: {reason}")))
        }
    }
}

fn waiting_reason(node: &Node, key: &PodKey, name: &str) -> Option<String> {
    let pod = node.pods.find(&key.namespace, &key.name);
    let status = pod.as_ref().and_then(|pod| reported_status(pod, name));
    status?.state.as_ref()?.waiting.as_ref()?.reason.clone()
}

fn last_terminated_id(node: &Node, key: &PodKey, name: &str) -> Option<String> {
    let pod = node.pods.find(&key.namespace, &key.name);
    let status = pod.as_ref().and_then(|pod| reported_status(pod, name));
    status?.last_state.as_ref()?.terminated.as_ref()?.container_id.clone()
}

async fn is_running(runtime: &crate::runtime::Runtime, uid: &str, id: &str) -> bool {
    goes_on(runtime.observe_pod(uid).await, id)
}

/// A runtime that does not answer has not said that the container has ended.
fn goes_on(look: Result<PodObservation, RuntimeError>, id: &str) -> bool {
    look.map_or(true, |observed| {
        observed.containers.iter().any(|container| container.id == id && container.state == ContainerState::Running)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hiccup_of_the_runtime_is_not_the_end_of_a_container() {
        assert!(goes_on(Err(RuntimeError::Unavailable("restarting".into())), "c"));
        assert!(!goes_on(Ok(PodObservation::default()), "c"));
    }
}
