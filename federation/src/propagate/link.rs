//! What is wanted in one member, what it has, and the queue of differences.

mod entries;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::quota::Amounts;
use quorate_env::clock::Instant;
use serde_json::Value;
use tokio::sync::Notify;

use self::entries::Entries;
pub(super) use self::entries::Sampled;
use super::decisions::render::{self, Target};
use super::inputs::claims::{Claims, Holdings};
use super::inputs::deletion::Options;
use super::inputs::kinds::{self, Kind, ObjectKey, within};
use super::inputs::marks::{Marks, Origin};
use super::status::merge::count;
use super::status::readiness::has_status;
use super::status::report::State;
use super::{Changed, FIELD_MANAGER, Hub};
use crate::client::{Client, Error, items, text};
use crate::object::Meta;

/// Holds `spec.replicas` between the hub's letting go of it and the autoscaler's first write.
pub(super) const HANDOVER_MANAGER: &str = "quorate-federation-handover";
/// The least time between two repairs of one copy, which bounds a fight with a controller in the member.
const REPAIR_INTERVAL: Duration = Duration::from_millis(200);
/// How long a member may go on counting pods as ready that a scale-down deletes. Its controllers read caches.
pub(super) const SCALE_DOWN_LAG: Duration = Duration::from_secs(10);
/// The message of a Job, CronJob or Pod that the member would accept. See [`render::Adaptation::has_old_copy`].
pub(super) const ON_STANDBY: &str = "starts once its copy in another cluster is gone, so that it does not run twice";
/// The roles of one member share this many locks.
const ROLE_LOCKS: usize = 32;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Want {
    /// The planner has not decided.
    #[default]
    Undecided,
    Apply(Arc<Target>),
    Leave(Step),
    /// Take the step once the replacements of this decision are ready.
    Wait(Step, Arc<str>),
    /// It would leave, but its Placement reports a mistake.
    Hold,
    Keep(Kept),
}

/// How a copy leaves a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Delete it, as a user did with its template.
    Delete(Options),
    /// Delete it unless a claim depends on it.
    Remove,
    /// Hand it back to the member, from which it was adopted.
    Release,
    /// End its pods, and keep it with its data.
    Stop,
}

/// Why a copy stays where it is not placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    Data,
    Stopped,
    /// It holds data, and runs beside its replacement by this decision.
    Running(Arc<str>),
    /// This decision has moved it, but a copy that is `Running` may need it.
    Needed(Arc<str>),
    Orphaned,
    /// Its template is deleted, but it has data, and a rollback may still need it.
    Staged,
    /// The hub does not have the decision that made it.
    Unrecorded,
}

/// Why a copy has more replicas than its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Surplus {
    Moving,
    Claims,
}

/// What a member has under the name of a template that the hub may adopt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    Pending,
    Failed(String),
    /// Nothing, or an object of its own without data.
    NoData,
    /// The hub's copy, without data.
    Copy,
    Data {
        replicas: Option<u32>,
        is_foreign: bool,
    },
}

/// What is remembered of a copy. The object itself would take ten times the memory.
#[derive(Debug)]
pub(super) struct Observed {
    pub uid: Box<str>,
    pub resource_version: Box<str>,
    pub decision: Arc<str>,
    pub template_uid: Box<str>,
    pub hub_revision: u64,
    /// Of everything but the status and the bookkeeping in the metadata.
    pub digest: u64,
    pub terminating: bool,
    pub generation: i64,
    pub replicas: Option<u32>,
    pub owns_replicas: bool,
    pub replicas_manager: Option<Box<str>>,
    pub marks: Marks,
    pub status: Value,
}

impl Observed {
    /// Also returns the text that the digest is taken of.
    pub(super) fn new(kind: &Kind, mut object: Value) -> Result<(Self, String), Error> {
        Self::reduce(kind, &mut object)
    }

    /// Leaves in `object` what the digest is taken of.
    fn reduce(kind: &Kind, object: &mut Value) -> Result<(Self, String), Error> {
        let meta = Meta::of(object)?;
        let owners = kind.replicas.iter().flat_map(|pointer| {
            let field = format!("/fieldsV1{}", pointer.replace('/', "/f:"));
            items(object, "/metadata/managedFields").iter().filter(move |entry| entry.pointer(&field).is_some())
        });
        let owners: Vec<&str> = owners.map(|entry| text(entry, "/manager")).collect();
        let replicas = kind.replicas.as_ref().and_then(|pointer| object.pointer(pointer)?.as_u64());
        let mut observed = Self {
            uid: meta.uid.as_str().into(),
            resource_version: meta.resource_version.as_str().into(),
            decision: meta.annotation(render::DECISION).into(),
            template_uid: meta.annotation(render::TEMPLATE_UID).into(),
            hub_revision: meta.annotation(render::REVISION).parse().unwrap_or_default(),
            digest: 0,
            terminating: meta.is_deleting(),
            generation: meta.generation,
            replicas: replicas.and_then(|replicas| replicas.try_into().ok()),
            owns_replicas: owners.contains(&FIELD_MANAGER),
            replicas_manager: owners.iter().find(|name| !name.starts_with(FIELD_MANAGER)).map(|name| (*name).into()),
            marks: Marks::of(kind, &meta, object),
            status: Value::Null,
        };
        if kind.merges_status || kind.definition.is_some() || &*kind.id == kinds::QUOTA {
            observed.status = object["status"].take();
        }
        if let Some(fields) = object.as_object_mut() {
            fields.remove("status");
        }
        if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
            for field in ["managedFields", "resourceVersion", "generation"] {
                metadata.remove(field);
            }
        }
        let content = object.to_string();
        observed.digest = digest(&content);
        Ok((observed, content))
    }

    /// The name of the ResourceQuota that keeps it from creating pods.
    pub(super) fn refusing_quota(&self) -> Option<&str> {
        let is_failure = |it: &&Value| it["type"] == "ReplicaFailure" && it["status"] == "True";
        let failure = items(&self.status, "/conditions").iter().find(is_failure)?;
        text(failure, "/message").split_once("exceeded quota: ")?.1.split(',').next()
    }

    /// Whether a ResourceQuota enforces a higher limit than before, or has dropped one.
    fn allows_more_than(&self, earlier: &Self) -> bool {
        let limits = Amounts::read(self.status.get("hard"));
        let earlier = Amounts::read(earlier.status.get("hard"));
        earlier.iter().any(|(name, earlier)| limits.get(name).is_none_or(|limit| limit > earlier))
    }

    /// Whether it is a StatefulSet whose retention policy deletes claims.
    pub(super) fn deletes_claims(&self) -> bool {
        self.marks.deletes_claims && !quorate_env::bugs::happens("move-deletes-claim-owner")
    }
}

pub(super) fn digest(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub want: Want,
    pub copy: Option<Arc<Observed>>,
    /// The result of the last attempt at the present `want`.
    pub outcome: Option<(State, Box<str>)>,
    /// The hash of a rendered copy, and the digest that the member's object has when it is in order.
    pub verified: Option<(u64, u64)>,
    /// The member's object, kept only until it is first verified.
    pub unverified: Option<String>,
    /// The digest of the copy's UID, which identifies it even if its label and annotations are removed.
    pub known_uid: u64,
    /// The member's latest revision seen for this name. A response and a watch event can arrive in either order.
    pub revision: u64,
    pub surplus: Option<Surplus>,
    /// The resourceVersion that a write without an answer had as its precondition. It may land until that has changed.
    pub unanswered: Option<Box<str>>,
    /// The latest list of its kind has shown an object of this name.
    pub is_listed: bool,
    pub busy: bool,
    /// The copy is in order, and is only written for [`Link::fence`].
    pub is_fencing: bool,
    pub failures: u32,
    pub written: Option<Instant>,
    pub retry_at: Option<Instant>,
    /// A limit stays until then, for the workloads that have left before it.
    pub outlasts_until: Option<Instant>,
}

impl Entry {
    pub(super) fn target(&self) -> Option<&Arc<Target>> {
        if let Want::Apply(target) = &self.want { Some(target) } else { None }
    }

    /// The decision that wants the copy, or else the one that made it.
    pub(super) fn decision(&self) -> Option<&str> {
        self.target().map(|target| &*target.decision).or(self.copy.as_ref().map(|copy| &*copy.decision))
    }

    pub(super) fn is_workload(&self) -> bool {
        self.target().is_some_and(|target| target.template.is_workload())
    }

    pub(super) fn has_unplaced_replicas(&self) -> bool {
        self.target().is_some_and(|target| target.unplaced > 0)
    }

    /// The copy has a status, although its custom kind declares none.
    pub(super) fn has_undeclared_status(&self) -> bool {
        let declares_none =
            |target: &Target| target.template.kind.definition.is_some() && !target.adaptation.declares_status;
        self.target().is_none_or(|target| declares_none(target))
            && self.copy.as_ref().is_some_and(|copy| has_status(&copy.status))
    }

    pub(super) fn is_applied(&self) -> bool {
        matches!(self.outcome, Some((State::Applied, _)))
    }

    pub(super) fn is_guarded(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.marks.is_guarded)
    }

    /// Whether a task may have anything to do.
    pub(super) fn is_due(&self) -> bool {
        self.is_guarded() || matches!(self.want, Want::Apply(_) | Want::Leave(_)) && !self.is_settled()
    }

    /// A role or binding that has changed since an earlier leader wrote its copy may have had a version in between,
    /// whose write can still land. Returns whether that is so.
    fn doubt_rights(&mut self, link: &Link) -> bool {
        let Some((target, copy)) = self.target().zip(self.copy.as_ref()) else { return false };
        let is_in_doubt = copy.hub_revision != link.hub.revision
            && copy.marks.seen_revision < target.adaptation.rights_revision
            && !link.hub.restore.lock().holds(&link.uid);
        if is_in_doubt {
            self.unanswered = Some(copy.resource_version.clone());
        }
        is_in_doubt
    }

    pub(super) fn is_on_standby(&self) -> bool {
        self.outcome.as_ref().is_some_and(|(_, message)| **message == *ON_STANDBY)
    }

    /// Whether the copy is in order if it has the rendered content. Replicas, claims, Namespaces and copies without a mark
    /// of their origin also depend on what else the member has, which only a write's task looks at.
    fn needs_only_content(&self, copy: &Observed) -> bool {
        let is_plain = |kind: &Kind| kind.replicas.is_none() && !matches!(&*kind.id, kinds::CLAIM | kinds::NAMESPACE);
        self.target().is_some_and(|target| is_plain(&target.template.kind))
            && !(self.busy || self.unanswered.is_some() || copy.terminating || copy.marks.origin == Origin::Unknown)
    }

    /// Whether a task would find nothing to do.
    pub(super) fn is_settled(&self) -> bool {
        let is_verified = |copy: &Observed| self.verified.is_some_and(|(_, digest)| digest == copy.digest);
        let is_in_order =
            |copy: &Observed| is_verified(copy) && self.needs_only_content(copy) && !copy.marks.is_guarded;
        self.is_applied() && self.copy.as_deref().is_some_and(is_in_order)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Outstanding,
    Done,
    Failed(Error),
}

#[derive(Debug, Default)]
pub(super) struct Copies {
    pub entries: Entries,
    pub queue: BTreeSet<ObjectKey>,
    pub retries: BTreeSet<(Instant, ObjectKey)>,
    /// The kinds to watch: those that are wanted here, or were found here.
    pub kinds: BTreeMap<Arc<str>, Listing>,
    /// The `apiVersion` of each kind that the member does not serve as the hub stores it.
    pub versions: BTreeMap<Arc<str>, String>,
    /// Every kind has been searched for copies.
    pub surveyed: bool,
    /// Copies are compared, but not written.
    pub is_paused: bool,
    /// Its Cluster is being deleted.
    pub is_leaving: bool,
    /// The target of each HorizontalPodAutoscaler, by the autoscaler's key; `None` until they are listed.
    pub autoscalers: Option<BTreeMap<ObjectKey, ObjectKey>>,
    pub claims: Claims,
    pub lookups: BTreeMap<ObjectKey, Lookup>,
    /// The copies that were scaled down within [`SCALE_DOWN_LAG`]: when last, and to how few replicas.
    pub scaled_down: BTreeMap<ObjectKey, (Instant, u32)>,
    /// The copies whose pods a quota refuses.
    pub over_quota: BTreeSet<ObjectKey>,
    /// The copies that are kept as [`Kept::Running`].
    running: BTreeSet<ObjectKey>,
}

impl Copies {
    /// Whether `entries` has every copy that the member has.
    pub(super) fn is_complete(&self) -> bool {
        self.surveyed
            && self.kinds.values().all(|listing| match listing {
                Listing::Outstanding => false,
                Listing::Done => true,
                Listing::Failed(error) => error.is_not_found(),
            })
    }

    /// Whether `entries` has every copy that the member lets the hub read.
    pub(super) fn is_read(&self) -> bool {
        self.surveyed && self.kinds.values().all(|listing| *listing != Listing::Outstanding)
    }

    pub(super) fn autoscaler_of(&self, key: &ObjectKey) -> Option<&str> {
        let mut autoscalers = within(self.autoscalers.as_ref()?, &key.namespace);
        autoscalers.find(|(_, target)| *target == key).map(|(autoscaler, _)| &*autoscaler.name)
    }

    /// Whether nothing of the decision is here, or on its way here.
    pub(super) fn is_vacated(&self, namespace: &str, decision: &str) -> bool {
        self.is_complete()
            && !within(&self.entries, namespace)
                .any(|(_, entry)| entry.busy || entry.copy.as_ref().is_some_and(|copy| &*copy.decision == decision))
    }

    pub(super) fn retry(&mut self, key: &ObjectKey, at: Instant) {
        if let Some(entry) = self.entries.get_mut(key)
            && entry.retry_at.is_none_or(|earlier| at < earlier)
        {
            if let Some(later) = entry.retry_at.replace(at) {
                self.retries.remove(&(later, key.clone()));
            }
            self.retries.insert((at, key.clone()));
        }
    }

    pub(super) fn begin_list(&mut self, kind: &str) {
        for (_, entry) in self.entries.iter_mut().filter(|(key, _)| &*key.kind == kind) {
            entry.is_listed = false;
        }
    }

    pub(super) fn enqueue_kind(&mut self, kind: &str) {
        let due = self.entries.iter().filter(|(key, entry)| &*key.kind == kind && !entry.is_settled());
        self.queue.extend(due.map(|(key, _)| key.clone()));
    }

    /// Forgets an entry that has neither a target nor a copy.
    pub(super) fn tidy(&mut self, key: &ObjectKey) {
        if self.entries.get(key).is_some_and(|entry| entry.target().is_none() && entry.copy.is_none() && !entry.busy) {
            self.entries.remove(key);
            self.queue.remove(key);
        }
    }
}

#[derive(Debug)]
pub(super) struct Link {
    pub name: String,
    /// Of the Cluster.
    pub uid: String,
    pub rest: Client,
    pub hub: Arc<Hub>,
    pub copies: Mutex<Copies>,
    pub wake: Notify,
    /// Wakes the task that reads the owners of claims.
    pub inspect: Notify,
    pub look_up: Notify,
    role_locks: [tokio::sync::Mutex<()>; ROLE_LOCKS],
}

/// What else a member has in the namespace of a copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Neighbours<'a> {
    /// `None` while the claims are unknown.
    pub holdings: Option<&'a Holdings>,
    /// A retained copy still runs there.
    pub has_running: bool,
}

/// Decides on a copy without a target.
pub(super) type Otherwise<'a> = &'a dyn Fn(&Observed, Neighbours<'_>) -> Want;

impl Link {
    pub(super) fn new(name: &str, uid: &str, rest: Client, hub: &Arc<Hub>) -> Self {
        let (name, uid, hub) = (name.to_owned(), uid.to_owned(), Arc::clone(hub));
        Self {
            name,
            uid,
            rest,
            hub,
            copies: Mutex::default(),
            wake: Notify::new(),
            inspect: Notify::new(),
            look_up: Notify::new(),
            role_locks: Default::default(),
        }
    }

    /// Keeps the copies of a kind under watch from now on.
    pub(super) fn watch(&self, kind: &Arc<str>) {
        let kinds = &mut self.copies.lock().kinds;
        if !kinds.contains_key(kind) {
            kinds.insert(Arc::clone(kind), Listing::Outstanding);
            self.wake.notify_one();
        }
    }

    /// Serializes the writes that add rights to a role or to its bindings.
    pub(super) fn role_lock(&self, role: &ObjectKey) -> &tokio::sync::Mutex<()> {
        // Any ClusterRole may aggregate another.
        let name = if role.namespace.is_empty() { "" } else { &role.name };
        let [hash, ..] = digest(&format!("{}/{name}", role.namespace)).to_le_bytes();
        &self.role_locks[usize::from(hash) % ROLE_LOCKS]
    }

    /// Sets what is wanted. A wait that has ended starts again only if the member is lost before the step is taken.
    /// Returns whether [`Neighbours::has_running`] has changed for the namespace.
    pub(super) fn want(
        &self,
        key: &ObjectKey,
        target: Option<Target>,
        is_reachable: bool,
        otherwise: Otherwise<'_>,
    ) -> bool {
        let copies = &mut *self.copies.lock();
        let entry = match copies.entries.get_mut(key) {
            Some(entry) => entry,
            None if target.is_some() => copies.entries.entry(key.clone()).or_default(),
            None => return false,
        };
        let runs_in = |running: &BTreeSet<ObjectKey>| running.iter().any(|other| other.namespace == key.namespace);
        let has_running = runs_in(&copies.running);
        let want = match (target, &entry.copy) {
            (Some(target), _) => Want::Apply(self.hub.share(target)),
            (None, Some(copy)) => {
                otherwise(copy, Neighbours { holdings: copies.claims.of(&key.namespace).as_deref(), has_running })
            }
            (None, None) => Want::Undecided,
        };
        if matches!(want, Want::Keep(Kept::Running(_))) {
            copies.running.insert(key.clone());
        } else {
            copies.running.remove(key);
        }
        let has_waited = matches!((&want, &entry.want), (Want::Wait(step, _), Want::Leave(taken)) if step == taken);
        if entry.want != want && !(has_waited && is_reachable) {
            (entry.want, entry.outcome, entry.failures, entry.surplus) = (want, None, 0, None);
            entry.is_fencing = false;
            entry.doubt_rights(self);
            // The end of a list queues the copies of its kind.
            if copies.kinds.get(&key.kind) != Some(&Listing::Outstanding) {
                copies.kinds.entry(Arc::clone(&key.kind)).or_insert(Listing::Outstanding);
                copies.queue.insert(key.clone());
                self.wake.notify_one();
            }
            copies.tidy(key);
            if copies.claims.is_stale(&key.namespace) {
                self.inspect.notify_one();
            }
        }
        runs_in(&copies.running) != has_running
    }

    /// Replaces the objects that are looked up in a namespace. One that has a copy needs no lookup.
    pub(super) fn set_lookups(&self, namespace: &str, mut keys: BTreeSet<&ObjectKey>) {
        let copies = &mut *self.copies.lock();
        keys.retain(|key| copies.entries.get(*key).is_none_or(|entry| entry.copy.is_none()));
        copies.lookups.retain(|key, _| *key.namespace != *namespace || keys.contains(key));

        for key in keys {
            copies.lookups.entry(key.clone()).or_insert_with(|| {
                self.look_up.notify_one();
                Lookup::Pending
            });
        }
    }

    /// Lets the chosen copies leave that wait for the replacements of this decision.
    pub(super) fn end_waits(&self, namespace: &str, decision: &str, is_chosen: fn(&ObjectKey) -> bool) {
        let copies = &mut *self.copies.lock();
        let waiting = within(&copies.entries, namespace).filter_map(|(key, entry)| match &entry.want {
            Want::Wait(step, successor) if **successor == *decision && is_chosen(key) => Some((key.clone(), *step)),
            _ => None,
        });
        for (key, step) in waiting.collect::<Vec<_>>() {
            copies.entries.entry(key.clone()).and_modify(|entry| entry.want = Want::Leave(step));
            copies.queue.insert(key);
            self.wake.notify_one();
        }
    }

    /// Has the copy written even if it is in order, which fails the precondition of every earlier write.
    pub(super) fn fence(&self, key: &ObjectKey) {
        self.rewrite(&mut self.copies.lock(), key);
    }

    fn rewrite(&self, copies: &mut Copies, key: &ObjectKey) {
        let Some(entry) = copies.entries.get_mut(key) else { return };
        let version = entry.copy.as_ref().map(|copy| copy.resource_version.clone());
        entry.is_fencing = true;
        if entry.unanswered != version {
            entry.unanswered = version;
            copies.queue.insert(key.clone());
            self.wake.notify_one();
        }
    }

    /// Upstream's controllers wait out their back-off after a quota has grown, unless their object changes.
    fn wake_starved(&self, copies: &mut Copies, namespace: &str) {
        let starved = within(&copies.entries, namespace).filter(|(key, entry)| {
            let is_short = |copy: &Observed| copy.replicas.map(u64::from) > Some(count(&copy.status, "replicas"));
            let is_short_set = &*key.kind == kinds::STATEFUL_SET && entry.copy.as_deref().is_some_and(is_short);
            entry.is_applied() && (is_short_set || copies.over_quota.contains(*key))
        });
        for key in starved.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.rewrite(copies, &key);
        }
    }

    /// Whether a write for this template waits for the confirmation of a restore. Fails for a deposed leader.
    pub(super) async fn is_held(&self, copy: Option<&Observed>, template_uid: &str) -> Result<bool, Error> {
        if let Some(copy) = copy {
            self.hub.may_overwrite(copy).await?;
        }
        let restore = self.hub.restore.lock();
        Ok(restore.holds(&self.uid) && !restore.fresh.contains(template_uid))
    }

    pub(super) fn is_source_of(&self, key: &ObjectKey, object: &Value) -> bool {
        object["metadata"]["annotations"][render::SOURCE] == render::source(&self.hub.id, key)
    }

    /// Records an object of the member, or its deletion. A list overrides revisions, as the member may be restored.
    pub(super) fn observe(&self, kind: &Kind, mut object: Value, exists: bool, listed: bool) {
        let key = ObjectKey::of(&kind.id, &object);
        let is_marked = self.is_source_of(&key, &object);
        let reduced = Observed::reduce(kind, &mut object);
        let copies = &mut *self.copies.lock();
        let Ok((mut observed, content)) = reduced else {
            // What was seen before stays, and its resourceVersion fails the precondition of any write.
            copies.entries.entry(key).and_modify(|entry| entry.is_listed |= listed);
            return;
        };
        let uid = digest(&observed.uid);
        let revision = observed.resource_version.parse().unwrap_or(u64::MAX);
        let entry = match copies.entries.get_mut(&key) {
            Some(entry) if revision < entry.revision && !listed => return,
            Some(entry) => entry,
            None if is_marked && exists => copies.entries.entry(key.clone()).or_default(),
            None => return,
        };
        entry.revision = revision;
        entry.is_listed |= listed;
        if !exists || !is_marked && entry.known_uid != uid {
            return self.forget(copies, &key);
        }
        if let Some(target) = entry.target().filter(|target| target.decision == observed.decision) {
            observed.decision = Arc::clone(&target.decision);
        }
        let is_now_bound = |old: &Observed| old.marks.unbound_claim.is_some() && observed.marks.unbound_claim.is_none();
        let changed = entry.copy.as_ref().is_none_or(|old| old.digest != observed.digest || is_now_bound(old));
        // A new leader lists every copy of every member at once, and must not hold them all until the lists end.
        if listed && entry.verified.is_none() {
            let hash = entry.target().and_then(|target| render::verify(&self.hub.id, target, &object));
            entry.verified = hash.map(|hash| (hash, observed.digest));
            if hash.is_some() && entry.outcome.is_none() && entry.needs_only_content(&observed) {
                entry.outcome = Some((State::Applied, Box::default()));
            }
        }
        let (old, now) = (entry.copy.as_deref(), self.rest.env().clock.now());
        if let Some(replicas) = observed.replicas.filter(|new| old.is_some_and(|old| old.replicas > Some(*new))) {
            let (at, fewest) = copies.scaled_down.entry(key.clone()).or_insert((now, replicas));
            (*at, *fewest) = (now, replicas.min(*fewest));
        }
        let is_new_write = old.map_or(!listed, |old| old.marks.seen_revision != observed.marks.seen_revision);
        if is_new_write && observed.hub_revision != self.hub.revision && self.hub.restore.lock().hold_again(&self.uid) {
            entry.outcome = None;
        }
        if observed.refusing_quota().is_some() {
            copies.over_quota.insert(key.clone());
        } else {
            copies.over_quota.remove(&key);
        }
        let is_raised = &*kind.id == kinds::QUOTA && old.is_some_and(|old| observed.allows_more_than(old));
        (entry.copy, entry.known_uid) = (Some(Arc::new(observed)), uid);
        if entry.doubt_rights(self) {
            entry.outcome.take_if(|(state, _)| *state == State::Applied);
        }
        if changed && entry.verified.is_none() && matches!(entry.want, Want::Apply(_) | Want::Undecided) {
            entry.unverified = Some(content);
        }
        entry.is_fencing &= !changed;
        let replan = entry.want == Want::Undecided || changed && entry.target().is_none();
        if changed && !entry.is_settled() {
            let at = entry.written.map_or(now, |written| written + REPAIR_INTERVAL);
            copies.retry(&key, at);
            self.wake.notify_one();
        }
        if is_raised && !copies.is_paused && !self.hub.restore.lock().holds(&self.uid) {
            self.wake_starved(copies, &key.namespace);
        }
        // The end of the list has everything reported, and waking the planner for each copy would cost as much as verifying it.
        if !listed || replan || kind.merges_status {
            self.changed(&key, replan);
        }
    }

    /// Records that the member has no copy.
    pub(super) fn forget(&self, copies: &mut Copies, key: &ObjectKey) {
        let Some(entry) = copies.entries.get_mut(key).filter(|entry| entry.copy.is_some()) else { return };
        (entry.copy, entry.verified, entry.unverified, entry.outcome) = (None, None, None, None);
        copies.over_quota.remove(key);
        if copies.running.remove(key) {
            self.hub.mark(|dirty| dirty.namespaces.extend([Arc::clone(&key.namespace)]));
        }
        copies.queue.insert(key.clone());
        copies.tidy(key);
        self.wake.notify_one();
        self.changed(key, false);
    }

    pub(super) fn changed(&self, key: &ObjectKey, replan: bool) {
        self.hub.mark(|dirty| {
            dirty.report(&key.namespace, Changed::Copies);
            if replan {
                dirty.copy(key, &self.name);
            } else {
                dirty.statuses.insert(key.clone());
            }
        });
    }

    /// Has every namespace with an entry here reported again.
    pub(super) fn report_all(&self, copies: &Copies) {
        let mut namespaces: Vec<_> = copies.entries.keys().map(|key| &key.namespace).collect();
        namespaces.dedup();
        self.hub.mark(|dirty| dirty.reports.extend(namespaces.into_iter().cloned()));
    }
}
