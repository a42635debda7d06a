//! `pods/binding`: the API server commits it only while the node's guards hold.

use std::time::Duration;

use quorate_env::Backoff;
use quorate_reflector::client::{Client, text};
use serde_json::json;

use crate::api::PODS;
use crate::pod::PodInfo;

/// How often the pod is read while its fate is unknown.
const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// How a binding ended.
#[derive(Debug)]
pub(super) enum Outcome {
    Bound,
    /// The pod does not exist any more.
    Gone,
    Refused(String),
}

/// Binds; where no answer says what became of it, the pod itself is read until it does. A throttled binding keeps its
/// slot until Retry-After has passed, which also holds back the others.
pub(super) async fn bind(client: &Client, pod: &PodInfo, node: &str) -> Outcome {
    let binding = json!({
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": pod.key.1, "namespace": pod.namespace(), "uid": pod.uid},
        "target": {"apiVersion": "v1", "kind": "Node", "name": node},
    });
    let path = PODS.path(&pod.key.0, &pod.key.1);
    let why = match client.create(&format!("{path}/binding"), &binding).await {
        Ok(_) => return Outcome::Bound,
        Err(error) if error.is_not_found() => return Outcome::Gone,
        Err(error) if error.is_refused() => return Outcome::Refused(error.to_string()),
        Err(error) => error.to_string(),
    };
    tracing::info!(pod = %pod.key.1, namespace = %pod.key.0, node, why, "the fate of a binding is unknown, asking");
    let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, client.env().random.clone());
    loop {
        client.env().clock.sleep(backoff.next_delay()).await;
        let Ok(found) = client.get(&path).await else { continue };
        return match found.filter(|found| text(found, "/metadata/uid") == pod.uid) {
            None => Outcome::Gone,
            Some(found) if text(&found, "/spec/nodeName").is_empty() => Outcome::Refused(why),
            Some(_) => Outcome::Bound,
        };
    }
}
