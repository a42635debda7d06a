//! Isolates pods by a NetworkPolicy without rules. Policies add up, so this works only where no other admits traffic.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_api::selector::{LabelSelector, Operator};
use quorate_reflector::client::{Request, items, text};
use serde_json::{Value, json};

use super::pods::{self, Pod};
use super::{Injection, VERIFY_PERIOD, follow};
use crate::api::tolerate;
use crate::observe::matches;
use crate::spec::load::Probe;
use crate::spec::target::Target;
use crate::testbed::Avoided;
use crate::validate::sources;
use crate::world::{RUN_LABEL, World};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(400);

pub(crate) fn policies(namespace: &str) -> String {
    format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies")
}

/// The pods of a target, unless a policy admits traffic to or from one of them.
pub(crate) fn isolatable(world: &World<'_>, target: &Target) -> Result<Vec<Pod>> {
    let pods = pods::matching(world, target)?;
    for (cluster, namespace) in places(&pods) {
        check_none_admits(&world.apis[cluster].list(&policies(&namespace), "")?, &pods, cluster, &namespace)?;
    }
    Ok(pods)
}

fn check_none_admits(policies: &[Value], pods: &[Pod], cluster: usize, namespace: &str) -> Result<()> {
    for pod in pods.iter().filter(|pod| pod.cluster == cluster && pod.namespace() == namespace) {
        if let Some(policy) = policies.iter().find(|policy| admits(policy, &pod.object)) {
            let name = text(policy, "/metadata/name");
            let pod = pod.title();
            bail!(
                "NetworkPolicy {name} admits traffic of {pod}, which no other policy can deny; remove it or this fault"
            );
        }
    }

    Ok(())
}

fn places(pods: &[Pod]) -> BTreeSet<(usize, String)> {
    pods.iter().map(|pod| (pod.cluster, pod.namespace().to_owned())).collect()
}

fn admits(policy: &Value, pod: &Value) -> bool {
    let has_rules = |kind: &str, rules: &str| {
        items(policy, "/spec/policyTypes").iter().any(|own| own == kind) && !items(policy, rules).is_empty()
    };
    let selector = policy.pointer("/spec/podSelector").map(|selector| LabelSelector::from_json(Some(selector)));
    let selects = selector.is_none_or(|selector| selector.map_or(true, |selector| matches(&selector, pod)));
    selects && (has_rules("Ingress", "/spec/ingress") || has_rules("Egress", "/spec/egress"))
}

fn policy(name: &str, run_id: &str, selector: &LabelSelector) -> Result<Value> {
    let mut expressions = Vec::new();
    for requirement in selector.requirements() {
        let operator = match requirement.operator() {
            Operator::Equals | Operator::DoubleEquals | Operator::In => "In",
            Operator::NotEquals | Operator::NotIn => "NotIn",
            Operator::Exists => "Exists",
            Operator::DoesNotExist => "DoesNotExist",
            _ => bail!("a NetworkPolicy cannot select by {requirement}"),
        };
        expressions.push(json!({"key": requirement.key(), "operator": operator, "values": requirement.values()}));
    }
    Ok(json!({
        "metadata": {"name": name, "labels": {RUN_LABEL: run_id}},
        "spec": {"podSelector": {"matchExpressions": expressions}, "policyTypes": ["Ingress", "Egress"]},
    }))
}

/// One policy, in each namespace that has had a matching pod.
struct Isolation<'a> {
    world: &'a World<'a>,
    name: String,
    policy: Value,
    places: BTreeSet<(usize, String)>,
    avoided: Vec<Avoided<'a>>,
}

impl Isolation<'_> {
    fn cover(&mut self, pods: &[Pod]) -> Result<()> {
        self.avoided = avoid_hosts(self.world, pods)?;

        for (cluster, namespace) in places(pods) {
            let request = Request::post(&policies(&namespace), &self.policy);
            if self.places.insert((cluster, namespace)) {
                tolerate(409, self.world.apis[cluster].retry(&request))?;
            }
        }

        Ok(())
    }

    fn verify(&self, pods: &[Pod]) -> Result<()> {
        for (cluster, namespace) in &self.places {
            // While the API does not answer, no policy changes.
            let request = Request::get(&policies(namespace)).timeout(VERIFY_PERIOD);
            let Ok(list) = self.world.apis[*cluster].json(&request) else { continue };

            let all = items(&list, "/items");
            let exists = all.iter().any(|policy| policy["metadata"]["name"] == self.name);
            ensure!(exists, "NetworkPolicy {namespace}/{} was deleted", self.name);
            check_none_admits(all, pods, *cluster, namespace)?;
        }

        Ok(())
    }

    fn remove(&self) -> Result<()> {
        for (cluster, namespace) in &self.places {
            let request = Request::delete(&format!("{}/{}", policies(namespace), self.name), &json!({}));
            tolerate(404, self.world.apis[*cluster].retry(&request))?;
        }

        Ok(())
    }
}

pub(super) fn isolate(injection: &Injection<'_>) -> Result<String> {
    let world = injection.world;
    let selector = injection.fault.target.selector().context("not a target of pods")?;
    let pods = isolatable(world, &injection.fault.target)?;
    let witness = pods.first().filter(|pod| answers(world, pod));

    let name = format!("chaos-{}-{:x}", world.run_id, injection.fault.seed);
    let policy = policy(&name, &world.run_id, selector)?;
    let mut isolation = Isolation { world, name, policy, places: BTreeSet::new(), avoided: Vec::new() };

    injection.begin(pods.iter().map(Pod::title).collect());
    let start = world.now();
    let mut silent = None;
    let held = isolation.cover(&pods).and_then(|()| {
        injection.hold_verified(PROBE_INTERVAL, || {
            let mut matching = follow::sampled(world);
            matching.retain(|pod| matches(selector, &pod.object));
            injection.add_targets(matching.iter().map(Pod::title));
            isolation.cover(&matching)?;

            let is_silent = |pod: &&Pod| !answers(world, pod) && world.apis[pod.cluster].get(&pod.path()).is_ok();
            silent = silent.or_else(|| witness.filter(is_silent));
            isolation.verify(&matching)
        })
    });
    isolation.remove().and(held)?;

    // That the policy exists shows nothing: a network plugin may ignore it.
    let recording = world.recording.lock();
    let loads = recording.loads.iter().zip(&world.scenario.load);
    let to_pods = loads.filter(|(_, load)| !matches!(load.probe, Probe::ApiWrites { .. }));
    let requests = to_pods.flat_map(|(record, _)| &record.requests);
    match (silent, requests.filter(|request| request.start >= start && request.error.is_some()).count()) {
        (Some(pod), _) => Ok(format!("{} stopped answering", pod.title())),
        (None, 0) => {
            bail!("no request to the pods failed; check that the network plugin enforces policies, and add a load")
        }
        (None, failed) => Ok(format!("requests that failed under the policy: {failed}")),
    }
}

/// No policy keeps a node from its own pods, so loads come from other nodes where there are any.
fn avoid_hosts<'a>(world: &World<'a>, pods: &[Pod]) -> Result<Vec<Avoided<'a>>> {
    let Some(testbed) = world.testbed else { return Ok(Vec::new()) };
    let hosts = testbed.topology.select(|machine| pods.iter().any(|pod| pod.node() == machine.name));
    for load in world.scenario.load.iter().filter(|load| matches!(load.probe, Probe::Http { .. } | Probe::Tcp(_))) {
        if hosts.len() == 1 && sources(&testbed.topology, load.from.as_ref()).is_ok_and(|nodes| nodes == hosts) {
            bail!("load {} comes only from the pods' own node, which no policy can deny; add a node", load.name);
        }
    }
    Ok(hosts.iter().map(|host| testbed.machines[*host].avoid()).collect())
}

/// Whether the pod's first port answers HTTP through the API server, with whatever status.
fn answers(world: &World<'_>, pod: &Pod) -> bool {
    let Some(port) = pod.object.pointer("/spec/containers/0/ports/0/containerPort") else { return false };
    let call = Request::get(&format!("{}:{port}/proxy/", pod.path())).timeout(PROBE_TIMEOUT);
    world.apis[pod.cluster].send(&call).map_or_else(|failure| !failure.is_outage(), |_| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_policy_with_rules_for_the_pod_admits_its_traffic() {
        let pod = json!({"metadata": {"labels": {"app": "web"}}});
        for (spec, expected) in [
            (json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{}]}), true),
            (json!({"policyTypes": ["Egress"], "egress": [{"ports": [{"port": 53}]}]}), true),
            (json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}), false),
            (json!({"podSelector": {}, "policyTypes": ["Egress"], "ingress": [{}]}), false),
            (
                json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Ingress"], "ingress": [{}]}),
                false,
            ),
        ] {
            assert_eq!(admits(&json!({"spec": spec}), &pod), expected, "{spec}");
        }
    }
}
