//! Delays the packets that a fault's rules have marked on one node. They wait in a netfilter queue, and go on from where
//! they were, so NAT and policies work as ever. Not every kernel has netem, or a queue statement for nftables.

mod queue;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_env::{Clock, Random};
use quorate_lab::process::run_words;

use self::queue::Queue;
use super::rules::Rules;
use crate::testbed::Machine;

/// How soon the end of the fault is noticed.
const TICK: Duration = Duration::from_millis(50);

/// Ends when it is dropped.
pub(super) struct Delay {
    node: String,
    namespace: PathBuf,
    programs: &'static [&'static str],
    rule: String,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Delay {
    /// The calling thread must be in the machine's network namespace.
    pub(super) fn start(machine: &Machine, rules: &Rules<'_>, by: Duration, jitter: Duration) -> Result<Self> {
        let mark = rules.mark();
        let queue = Queue::bind(rules.slot, mark).context("a delay of pods needs the kernel's nfnetlink_queue")?;

        let random = Random::seeded(rules.fault.seed);
        let jitter = u64::try_from(jitter.as_nanos())?;
        let is_over = Arc::new(AtomicBool::new(false));
        let seen_over = Arc::clone(&is_over);
        let work = move || forward(&queue, &seen_over, || by + Duration::from_nanos(random.below(jitter)));

        let has_ipv6 = Path::new("/proc/sys/net/ipv6").exists();
        let delay = Self {
            node: machine.name.clone(),
            namespace: machine.namespace.clone(),
            programs: if has_ipv6 { &["iptables", "ip6tables"] } else { &["iptables"] },
            rule: format!("-m mark --mark {mark}/{mark} -j NFQUEUE --queue-bypass --queue-num {}", rules.slot),
            is_over,
            thread: Some(std::thread::spawn(work)),
        };

        delay.iptables("--append")?;
        Ok(delay)
    }

    pub(super) fn verify(&self) -> Result<()> {
        ensure!(self.thread.as_ref().is_some_and(|thread| !thread.is_finished()), "its queue on {} failed", self.node);

        self.iptables("--check").with_context(|| format!("its rules on {} are gone", self.node))
    }

    fn iptables(&self, verb: &str) -> Result<()> {
        let namespace = format!("--net={}", self.namespace.display());

        for program in self.programs {
            for chain in ["INPUT", "POSTROUTING"] {
                let mut words = vec!["nsenter", &namespace, program, "--wait", "--table", "mangle", verb, chain];
                words.extend(self.rule.split(' '));
                run_words(&words)?;
            }
        }

        Ok(())
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        // A rule whose queue is closed lets packets pass.
        let _harmless = self.iptables("--delete");

        self.is_over.store(true, Ordering::SeqCst);
        let _verified_before = self.thread.take().map(JoinHandle::join);
    }
}

/// The kernel bounds the waiting packets. It drops them with the queue, so all are released at the end.
fn forward(queue: &Queue, is_over: &AtomicBool, delay: impl Fn() -> Duration) -> Result<()> {
    let clock = Clock::real();
    let mut waiting = BTreeSet::new();
    let mut timeout = TICK;

    loop {
        let is_over = is_over.load(Ordering::SeqCst);
        let received = queue.receive(timeout)?;
        waiting.extend(received.map(|packet| (clock.now() + delay(), packet)));

        while let Some(&(_, packet)) = waiting.first().filter(|(due, _)| is_over || *due <= clock.now()) {
            queue.release(packet)?;
            waiting.pop_first();
        }
        if is_over && received.is_none() {
            return Ok(());
        }

        timeout = waiting.first().map_or(TICK, |(due, _)| due.saturating_duration_since(clock.now()).min(TICK));
    }
}
