//! Samples the roles of members, the conditions of nodes and the readiness of pods.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::Scope;
use std::time::Duration;

use quorate_api::quorate::routes::STATUS_PATH;
use quorate_api::selector::LabelSelector;
use quorate_env::Clock;
use quorate_reflector::client::{Request, items, text};
use serde_json::Value;

use crate::api::{self, is_ready};
use crate::recording::{Lane, Leadership, State, note_change};
use crate::spec::expectation::Expectation;
use crate::spec::topology::Role;
use crate::testbed::Testbed;
use crate::world::World;

pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const MEMBER_PERIOD: Duration = Duration::from_millis(100);
const POD_PERIOD: Duration = Duration::from_millis(250);
const NODE_PERIOD: Duration = Duration::from_millis(500);
/// An existing cluster may be large, and has other users.
const EXISTING_SLOWDOWN: u32 = 4;
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn start<'a>(world: &'a World<'_>, scope: &'a Scope<'a, '_>) {
    let every = |period: Duration, sample: Box<dyn Fn() + Send + 'a>| {
        let period = period * if world.testbed.is_some() { 1 } else { EXISTING_SLOWDOWN };
        scope.spawn(move || {
            sample();
            while world.sleep(period) {
                sample();
            }
        });
    };
    if let Some(testbed) = world.testbed {
        let lanes = testbed.topology.machines.iter().map(|at| Lane {
            name: at.name.clone(),
            zone: at.zone.clone(),
            states: Vec::new(),
        });
        world.recording.lock().lanes = lanes.collect();
        for member in testbed.topology.select(|machine| machine.role == Role::Member) {
            every(MEMBER_PERIOD, Box::new(move || sample_member(world, testbed, member)));
        }
        every(MEMBER_PERIOD, Box::new(move || sample_down_nodes(world, testbed)));
    } else {
        sample_status(world);
        every(MEMBER_PERIOD, Box::new(|| sample_status(world)));
    }
    for cluster in world.workload_clusters() {
        every(NODE_PERIOD, Box::new(move || sample_nodes(world, cluster)));
        every(POD_PERIOD, Box::new(move || sample_pods(world, cluster)));
    }
}

fn sample_member(world: &World<'_>, testbed: &Testbed, member: usize) {
    let machine = &testbed.topology.machines[member];
    let asked = Clock::real().now();
    let view = testbed.status(member, world.apis);
    let mut recording = world.recording.lock();
    let state = match &view {
        Err(_) => State::Down,
        Ok(view) if view["leader"] == machine.name => {
            let term = view["term"].as_u64().unwrap_or_default();
            if !recording.leaders.iter().any(|seen| seen.term == term && seen.member == machine.name) {
                let member = machine.name.clone();
                recording.leaders.push(Leadership { cluster: machine.cluster, term, member, seen: world.now() });
            }
            State::Leader
        }
        Ok(view) if view["leader"].is_null() || view["ready"] == false => State::NoLeader,
        Ok(_) => State::Follower,
    };
    // A member that does not answer was silent when it was asked, not only once the request timed out.
    let time = if state == State::Down { world.time_of(asked).unwrap_or_default() } else { world.now() };
    recording.note_state(&machine.name, &machine.zone, time, state);
}

/// All members as one of them sees them. Other control planes lack this route, and get no lanes for members.
fn sample_status(world: &World<'_>) {
    let Ok(status) = world.apis[0].get(STATUS_PATH) else { return };
    for member in items(&status, "/members") {
        let state = match &status["leader"] {
            _ if member["alive"] == false => State::Down,
            Value::Null => State::NoLeader,
            leader if *leader == member["name"] => State::Leader,
            _ => State::Follower,
        };
        // `quorate up` gives its member and its node one name.
        let name = format!("member/{}", text(member, "/name"));
        world.recording.lock().note_state(&name, text(member, "/zone"), world.now(), state);
    }
}

fn list(world: &World<'_>, cluster: usize, path: &str) -> Option<Vec<Value>> {
    api::pages(path, "", |call: Request| world.apis[cluster].json(&call.timeout(LIST_TIMEOUT))).ok()
}

/// The API calls them Ready until their grace period is over, and may be down itself.
fn sample_down_nodes(world: &World<'_>, testbed: &Testbed) {
    for (machine, spec) in testbed.machines.iter().zip(&testbed.topology.machines) {
        let state = if machine.is_silent() { State::Killed } else { State::Down };
        if let Some(host) = &spec.host {
            let state = if machine.is_down() { state } else { State::Ready };
            world.recording.lock().note_state(&host.name, &spec.zone, world.now(), state);
        } else if spec.role == Role::Node && machine.is_down() {
            let nodes = machine.nodes.lock().clone();
            for name in nodes {
                world.recording.lock().note_state(&name, &spec.zone, world.now(), state);
            }
        }
    }
}

fn down_nodes(world: &World<'_>) -> BTreeSet<String> {
    let machines = world.testbed.iter().flat_map(|testbed| &testbed.machines);

    machines.filter(|machine| machine.is_down()).flat_map(|machine| machine.nodes.lock().clone()).collect()
}

fn sample_nodes(world: &World<'_>, cluster: usize) {
    let nodes = list(world, cluster, "/api/v1/nodes").unwrap_or_default();
    let down = down_nodes(world);

    for node in nodes.into_iter().filter(|node| !down.contains(text(node, "/metadata/name"))) {
        let state = match node.pointer("/spec/unschedulable") {
            _ if !is_ready(&node) => State::NotReady,
            Some(Value::Bool(true)) => State::Cordoned,
            _ => State::Ready,
        };
        let zone = node["metadata"]["labels"][ZONE_LABEL].as_str().unwrap_or_default();
        world.recording.lock().note_state(text(&node, "/metadata/name"), zone, world.now(), state);
    }
}

/// While a cluster does not answer, its pods count as they were last listed.
pub(crate) fn sample_pods(world: &World<'_>, cluster: usize) {
    let namespaces = world.scenario.namespace_names();
    let lists = namespaces.iter().map(|name| list(world, cluster, &format!("/api/v1/namespaces/{name}/pods")));
    if let Some(lists) = lists.collect::<Option<Vec<_>>>() {
        world.pods.lock()[cluster] = lists.concat();
    }
    let mut recording = world.recording.lock();
    for expectation in &world.scenario.expect {
        if let Expectation::ReadyReplicas { pods, .. } = &expectation.value {
            let count = ready_pods(world, |pod| matches(pods, pod)).len();
            note_change(recording.ready_replicas.entry(pods.to_string()).or_default(), world.now(), count);
        }
    }
}

pub(crate) fn matches(selector: &LabelSelector, pod: &Value) -> bool {
    pod["metadata"]["labels"]
        .as_object()
        .map_or_else(|| selector.matches(&BTreeMap::new()), |labels| selector.matches(labels))
}

/// With the index of their cluster. A pod on a machine that a fault has taken down is not ready, whatever the API still says.
pub(crate) fn ready_pods(world: &World<'_>, is_wanted: impl Fn(&Value) -> bool) -> Vec<(usize, Value)> {
    let down = down_nodes(world);
    let is_serving = |pod: &&Value| {
        is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null() && !down.contains(text(pod, "/spec/nodeName"))
    };
    let mut found = Vec::new();
    for (cluster, pods) in world.pods.lock().iter().enumerate() {
        found.extend(pods.iter().filter(is_serving).filter(|pod| is_wanted(pod)).map(|pod| (cluster, pod.clone())));
    }
    found
}

pub(crate) fn is_owned_by(pod: &Value, kind: &str) -> bool {
    items(pod, "/metadata/ownerReferences").iter().any(|owner| owner["kind"] == kind)
}
