//! Faults between members, and of who leads them.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::kv_client::KvClient;

use super::{Hit, Scene};
use crate::history::FaultKind;
use crate::real::network::Network;
use crate::real::network::cuts::{self, Edges};
use crate::real::network::link::Link;
use crate::real::network::reset::reset_peer_connections;
use crate::real::network::switch::{Passed, Weather};

/// Below, around and above the members' election times.
const HOLD_MS: [u64; 4] = [150, 600, 2000, 5000];
/// Compaction leaves so many revisions.
const KEPT_REVISIONS: i64 = 300;
const REQUEST_LIMIT: Duration = Duration::from_secs(2);

impl Scene {
    pub(super) fn network_fault(&self, kind: FaultKind, network: &Network) -> Result<Hit> {
        let milli = Duration::from_millis;
        let bad = |link: Link| self.bad_links(network, link);
        match kind {
            FaultKind::Isolate => {
                let (target, role) = self.target()?;
                self.cut(network, vec![target], cuts::isolate(target, self.contacts.0.len()), &role)
            }
            FaultKind::Partition => self.partition(network),
            FaultKind::OneWayCut => {
                let (from, role) = self.target()?;
                let to = (from + 1 + usize::try_from(self.random.below(self.contacts.0.len() as u64 - 1))?)
                    % self.contacts.0.len();
                self.cut(network, vec![from, to], Edges::from([(from, to)]), &role)
            }
            FaultKind::Delay => bad(Link { delay: self.millis(5, 60), jitter: self.millis(1, 60), ..Link::default() }),
            FaultKind::Loss => bad(Link { lost: 20 + self.random.below(200), ..Link::default() }),
            FaultKind::Duplication => bad(Link { jitter: milli(5), doubled: 300, ..Link::default() }),
            FaultKind::LeaderTransfer => Ok(self.hand_over()),
            FaultKind::Compaction => self.compact(),
            other => bail!("{other} is not a network fault"),
        }
    }

    /// Two sides, with or without one member that both hear.
    fn partition(&self, network: &Network) -> Result<Hit> {
        let (target, role) = self.target()?;
        let count = self.contacts.0.len();
        if self.random.below(2) == 0 {
            let shape = format!("{role}, and both sides heard it");
            return self.cut(network, vec![target], cuts::bridge(target, count), &shape);
        }
        // The target's side is the smaller one.
        let side: Vec<usize> = (0..count.div_ceil(2) - 1).map(|step| (target + step) % count).collect();
        let rest: Vec<usize> = (0..count).filter(|member| !side.contains(member)).collect();
        let edges = cuts::apart(&side, &rest);
        self.cut(network, side, edges, &format!("{role}, on the smaller side"))
    }

    fn cut(&self, network: &Network, members: Vec<usize>, edges: Edges, role: &str) -> Result<Hit> {
        network.cuts.cut(&edges)?;
        self.pause(Duration::from_millis(self.one_of(&HOLD_MS)?));
        let dropped = network.cuts.dropped()?;
        network.cuts.heal()?;
        Ok(Hit { members, evidence: (dropped > 0).then(|| format!("{dropped} packets dropped, {role}")) })
    }

    /// Around one member, or between all.
    fn bad_links(&self, network: &Network, link: Link) -> Result<Hit> {
        let (target, role) = self.target()?;
        let around = (self.random.below(2) == 0).then_some(target);
        // A lossy link breaks connections too.
        let resets = if link.lost > 0 { reset_peer_connections(target)? } else { 0 };
        network.switch.detour(Weather { link, around })?;
        self.pause(Duration::from_millis(self.one_of(&HOLD_MS[1..])?));
        let Passed { frames, lost, doubled, overtaken } = network.switch.straight()?;
        let has_hit = frames > 0 && (link.lost == 0 || lost > 0) && (link.doubled == 0 || doubled > 0);
        let members = around.map_or_else(|| (0..self.contacts.0.len()).collect(), |target| vec![target]);
        let seen = format!(
            "{frames} frames met {:?} and up to {:?} more, {lost} were lost, {doubled} doubled, {overtaken} overtaken; \
             {resets} connections were reset; {role}",
            link.delay, link.jitter
        );
        Ok(Hit { members, evidence: has_hit.then_some(seen) })
    }

    fn hand_over(&self) -> Hit {
        let Some(from) = self.leader() else { return Hit { members: Vec::new(), evidence: None } };
        // It may refuse, as when the other one lags; then there was no fault.
        let asked = self.handle.block_on(self.contacts.hand_over(from));
        let now = self.leader();
        let evidence = match (&asked, now) {
            (Ok(_), Some(now)) if now.index != from.index => Some(format!(
                "term {} ended by hand, {} led term {}",
                from.term, self.contacts.0[now.index].name, now.term
            )),
            _ => None,
        };
        Hit { members: vec![from.index], evidence }
    }

    /// Let old history go, so that whoever is behind is told so.
    fn compact(&self) -> Result<Hit> {
        let (target, _role) = self.target()?;
        let contact = &self.contacts.0[target];
        let mut client = KvClient::new(contact.channel.clone());
        let compacted = self.handle.block_on(self.recorder.clock().timeout(REQUEST_LIMIT, async {
            let revision = (contact.head().await? - KEPT_REVISIONS).max(1);
            client.compact(pb::CompactionRequest { revision, physical: false }).await?;
            anyhow::Ok(revision)
        }));
        // Without a leader nothing is compacted, and nobody is hurt.
        let evidence = compacted.ok().and_then(Result::ok).map(|revision| format!("compacted up to {revision}"));
        Ok(Hit { members: vec![target], evidence })
    }
}
