//! What can happen to a leader.

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use nix::sys::signal::Signal;

use super::{Bout, MEMBERS, SETTLED_WRITES};
use crate::real::network::cuts::isolate;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Blow {
    None,
    /// SIGKILL: its connections close at once.
    Kill,
    /// Cut off from the others: its connections fall silent.
    Isolate,
    /// SIGSTOP until the others go on.
    Pause,
    /// SIGTERM: it may hand over before it ends.
    HandOver,
}

impl Blow {
    /// All that hurt.
    pub(super) const ALL: [Self; 4] = [Self::Kill, Self::Isolate, Self::Pause, Self::HandOver];
}

impl fmt::Display for Blow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "nothing happens",
            Self::Kill => "leader killed (SIGKILL)",
            Self::Isolate => "leader isolated",
            Self::Pause => "leader paused (SIGSTOP)",
            Self::HandOver => "leader ended in order (SIGTERM)",
        })
    }
}

impl Bout<'_> {
    /// Strike the leader, see the others go on, and make everything whole again. Returns the longest silence.
    pub(super) fn strike(&mut self, blow: Blow) -> Result<Duration> {
        let leader = self.cluster.leader()?;
        let index = leader.index;
        self.pulse.mark();
        match blow {
            Blow::None => {}
            Blow::Kill => self.cluster.members[index].process.kill()?,
            Blow::Isolate => self.cuts.cut(&isolate(index, MEMBERS))?,
            Blow::Pause => self.cluster.members[index].process.signal(Signal::SIGSTOP)?,
            // Writes may go on until it has ended, and fail only then.
            Blow::HandOver => drop(self.cluster.members[index].process.stop()?),
        }
        let resumed = self.settled(SETTLED_WRITES).and_then(|()| self.successor(leader));
        let silence = self.pulse.longest();
        match blow {
            Blow::None => {}
            Blow::Isolate => self.cuts.heal()?,
            // Before anything can fail: what stands still could not be ended in order.
            Blow::Pause => self.cluster.members[index].process.signal(Signal::SIGCONT)?,
            Blow::Kill | Blow::HandOver => self.cluster.launch(index)?,
        }
        resumed?;
        self.cluster.await_serving(index)?;
        Ok(silence)
    }
}
