//! Reads a cluster once, as the scheduler does, to explain one pod. Writes nothing.
//!
//! A client with only a namespace's rights gets what the scheduler has recorded on the pod and its PodGroup.

use std::time::Duration;

use futures::future::BoxFuture;
use kube::api::{Api, ApiResource, DynamicObject};
use quorate_env::{Env, Scope};
use quorate_reflector::client::{Client, Request};
use serde_json::Value;

use super::{Observer, Settings};
use crate::api::{self, NODES, POD_GROUPS, PODS, RESERVATIONS, VOLUMES, condition};
use crate::explain::explain;
use crate::explain::recorded::{self, Wait};
use crate::filter::CycleState;
use crate::metrics::Metrics;
use crate::pod::{PodInfo, PodKey, Unreadable};
use crate::quota;
use crate::reservation::Reservation;
use crate::view::View;

pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
pub enum WhyError {
    #[error(transparent)]
    Api(Box<kube::Error>),
    #[error("cannot read the pod: {0}")]
    Unreadable(#[from] Unreadable),
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
    #[error(
        "cannot list the cluster's nodes, pods, workloads, volumes and disruption budgets in time; this needs the right \
         to list them in all namespaces (check with `kubectl auth can-i list pods -A`)"
    )]
    NotListed,
}

/// The text of `quorate why` for the pod with this namespace and name.
pub fn why(client: kube::Client, key: PodKey, env: Env) -> BoxFuture<'static, Result<String, WhyError>> {
    Box::pin(async move {
        let (pod, object) = read_pod(&client, &key).await?;
        let (own, scheduled) = (api::client(client.clone(), env.clone()), condition(&object, "PodScheduled"));
        let name = object["spec"]["schedulingGroup"]["podGroupName"].as_str().filter(|_| pod.node_name.is_empty());
        let group = match name {
            Some(name) => own.get(&POD_GROUPS.path(&key.0, name)).await.ok().flatten().unwrap_or_default(),
            None => Value::Null,
        };
        let of_group = Some(condition(&group, "PodGroupInitiallyScheduled")).filter(|own| own["status"] == "False");
        let message = scheduled["message"].as_str().or_else(|| of_group?["message"].as_str());
        let wait = match name {
            _ if scheduled["reason"] == quota::WAITING => Wait::Quota(message.unwrap_or_default()),
            Some(name) => Wait::Gang(name, message),
            None => Wait::Node(message),
        };
        if !may_read_cluster(&own).await {
            return Ok(recorded::alone(&pod, object["status"]["nominatedNodeName"].as_str(), wait));
        }
        let text = explain(&read_cluster(client, &pod, env).await?, &pod);
        Ok(recorded::note(wait).map_or(text.clone(), |note| text.replacen('\n', &format!("\n{note}\n"), 1)))
    })
}

/// The names of all nodes that the pod fits on, in order.
pub fn feasible_nodes(
    client: kube::Client,
    key: PodKey,
    env: Env,
) -> BoxFuture<'static, Result<Vec<String>, WhyError>> {
    Box::pin(async move {
        let (pod, _) = read_pod(&client, &key).await?;
        if !may_read_cluster(&api::client(client.clone(), env.clone())).await {
            return Err(WhyError::NotListed);
        }
        let view = read_cluster(client, &pod, env).await?;
        let unbound = PodInfo { node_name: String::new(), ..pod };
        let cycle = CycleState::new(&view, &unbound);
        let is_open = cycle.pre_filter().is_none();
        let feasible = view.node_refs().filter(|state| is_open && cycle.filter(*state).is_none());
        Ok(feasible.map(|state| state.node.name.clone()).collect())
    })
}

/// The pod: parsed, and as the API returned it.
async fn read_pod(client: &kube::Client, key: &PodKey) -> Result<(PodInfo, Value), WhyError> {
    let pods = ApiResource::erase::<k8s_openapi::api::core::v1::Pod>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &key.0, &pods);
    let pod = api.get(&key.1).await.map_err(|error| WhyError::Api(Box::new(error)))?;
    let object = serde_json::to_value(pod).map_err(Unreadable::from)?;
    Ok((PodInfo::from_json(&object)?, object))
}

/// A watch that is forbidden is retried for ever, so the rights are tried first.
async fn may_read_cluster(client: &Client) -> bool {
    for resource in [NODES, PODS, VOLUMES] {
        let answer = client.request(&Request::get(&format!("{}?limit=1", resource.collection("")))).await;
        if answer.is_err_and(|error| error.code() == Some(403)) {
            return false;
        }
    }
    true
}

/// The cluster without the pod.
fn read_cluster(client: kube::Client, pod: &PodInfo, env: Env) -> BoxFuture<'_, Result<View, WhyError>> {
    Box::pin(async move {
        let mut view = snapshot(client.clone(), &pod.scheduler_name, &env, LIST_TIMEOUT).await?;
        view.remove_pod(&pod.key);
        let mut reserve = |object: &Value| {
            if let Some(Reservation { placeholder, .. }) = Reservation::from_json(object).filter(|own| !own.is_for(pod))
            {
                view.preemption.nominate(&placeholder, &placeholder.node_name);
            }
        };
        let _explained_without_them = api::each(&api::client(client, env), &RESERVATIONS, "", &mut reserve).await;
        Ok(view)
    })
}

/// The view that the scheduler of this name would start with.
pub(crate) async fn snapshot(client: kube::Client, name: &str, env: &Env, limit: Duration) -> Result<View, WhyError> {
    let metrics = Metrics::register(&prometheus::Registry::new())?;
    let scope = Scope::root("snapshot");
    let _ends_the_watches = scope.token().drop_guard();
    let settings = Settings { scheduler_name: name.to_owned(), ..Settings::new(client, metrics) };
    let Observer { mut scheduler, mut inbox, .. } = Observer::start(settings, env, &scope);
    let listing = async {
        while !scheduler.is_listed()
            && let Some(input) = inbox.recv().await
        {
            scheduler.receive(input);
        }
    };
    env.clock.timeout(limit, listing).await.map_err(|_elapsed| WhyError::NotListed)?;
    Ok(scheduler.view)
}
