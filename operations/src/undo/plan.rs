//! Decides what a restore does about each object, with regard to what controllers will do next. It is pure.
//!
//! This file decides on each object alone. `scaling` keeps controllers from deleting claims, `claims` finds the volumes and
//! holds back what would start without them, and `helm` records the undo in a release's history.
//!
//! Dependents are created before their owners and linked to them afterwards. Otherwise an operator would find its Secret
//! missing and draw a new password, and a Deployment would lose its ReplicaSets' history.
//!
//! An object is whole only while its own step is decided. Everything else reads outlines.

mod claims;
mod display;
mod helm;
mod scaling;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{bail, ensure};
use jiff::Timestamp;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::body::{self, relinked, remove};
use super::diff;
use super::facts::Facts;
use super::mounts::ClaimUsers;
use super::object::{Rank, Wanted, controller, is_deleting, owners, uid};
use super::stash::Stash;

/// Owners are followed so far; a cycle ends there.
const MAX_DEPTH: usize = 8;
const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";

/// The flags of `quorate restore` of the same names.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    pub only_deleted: bool,
    pub allow_empty_volumes: bool,
    pub allow_missing_policies: bool,
    pub allow_newer_namespace: bool,
    pub without_status: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    Create,
    /// With the fields that differ.
    Update(Vec<String>),
    /// Only its owner references and its volume are repaired, if they need it.
    Keep,
    /// There is nothing to restore, for this reason.
    Skip(&'static str),
    /// Restoring it would do harm, so the undo is incomplete. A note says why.
    Hold,
}

/// The PersistentVolume that a claim gets back.
#[derive(Clone, Debug)]
pub(crate) struct VolumeSource {
    pub(crate) volume: Value,
    /// It is in the trash, or on its way there.
    pub(crate) is_trashed: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) wanted: Wanted,
    pub(crate) action: Action,
    /// What is sent, without the owner references that can be set only afterwards.
    pub(crate) body: Value,
    /// Fields of the spec that an update leaves as they are.
    pub(crate) kept: Vec<&'static str>,
    /// The object exists, and `body` has another spec.
    changes_spec: bool,
    /// If a controller creates the object first, it is updated instead.
    pub(crate) may_overwrite: bool,
    /// Steps with equal values may run at the same time.
    pub(crate) stage: (Rank, usize),
    /// Objects of earlier stages, as `KIND/NAME`. If one fails, this step is not tried.
    pub(crate) needs: BTreeSet<String>,
    pub(crate) volume: Option<VolumeSource>,
    /// What the user must know.
    notes: Vec<String>,
}

impl Step {
    pub(crate) fn new(wanted: Wanted, order: usize) -> Self {
        Self {
            stage: (wanted.rank(), order),
            wanted,
            action: Action::Keep,
            body: Value::Null,
            kept: Vec::new(),
            changes_spec: false,
            may_overwrite: false,
            needs: BTreeSet::new(),
            volume: None,
            notes: Vec::new(),
        }
    }

    pub(crate) fn writes(&self) -> bool {
        matches!(self.action, Action::Create | Action::Update(_)) || self.volume.is_some()
    }

    pub(crate) fn starts_pods(&self) -> bool {
        self.stage.0 == Rank::Workload && self.wanted.is_workload() && self.wanted.kind().1 != "ControllerRevision"
    }

    pub(crate) fn creates_namespace(&self) -> bool {
        self.action == Action::Create && self.stage.0 == Rank::Namespace
    }

    fn stow(mut self, stash: &Stash) -> anyhow::Result<Self> {
        // Most steps in a large namespace have nothing to write or to link.
        if self.action == Action::Keep && !self.wanted.is_claim() && owners(&self.wanted.object).is_empty() {
            self.body = Value::Null;
        }

        self.wanted.object = stash.stow(self.wanted.object)?;
        self.body = stash.stow(self.body)?;
        Ok(self)
    }

    pub(crate) fn whole(&self, stash: &Stash) -> anyhow::Result<Self> {
        Ok(Self { wanted: stash.whole_wanted(&self.wanted)?, body: stash.whole(&self.body)?, ..self.clone() })
    }

    fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    fn hold(&mut self, why: impl Into<String>) {
        self.action = Action::Hold;
        self.notes = vec![why.into()];
    }
}

#[derive(Debug)]
pub struct Plan {
    pub(crate) steps: Vec<Step>,
    /// Today's uid for each former one that has a successor.
    pub(crate) uids: BTreeMap<String, String>,
    pub(crate) stash: Arc<Stash>,
    pub(crate) options: Options,
    warnings: Vec<String>,
}

impl Plan {
    /// Whether applying it would write anything.
    pub fn has_changes(&self) -> bool {
        let lacks_owner = |step: &Step| relinked(&step.wanted.object, &self.uids).len() > owners(&step.body).len();
        self.steps.iter().any(|step| step.writes() || (step.action == Action::Keep && lacks_owner(step)))
    }

    /// How many objects are held back, since restoring them would do harm.
    pub fn held(&self) -> usize {
        self.steps.iter().filter(|step| step.action == Action::Hold).count()
    }
}

pub fn plan(facts: &Facts, options: Options, now: Timestamp) -> anyhow::Result<Plan> {
    check_namespace(facts)?;

    let context = Context::new(facts, options);
    let objects = facts.wanted.iter().filter(|wanted| !wanted.is_helm_record());
    let mut steps = objects.map(|wanted| context.step(wanted)).collect::<anyhow::Result<Vec<_>>>()?;

    claims::amend(&context, &mut steps);
    helm::amend(&context, &mut steps, now);

    steps.sort_by_key(|step| step.stage);
    Ok(Plan { steps, uids: context.uids, stash: Arc::clone(&facts.stash), options, warnings: facts.warnings.clone() })
}

fn check_namespace(facts: &Facts) -> anyhow::Result<()> {
    let is_namespace = |wanted: &Wanted| wanted.kind() == ("", "Namespace");
    if let Some(former) = facts.former().find(|wanted| is_namespace(wanted)) {
        let since = text(&former.object, "/metadata/deletionTimestamp");
        ensure!(since.is_empty(), "the namespace was being deleted at that time; choose a time before {since}");
    }

    if let Some(namespace) = &facts.live.namespace {
        let is_restored = facts.wanted.iter().any(is_namespace);
        ensure!(namespace.is_some() || is_restored, "the namespace does not exist; create it, or restore it first");
        if let Some(deleting) = namespace.as_ref().filter(|namespace| is_deleting(namespace)) {
            let conditions = items(deleting, "/status/conditions").iter().filter(|it| it["status"] == "True");
            let causes: Vec<&str> = conditions.map(|condition| text(condition, "/message")).collect();
            bail!(
                "the namespace is still being deleted, and takes no new objects; wait until it is gone. If a finalizer's \
                 controller was deleted too, remove that finalizer from its objects. {}",
                causes.join("; ")
            );
        }
    }
    Ok(())
}

fn describe_deletion(found: &Value) -> String {
    let finalizers: Vec<&str> = items(found, "/metadata/finalizers").iter().filter_map(Value::as_str).collect();
    let cause = if finalizers.is_empty() { String::new() } else { format!(" (finalizers: {})", finalizers.join(", ")) };
    format!("it is still being deleted{cause}, which cannot be revoked; restore again once it is gone")
}

struct Context<'a> {
    facts: &'a Facts,
    options: Options,
    by_uid: BTreeMap<&'a str, &'a Wanted>,
    /// An owner that cannot be read has no entry, and so gets no reference: if it is gone, the garbage collector would
    /// delete the object.
    uids: BTreeMap<String, String>,
    former_users: ClaimUsers<'a>,
    /// Today's users of the claims that were created after the chosen time.
    newer_users: ClaimUsers<'a>,
    /// The uids of the objects that owned pods or built-in workloads, also through others.
    workload_owners: BTreeSet<&'a str>,
}

impl<'a> Context<'a> {
    fn new(facts: &'a Facts, options: Options) -> Self {
        let owners = facts.live.owners.iter().filter_map(|(former, found)| Some((former, found.as_ref()?)));
        let successors = facts.live.objects.iter().chain(owners).filter(|(_, found)| !is_deleting(found));

        let mut context = Self {
            facts,
            options,
            by_uid: facts.wanted.iter().map(|wanted| (wanted.uid(), wanted)).collect(),
            uids: successors.map(|(former, found)| (former.clone(), uid(found).to_owned())).collect(),
            former_users: facts.former_users(),
            newer_users: scaling::newer_users(facts),
            workload_owners: BTreeSet::new(),
        };
        let workloads = facts.wanted.iter().filter(|wanted| wanted.rank() == Rank::Workload);
        context.workload_owners = workloads.flat_map(|it| context.ancestors(it)).map(Wanted::uid).collect();
        context
    }

    fn found(&self, wanted: &Wanted) -> Option<&'a Value> {
        self.facts.live.objects.get(wanted.uid())
    }

    fn is_named(&self, wanted: &Wanted) -> bool {
        self.facts.named.as_deref() == Some(wanted.uid())
    }

    /// Its first owner among the wanted objects, that one's, and so on.
    fn ancestors(&self, wanted: &Wanted) -> Vec<&'a Wanted> {
        let parent =
            |of: &Wanted| owners(&of.object).iter().find_map(|owner| self.by_uid.get(text(owner, "/uid")).copied());
        std::iter::successors(parent(wanted), |owner| parent(owner)).take(MAX_DEPTH).collect()
    }

    fn skips(&self, wanted: &Wanted) -> Option<&'static str> {
        let later = &self.facts.later;
        let is_gone = self.found(wanted).is_none();
        // A deleted claim stays for as long as a pod mounts it, which may be months.
        let was_in_use = wanted.is_claim()
            && self.former_users.is_used(wanted.name())
            && !self.found(wanted).is_some_and(is_deleting);
        let has_controller =
            controller(&wanted.object).is_some_and(|owner| self.uids.contains_key(text(owner, "/uid")));
        let is_ephemeral = wanted.is_claim() && controller(&wanted.object).is_some_and(|owner| owner["kind"] == "Pod");

        match () {
            () if wanted.is_transient() => Some("the cluster makes them anew"),
            () if is_deleting(&wanted.object) && !was_in_use => Some("they were being deleted at that time"),
            () if wanted.has_finished(&wanted.object) => Some("they had finished, and would run again"),
            () if !is_gone => None,
            () if later.intact(wanted).any(|version| wanted.has_finished(version)) => {
                Some("they have finished since, and would run again")
            }
            () if self.is_named(wanted) => None,
            () if is_ephemeral => Some("they end with their pods"),
            () if has_controller && !wanted.holds_data() => Some("their controllers exist, and decide about them"),
            () => None,
        }
    }

    /// Whether it can be neither reverted nor created.
    fn is_stuck(&self, wanted: &Wanted) -> bool {
        self.found(wanted).is_some_and(is_deleting) || self.facts.live.unreadable.contains_key(wanted.uid())
    }

    fn step(&self, wanted: &Wanted) -> anyhow::Result<Step> {
        let ancestors = self.ancestors(wanted);
        let mut step = Step::new(wanted.clone(), MAX_DEPTH - ancestors.len());
        let has_claims = !self.former_users.claims_of(wanted.uid()).is_empty();
        if wanted.is_custom() && (has_claims || self.workload_owners.contains(wanted.uid())) {
            step.stage.0 = Rank::Workload;
        }

        // A controller that creates a claim's owner again would give it an empty claim.
        let inherited =
            || ancestors.iter().find_map(|owner| self.skips(owner).filter(|_| !wanted.is_claim() || owner.runs_once()));
        if let Some(why) = self.skips(wanted).or_else(inherited) {
            step.action = Action::Skip(why);
            return Ok(step);
        }

        let stash = &self.facts.stash;
        let found = self.found(wanted).map(|found| stash.whole(found)).transpose()?;
        if self.is_stuck(wanted) {
            step.hold(match self.facts.live.unreadable.get(wanted.uid()) {
                Some(why) => format!("today's object cannot be read: {why}"),
                None => describe_deletion(&found.unwrap_or_default()),
            });
            return Ok(step);
        }

        step.wanted = stash.whole_wanted(wanted)?;
        claims::drop_deleting_owners(self, &mut step);
        match &found {
            Some(found) => self.revert(&mut step, found),
            None => self.create(&mut step, wanted)?,
        }
        step.changes_spec = found.as_ref().is_some_and(|found| found["spec"] != step.body["spec"]);
        scaling::check(self, &mut step, found.as_ref());

        // The owner's finalizer would delete it again, and with a claim its data.
        if let Some(owner) = ancestors.iter().find(|owner| step.writes() && self.is_stuck(owner)) {
            step.hold(format!("its owner {owner} is held back"));
        }
        step.stow(stash)
    }

    /// `step` is whole, and `wanted` its outline.
    fn create(&self, step: &mut Step, wanted: &Wanted) -> anyhow::Result<()> {
        let last = || self.facts.stash.whole(self.facts.later.last(wanted));
        if wanted.records_leader(&wanted.object) {
            step.wanted.object = last()?;
        }
        step.action = Action::Create;
        step.body = body::as_new(&step.wanted);
        step.body["metadata"]["ownerReferences"] = relinked(&step.wanted.object, &self.uids).into();
        step.may_overwrite = match wanted.kind() {
            ("", "ServiceAccount") if wanted.name() == "default" => true,
            ("", "Namespace" | "PersistentVolumeClaim" | "PersistentVolume") => false,
            _ => !self.options.only_deleted && !wanted.is_workload(),
        };

        for owner in owners(&step.wanted.object) {
            let former = text(owner, "/uid");
            if !self.uids.contains_key(former) && !self.by_uid.contains_key(former) {
                let fate = if self.facts.live.owners.contains_key(former) { "is gone" } else { "cannot be read" };
                let owner = format!("{} {}", text(owner, "/kind"), text(owner, "/name"));
                step.notes.push(format!("its owner {owner} {fate}, so it comes back without that owner"));
            }
        }

        match wanted.kind() {
            ("", "Secret") if step.body["type"] == TOKEN_TYPE => step.note("it gets a new token"),
            ("", "PersistentVolume") => claims::check_volume(step),
            _ if wanted.runs_once() => self.check_rerun(step, &last()?),
            _ if wanted.is_custom() => self.set_status(step, &last()?),
            _ => {}
        }
        Ok(())
    }

    fn check_rerun(&self, step: &mut Step, last: &Value) {
        if step.wanted.object["spec"]["restartPolicy"] == "Always" {
            return;
        }

        let doubt = match last["status"]["succeeded"].as_u64().unwrap_or(0) {
            0 if self.facts.later.shows_end(&step.wanted) => return step.note("it had not finished, and starts again"),
            0 => "the history does not show whether it has finished since".to_owned(),
            succeeded => format!("{succeeded} of its pods had succeeded, and their work would be repeated"),
        };
        if self.is_named(&step.wanted) {
            step.note(doubt);
        } else {
            step.hold(format!("{doubt}; to run it again, restore it by its name"));
        }
    }

    fn set_status(&self, step: &mut Step, last: &Value) {
        remove(&mut step.body, "", &["status"]);
        if self.options.without_status {
            return;
        }

        if !last["status"].is_null() {
            step.body["status"] = body::status_for_new(&step.wanted.object, last);
        }
        if self.facts.lacks_later && !last["status"].is_null() && !self.is_named(&step.wanted) {
            step.hold("its last status cannot be read, so its operator might repeat later work; to restore it anyway, name it");
        } else if !self.facts.later.shows_end(&step.wanted) {
            step.note("the history does not show its last status, so its operator may repeat later work");
        }
    }

    fn revert(&self, step: &mut Step, found: &Value) {
        step.body = found.clone();
        if self.options.only_deleted {
            return remove(&mut step.wanted.object, "/metadata", &["ownerReferences"]);
        }

        let wanted = &step.wanted;
        let is_named = self.is_named(wanted);
        let is_brought_along = self.facts.named.is_some() && !is_named;
        let is_derived = controller(&wanted.object).is_some() && wanted.kind().0 == "apps";
        let is_same = diff::lines(found, &body::as_update(wanted, found, &[])).is_empty();
        if is_same || is_brought_along || is_derived || wanted.object["type"] == TOKEN_TYPE {
            return;
        }

        // Their specs are immutable, or are a built-in controller's to set.
        if wanted.runs_once() || matches!(wanted.kind(), ("", "PersistentVolumeClaim" | "PersistentVolume" | "Node")) {
            if uid(found) == wanted.uid() {
                step.note("it has changed since, and is left as it is");
            }
            return;
        }
        if !is_named && (wanted.records_leader(found) || wanted.records_leader(&wanted.object)) {
            return step
                .note("it records a leader election, and is left as it is; to revert it, restore it by its name");
        }
        if let Some(owner) = controller(found).filter(|_| !is_named) {
            let owner = format!("{} {}", text(owner, "/kind"), text(owner, "/name"));
            return step.note(format!("it is left to its controller, {owner}; to revert it, restore it by its name"));
        }

        scaling::keep_fields(self, step, found);
        let body = body::as_update(&step.wanted, found, &step.kept);
        let differences = diff::lines(found, &body);
        if !differences.is_empty() {
            step.action = Action::Update(differences);
            step.body = body;
        }
    }
}
