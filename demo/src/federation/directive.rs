//! The `!` lines of the scripts in `tests/federation`.
//!
//! | directive | effect |
//! |---|---|
//! | `hub [MEMBERS] [-- FLAGS]` | starts the hub; `$KUBECONFIG` is its `hub.kc` |
//! | `clusters NAME… [containers] [-- FLAGS]` | starts one-node clusters, with the simulated runtime by default |
//! | `node NAME CLUSTER [-- FLAGS]` | adds a node with real containers to a cluster |
//! | `machine NAME` | adds an empty network namespace |
//! | `join NAME…` | joins clusters by their kubeconfigs |
//! | `cut A B`, `cut A to B` | drops the packets between two machines, in both directions or in one |
//! | `blackhole A` | cuts a machine off from all others |
//! | `heal` | removes all cuts |
//! | `kill X`, `crash X` | SIGKILL for `quorate` alone, or for every process and container of the machine |
//! | `freeze X`, `thaw X` | SIGSTOP, SIGCONT |
//! | `stop X`, `start X`, `restart X` | SIGTERM; a start on the same data directory; both |
//! | `programs BUILD [ARGS]` | before the lab starts, runs a script of the repository that prints a folder for the `PATH` |
//!
//! `hub` stands for all of its members, `hub-leader` for the one that leads. Commands can use `on CLUSTER ARGS`
//! (kubectl) and `inside MACHINE COMMAND` (in its network namespace).

use anyhow::{Result, bail};
use nix::sys::signal::Signal;

use super::Federation;
use crate::cluster::Runtime;

impl Federation {
    pub fn direct(&mut self, directive: &str) -> Result<()> {
        let all: Vec<&str> = directive.split_whitespace().collect();
        let split = all.iter().position(|word| *word == "--");
        let (words, flags) = split.map_or((&all[..], &[][..]), |at| (&all[..at], &all[at + 1..]));
        match words {
            ["hub"] => self.hub(1, flags),
            ["hub", members] => self.hub(members.parse()?, flags),
            ["clusters", names @ .., "containers"] => self.clusters(names, Runtime::Containerd, flags),
            ["clusters", names @ ..] => self.clusters(names, Runtime::Simulated, flags),
            ["node", name, cluster] => self.node(name, cluster, flags),
            ["programs", ..] => Ok(()),
            _ if split.is_some() => bail!("{directive:?}: only `hub`, `clusters` and `node` take flags"),
            ["machine", name] => self.add_machine(name).map(drop),
            ["join", names @ ..] => self.join(names),
            ["cut", one, other] => self.cut(one, other),
            ["cut", from, "to", to] => self.cut_one_way(from, to),
            ["blackhole", name] => self.blackhole(name),
            ["heal"] => self.heal(),
            ["kill", name] => self.kill(name),
            ["crash", name] => self.crash(name),
            ["freeze", name] => self.signal(name, Signal::SIGSTOP),
            ["thaw", name] => self.signal(name, Signal::SIGCONT),
            ["stop", name] => self.shut_down(name),
            ["start", name] => self.start(name),
            ["restart", name] => {
                let name = self.resolve(name)?;
                self.shut_down(&name).and_then(|()| self.start(&name))
            }
            _ => bail!("unknown directive {directive:?}; demo/src/federation/directive.rs lists them"),
        }
    }
}
