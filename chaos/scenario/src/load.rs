//! Sends each load at its rate, whether or not earlier requests have been answered, and records every outcome.

mod resolver;
mod socket;

use std::collections::BTreeSet;
use std::thread::Scope;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::AttachParams;
use quorate_api::selector::LabelSelector;
use quorate_env::Clock;
use quorate_lab::await_until::await_until;
use quorate_lab::interrupt;
use quorate_reflector::client::{self, escape, text};
use serde_json::json;
use tokio::io::AsyncReadExt;

use self::socket::{Client, MAX_BODY_BYTES, is_timeout, timed_out};
use crate::api::Api;
use crate::observe::{matches, ready_pods};
use crate::recording::{LostWrite, Request, Writes};
use crate::spec::load::{ID, Load, Probe};
use crate::validate::sources;
use crate::world::{RUN_LABEL, World, on_each, seconds};

/// A load that has sent this many stops, and fails the run.
pub(crate) const MAX_REQUESTS: usize = 2_000_000;
const READ_ATTEMPTS: usize = 3;
const READ_PAUSE: Duration = Duration::from_millis(100);
/// Threads that read the application's writes back.
const READERS: usize = 8;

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

/// Reads the acknowledged writes back, from each member by itself.
pub(crate) fn read_back(world: &World<'_>) -> Result<Writes> {
    let (acknowledged, api) = (world.acknowledged.lock().clone(), &world.apis[0]);
    let mut writes = Writes { acknowledged: acknowledged.len(), members: api.members(), lost: Vec::new() };
    let names =
        world.testbed.map_or_else(|| vec!["the cluster".to_owned()], |at| at.topology.names(&at.topology.members(0)));
    for (position, member) in names.iter().enumerate().filter(|_| !acknowledged.is_empty()) {
        let stored =
            api.only(position).list(&config_maps(world.scenario.namespace()), &format!("{RUN_LABEL}={}", world.run_id));
        let stored = stored.with_context(|| format!("cannot read the writes back from {member}"))?;
        let stored: BTreeSet<&str> = stored.iter().map(|object| text(object, "/metadata/name")).collect();
        let lost = acknowledged.iter().filter(|(name, _)| !stored.contains(name.as_str()));
        writes.lost.extend(lost.map(|(name, time)| LostWrite {
            name: name.clone(),
            acknowledged: *time,
            member: member.clone(),
        }));
    }
    let written = world.written.lock().clone();
    writes.acknowledged += written.len();
    writes.members = if acknowledged.is_empty() { 1 } else { writes.members };
    writes.lost.extend(lost_by_application(world, &written)?);
    Ok(writes)
}

fn lost_by_application(world: &World<'_>, written: &[(usize, String, f64)]) -> Result<Vec<LostWrite>> {
    let lost = |(index, id, time): &(usize, String, f64)| {
        let sender = Sender::new(world, *index, 0);
        let probe = sender.load.read_back.as_ref().context("the load has no `readBack`")?;
        let why = why_missing(id, world.scenario.settle_timeout, |attempt| sender.send(probe, attempt, id))?;

        let name = why.map(|why| format!("{id} of {} ({why})", sender.load.name));
        anyhow::Ok(name.map(|name| LostWrite { name, acknowledged: *time, member: String::new() }))
    };

    let shares: Vec<_> = written.chunks(written.len().div_ceil(READERS).max(1)).collect();
    let found = on_each(&shares, |share| share.iter().map(lost).collect::<Result<Vec<_>>>());
    interrupt::check()?;
    Ok(found?.into_iter().flatten().flatten().collect())
}

/// None if the write is there. It is read again, since a replica may lag. A read that times out shows nothing either way.
fn why_missing(id: &str, deadline: Duration, read: impl Fn(usize) -> Result<String>) -> Result<Option<String>> {
    let mut why = None;

    for attempt in 0..READ_ATTEMPTS {
        std::thread::sleep(if attempt == 0 { Duration::ZERO } else { READ_PAUSE });
        let answer = await_until(&format!("the read of {id}"), deadline, || match read(attempt) {
            Err(error) if is_timeout(&error) => Err(error),
            answer => Ok(Some(answer)),
        })?;

        why = Some(match answer {
            Ok(answer) if answer.contains(id) => return Ok(None),
            Ok(answer) => format!("the read gave {:?}", answer.chars().take(60).collect::<String>()),
            Err(error) => format!("{error:#}"),
        });
    }

    Ok(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_times_out_does_not_show_a_lost_write() {
        let slow = |_| Err(timed_out("exit", Duration::from_secs(5)).context("in db-0"));
        let error = why_missing("1x", Duration::ZERO, slow).unwrap_err();
        assert_eq!(error.to_string(), "the read of 1x: not within 0ns: in db-0: no exit within 5s");

        let why = why_missing("1x", Duration::ZERO, |_| Ok(String::new())).unwrap();
        assert_eq!(why.as_deref(), Some("the read gave \"\""));
    }
}
