//! `pods/binding`, or `gangbindings` for pods with device claims. The API server commits them only while their guards hold.

use std::time::Duration;

use futures::StreamExt;
use quorate_env::Backoff;
use quorate_reflector::client::{Client, Error, Request, Resource, text};
use serde_json::{Value, json};

use crate::api::{DEVICE_CLAIMS, PODS};
use crate::devices::ClaimWrites;
use crate::pod::PodInfo;

/// How often the pod is read while its fate is unknown.
const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// Shorter than a pool waits for its verdict.
const DRY_RUN_LIMIT: Duration = Duration::from_secs(25);
/// Claims for the extended resources of one gang that are created at once.
const CREATIONS_IN_FLIGHT: usize = 32;
const GANG_BINDINGS: Resource = Resource::new("guard.quorate.io/v1alpha1", "gangbindings", "GangBinding");

/// How a binding ended.
#[derive(Debug)]
pub(super) enum Outcome {
    Bound,
    /// The pod does not exist any more.
    Gone,
    Refused(String),
}

pub(super) fn binding(pod: &PodInfo, node: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": pod.key.1, "namespace": pod.namespace(), "uid": pod.uid},
        "target": {"apiVersion": "v1", "kind": "Node", "name": node},
    })
}

/// The request that commits bindings and their claims in one transaction. Creates the claims that do not exist yet.
pub(super) async fn together(
    client: &Client,
    namespace: &str,
    bindings: &[Value],
    ClaimWrites { mut claims, to_create }: ClaimWrites,
) -> Result<Request, Error> {
    let creations: Vec<_> = to_create.iter().map(|claim| create_claim(client, namespace, claim)).collect();
    let mut created = futures::stream::iter(creations).buffer_unordered(CREATIONS_IN_FLIGHT);
    while let Some(claim) = created.next().await.transpose()? {
        if let Some(entry) = claims.get_mut(text(&claim, "/metadata/name")) {
            entry["uid"] = claim["metadata"]["uid"].clone();
        }
    }
    let mut body = gang_binding(bindings);
    if !claims.is_empty() {
        body["claims"] = claims.into_values().collect();
    }
    Ok(Request::post(&GANG_BINDINGS.collection(namespace), &body))
}

/// Sends the bindings of `placements` as a dry run, which meets admission but not the guards. The error is for the pods'
/// conditions.
pub(super) async fn dry_run(client: &Client, placements: &[PodInfo]) -> Result<(), String> {
    let mut bindings: Vec<Value> = placements.iter().map(|pod| binding(pod, &pod.node_name)).collect();
    let (path, body) = match placements {
        [] => return Ok(()),
        [pod] => (format!("{}/binding", PODS.path(&pod.key.0, &pod.key.1)), bindings.remove(0)),
        [pod, ..] => (GANG_BINDINGS.collection(pod.namespace()), gang_binding(&bindings)),
    };
    let answer = client.request(&Request::post(&format!("{path}?dryRun=All"), &body).timeout(DRY_RUN_LIMIT)).await;
    answer.map(drop).map_err(|error| format!("nothing is evicted for it, because its binding would fail: {error}"))
}

fn gang_binding(bindings: &[Value]) -> Value {
    json!({"apiVersion": GANG_BINDINGS.api_version, "kind": GANG_BINDINGS.kind, "bindings": bindings})
}

/// An earlier attempt may have created it.
async fn create_claim(client: &Client, namespace: &str, claim: &Value) -> Result<Value, Error> {
    match client.create(&DEVICE_CLAIMS.collection(namespace), claim).await {
        Err(error) if error.code() == Some(409) => {
            client.get(&DEVICE_CLAIMS.path(namespace, text(claim, "/metadata/name"))).await?.ok_or(error)
        }
        created => created,
    }
}

/// Binds; where no answer says what became of it, the pod itself is read until it does. A throttled binding keeps its
/// slot until Retry-After has passed, which also holds back the others.
pub(super) async fn bind(client: &Client, pod: &PodInfo, node: &str, claims: ClaimWrites) -> Outcome {
    let path = PODS.path(&pod.key.0, &pod.key.1);
    let sent = if claims.claims.is_empty() {
        client.create(&format!("{path}/binding"), &binding(pod, node)).await
    } else {
        match together(client, pod.namespace(), &[binding(pod, node)], claims).await {
            Ok(request) => client.request(&request).await,
            Err(error) => return Outcome::Refused(error.to_string()),
        }
    };
    let why = match sent {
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
