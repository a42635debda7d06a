//! Members that serve etcd's API, each a process in a network namespace of its own.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_lab::authority::Authority;
use quorate_lab::await_until::await_until;
use quorate_lab::lab::Lab;
use quorate_lab::partial::{Injected, PartialFault, Target};
use quorate_lab::process::Process;
use quorate_lab::programs;
use tokio::runtime::Handle;

use super::clock::ProcessClock;
use super::contact::{Contact, Contacts, Leader};
use super::reach::{CLIENT_URL, provoke_log_line};
use quorate_lab::disk::Disk;

pub(super) const PEER_PORT: u16 = 2380;
/// From a start to the first answer that needs a leader, on a busy machine.
pub(crate) const SERVE_DEADLINE: Duration = Duration::from_secs(60);
/// Warnings, and malformed requests: a stalled log only matters to a member that logs.
const QUORATE_LOG_LEVEL: &str = "warn,quorate_raft_store_server::listener=debug";

/// Which program is run, with which timers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Program {
    Quorate,
    Etcd {
        binary: PathBuf,
        /// Of heartbeats and elections, in milliseconds; else etcd's defaults.
        timers: Option<(u32, u32)>,
    },
}

/// Where members can stand: made once, used by one cluster after the other.
#[derive(Debug)]
pub struct Places {
    pub addresses: Vec<Ipv4Addr>,
    authority: Authority,
    pub lab: Lab,
}

impl Places {
    pub fn new(mut lab: Lab, count: usize) -> Result<Self> {
        ensure!(lab.has_namespaces(), "members need network namespaces of their own: run this as root");
        let addresses = (0..count).map(|index| Ok(lab.add_node(index)?.0)).collect::<Result<Vec<_>>>()?;
        let authority = Authority::create(&lab.dir, &addresses)?;
        Ok(Self { addresses, authority, lab })
    }
}

/// One member, running or not.
#[derive(Debug)]
pub struct Member {
    pub name: String,
    /// Where its data directory is.
    pub home: PathBuf,
    pub process: Process,
    /// The clock that it is told, where it is not the machine's.
    pub clock: Option<ProcessClock>,
    /// Where the other members find it.
    pub peer_url: String,
    command: Command,
}

#[derive(Debug)]
pub struct Cluster {
    pub members: Vec<Member>,
    pub contacts: Contacts,
    pub handle: Handle,
    directory: PathBuf,
}

/// What differs from member to member beside name and address.
#[derive(Debug)]
pub struct Home {
    pub directory: PathBuf,
    pub clock: Option<ProcessClock>,
}

impl Cluster {
    /// Start one member in each of `homes` and wait until all serve. What they say goes to `directory`.
    pub fn start(
        program: &Program,
        places: &Places,
        directory: &Path,
        homes: Vec<Home>,
        handle: &Handle,
    ) -> Result<Self> {
        let _context = handle.enter();
        let directory = directory.to_owned();
        let mut cluster =
            Self { members: Vec::new(), contacts: Contacts::default(), handle: handle.clone(), directory };
        for (index, home) in homes.into_iter().enumerate() {
            let name = format!("m{index}");
            let command = command(program, places, index, &home)?;
            let process = Process::spawn_piped(&name, &cluster.directory, with_state(&command, "new"))?;
            cluster.contacts.0.push(Contact::new(&name, &Lab::namespace(index)));
            let (home, clock, peer_url) = (home.directory, home.clock, peer_url(places.addresses[index]));
            cluster.members.push(Member { name, home, process, clock, peer_url, command });
        }
        for index in 0..cluster.members.len() {
            cluster.await_serving(index)?;
        }
        Ok(cluster)
    }

    /// Start a member again, on what is in its home now. With an empty one it awaits that the others add it.
    pub fn launch(&mut self, index: usize) -> Result<()> {
        let member = &mut self.members[index];
        member.process = Process::spawn_piped(&member.name, &self.directory, with_state(&member.command, "existing"))?;
        Ok(())
    }

    /// Wait until a member that was launched answers a read that needs the leader.
    pub(crate) fn await_serving(&mut self, index: usize) -> Result<()> {
        let member = &mut self.members[index];
        let contact = &self.contacts.0[index];
        let served = await_until(&format!("{} to serve", member.name), SERVE_DEADLINE, || {
            if let Some(status) = member.process.ended()? {
                return Ok(Some(Err(status)));
            }
            self.handle.block_on(contact.head()).map(|_revision| Some(Ok(())))
        });
        match served.with_context(|| member.process.log_tail())? {
            Ok(()) => Ok(()),
            Err(status) => anyhow::bail!(
                "{} exited unexpectedly \
                ({status}):\n{}",
                member.name,
                member.process.log_tail()
            ),
        }
    }

    pub(crate) fn relaunch(&mut self, index: usize) -> Result<()> {
        self.launch(index)?;
        self.await_serving(index)
    }

    /// Injects a partial fault into a member. `disk` is that member's.
    pub(crate) fn impair(&self, index: usize, fault: PartialFault, disk: Option<&Disk>) -> Result<Injected> {
        let member = &self.members[index];
        let namespace = &Lab::namespace(index);
        let injected = fault.inject(Target { process: &member.process, namespace, ports: &[PEER_PORT], disk })?;

        if fault == PartialFault::StallLog {
            let peer = member.peer_url.trim_start_matches("https://").parse()?;
            // One line more than its runtime has workers.
            for _ in 0..=std::thread::available_parallelism()?.get() {
                self.handle.block_on(provoke_log_line(namespace, peer))?;
            }
        }

        Ok(injected)
    }

    /// Who leads by the word of a majority; waits for one.
    pub fn leader(&self) -> Result<Leader> {
        await_until("a leader that a majority follows", SERVE_DEADLINE, || {
            Ok(self.handle.block_on(self.contacts.leader()))
        })
    }

    /// End all members side by side; returns how each ended, by itself or now.
    pub fn stop(&mut self) -> Result<Vec<ExitStatus>> {
        for member in &mut self.members {
            if member.process.is_running() {
                member.process.ask_to_end()?;
            }
        }
        self.members.iter_mut().map(|member| member.process.stop()).collect()
    }
}

/// A command can be spawned once more only as another one. `state` tells whether the cluster is `new` or `existing`.
fn with_state(command: &Command, state: &str) -> Command {
    let mut copy = Command::new(command.get_program());
    copy.args(command.get_args()).args(["--initial-cluster-state", state]);
    copy.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    copy
}

/// Where the other members find one.
fn peer_url(address: Ipv4Addr) -> String {
    format!("https://{address}:{PEER_PORT}")
}

fn command(program: &Program, places: &Places, index: usize, home: &Home) -> Result<Command> {
    let url = |index: usize| peer_url(places.addresses[index]);
    let all: Vec<String> = (0..places.addresses.len()).map(|index| format!("m{index}={}", url(index))).collect();
    // It becomes the program, and keeps its process number.
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", Lab::namespace(index).display()));
    match program {
        Program::Quorate => command.arg(programs::quorate_binary()?).args(["store", "--log-level", QUORATE_LOG_LEVEL]),
        Program::Etcd { binary, .. } => command.arg(binary).args(["--log-level", "warn"]),
    };
    command.args(["--name", &format!("m{index}")]);
    command.arg("--data-dir").arg(home.directory.join("data"));
    command.args(["--listen-client-urls", CLIENT_URL, "--advertise-client-urls", CLIENT_URL]);
    command.args(["--listen-peer-urls", &url(index), "--initial-advertise-peer-urls", &url(index)]);
    command.args(["--initial-cluster", &all.join(",")]);
    for (flag, file) in [
        ("--peer-trusted-ca-file", &places.authority.ca),
        ("--peer-cert-file", &places.authority.certificate),
        ("--peer-key-file", &places.authority.key),
    ] {
        command.arg(flag).arg(file);
    }
    command.arg("--peer-client-cert-auth");
    if let Program::Etcd { timers: Some((heartbeat, election)), .. } = program {
        command.args(["--heartbeat-interval", &heartbeat.to_string(), "--election-timeout", &election.to_string()]);
    }
    if let Some(clock) = &home.clock {
        command.envs(clock.environment());
    }
    Ok(command)
}

/// A plain folder for each member.
pub fn folders(directory: &Path, count: usize) -> Vec<Home> {
    (0..count).map(|index| Home { directory: directory.join(format!("m{index}")), clock: None }).collect()
}
