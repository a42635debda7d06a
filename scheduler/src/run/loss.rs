//! What the loss of some nodes would do to their pods, by disruption budgets and the scheduler's own filters. Writes nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use quorate_api::requests::{CPU, MEMORY};
use quorate_env::Env;
use serde_json::Value;

use super::why::{LIST_TIMEOUT, WhyError, snapshot};
use crate::api::{self, PODS, condition};
use crate::filter::{Filter, FilterSet};
use crate::pod::PodInfo;
use crate::schedule::{Decision, schedule};
use crate::view::View;
use crate::{profile, sample};

#[derive(Debug, Default)]
pub struct Loss {
    /// Budgets that it would break, and pods for which no node has the capacity.
    pub objections: Vec<String>,
    /// Pods that would stay down whatever the capacity.
    pub notes: Vec<String>,
}

/// A pod of a lost node, as its replacement would be.
struct Displaced {
    pod: PodInfo,
    is_ready: bool,
}

pub fn loss(client: kube::Client, nodes: BTreeSet<String>, env: Env) -> BoxFuture<'static, Result<Loss, WhyError>> {
    Box::pin(async move {
        let mut view = snapshot(client.clone(), profile::DEFAULT_NAME, &env, LIST_TIMEOUT).await?;
        let mut pods = Vec::new();
        let mut visit = |pod: &Value| {
            let is_lost = pod["spec"]["nodeName"].as_str().is_some_and(|node| nodes.contains(node));
            pods.extend(is_lost.then(|| Displaced::read(pod)).flatten());
        };
        api::each(&api::client(client, env), &PODS, "", &mut visit).await.map_err(|_cause| WhyError::NotListed)?;
        Ok(assess(&mut view, &nodes, pods))
    })
}

impl Displaced {
    /// Its replacement would get claims of its own, which cannot be tried.
    fn read(pod: &Value) -> Option<Self> {
        let mut unbound = pod.clone();
        unbound["spec"].as_object_mut()?.retain(|field, _| field != "nodeName" && field != "resourceClaims");
        let own = PodInfo::from_json(&unbound).ok().filter(|own| !own.finished && !own.deleting)?;
        Some(Self { pod: own, is_ready: condition(pod, "Ready")["status"] == "True" })
    }
}

fn assess(view: &mut View, nodes: &BTreeSet<String>, mut pods: Vec<Displaced>) -> Loss {
    let (mut loss, mut disrupted) = (Loss::default(), BTreeMap::new());
    for Displaced { pod, .. } in pods.iter().filter(|own| own.is_ready) {
        for (key, budget) in view.preemption.budgets_of(pod) {
            disrupted.entry(key.clone()).or_insert((budget.allowed, 0)).1 += 1;
        }
    }
    for ((namespace, name), (allowed, lost)) in disrupted.into_iter().filter(|(_, (allowed, lost))| lost > allowed) {
        loss.objections
            .push(format!("the disruption budget {namespace}/{name} allows {allowed} of {lost} disruptions"));
    }
    for Displaced { pod, .. } in &pods {
        view.remove_pod(&pod.key);
    }
    for node in nodes {
        view.remove_node(node);
    }
    pods.retain(|own| sample::named_node(&own.pod).is_none());
    pods.sort_by_key(|Displaced { pod, .. }| Reverse((pod.priority, pod.requests.get(CPU), pod.requests.get(MEMORY))));
    for (sequence, Displaced { pod, .. }) in (0..).zip(pods) {
        let name = format!("pod {}/{}", pod.key.0, pod.key.1);
        if pod.controller.is_none() {
            loss.notes.push(format!("{name} has no controller, and would not be replaced"));
            continue;
        }
        match schedule(&profile::DEFAULT, view, &pod, sequence) {
            Decision::Bind { node } => view.put_pod(PodInfo { node_name: node, ..pod }),
            Decision::Unschedulable(mut diagnosis) => {
                diagnosis.preemption = None;
                if diagnosis.rules.intersects(FilterSet::new(&[Filter::Resources])) {
                    loss.objections.push(format!("{name} would find no capacity: {diagnosis}"));
                } else {
                    loss.notes.push(format!("{name} would wait for its node: {diagnosis}"));
                }
            }
        }
    }
    loss
}
