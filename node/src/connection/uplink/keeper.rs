//! Chooses the member that the node is connected to.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_env::Scope;
use quorate_env::clock::Instant;

use super::link::{Health, Link, Target};
use super::restraint::{OTHERS_WAIT_MAX, OWN_WAIT_MAX, Restraint};
use super::{Config, Uplink};
use crate::connection::balancer::health::{PROBE_PAUSE, READY_DEADLINE};
use crate::connection::balancer::lineage::Lineage;
use crate::connection::balancer::pool::Finding;
use crate::connection::balancer::splice::{CONNECT_DEADLINE, dial};

const PAUSE_MAX: Duration = Duration::from_mins(5);
const PAUSE_JITTER: f64 = 0.2;
/// A doubt has the member probed again after this part of the pause. Nodes that have lost their member also spread their
/// return over it.
const HURRIED_PART: u32 = 30;
const HURRIED_MIN: Duration = Duration::from_millis(50);
/// Their watches follow after that time, and are spread over this many times as long.
const WATCHES_SPREAD: u32 = 5;
/// The wait for a handshake doubles up to this while no member can be reached: they may be busy with other nodes' handshakes.
const HANDSHAKE_LIMIT_MAX: Duration = Duration::from_secs(12);
/// What is under way on a connection that still works has this long to finish after it was replaced.
const RETIREMENT: Duration = Duration::from_secs(6);
/// A connection moves on after this plus up to as much again, so that a member that has returned gets its share of nodes.
const REBALANCE_AFTER: Duration = Duration::from_mins(30);
/// A member that asks for this pause has 500 connections, and is more likely overloaded than gone when it is slow.
const CROWDED_PAUSE: Duration = Duration::from_secs(15);
/// Such a member gets a second connection only if a probe is unanswered for this long. The Lease is 30 s old by then at most.
const RECONNECT_AFTER: Duration = Duration::from_secs(15);

/// A probe that is under way.
struct Probe {
    link: Arc<Link>,
    sent: Instant,
    answer: BoxFuture<'static, Health>,
}

impl Probe {
    fn send(link: Arc<Link>, lineage: Lineage, sent: Instant) -> Self {
        let probed = Arc::clone(&link);
        Self { link, sent, answer: async move { probed.probe(&lineage).await }.boxed() }
    }
}

/// The members that a search tries.
#[derive(Clone, Copy)]
enum Among<'a> {
    All,
    Except(&'a str),
    Only(&'a str),
}

impl Among<'_> {
    fn includes(self, member: &str) -> bool {
        match self {
            Self::All => true,
            Self::Except(other) => member != other,
            Self::Only(only) => member == only,
        }
    }
}

struct Keeper {
    config: Config,
    uplink: Arc<Uplink>,
    scope: Scope,
    pause: Duration,
    handshake_limit: Duration,
    rebalance_at: Instant,
    /// The log has reported that no member serves.
    is_cut_off: bool,
    /// A crowded member's is awaited further instead of being repeated.
    unanswered: Mutex<Option<Probe>>,
    own_restraint: Restraint,
    others_restraint: Restraint,
}

pub(super) async fn run(config: Config, uplink: Arc<Uplink>, scope: Scope) {
    let env = uplink.env.clone();
    let mut keeper = Keeper::new(config, uplink, scope);
    // The pool takes its members in turn, and not every node must begin with the first.
    let members = keeper.config.pool.lock().states().len();
    for _ in 0..env.random.below(members.max(1) as u64) {
        keeper.config.pool.lock().candidates();
    }
    loop {
        let is_served = Box::pin(keeper.check()).await;
        keeper.report(is_served);
        keeper.rest(is_served).await;
    }
}

impl Keeper {
    fn new(config: Config, uplink: Arc<Uplink>, scope: Scope) -> Self {
        Self {
            rebalance_at: uplink.env.clock.now(),
            config,
            uplink,
            scope,
            pause: PROBE_PAUSE,
            handshake_limit: READY_DEADLINE,
            is_cut_off: false,
            unanswered: Mutex::default(),
            own_restraint: Restraint::new(OWN_WAIT_MAX),
            others_restraint: Restraint::new(OTHERS_WAIT_MAX),
        }
    }

    /// It grows with the number of the member's nodes: 10 s for 10,000.
    fn hurried(&self) -> Duration {
        (self.pause / HURRIED_PART).max(HURRIED_MIN)
    }

    /// How long an answer may take. A member with many nodes may be slow because all are returning, and each new connection
    /// would add a handshake to its load.
    fn patience(&self) -> Duration {
        READY_DEADLINE + self.hurried().saturating_sub(HURRIED_MIN) / 2
    }

    fn lineage(&self) -> Lineage {
        self.config.pool.lock().lineage.clone()
    }

    fn current(&self) -> Option<Arc<Link>> {
        self.uplink.link.borrow().clone().filter(|link| link.is_open() && !link.closed.is_cancelled())
    }

    /// Whether the node is connected to a ready member afterwards.
    async fn check(&mut self) -> bool {
        let (clock, current) = (self.uplink.env.clock.clone(), self.current());
        let unanswered = self.unanswered.get_mut().take();
        let Some(link) = current else {
            let found = self.search(Among::All, true, None).await;
            return self.adopt(found, RETIREMENT);
        };
        let unanswered = unanswered.filter(|probe| Arc::ptr_eq(&probe.link, &link));
        let mut probe = unanswered.unwrap_or_else(|| Probe::send(Arc::clone(&link), self.lineage(), clock.now()));
        let Ok(health) = clock.timeout(self.patience(), &mut probe.answer).await else {
            return Box::pin(self.race(probe)).await;
        };
        let is_ready = self.note(&health);
        let is_outdated = !Arc::ptr_eq(&link.target.tls, &self.config.tls.borrow());
        if is_ready && !is_outdated && clock.now() < self.rebalance_at {
            return true;
        }
        self.postpone_rebalance();
        let is_broken = health.finding == Finding::Refused;
        let among = if is_outdated || is_broken { Among::All } else { Among::Except(&link.target.member) };
        let found = self.search(among, is_outdated || is_broken, None).await;
        self.adopt(found, RETIREMENT) || is_ready
    }

    /// Looks for a better connection while a late probe is awaited. Returns whether a ready member has answered.
    async fn race(&mut self, mut probe: Probe) -> bool {
        let is_crowded = self.pause >= CROWDED_PAUSE;
        // A new connection to the same member counts too: after a partition the old one may wait long to retransmit.
        let (health, found) = tokio::select! {
            biased;
            health = &mut probe.answer => (Some(health), None),
            found = self.search(Among::All, false, None), if !is_crowded => (None, found),
            found = self.search_sparing(&probe.link.target.member, probe.sent), if is_crowded => (None, found),
        };
        if let Some(health) = health {
            return self.note(&health);
        }
        *self.unanswered.get_mut() = (is_crowded && found.is_none()).then_some(probe);
        self.adopt(found, Duration::ZERO)
    }

    /// Tries the other members, and `own` once the probe that was `sent` to it is overdue.
    async fn search_sparing(&self, own: &str, sent: Instant) -> Option<(Link, Health)> {
        let (clock, overdue) = (&self.uplink.env.clock, sent + RECONNECT_AFTER);
        loop {
            if let Some(found) = self.search(Among::Except(own), false, Some(&self.others_restraint)).await {
                return Some(found);
            }
            if clock.now() >= overdue {
                return self.search(Among::Only(own), false, Some(&self.own_restraint)).await;
            }
            clock.sleep_until(overdue.min(clock.now() + self.patience())).await;
        }
    }

    fn note(&mut self, health: &Health) -> bool {
        if health.finding != Finding::Refused {
            self.pause = health.pause.unwrap_or_default().clamp(PROBE_PAUSE, PAUSE_MAX);
            *self.uplink.trust.lock() = self.hurried().saturating_sub(HURRIED_MIN) * 3 / 2;
        }
        self.uplink.members_digest.lock().clone_from(&health.members_digest);
        health.finding == Finding::Well
    }

    /// The first member that is ready, or else one that answers if `takes_unready`.
    async fn search(
        &self,
        among: Among<'_>,
        takes_unready: bool,
        restraint: Option<&Restraint>,
    ) -> Option<(Link, Health)> {
        let env = &self.uplink.env;
        if restraint.is_some_and(|restraint| !restraint.allows(env.clock.now())) {
            return None;
        }
        let (candidates, mut unready) = (self.config.pool.lock().candidates(), None);
        for member in candidates.into_iter().map(|candidate| candidate.name).filter(|name| among.includes(name)) {
            let (tls, server_name) = (self.config.tls.borrow().clone(), self.config.server_name.clone());
            let life = self.scope.token().child_token();
            let unless_chosen = life.clone().drop_guard();
            let attempt = async {
                let stream = dial(&member, CONNECT_DEADLINE, &env.clock).await?;
                restraint.inspect(|restraint| restraint.note_handshake(env.clock.now(), &env.random));
                let link = Link::open(stream, Target { member: member.clone(), tls, server_name }, life, env).await?;
                let health = link.probe(&self.lineage()).await;
                if health.finding == Finding::Refused { Err(Finding::Silent) } else { Ok((link, health)) }
            };
            let found = env
                .clock
                .timeout(self.handshake_limit.max(self.patience()), attempt)
                .await
                .unwrap_or(Err(Finding::Silent));
            let finding = found.as_ref().map_or_else(|finding| *finding, |(_, health)| health.finding);
            self.config.pool.lock().note(&member, finding);
            match found {
                Ok(ready) if finding == Finding::Well => {
                    unless_chosen.disarm();
                    return Some(ready);
                }
                Ok(found) if finding == Finding::Unready && takes_unready && unready.is_none() => {
                    unready = Some((found, unless_chosen));
                }
                Ok(_) | Err(_) => tracing::debug!(member, ?finding, "a member does not serve"),
            }
        }
        let (found, unless_chosen) = unready?;
        unless_chosen.disarm();
        Some(found)
    }

    /// Puts `found` in the place of the current connection, which ends after `grace`. Returns whether its member is ready.
    fn adopt(&mut self, found: Option<(Link, Health)>, grace: Duration) -> bool {
        let Some((link, health)) = found else {
            self.handshake_limit = (self.handshake_limit * 2).min(HANDSHAKE_LIMIT_MAX.min(READY_DEADLINE + self.pause));
            return false;
        };
        self.handshake_limit = READY_DEADLINE;
        self.postpone_rebalance();
        let member = link.target.member.clone();
        if self.uplink.link.borrow().is_some() && (grace.is_zero() || self.current().is_none()) {
            let env = &self.uplink.env;
            let wait = env.random.jitter(self.hurried().saturating_sub(HURRIED_MIN), WATCHES_SPREAD.into());
            *self.uplink.watches_from.lock() = Some(env.clock.now() + wait);
        }
        if let Some(old) = self.uplink.link.send_replace(Some(Arc::new(link))) {
            if old.target.member != member {
                tracing::info!(member, before = old.target.member, "the node has moved to another member");
            }
            let (clock, life) = (self.uplink.env.clock.clone(), old.life.clone());
            self.scope.spawn_until_cancelled("retire-connection", async move {
                clock.sleep(grace).await;
                life.cancel();
            });
        }
        self.note(&health)
    }

    fn postpone_rebalance(&mut self) {
        let env = &self.uplink.env;
        self.rebalance_at = env.clock.now() + env.random.jitter(REBALANCE_AFTER, 1.0);
    }

    fn report(&mut self, is_served: bool) {
        if std::mem::replace(&mut self.is_cut_off, !is_served) != is_served {
            return;
        }
        let members: Vec<String> = self.config.pool.lock().states().into_iter().map(|state| state.member).collect();
        if is_served {
            tracing::info!(members = members.join(","), "a member is reached again");
        } else {
            tracing::warn!(members = members.join(","), "no member can be reached or is ready; running pods continue");
        }
    }

    async fn rest(&mut self, is_served: bool) {
        let is_probing = self.unanswered.get_mut().is_some();
        let (env, current) = (&self.uplink.env, self.current());
        let (clock, hurried) = (&env.clock, self.hurried());
        let closed = async {
            match &current {
                Some(link) => link.closed.cancelled().await,
                None => std::future::pending().await,
            }
        };
        let doubted = async {
            clock.sleep(env.random.jitter(hurried, PAUSE_JITTER)).await;
            if is_served || current.is_none() {
                self.uplink.doubt.notified().await;
            } else if !is_probing {
                clock.sleep(hurried).await;
            }
        };
        let due = async {
            let is_confirmed = |now| current.as_ref().is_some_and(|link| link.tag.is_confirmed(now));
            loop {
                clock.sleep(env.random.jitter(self.pause, PAUSE_JITTER)).await;
                if !is_served || clock.now() >= self.rebalance_at || !is_confirmed(clock.now()) {
                    return;
                }
            }
        };
        tokio::select! {
            () = due => {}
            () = closed => {}
            () = doubted => {}
            Ok(()) = self.config.tls.changed() => {}
        }

        // Whatever has ended the rest: every node's requests ask for a probe within moments of the loss. Later attempts
        // follow at a nearly fixed interval, and so stay spread.
        if current.is_some() && self.current().is_none() {
            clock.sleep(env.random.jitter(hurried, 1.0).saturating_sub(hurried)).await;
        }
    }
}

#[cfg(test)]
mod tests;
