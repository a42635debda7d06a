//! Persistent volumes, by the scripts in `tests/volumes`. They may kill, stop and start the node agents:
//! `! kill each node`, `! stop each node`, `! start each node`. The argument `--long` adds the slow ones.
//!
//! If `QUORATE_RELEASED` names a released binary, the upgrade's script is added, with `! start the release on node-1`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::etcd::python;
use crate::script::Script;
use crate::script::shell::{Stage, play_on};
use quorate_demo::cluster::{Cluster, Runtime};
use quorate_demo::scenario::Scenario;
use quorate_demo::tools::repository;
use quorate_lab::lab::{Lab, STOP_PODS};
use quorate_lab::process::Process;

/// Scenarios whose name contains this need [`python::clients`], which must be fetched before a lab is entered.
pub const NEEDS_PYTHON: &str = "volumes: CSI";
const RELEASED: &str = "QUORATE_RELEASED";

pub fn scenarios(runtime: Runtime) -> Vec<(&'static str, Scenario)> {
    let is_long = std::env::args().any(|word| word == "--long");
    let mut all: Vec<(&'static str, Scenario)> = Vec::new();
    if runtime == Runtime::Containerd {
        all.push(("volumes: petset.yaml keeps its data, and reclaim policies hold", |on| play(on, "petset", &[])));
        all.push(("volumes: add-ons find the kubelet's paths and logs", |on| play(on, "kubelet-paths", &[])));
        all.push(("volumes: mounts and bad input", |on| play(on, "mounts", &[])));
        all.push(("volumes: CSI from provisioning to detaching, with a killed agent", |on| {
            play_with_driver(on, "csi")
        }));
        all.push(("volumes: CSI calls that fail or hang", |on| play_with_driver(on, "faults")));
    }
    if runtime == Runtime::Containerd && is_long {
        all.push(("volumes: long: a StatefulSet's claims are recreated and collected", |on| {
            play(on, "statefulset", &[])
        }));
        all.push(("volumes: long: block devices and mount options", |on| play(on, "devices", &[])));
        all.push(("volumes: long: zones, and the default class yields", |on| play(on, "zones", &[])));
        all.push(("volumes: CSI, long: dead servers, lost mounts and a shutdown", |on| {
            play_with_driver(on, "outages")
        }));
    }
    if runtime == Runtime::Containerd && std::env::var_os(RELEASED).is_some() {
        all.push(("volumes: CSI and other volumes of a release's pods", |on| play_with_driver(on, "upgrade")));
    }
    all
}

struct Nodes<'a> {
    cluster: &'a mut Cluster,
    /// The command line of each node.
    commands: Vec<Vec<String>>,
}

impl Stage for Nodes<'_> {
    fn prepare(&self, command: &mut Command, directory: &Path) {
        self.cluster.prepare(command, directory);
        command.env("LAB", &self.cluster.lab.dir).env("MEMBER", self.cluster.members[0].api());
    }

    fn direct(&mut self, directive: &str) -> Result<()> {
        let nodes = &mut self.cluster.nodes;
        match directive {
            "kill each node" => nodes.iter_mut().try_for_each(|node| node.process.kill()),
            "stop each node" => {
                nodes.iter_mut().try_for_each(|node| node.process.ask_to_end())?;
                nodes.iter_mut().try_for_each(|node| node.process.stop_well())
            }
            "start each node" => self.start(),
            "restore the default shutdown grace period" => {
                for words in &mut self.commands {
                    let flag = words
                        .iter()
                        .position(|word| word == "--shutdown-grace-period")
                        .context(directive.to_owned())?;
                    words.drain(flag..flag + 2);
                }
                Ok(())
            }
            "start the release on node-1" => self.start_release(),
            other => self.cluster.direct(other),
        }
    }
}

impl Nodes<'_> {
    fn start(&mut self) -> Result<()> {
        for (index, words) in self.commands.clone().iter().enumerate() {
            self.spawn(index, words)?;
        }
        self.cluster.await_nodes_ready()
    }

    fn start_release(&mut self) -> Result<()> {
        let mut words = self.commands[0].clone();
        words[0] = std::env::var(RELEASED).context(RELEASED)?;
        self.spawn(0, &words)?;
        self.start()
    }

    /// Does nothing if the node runs.
    fn spawn(&mut self, index: usize, words: &[String]) -> Result<()> {
        let node = &mut self.cluster.nodes[index];
        if !node.process.is_running() {
            let mut command = Command::new("nsenter");
            command.arg(format!("--net={}", Lab::namespace(index).display())).args(words).envs(STOP_PODS);
            node.process = Process::spawn(&node.name, &self.cluster.lab.dir, command)?;
        }
        Ok(())
    }
}

fn command_line(process: &Process) -> Result<Vec<String>> {
    let line = std::fs::read_to_string(format!("/proc/{}/cmdline", process.id()))?;
    ensure!(!line.is_empty(), "{} has exited", process.name);
    Ok(line.split_terminator('\0').map(str::to_owned).collect())
}

fn play_with_driver(cluster: &mut Cluster, name: &str) -> Result<()> {
    play(cluster, name, &[python::clients()?.join("python/bin")])
}

pub(super) fn play(cluster: &mut Cluster, name: &str, programs: &[PathBuf]) -> Result<()> {
    let (scripts, directory) = (repository().join("tests/volumes"), cluster.lab.dir.join(format!("volumes-{name}")));
    std::fs::create_dir_all(&directory)?;
    std::fs::copy(&cluster.kubectl.kubeconfig, directory.join("kubeconfig"))?;
    let mut path = [programs, &[scripts.join("bin")]].concat();
    for program in [&cluster.tools.kubectl, &cluster.tools.quorate] {
        path.extend(program.parent().filter(|folder| folder.is_dir()).map(std::path::absolute).transpose()?);
    }
    let script = Script::read_with_directives(&scripts.join(format!("{name}.txt")))?;
    let commands = cluster.nodes.iter().map(|node| command_line(&node.process)).collect::<Result<_>>()?;
    let mut stage = Nodes { cluster, commands };
    let outcome = play_on(&script, &mut stage, &path, &directory);
    // A script that has failed may have left the nodes down.
    outcome.and(stage.start().context("starting the nodes again"))
}
