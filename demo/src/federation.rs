//! A running federation: a hub and member clusters, each machine in a network namespace of its own.
//!
//! All clusters keep the default pod and service ranges, which overlap. The test process sits on the bridge between the
//! machines and reaches all of them, whatever is cut. [`directive`] lists what scripts can ask for, [`fault`] the faults.
//!
//! For each machine the working directory holds `NAME.address`, `NAME.netns`, `NAME.data`, `NAME.pid` and `NAME.log`, and
//! for each cluster `NAME.kc`.

pub mod directive;
pub mod fault;

use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use crate::backoff::await_with_backoff;
use crate::cluster::{Runtime, is_ready, path_text};
use crate::kubectl::Kubectl;
use crate::tools::{Tools, repository};
use quorate_lab::lab::{self, Lab, leftovers};
use quorate_lab::process::{Process, run};

/// The name of the hub, or of the balancer in front of its members.
pub const HUB: &str = "hub";
pub const API_PORT: u16 = 6443;
const PEER_PORT: u16 = 2380;
/// From the start of a process to a Ready node; the first start unpacks images.
const READY_DEADLINE: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Only a network namespace.
    Empty,
    /// An API server without nodes, or the balancer in front of some.
    Hub,
    Cluster(Runtime),
}

#[derive(Debug)]
pub struct Machine {
    pub name: String,
    pub address: Ipv4Addr,
    /// Its network namespace, as a file.
    pub namespace: PathBuf,
    index: usize,
    role: Role,
    /// The arguments of `quorate`, kept for restarts.
    arguments: Vec<String>,
    process: Option<Process>,
}

#[derive(Debug)]
pub struct Federation {
    machines: Vec<Machine>,
    /// Where commands run, and where kubeconfigs and logs are.
    pub directory: PathBuf,
    pub tools: Tools,
    pub lab: Lab,
}

impl Federation {
    /// An empty lab. The calling thread leaves the machine's network for good, so give each lab a thread of its own, and
    /// run one lab at a time.
    pub fn enter(tools: Tools, directory: &Path) -> Result<Self> {
        ensure!(nix::unistd::geteuid().is_root(), "a federation lab needs root, for its network namespaces");
        std::fs::create_dir_all(directory)?;
        lab::isolate_run_directory().context("a mount namespace with a /run of its own")?;
        let federation = Self { machines: Vec::new(), directory: directory.to_owned(), tools, lab: Lab::enter(false)? };
        fault::install()?;
        Ok(federation)
    }

    pub fn machine(&self, name: &str) -> Result<&Machine> {
        self.machines.iter().find(|machine| machine.name == name).with_context(|| format!("no machine named {name:?}"))
    }

    /// Adds a machine on which nothing runs.
    pub(crate) fn add_machine(&mut self, name: &str) -> Result<usize> {
        ensure!(self.machine(name).is_err(), "a machine named {name:?} exists already");
        let index = self.machines.len();
        let (address, _prefix) = self.lab.add_node(index)?;
        let namespace = Lab::namespace(index);
        std::fs::write(self.file(name, "address"), format!("{address}\n"))?;
        symlink(&namespace, self.file(name, "netns"))?;
        symlink(self.lab.dir.join(name), self.file(name, "data"))?;
        let name = name.to_owned();
        let arguments = Vec::new();
        self.machines.push(Machine { name, address, namespace, index, role: Role::Empty, arguments, process: None });
        Ok(index)
    }

    /// Starts a hub and waits until it is ready. Several members are named `hub-a`, `hub-b`, and so on.
    pub fn hub(&mut self, members: usize, flags: &[&str]) -> Result<()> {
        let front = self.add_machine(HUB)?;
        if members == 1 {
            let mut arguments = self.up_arguments(front)?;
            arguments.push("--hub".to_owned());
            self.launch(front, Role::Hub, arguments, flags)?;
            return self.await_ready(front);
        }
        let pki = path_text(&self.lab.dir.join("hub-pki"))?.to_owned();
        self.quorate(&["pki", "create", "--dir", &pki])?;
        let names = ('a'..='z').take(members).map(|letter| format!("{HUB}-{letter}"));
        let indexes = names.map(|name| self.add_machine(&name)).collect::<Result<Vec<_>>>()?;
        let list = |entry: fn(&Machine) -> String| {
            indexes.iter().map(|index| entry(&self.machines[*index])).collect::<Vec<_>>().join(",")
        };
        let peers = list(|machine| format!("{}={}:{PEER_PORT}", machine.name, machine.address));
        let servers = list(|machine| format!("{}:{API_PORT}", machine.address));
        let balancer = self.machines[front].address;
        for index in &indexes {
            let Machine { name, address, .. } = &self.machines[*index];
            let mut arguments = words(&format!(
                "server --hub --name {name} --zone zone-{name} --listen {address}:{API_PORT} --listen-peer \
                 {address}:{PEER_PORT} --initial-members {peers} --tls-san {balancer}"
            ));
            arguments
                .extend(["--pki-dir", &pki, "--data-dir", path_text(&self.lab.dir.join(name))?].map(str::to_owned));
            self.launch(*index, Role::Hub, arguments, flags)?;
        }
        let arguments = words(&format!("balancer --members {servers} --listen {balancer}:{API_PORT}"));
        self.launch(front, Role::Hub, arguments, &[])?;
        for index in indexes.into_iter().chain([front]) {
            let Machine { name, address, .. } = &self.machines[index];
            let (server, out) = (format!("https://{address}:{API_PORT}"), self.kubeconfig(name));
            self.quorate(&["kubeconfig", "--pki-dir", &pki, "--server", &server, "--out", path_text(&out)?])?;
            self.await_ready(index)?;
        }
        Ok(())
    }

    /// Starts one-node clusters side by side and waits until their nodes are Ready. Each node has its cluster's name.
    pub fn clusters(&mut self, names: &[&str], runtime: Runtime, flags: &[&str]) -> Result<()> {
        let indexes = names.iter().map(|name| self.add_machine(name)).collect::<Result<Vec<_>>>()?;
        for index in &indexes {
            let mut arguments = self.up_arguments(*index)?;
            arguments.extend(self.node_arguments(*index, runtime)?);
            self.launch(*index, Role::Cluster(runtime), arguments, flags)?;
        }
        indexes.into_iter().try_for_each(|index| self.await_ready(index))
    }

    /// Adds a node with real containers to a cluster, and waits until it is Ready. `NAME.kc` leads to that cluster.
    pub fn node(&mut self, name: &str, cluster: &str, flags: &[&str]) -> Result<()> {
        let (index, kubeconfig) = (self.add_machine(name)?, self.kubeconfig(cluster));
        symlink(&kubeconfig, self.kubeconfig(name))?;
        let token = self.quorate(&["token", "create", "--kubeconfig", path_text(&kubeconfig)?])?;
        let server = self.machine(cluster)?.address;
        let mut arguments = words(&format!("node --name {name} --join {server}:{API_PORT} --token {token}"));
        arguments.extend(["--data-dir", path_text(&self.lab.dir.join(name))?].map(str::to_owned));
        arguments.extend(self.node_arguments(index, Runtime::Containerd)?);
        self.launch(index, Role::Cluster(Runtime::Containerd), arguments, flags)?;
        self.await_ready(index)
    }

    /// Joins clusters by their kubeconfigs and waits until the hub reports them Ready.
    pub fn join(&self, names: &[&str]) -> Result<()> {
        for name in names {
            self.quorate(&["federation", "join", name, "--member-kubeconfig", path_text(&self.kubeconfig(name))?])?;
        }
        names.iter().try_for_each(|name| {
            await_with_backoff(&format!("cluster {name} to be Ready"), READY_DEADLINE, || {
                let cluster = self.kubectl(HUB).get(&["clusters.federation.quorate.io", name])?;
                ensure!(is_ready(&cluster), "{}", cluster["status"]);
                Ok(Some(()))
            })
        })
    }

    pub fn kubeconfig(&self, name: &str) -> PathBuf {
        self.file(name, "kc")
    }

    pub fn kubectl(&self, name: &str) -> Kubectl {
        let (program, cache) = (self.tools.kubectl.clone(), self.directory.join("cache"));
        Kubectl { program, kubeconfig: self.kubeconfig(name), cache, prefix: Vec::new() }
    }

    /// Runs `quorate` with the hub's kubeconfig and returns its standard output.
    pub fn quorate(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.tools.quorate);
        command.args(arguments).current_dir(&self.directory).env("KUBECONFIG", self.kubeconfig(HUB));
        run(command)
    }

    /// Runs bash text as a script's `$` line would, and returns its standard output.
    pub fn sh(&self, text: &str) -> Result<String> {
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(self.programs().into_iter().chain(std::env::split_paths(&inherited)))?;
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", text]).current_dir(&self.directory).env_clear();
        command.env("PATH", path).env("HOME", &self.directory).env("TESTS", repository().join("tests"));
        command.env("DEMO", repository().join("demo"));
        self.prepare(&mut command, &self.directory);
        run(command)
    }

    /// The folders that go before the `PATH` of commands.
    pub fn programs(&self) -> Vec<PathBuf> {
        let folders = [&self.tools.quorate, &self.tools.kubectl].map(|program| program.parent());
        let folders = folders.into_iter().flatten().filter(|folder| folder.is_dir()).map(Path::to_owned);
        folders.chain(["demo/bin", "tests/federation/bin"].map(|folder| repository().join(folder))).collect()
    }

    /// The end of each process's log, for a failure's message.
    pub fn log_tails(&self) -> String {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.map(|it| format!("--- {}.log\n{}", it.name, it.log_tail())).collect::<Vec<_>>().join("\n")
    }

    /// Ends everything. Fails if a process has died by itself, or if anything is left behind.
    pub fn stop(mut self) -> Result<()> {
        let mut failures = Vec::new();
        for process in self.machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
            if let Some(status) = process.ended()?.filter(|status| !status.success() && !process.was_killed()) {
                failures.push(format!("{} exited with {status}:\n{}", process.name, process.log_tail()));
            }
        }
        let data = self.lab.dir.clone();
        drop(self);
        failures.extend(leftovers(&data)?.into_iter().map(|it| format!("left behind: {it}")));
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{name}.{extension}"))
    }

    fn up_arguments(&self, index: usize) -> Result<Vec<String>> {
        let Machine { name, address, .. } = &self.machines[index];
        let (data, kubeconfig) = (self.lab.dir.join(name), self.kubeconfig(name));
        let mut arguments = words(&format!("up --name {name} --listen {address}:{API_PORT}"));
        arguments.extend(["--data-dir", path_text(&data)?, "--kubeconfig", path_text(&kubeconfig)?].map(str::to_owned));
        Ok(arguments)
    }

    fn node_arguments(&self, index: usize, runtime: Runtime) -> Result<Vec<String>> {
        let Machine { name, address, .. } = &self.machines[index];
        let mut arguments = words(&format!(
            "--runtime {} --node-address {address} --shutdown-grace-period 0 --eviction-hard {}",
            runtime.flag(),
            lab::EVICTION_HARD
        ));
        if runtime == Runtime::Containerd {
            let archives = self.tools.images.as_ref().map_err(|reason| anyhow!("no real containers: {reason}"))?;
            let archives = archives.iter().map(|path| path_text(path)).collect::<Result<Vec<_>>>()?.join(",");
            arguments.extend(["--cgroup-root".to_owned(), self.lab.cgroup_root(name)]);
            arguments.extend(["--image-archives".to_owned(), archives]);
        }
        Ok(arguments)
    }

    fn launch(&mut self, index: usize, role: Role, mut arguments: Vec<String>, flags: &[&str]) -> Result<()> {
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        (self.machines[index].role, self.machines[index].arguments) = (role, arguments);
        self.spawn(index)
    }

    fn spawn(&mut self, index: usize) -> Result<()> {
        let machine = &self.machines[index];
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", machine.namespace.display())).arg(&self.tools.quorate);
        command.args(&machine.arguments).envs(lab::STOP_PODS).current_dir(&self.directory);
        let process = Process::spawn(&machine.name, &self.directory, command)?;
        std::fs::write(self.file(&machine.name, "pid"), format!("{}\n", process.id()))?;
        self.machines[index].process = Some(process);
        Ok(())
    }

    fn await_ready(&mut self, index: usize) -> Result<()> {
        let kubectl = self.kubectl(&self.machines[index].name);
        let Machine { name, role, process: Some(process), .. } = &mut self.machines[index] else { return Ok(()) };
        let ready = await_with_backoff(&format!("{name} to be ready"), READY_DEADLINE, || {
            if !process.is_running() {
                return Ok(Some(Err(anyhow!("{name} has exited"))));
            }
            // Without the file, kubectl would try its default server.
            ensure!(kubectl.kubeconfig.is_file(), "no kubeconfig");
            kubectl.run(&["get", "--raw", "/readyz", "--request-timeout=5s"])?;
            let has_node = *role == Role::Hub
                || kubectl.items(&["nodes"])?.iter().any(|node| node["metadata"]["name"] == **name && is_ready(node));
            Ok(has_node.then_some(Ok(())))
        });
        ready.and_then(|ready| ready).with_context(|| process.log_tail())
    }

    /// Points a command at the hub.
    pub fn prepare(&self, command: &mut Command, directory: &Path) {
        command.env("KUBECONFIG", self.kubeconfig(HUB)).env("KUBECACHEDIR", directory.join("cache"));
    }
}

impl Drop for Federation {
    /// Killing is much faster than a shutdown, which has tests of its own.
    fn drop(&mut self) {
        for process in self.machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
            let _stopped_when_dropped = process.kill();
        }
        self.machines.clear();
        self.lab.sweep();
        self.lab.ended_in_order();
    }
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
