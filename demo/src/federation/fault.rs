//! Faults of the network and of processes. Cuts are made on the bridge, by port, so they also hold for routed pod traffic.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Federation, HUB, READY_DEADLINE, Role};
use crate::kubectl::text;
use quorate_lab::await_until::await_until;
use quorate_lab::lab::Lab;
use quorate_lab::process::{Process, run_words};

const TABLE: &str = "table bridge federation { set cut { type ifname . ifname; }; \
    chain forward { type filter hook forward priority 0; ether type ip iifname . oifname @cut drop; }; }";
const LEADER: &str = "hub-leader";

pub(super) fn install() -> Result<()> {
    run_words(&["nft", TABLE]).map(drop)
}

impl Federation {
    /// Drops all packets between two machines, without an error for the sender.
    pub fn cut(&self, one: &str, other: &str) -> Result<()> {
        let (one, other) = (self.select(one)?, self.select(other)?);
        drop_packets(&[(&one, &other), (&other, &one)])
    }

    pub(crate) fn cut_one_way(&self, from: &str, to: &str) -> Result<()> {
        drop_packets(&[(&self.select(from)?, &self.select(to)?)])
    }

    /// Cuts a machine off from all others.
    pub fn blackhole(&self, name: &str) -> Result<()> {
        let inner = self.select(name)?;
        let outer: Vec<usize> = (0..self.machines.len()).filter(|index| !inner.contains(index)).collect();
        drop_packets(&[(&inner, &outer), (&outer, &inner)])
    }

    pub fn heal(&self) -> Result<()> {
        run_words(&["nft", "flush set bridge federation cut"]).map(drop)
    }

    /// SIGKILL for `quorate` alone: containers keep running.
    pub fn kill(&mut self, name: &str) -> Result<()> {
        self.each_process(name, Process::kill)
    }

    /// SIGKILL for every process and container of the machine. Its kernel still answers unless it is also blackholed.
    pub fn crash(&mut self, name: &str) -> Result<()> {
        let name = self.resolve(name)?;
        self.kill(&name)?;
        for index in self.select(&name)? {
            for id in self.lab.processes_of(index, &self.machines[index].name)? {
                let _already_gone = kill(Pid::from_raw(id), Signal::SIGKILL);
            }
        }
        Ok(())
    }

    pub fn signal(&mut self, name: &str, signal: Signal) -> Result<()> {
        self.each_process(name, |process| if process.is_running() { process.signal(signal) } else { Ok(()) })
    }

    /// SIGTERM, and waits for a clean exit.
    pub fn shut_down(&mut self, name: &str) -> Result<()> {
        self.each_process(name, Process::stop_well)
    }

    /// Starts the named processes that are not running, on their old data directories, and waits until they are ready.
    pub fn start(&mut self, name: &str) -> Result<()> {
        let mut stopped = self.select(name)?;
        stopped.retain(|index| self.machines[*index].process.as_mut().is_some_and(|process| !process.is_running()));
        ensure!(!stopped.is_empty(), "{name} is running already");
        stopped.iter().try_for_each(|index| self.spawn(*index))?;
        stopped.into_iter().try_for_each(|index| self.await_ready(index))
    }

    /// The name of the hub member that leads.
    pub fn hub_leader(&self) -> Result<String> {
        await_until("a leader of the hub", READY_DEADLINE, || {
            let status = serde_json::from_str(&self.quorate(&["status", "--output", "json"])?)?;
            Ok(self.machine(text(&status, "/leader")).ok().map(|machine| machine.name.clone()))
        })
    }

    pub(super) fn resolve(&self, name: &str) -> Result<String> {
        if name == LEADER { self.hub_leader() } else { Ok(name.to_owned()) }
    }

    fn select(&self, name: &str) -> Result<Vec<usize>> {
        if name == HUB {
            let members = self.machines.iter().filter(|machine| machine.role == Role::Hub);
            return Ok(members.map(|machine| machine.index).collect());
        }
        Ok(vec![self.machine(&self.resolve(name)?)?.index])
    }

    fn each_process(&mut self, name: &str, mut act: impl FnMut(&mut Process) -> Result<()>) -> Result<()> {
        self.select(name)?.into_iter().try_for_each(|index| {
            act(self.machines[index].process.as_mut().with_context(|| format!("the lab runs nothing on {name}"))?)
        })
    }
}

/// Cuts all directions in one step.
fn drop_packets(directions: &[(&Vec<usize>, &Vec<usize>)]) -> Result<()> {
    let mut pairs = Vec::new();
    for (senders, receivers) in directions {
        for from in *senders {
            pairs.extend(receivers.iter().map(|to| format!("\"{}\" . \"{}\"", Lab::port(*from), Lab::port(*to))));
        }
    }
    ensure!(!pairs.is_empty(), "there is no link to cut");
    run_words(&["nft", &format!("add element bridge federation cut {{ {} }}", pairs.join(", "))]).map(drop)
}
