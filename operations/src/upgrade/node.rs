//! A node's part in an upgrade. It reports its state in one annotation of its Node, and finds its order in another.
//! Anyone who may change a Node can write an order, so a member hands out a binary only with an administrator's permit.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use quorate_env::{Env, Scope};
use quorate_reflector::client::{Client, Request};
use quorate_reflector::{Event, Retry, Watch};
use serde_json::json;

use super::machine::Machine;
use super::protocol::{Annotations, Failure, Order, Position, STATE_ANNOTATION, State};

const RETRY: Duration = Duration::from_secs(1);
/// Download attempts for each piece of the binary.
const DOWNLOAD_ATTEMPTS: u32 = 10;

struct Follower {
    machine: Arc<Machine>,
    client: Client,
    name: String,
    keeps_pods: bool,
    /// Until then the Node's Ready condition is that of the process before this one.
    has_started: bool,
    /// Of an order that failed before its trial.
    failure: Option<Failure>,
    checked: Option<String>,
}

pub fn follow(machine: Arc<Machine>, name: &str, keeps_pods: bool, client: kube::Client, env: &Env, scope: &Scope) {
    let (api, clock, started) = (kube::Api::<Node>::all(client.clone()), env.clock.clone(), env.clock.wall());
    let mut events =
        Watch::new(api, env).fields(&format!("metadata.name={name}")).retry(Retry::every(RETRY)).events::<Node>();
    let client = Client::new(client, env.clone());
    let mut follower = Follower {
        machine,
        client,
        name: name.to_owned(),
        keeps_pods,
        has_started: false,
        failure: None,
        checked: None,
    };
    scope.spawn_until_cancelled("upgrades", async move {
        while let Some(event) = events.next().await {
            let (Event::Apply(node) | Event::InitApply(node)) = event else { continue };
            follower.has_started |= has_reported_ready(&node, started);
            if follower.machine.process.is_on_trial() {
                if follower.has_started {
                    return follower.machine.process.report_healthy();
                }
                continue;
            }
            while let Err(error) = Box::pin(follower.step(&node)).await {
                tracing::debug!("the node's upgrade state is not written: {error:#}");
                clock.sleep(RETRY).await;
            }
            if !follower.machine.is_allowed {
                return;
            }
        }
    });
}

/// Both times are by this machine's clock. The agent before this one has stopped within the same second at the latest.
fn has_reported_ready(node: &Node, since: jiff::Timestamp) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|own| {
        let is_fresh = own.last_heartbeat_time.as_ref().is_some_and(|at| at.0.as_second() >= since.as_second());
        own.type_ == "Ready" && own.status == "True" && is_fresh
    })
}

impl Follower {
    async fn step(&mut self, node: &Node) -> anyhow::Result<()> {
        let annotation = |key: &str| node.metadata.annotations.as_ref()?.get(key).map(String::as_str);
        let mut reported = None;
        if self.machine.is_allowed {
            let mut state = State { keeps_pods: self.keeps_pods, ..self.machine.state().await? };
            state.failure = self.failure.clone().or(state.failure);
            let order = Annotations::decode(annotation).order;
            let is_open = |order: &Order| {
                state.sha256.as_ref() != Some(&order.sha256)
                    && state.failure.as_ref().is_none_or(|own| own.attempt != order.attempt)
                    && !(order.only_checks && self.checked.as_ref() == Some(&order.attempt))
            };
            let has_order = order.is_some();
            if let Some(order) = order.filter(is_open) {
                match self.obey(&order).await {
                    Ok(()) if order.only_checks => self.checked = Some(order.attempt),
                    Ok(()) => return std::future::pending().await,
                    Err(error) => {
                        self.failure = Some(Failure { attempt: order.attempt, message: format!("{error:#}") });
                        state.failure.clone_from(&self.failure);
                    }
                }
            }
            state.checked.clone_from(&self.checked);
            if !has_order {
                self.machine.forget().await?;
            }
            if !self.has_started {
                // The outcome of an order ends the node's cordon.
                (state.sha256, state.failure) = (None, self.failure.clone());
            }
            reported = Some(serde_json::to_string(&state)?);
        }
        if annotation(STATE_ANNOTATION) != reported.as_deref() {
            let patch = json!({"metadata": {"annotations": {STATE_ANNOTATION: reported}}});
            self.client.patch(&format!("/api/v1/nodes/{}", self.name), &patch).await?;
        }
        Ok(())
    }

    async fn obey(&self, order: &Order) -> anyhow::Result<()> {
        let (clock, mut failures) = (&self.client.env().clock, 0);
        let mut offset = self.machine.receive(&order.sha256, 0, []).await?;
        loop {
            let request = Request::get(&Position { sha256: order.sha256.clone(), offset }.uri());
            match self.client.exchange(&request.accepting_anything()).await.map(http::Response::into_body) {
                Ok(piece) if piece.is_empty() => return self.machine.apply(order, clock).await,
                Ok(piece) => (offset, failures) = (self.machine.receive(&order.sha256, offset, piece).await?, 0),
                Err(error) if error.is_transient() && failures < DOWNLOAD_ATTEMPTS => {
                    failures += 1;
                    clock.sleep(RETRY).await;
                }
                Err(error) => anyhow::bail!("cannot download the binary: {error}"),
            }
        }
    }
}
