//! The clusters of a topology as real processes: each machine has a network namespace and a routed subnet of its own.

mod copy;
mod disks;
mod hosts;
mod machine;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use parking_lot::Mutex;
use quorate_api::quorate::routes::STATUS_PATH;
use quorate_lab::await_until::await_until;
use quorate_lab::clock::ProcessClock;
use quorate_lab::disk;
use quorate_lab::lab::{self, Lab};
use quorate_lab::partial::PartialFault;
use quorate_lab::process::run;
use quorate_lab::router::Router;
use quorate_reflector::client::{Request, text};
use serde_json::{Value, json};
use tokio::runtime::Handle;

use self::disks::Disks;
pub(crate) use self::machine::{Avoided, Machine};
use crate::api::{self, Api, is_ready, tolerate};
use crate::spec::Scenario;
use crate::spec::step::{Action, faults};
use crate::spec::topology::{Role, Topology};
use crate::world::say;

/// From the start of a process until it is ready; a node's first start unpacks images.
const READY_DEADLINE: Duration = Duration::from_secs(180);
const LEADER_DEADLINE: Duration = Duration::from_secs(30);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
pub(crate) const API_PORT: u16 = 6443;
const PEER_PORT: u16 = 2380;

#[derive(Debug, Clone)]
pub(crate) struct Programs {
    pub(crate) binary: PathBuf,
    pub(crate) upgrade_to: Option<PathBuf>,
    pub(crate) archives: Vec<PathBuf>,
    /// What the members start from. Nodes are simulated then.
    pub(crate) snapshot: Option<PathBuf>,
    /// Decrypts the snapshot.
    pub(crate) recovery_key_file: Option<PathBuf>,
}

pub(crate) struct Testbed {
    pub(crate) topology: Topology,
    pub(crate) programs: Programs,
    pub(crate) router: Router,
    pub(crate) machines: Vec<Machine>,
    /// The nodes' join token, by cluster.
    tokens: Mutex<Vec<String>>,
    lab: Lab,
}

/// The machines that a fault of the given kind can hit.
pub(crate) fn exposed(scenario: &Scenario, topology: &Topology, is_kind: fn(Action) -> bool) -> Vec<usize> {
    let of_kind = faults(&scenario.faults).into_iter().filter(|fault| is_kind(fault.action));
    of_kind.flat_map(|fault| fault.target.candidates(topology).unwrap_or_default().concat()).collect()
}

pub(crate) fn needs_disk(action: Action) -> bool {
    matches!(action, Action::SlowDisk(_) | Action::FullDisk | Action::Partial(PartialFault::HangDisk))
}

pub(crate) fn needs_clock(action: Action) -> bool {
    matches!(action, Action::ClockJump { .. })
}

/// Moves this process into mount and network namespaces of its own. Must be called before any thread is started.
pub(crate) fn enter(keep: bool) -> Result<Lab> {
    let denied = "cannot create namespaces; run as root on a machine, or in a privileged container";
    disk::keep_mounts_private().context(denied)?;
    lab::isolate_run_directory().context(denied)?;
    Lab::enter(keep)
}

impl Testbed {
    /// Networks, disks and clocks; no process runs before [`Testbed::start`].
    pub(crate) fn new(lab: Lab, scenario: &Scenario, topology: &Topology, programs: Programs) -> Result<Self> {
        let router = Router::start(Duration::ZERO, scenario.seed)?;
        let mut testbed =
            Self { topology: topology.clone(), programs, router, machines: Vec::new(), tokens: Mutex::default(), lab };
        let (disks, clocks) = (exposed(scenario, topology, needs_disk), exposed(scenario, topology, needs_clock));
        let power_cuts = faults(&scenario.faults).into_iter().filter(|fault| fault.cuts_power());
        let unpowered: Vec<usize> =
            power_cuts.flat_map(|fault| fault.target.candidates(topology).unwrap_or_default().concat()).collect();
        for (index, spec) in topology.machines.iter().enumerate() {
            let (address, directory) = (testbed.lab.add_routed(index)?, &testbed.lab.dir);
            let loses_power = unpowered.contains(&index) && !(testbed.is_copy() && spec.role == Role::Node);
            let disk = Disks::create(directory, spec, disks.contains(&index), loses_power)?;
            let setting = directory.join(format!("{}.clock", spec.name));
            let clock = clocks.contains(&index).then(|| ProcessClock::new(&setting)).transpose()?;
            testbed.machines.push(Machine::new(index, &spec.name, address, disk, clock, &testbed.programs.binary));
            spec.host.iter().try_for_each(|host| testbed.prepare_host(index, host))?;
        }
        for index in exposed(scenario, topology, |action| action == Action::Partial(PartialFault::StallLog)) {
            testbed.machines[index].pipes_log = true;
        }
        for (from, one) in testbed.machines.iter().enumerate() {
            for (to, other) in testbed.machines.iter().enumerate() {
                testbed.router.set_delay(one.address, other.address, topology.round_trip(from, to) / 2);
            }
        }
        Ok(testbed)
    }

    /// Starts everything, and returns a client for each cluster.
    pub(crate) fn start(&self, namespaces: &[&str], handle: &Handle) -> Result<Vec<Api>> {
        let clusters = 0..self.topology.clusters.len();
        let apis = clusters.clone().map(|cluster| self.create_pki(cluster, handle)).collect::<Result<Vec<_>>>()?;
        self.programs.snapshot.iter().try_for_each(|snapshot| self.restore(snapshot))?;
        for (role, word) in [(Role::Host, "hosts"), (Role::Member, "members"), (Role::Node, "nodes")] {
            let machines = self.topology.select(|machine| machine.role == role);
            if role == Role::Host && machines.is_empty() {
                continue;
            }
            if role == Role::Node && self.is_copy() {
                self.adopt_copy(&apis[0], namespaces)?;
            } else if role == Role::Node {
                apis.iter().skip(usize::from(apis.len() > 1)).try_for_each(|api| self.publish_hosts(api))?;
                let tokens = clusters.clone().map(|cluster| self.quorate(cluster, &["token", "create"]));
                *self.tokens.lock() = tokens.collect::<Result<_>>()?;
            }
            say(format_args!("starting {word}: {}", machines.len()));
            machines.iter().try_for_each(|index| self.launch(*index))?;
            machines.iter().try_for_each(|index| self.await_ready(*index, &apis))?;
        }
        // The clients of an exported Service need its namespace in their own cluster, too.
        for (api, name) in apis.iter().flat_map(|api| namespaces.iter().map(move |name| (api, name))) {
            tolerate(409, api.retry(&Request::post("/api/v1/namespaces", &json!({"metadata": {"name": name}}))))?;
        }
        for (cluster, name) in self.topology.clusters.iter().enumerate().skip(1) {
            say(format_args!("joining cluster {name} to the hub"));
            let kubeconfig = self.file(cluster, "kubeconfig").display().to_string();
            self.quorate(0, &["federation", "join", name, "--member-kubeconfig", &kubeconfig, "--timeout", "2m"])?;
        }
        Ok(apis)
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.programs.snapshot.is_some()
    }

    pub(crate) fn file(&self, cluster: usize, name: &str) -> PathBuf {
        self.lab.dir.join(format!("{name}-{cluster}"))
    }

    fn quorate(&self, cluster: usize, words: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.programs.binary);
        command.args(words).env("KUBECONFIG", self.file(cluster, "kubeconfig"));
        machine::without_proxy(&mut command);
        Ok(run(command)?.trim().to_owned())
    }

    fn create_pki(&self, cluster: usize, handle: &Handle) -> Result<Api> {
        let url = |member: &usize| format!("https://{}:{API_PORT}", self.machines[*member].address);
        let (members, kubeconfig) = (self.topology.members(cluster), self.file(cluster, "kubeconfig"));
        let [pki, out] = [&self.file(cluster, "pki"), &kubeconfig].map(|path| path.display().to_string());
        self.quorate(cluster, &["pki", "create", "--dir", &pki])?;
        self.quorate(cluster, &["kubeconfig", "--pki-dir", &pki, "--server", &url(&members[0]), "--out", &out])?;
        let mut config = api::config(&kubeconfig, None, handle)?;
        config.proxy_url = None;
        let configs = members.iter().map(|member| {
            config.cluster_url = url(member).parse()?;
            Ok(config.clone())
        });
        Api::new(configs.collect::<Result<_>>()?, handle)
    }

    fn arguments(&self, index: usize) -> Vec<String> {
        let (spec, machine) = (&self.topology.machines[index], &self.machines[index]);
        let members = self.topology.members(spec.cluster);
        let list = |entry: fn(&Machine) -> String| {
            members.iter().map(|at| entry(&self.machines[*at])).collect::<Vec<_>>().join(",")
        };
        let mut flags = vec![
            format!("--name={}", spec.name),
            format!("--zone={}", spec.zone),
            format!("--data-dir={}", machine.disks.data_dir.display()),
        ];
        let (command, more) = match spec.role {
            Role::Member => {
                flags.extend([
                    format!("--pki-dir={}", self.file(spec.cluster, "pki").display()),
                    format!("--listen={}:{API_PORT}", machine.address),
                    format!("--listen-peer={}:{PEER_PORT}", machine.address),
                    format!(
                        "--initial-members={}",
                        list(|member| format!("{}={}:{PEER_PORT}", member.name, member.address))
                    ),
                ]);
                flags.extend((self.topology.is_federation() && spec.cluster == 0).then(|| "--hub".to_owned()));
                flags.extend(self.is_copy().then(|| "--replace-pki".to_owned()));
                ("server", &self.topology.member_flags)
            }
            Role::Node if self.is_copy() => return self.simulator_arguments(index),
            Role::Node => {
                flags.push(format!("--join={}", list(|member| format!("{}:{API_PORT}", member.address))));
                flags.extend(self.runtime_flags(index, &self.topology.node_flags));
                ("node", &self.topology.node_flags)
            }
            Role::Host => {
                flags.retain(|flag| !flag.starts_with("--zone"));
                flags.extend(self.runtime_flags(index, &[]).into_iter().chain(self.host_flags(index)));
                ("up", &Vec::new())
            }
        };
        [vec![command.to_owned()], flags, more.clone()].concat()
    }

    /// For a machine that runs containers, beside the user's `own` flags.
    fn runtime_flags(&self, index: usize, own: &[String]) -> Vec<String> {
        let machine = &self.machines[index];
        let mut flags = vec![
            format!("--node-address={}", machine.address),
            format!("--cgroup-root={}", self.lab.cgroup_root(&machine.name)),
            "--runtime=containerd".to_owned(),
        ];

        flags.extend(self.programs.archives.iter().map(|archive| format!("--image-archives={}", archive.display())));
        if !own.iter().any(|flag| flag.starts_with("--eviction-hard")) {
            flags.push(format!("--eviction-hard={}", lab::EVICTION_HARD));
        }
        flags
    }

    /// Starts a machine's process, on its old data if it has any.
    pub(crate) fn launch(&self, index: usize) -> Result<()> {
        let spec = &self.topology.machines[index];
        let token = self.tokens.lock().get(spec.cluster).cloned().filter(|_| spec.role == Role::Node);
        self.machines[index].launch(&self.arguments(index), token.as_deref(), &self.lab.dir)
    }

    pub(crate) fn await_ready(&self, index: usize, apis: &[Api]) -> Result<()> {
        let (spec, machine) = (&self.topology.machines[index], &self.machines[index]);
        let (api, mut unready) = (&apis[spec.cluster], machine.nodes.lock().clone());
        let ready = await_until(&format!("{} to be ready", spec.name), READY_DEADLINE, || {
            if !machine.is_running() {
                let hint = if self.is_copy() { "\ngive the copy its cluster's flags in `memberFlags`" } else { "" };
                return Ok(Some(Err(anyhow!("{} has exited:\n{}{hint}", spec.name, machine.log_tail()))));
            }
            if let Some(host) = &spec.host {
                self.probe_host(index, host)?;
            } else if spec.role == Role::Member {
                api.exchange(self.position(index), &Request::get("/readyz").timeout(STATUS_TIMEOUT))?;
            } else {
                // After a short outage the Ready condition is still the old one; a renewed Lease is not.
                while let Some(node) = unready.last() {
                    ensure!(renewal(api, node)? >= machine.launched(), "the Lease of {node} is not renewed");
                    ensure!(is_ready(&api.get(&format!("/api/v1/nodes/{node}"))?), "the Node {node} is not Ready");
                    unready.pop();
                }
            }
            Ok(Some(Ok(())))
        });
        ready?
    }

    pub(crate) fn lease_renewal(&self, node: usize, apis: &[Api]) -> Result<jiff::Timestamp> {
        let spec = &self.topology.machines[node];
        renewal(&apis[spec.cluster], &spec.name)
    }

    /// A member's place among its cluster's members, and so in its [`Api`].
    pub(crate) fn position(&self, member: usize) -> usize {
        self.topology.members(self.topology.machines[member].cluster).iter().take_while(|at| **at != member).count()
    }

    /// The member's own view of its cluster.
    pub(crate) fn status(&self, member: usize, apis: &[Api]) -> Result<Value> {
        let call = Request::get(STATUS_PATH).timeout(STATUS_TIMEOUT);
        let response = apis[self.topology.machines[member].cluster].exchange(self.position(member), &call)?;
        Ok(serde_json::from_str(&response)?)
    }

    /// The member that a majority reports as its leader.
    pub(crate) fn leader(&self, cluster: usize, apis: &[Api]) -> Result<usize> {
        let members = self.topology.members(cluster);
        await_until("a leader that a majority follows", LEADER_DEADLINE, || {
            let up = members.iter().filter(|member| !self.machines[**member].is_down());
            let views: Vec<Value> = up.filter_map(|member| self.status(*member, apis).ok()).collect();
            let votes =
                |member: usize| views.iter().filter(|view| view["leader"] == self.machines[member].name).count();
            Ok(members
                .iter()
                .copied()
                .find(|member| !self.machines[*member].is_down() && votes(*member) * 2 > members.len()))
        })
    }

    /// Whether faults have left a cluster any member.
    pub(crate) fn has_api(&self, cluster: usize) -> bool {
        self.topology.members(cluster).iter().any(|member| !self.machines[*member].is_down())
    }

    /// Every process of a machine, containers included.
    pub(crate) fn processes(&self, index: usize) -> Result<Vec<i32>> {
        self.lab.processes_of(index, &self.machines[index].name)
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.lab.dir
    }

    /// The processes that have exited though no fault ended them, with the ends of their logs.
    pub(crate) fn crashes(&self) -> Vec<String> {
        self.machines.iter().filter_map(Machine::crash).collect()
    }
}

fn renewal(api: &Api, node: &str) -> Result<jiff::Timestamp> {
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}");
    Ok(text(&api.get(&path)?, "/spec/renewTime").parse()?)
}

impl Drop for Testbed {
    /// Nothing of these clusters is kept, so they are killed, which is much faster than a shutdown.
    fn drop(&mut self) {
        for machine in &self.machines {
            let _swept_below = machine.kill();
        }
        // Disks are unmounted first, or the sweep would leave them nothing to unmount.
        self.machines.clear();
        self.lab.sweep();
        self.lab.ended_in_order();
    }
}
