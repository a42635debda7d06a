//! Sends each load at its rate, whether or not earlier requests have been answered, and records every outcome.

pub(crate) mod read_back;
mod resolver;
mod socket;

use std::thread::Scope;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::AttachParams;
use quorate_api::selector::LabelSelector;
use quorate_env::Clock;
use quorate_reflector::client::{self, escape, text};
use serde_json::json;
use tokio::io::AsyncReadExt;

use self::socket::{Client, MAX_BODY_BYTES, timed_out};
use crate::api::Api;
use crate::observe::{matches, ready_pods};
use crate::recording::Request;
use crate::spec::load::{ID, Load, Probe};
use crate::validate::sources;
use crate::world::{RUN_LABEL, World, seconds};

/// A load that has sent this many stops, and fails the run.
pub(crate) const MAX_REQUESTS: usize = 2_000_000;

pub(crate) fn start<'a>(world: &'a World<'_>, scope: &'a Scope<'a, '_>) -> Result<()> {
    // Writes begin at the leader, whose loss is the worst case for a client.
    let first =
        world.testbed.map(|testbed| anyhow::Ok(testbed.position(testbed.leader(0, world.apis)?))).transpose()?;
    for index in 0..world.scenario.load.len() {
        let sender = Sender::new(world, index, first.unwrap_or(0));
        scope.spawn(move || sender.run());
    }
    Ok(())
}

struct Sender<'a> {
    world: &'a World<'a>,
    index: usize,
    load: &'a Load,
    nodes: Vec<usize>,
    api: Api,
}

impl<'a> Sender<'a> {
    fn new(world: &'a World<'a>, index: usize, member: usize) -> Self {
        let load = &world.scenario.load[index];
        let nodes = world.testbed.and_then(|testbed| sources(&testbed.topology, load.from.as_ref()).ok());
        Self { world, index, load, nodes: nodes.unwrap_or_default(), api: world.apis[0].starting_at(member) }
    }

    fn run(&self) {
        let (clock, interval) = (Clock::real(), self.load.interval());
        let mut due = clock.now();
        std::thread::scope(|requests| {
            for number in 0..2 * MAX_REQUESTS {
                let is_full = self.world.recording.lock().loads[self.index].requests.len() >= MAX_REQUESTS;
                if is_full || !self.world.sleep(due.saturating_duration_since(clock.now())) {
                    break;
                }
                requests.spawn(move || self.record(number));
                // No burst makes up for a stall of this process.
                due = (due + interval).max(clock.now());
            }
        });
    }

    fn record(&self, number: usize) {
        let clock = Clock::real();
        let began = clock.now();
        let error = self.request(number).err().map(|error| format!("{error:#}"));
        let latency = seconds(clock.now() - began);
        let mut recording = self.world.recording.lock();
        if let Some(start) = self.world.time_of(began) {
            recording.loads[self.index].requests.push(Request { start, latency, error });
        }
    }

    fn request(&self, number: usize) -> Result<()> {
        // The last letter keeps one id from being the beginning of another.
        let id = format!("{}-{}-{number}x", self.world.run_id, self.index);
        let (answer, contains) = (self.send(&self.load.probe, number, &id)?, self.load.contains.replace(ID, &id));
        ensure!(answer.contains(&contains), "the body lacks {contains:?}");
        if self.load.read_back.is_some() {
            let now = self.world.now();
            self.world.written.lock().push((self.index, id, now));
        }
        Ok(())
    }

    /// Returns the body, or the command's output.
    fn send(&self, probe: &Probe, number: usize, id: &str) -> Result<String> {
        match probe {
            Probe::Http(http) => match http.to.service(self.world.scenario.namespace()) {
                Some((name, namespace)) if self.world.testbed.is_none() => {
                    let (scheme, path) = (if http.has_tls { "https:" } else { "" }, http.path.replace(ID, id));
                    let (name, namespace, port) = (escape(name), escape(namespace), http.to.port);
                    let proxy = format!("/api/v1/namespaces/{namespace}/services/{scheme}{name}:{port}/proxy{path}");
                    Ok(self.api.send(&client::Request::get(&proxy).accepting_anything().timeout(self.load.timeout))?)
                }
                _ => self.on_a_node(number, |client| client.send(http, id, &self.api.handle)),
            },
            Probe::Tcp(to) => self.on_a_node(number, |client| client.connect(to).map(|_| String::new())),
            Probe::Exec { pods, command } => {
                self.exec(number, pods, &command.iter().map(|word| word.replace(ID, id)).collect::<Vec<_>>())
            }
            Probe::ApiWrites { each_member } => self.write(number, *each_member).map(|()| String::new()),
        }
    }

    /// Nodes take turns. Clients on a node that is down or cut off would say nothing about the application.
    fn on_a_node<T>(&self, number: usize, request: impl FnOnce(&Client<'_>) -> Result<T>) -> Result<T> {
        let mut client = Client::new(self.world.scenario.namespace(), self.load.timeout);
        let Some(testbed) = self.world.testbed else { return request(&client) };
        let all: Vec<_> = self.nodes.iter().map(|node| &testbed.machines[*node]).collect();
        let healthy: Vec<_> = all.iter().copied().filter(|node| !node.is_avoided()).collect();
        let nodes = if healthy.is_empty() { all } else { healthy };
        let node = nodes[number % nodes.len()];
        client.enter(node)?;
        request(&client).with_context(|| format!("from {}", node.name))
    }

    fn exec(&self, number: usize, selector: &LabelSelector, command: &[String]) -> Result<String> {
        let pods = ready_pods(self.world, |pod| matches(selector, pod));
        let (cluster, pod) =
            pods.get(number % pods.len().max(1)).with_context(|| format!("no ready pod matches {selector}"))?;
        let name = text(pod, "/metadata/name");
        let api = kube::Api::<Pod>::namespaced(self.world.apis[*cluster].client(), text(pod, "/metadata/namespace"));
        let exec = async {
            let options = AttachParams::default().container(text(pod, "/spec/containers/0/name")).stderr(false);
            let mut process = api.exec(name, command, &options).await?;
            let (status, mut output) = process.take_status().zip(process.stdout()).context("no streams")?;
            let mut bytes = Vec::new();
            (&mut output).take(MAX_BODY_BYTES as u64).read_to_end(&mut bytes).await?;
            tokio::io::copy(&mut output, &mut tokio::io::sink()).await?;
            let status = status.await.context("the connection closed before the command had exited")?;
            ensure!(status.status.as_deref() == Some("Success"), "{}", status.message.unwrap_or_default());
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let outcome = self.api.handle.block_on(Clock::real().timeout(self.load.timeout, exec));
        outcome.unwrap_or_else(|_| Err(timed_out("exit", self.load.timeout))).with_context(|| format!("in {name}"))
    }

    fn write(&self, number: usize, each_member: bool) -> Result<()> {
        let name = format!("chaos-{}-{}-{number}", self.world.run_id, self.index);
        let object = json!({"metadata": {"name": name, "labels": {RUN_LABEL: self.world.run_id}}});
        let call =
            client::Request::post(&config_maps(self.world.scenario.namespace()), &object).timeout(self.load.timeout);
        if each_member {
            self.api.exchange(number % self.api.members(), &call)?;
        } else {
            self.api.send(&call)?;
        }
        let now = self.world.now();
        self.world.acknowledged.lock().push((name, now));
        Ok(())
    }
}

pub(crate) fn config_maps(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/configmaps")
}
