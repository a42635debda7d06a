//! Faults in the network namespaces of pods: partitions, loss and DNS failures by nftables, and delay by [`delay`].
//!
//! Packets between two pods are dropped where they arrive, because only there a Service's address has become the pod's.

mod delay;

use std::fs::File;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, setns};
use quorate_lab::process::run_words;
use quorate_reflector::client::text;

use super::pods::{self, Pod};
use super::{Injection, on_each};
use crate::spec::step::Action;
use crate::world::World;

/// Keeps the tables and devices of parallel faults apart.
static NEXT_ID: AtomicUsize = AtomicUsize::new(0);

/// One pod's part in a fault.
struct Side {
    title: String,
    network: File,
    address: String,
    /// The addresses of the other side; none for all traffic.
    peers: Vec<String>,
    is_target: bool,
}

pub(super) fn impair(injection: &Injection<'_>) -> Result<String> {
    let (world, fault) = (injection.world, injection.fault);
    let targets = pods::choose_pods(injection, &fault.target)?;
    let mut peers = fault.peer.as_ref().map_or(Ok(Vec::new()), |peer| pods::choose_pods(injection, peer))?;
    peers.retain(|peer| targets.iter().all(|target| target.path() != peer.path()));
    ensure!(fault.peer.is_none() || !peers.is_empty(), "no pod is left on the other side; choose a smaller target");
    let of_targets = targets.iter().map(|pod| Side::of(world, pod, &peers, true));
    let sides =
        of_targets.chain(peers.iter().map(|pod| Side::of(world, pod, &targets, false))).collect::<Result<Vec<_>>>()?;
    injection.begin(targets.iter().map(Pod::title).collect());
    let counts = on_each(&sides, |side| {
        setns(&side.network, CloneFlags::CLONE_NEWNET)?;
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        match fault.action {
            Action::Delay { .. } => delay::hold(world, fault, side, id),
            action => with_rules(&format!("quorate_chaos_{id}"), &side.rules(action), || world.hold(fault.duration)),
        }
        .with_context(|| side.title.clone())
    });
    let count: u64 = counts?.into_iter().sum();
    let verb = match fault.action {
        Action::Delay { .. } => "delayed",
        Action::FailDns => "refused",
        _ => "dropped",
    };
    ensure!(count > 0, "no packet was {verb}; hold the fault longer, or add a load that causes this traffic");
    Ok(format!("{count} packets were {verb}"))
}

impl Side {
    fn of(world: &World<'_>, pod: &Pod, others: &[Pod], is_target: bool) -> Result<Self> {
        let (title, address) = (pod.title(), |pod: &Pod| text(&pod.object, "/status/podIP").to_owned());
        ensure!(pod.object["spec"]["hostNetwork"] != true, "{title} has its node's network; target the node");
        let process =
            pod.processes(world.testbed()?)?.into_iter().min().with_context(|| format!("{title} has no process"))?;
        let network = File::open(format!("/proc/{process}/ns/net"))?;
        Ok(Self { title, network, address: address(pod), peers: others.iter().map(address).collect(), is_target })
    }

    /// Each with its hook.
    fn rules(&self, action: Action) -> Vec<(&'static str, String)> {
        let verdict = match action {
            Action::FailDns => {
                return vec![("output", "meta l4proto { tcp, udp } th dport 53 counter reject".to_owned())];
            }
            Action::Loss(rate) => {
                format!("numgen random mod 1000000 < {:.0} counter drop", (rate * 1e6).min(999_999.0))
            }
            _ => "counter drop".to_owned(),
        };
        let (from, to) = match &self.peers[..] {
            [] => ("iifname != lo".to_owned(), Some(("output", format!("oifname != lo {verdict}")))),
            peers => (format!("ip saddr {{ {} }}", peers.join(", ")), None),
        };
        let receives = action == Action::Cut && self.is_target;
        (!receives).then(|| ("input", format!("{from} {verdict}"))).into_iter().chain(to).collect()
    }
}

/// Returns the packets that the rules have counted meanwhile.
fn with_rules(table: &str, rules: &[(&str, String)], hold: impl FnOnce() -> bool) -> Result<u64> {
    let chain =
        |(hook, rule): &(&str, String)| format!("chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}; ");
    run_words(&["nft", &format!("table inet {table} {{ {} }}", rules.iter().map(chain).collect::<String>())])?;
    hold();
    let listed = run_words(&["nft", "list", "table", "inet", table]);
    run_words(&["nft", "delete", "table", "inet", table])?;
    Ok(listed?.split("packets ").skip(1).filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum())
}
