//! Whether the old copies and replicas of a move may go, as a pure function of what the members have.
//!
//! The proof is taken from the members' present state each time, so it holds for a new leader, and for a cluster that
//! returns long after its failover.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::render::Target;
use crate::placement::decide::listed;
use crate::placement::policy::PolicyName;
use crate::placement::record::Record;
use crate::propagate::inputs::kinds::{self, ObjectKey, within};
use crate::propagate::link::{Copies, Entry, Kept, Listing, Surplus, Want};
use crate::propagate::status::merge;
use crate::propagate::status::readiness::{self, Readiness};
use crate::propagate::status::report::{self, State};

pub(crate) struct Inputs<'a> {
    pub namespace: &'a str,
    pub decision: &'a str,
    pub record: &'a Record,
    pub sites: &'a [Site<'a>],
    pub is_moving: bool,
    /// The policy's `moveTimeout` has passed.
    pub is_overdue: bool,
    pub is_mistaken: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Idle,
    /// A restored hub waits for its confirmation.
    Held,
    /// An adoption waits for the move to be stored.
    Adopting,
    /// With the replacements that are not ready.
    Waiting(String),
    Done,
}

impl Inputs<'_> {
    /// Also returns the replacements that must be written again, each with its cluster.
    pub(crate) fn decide(&self) -> (Verdict, Vec<(String, ObjectKey)>) {
        // A limit on the replicas is the user's own choice only in the move that an edit causes.
        let progress = progress(self.sites, self.namespace, self.decision, self.record.reason != "Scheduled");
        (self.verdict(&progress), progress.unfenced)
    }

    fn verdict(&self, progress: &Progress) -> Verdict {
        let names = self.record.involved();
        let involved = || self.sites.iter().filter(|site| names.contains(site.cluster));

        // Going back to the division of a backup is a move too, and the backup does not say so.
        if self.record.divided && involved().any(|site| site.is_writable && site.own_revision.is_none()) {
            return Verdict::Held;
        }
        // An unreachable cluster may be the one that has replicas to give up.
        if !progress.is_leaving && (!self.is_moving || self.record.divided && involved().any(|it| !it.is_writable)) {
            return Verdict::Idle;
        }
        if progress.is_adopting {
            return Verdict::Adopting;
        }

        let is_unread = progress.is_unread || involved().any(|site| !site.is_probed);
        let waits = !progress.awaited.is_empty()
            && (!self.is_overdue || progress.is_refused)
            && !quorate_env::bugs::happens("move-empties-before-ready");
        if waits || is_unread || progress.is_leaving && self.is_mistaken {
            return Verdict::Waiting(listed(&progress.awaited, ", "));
        }
        Verdict::Done
    }
}

pub(crate) struct Site<'a> {
    pub cluster: &'a str,
    /// It is reachable, and not paused.
    pub is_writable: bool,
    pub is_probed: bool,
    pub copies: &'a Copies,
    /// The revision that this leader's writes carry. `None` while it may not write there after a restore.
    pub own_revision: Option<u64>,
    /// The workloads of other decisions that would leave the cluster but for their claims.
    pub pinned: Vec<String>,
    /// The objects that stay undecided until a mistake is corrected, each with the policy that reports it.
    pub mistaken: &'a BTreeMap<ObjectKey, PolicyName>,
}

#[derive(Debug, Default)]
struct Progress {
    /// A reachable cluster has copies or replicas to give up.
    is_leaving: bool,
    /// It is too early to tell which.
    is_unread: bool,
    /// An adoption waits for the move to be stored.
    is_adopting: bool,
    awaited: Vec<String>,
    /// A replacement will never run, so no timeout helps.
    is_refused: bool,
    /// The ready replacements that an earlier leader wrote last, each with its cluster.
    unfenced: Vec<(String, ObjectKey)>,
}

/// Whether a copy or replica waits to leave. If none does in any cluster, no move starts.
pub(crate) fn may_leave(copies: &Copies, namespace: &str) -> bool {
    let waits = |entry: &Entry| matches!(entry.want, Want::Wait(..)) || entry.surplus == Some(Surplus::Moving);
    !copies.entries.sample(namespace, |_, entry| waits(entry).into()).is_empty()
}

/// The status of the old copies of each object that is moving.
type Moving<'a> = BTreeMap<&'a ObjectKey, Vec<&'a Value>>;

/// With `needs_all`, replicas that fit no cluster count as missing replacements.
fn progress(sites: &[Site<'_>], namespace: &str, decision: &str, needs_all: bool) -> Progress {
    let mut progress = Progress::default();
    let mut moving = Moving::new();
    for site in sites.iter().filter(|site| site.is_writable) {
        let mut leaves = false;
        for (key, entry) in within(&site.copies.entries, namespace) {
            match &entry.want {
                Want::Wait(_, successor) if **successor == *decision => leaves = true,
                Want::Keep(Kept::Running(successor) | Kept::Needed(successor)) if **successor == *decision => {}
                Want::Apply(target)
                    if (target.holds_replicas || entry.surplus == Some(Surplus::Moving))
                        && *target.decision == *decision =>
                {
                    progress.is_unread |= entry.outcome.is_none() && !is_unserved(site, key)
                        || matches!(entry.outcome, Some((State::Pending, _))) && entry.copy.is_some();
                    if entry.surplus != Some(Surplus::Moving) {
                        continue;
                    }
                    progress.is_leaving = true;
                    progress.is_adopting |= target.adaptation.defers_takeover && entry.copy.is_none();
                }
                _ => continue,
            }
            moving.entry(key).or_default().extend(entry.copy.as_ref().map(|copy| &copy.status));
        }
        progress.is_leaving |= leaves;
        let others = dependents(site, namespace, decision);
        let takes_support = others.is_some();
        if let Some(others) = others {
            for (key, status) in others {
                moving.entry(key).or_default().push(status);
            }
            progress.awaited.extend(site.pinned.iter().map(|object| format!("{object} to leave {}", site.cluster)));
        }
        if leaves {
            progress.awaited.extend(unplanned(site, namespace, decision, takes_support));
        }
    }
    if progress.is_leaving {
        await_replacements(&mut progress, sites, moving, needs_all);
    }
    progress
}

/// What must happen before it is known which copies leave the site.
fn unplanned(site: &Site<'_>, namespace: &str, decision: &str, takes_support: bool) -> BTreeSet<String> {
    // A copy of another decision may turn out to stay, and to need what this one takes away.
    let undecided = within(&site.copies.entries, namespace).filter(|(_, entry)| {
        entry.want == Want::Undecided
            && entry.copy.as_ref().is_some_and(|copy| takes_support || *copy.decision == *decision)
    });
    let causes = undecided.map(|(key, _)| site.mistaken.get(key)).chain((!site.copies.is_read()).then_some(None));
    let cluster = site.cluster;
    let describe = |cause: Option<&PolicyName>| match cause {
        Some(policy) => format!("{policy}, which selects copies in {cluster} (correct the mistake that it reports)"),
        None => format!("the list of the copies in {cluster}"),
    };
    causes.map(describe).collect()
}

fn await_replacements(progress: &mut Progress, sites: &[Site<'_>], moving: Moving<'_>, needs_all: bool) {
    for (key, old) in moving {
        let mut is_replaced = false;
        for site in sites {
            let Some(entry) = site.copies.entries.get(key) else { continue };
            let Some(target) = entry.target() else { continue };
            let runs = target.template.is_workload() || target.template.kind.definition.is_some();
            if !site.is_writable && (!runs || target.replicas == Some(0)) {
                continue;
            }
            is_replaced = true;
            let state =
                if is_unserved(site, key) { Some(State::Failed) } else { entry.outcome.as_ref().map(|it| it.0) };
            let why = match state {
                _ if site.copies.is_paused => {
                    progress.is_refused = true;
                    Some("paused".to_owned())
                }
                _ if !site.is_writable => Some("unreachable".to_owned()),
                _ if needs_all && target.unplaced > 0 => Some(format!("{} replicas fit no cluster", target.unplaced)),
                Some(State::Applied) => {
                    unready(entry, target, &old).or_else(|| unsettled(site, key, target)).or_else(|| {
                        is_unfenced(site, entry).then(|| {
                            progress.unfenced.push((site.cluster.to_owned(), key.clone()));
                            "the hub's new leader has not written it".to_owned()
                        })
                    })
                }
                Some(State::Failed) if entry.is_fencing && entry.copy.is_some() => {
                    Some("it refuses the write of the hub's new leader".to_owned())
                }
                Some(State::Pending) if entry.is_on_standby() => None,
                Some(State::Existing) => None,
                Some(State::Foreign) if !runs => None,
                Some(State::Foreign | State::Failed) => {
                    progress.is_refused = true;
                    Some("refused".to_owned())
                }
                _ => Some("not written".to_owned()),
            };
            progress.awaited.extend(why.map(|why| format!("{key} in {} ({why})", site.cluster)));
        }
        if !is_replaced {
            progress.is_refused = true;
            progress.awaited.push(format!("a reachable cluster for {key}"));
        }
    }
}

/// The copies that leave the site under other decisions, with their status, if this one takes something away that
/// they may need until then, such as a Service or a Secret.
fn dependents<'a>(site: &Site<'a>, namespace: &str, decision: &str) -> Option<Vec<(&'a ObjectKey, &'a Value)>> {
    let mut others = Vec::new();
    let mut takes_support = false;
    for (key, entry) in within(&site.copies.entries, namespace) {
        let (Want::Wait(_, successor), Some(copy)) = (&entry.want, &entry.copy) else { continue };
        if **successor == *decision {
            takes_support |= kinds::pod_spec(&key.kind).is_none() && copy.replicas.is_none();
        } else {
            others.push((key, &copy.status));
        }
    }
    takes_support.then_some(others)
}

fn is_unserved(site: &Site<'_>, key: &ObjectKey) -> bool {
    matches!(site.copies.kinds.get(&key.kind), Some(Listing::Failed(_)))
}

/// A copy that was scaled down and up again still counts the pods that it is losing.
fn unsettled(site: &Site<'_>, key: &ObjectKey, target: &Target) -> Option<String> {
    let (_, fewest) = site.copies.scaled_down.get(key)?;
    (target.replicas > Some(*fewest)).then(|| "it was just scaled down".to_owned())
}

/// An earlier leader may have sent a deletion or a scale-down of this copy that is still on its way.
fn is_unfenced(site: &Site<'_>, entry: &Entry) -> bool {
    entry.copy.as_ref().zip(site.own_revision).is_some_and(|(copy, own)| copy.hub_revision != own)
}

/// Why an applied copy cannot take over from the old ones, if it cannot.
fn unready(entry: &Entry, target: &Target, old: &[&Value]) -> Option<String> {
    let mut part = report::part("", entry, true);
    if entry.surplus.is_some() {
        part.replicas = target.replicas.unwrap_or_default().into();
        // Its update may be waiting for the room that this move makes.
        if &*target.template.kind.id == "deployment.apps"
            && merge::count(part.status, "availableReplicas") >= part.replicas
        {
            return None;
        }
    }

    // Without a rule, a custom resource is also held to the ready replicas that its operator shows in the old cluster.
    let ready = merge::count(part.status, "readyReplicas");
    let wanted = if target.replicas.is_some() { part.replicas } else { u64::MAX };
    let has_no_rule = target.adaptation.health_rule.is_none();
    let is_custom = target.template.kind.definition.is_some();
    let lags = is_custom && has_no_rule && old.iter().any(|old| ready < wanted.min(merge::count(old, "readyReplicas")));

    match readiness::assess(entry, &part, old.iter().copied().any(readiness::has_status)) {
        _ if target.template.finished || is_custom && wanted == 0 => None,
        Readiness::Ready => lags.then(|| format!("{ready} ready replicas")),
        // No client loses an address that the old copies never had.
        Readiness::Unknown(_) if !is_custom && has_no_rule && !old.iter().copied().any(readiness::has_address) => None,
        Readiness::NotReady(why) | Readiness::Unknown(why) => Some(why),
    }
}
