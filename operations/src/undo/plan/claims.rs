//! Finds the volume of each claim, and holds back the workloads that would start without their data.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::quorate::volumes::volume::{BACKUPS, TRASH_SECONDS};
use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::{Action, Context, Step, VolumeSource};
use crate::undo::body::{origin, remove};
use crate::undo::mounts::{mounted, ordinals};
use crate::undo::object::{Wanted, is_deleting, name, owners, uid};
use crate::volumes::{self, trash};

const ALLOW_EMPTY: &str = "--allow-empty-volumes restores it anyway";

/// Where the data of a claim is.
enum Data {
    /// With a description for the user.
    Available(VolumeSource, String),
    /// It exists, but the namespace of today may be another tenant's.
    Withheld,
    /// With what became of the volume.
    Lost(String),
    /// The caller may not read the volume or its node.
    Unknown,
    /// The claim only asked for the volume.
    NeverBound,
}

fn is_retained(volume: &Value) -> bool {
    volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
}

/// For a PersistentVolume that the user has named.
pub(super) fn check_volume(step: &mut Step) {
    let volume = &step.wanted.object;
    if volumes::owner(volume).is_some() && !is_retained(volume) {
        let claim = text(volume, "/spec/claimRef/name").to_owned();
        step.hold(format!("a volume comes back from the trash with its claim; restore persistentvolumeclaim/{claim}"));
    } else {
        step.note("it comes back with the reclaim policy Retain, so that its disk is not deleted");
    }
}

/// An owner reference deletes a claim when the owner goes. So a claim gets none to what ends by itself, none that a user
/// has removed, and none to a StatefulSet, which sets its own by today's policy.
pub(super) fn drop_deleting_owners(context: &Context<'_>, step: &mut Step) {
    if !step.wanted.is_claim() {
        return;
    }

    let has_survived = |former: &str| context.uids.get(former).is_some_and(|today| today == former);
    let is_dropped = |owner: &Value| {
        matches!(text(owner, "/kind"), "StatefulSet" | "Pod" | "Job")
            || (has_survived(step.wanted.uid()) && has_survived(text(owner, "/uid")))
    };
    let kept: Vec<Value> = owners(&step.wanted.object).iter().filter(|owner| !is_dropped(owner)).cloned().collect();
    step.wanted.object["metadata"]["ownerReferences"] = kept.into();
}

pub(super) fn amend(context: &Context<'_>, steps: &mut [Step]) {
    let mut without_data = BTreeSet::new();
    let mut stuck = BTreeSet::new();
    for step in steps.iter_mut().filter(|step| step.wanted.is_claim() && !matches!(step.action, Action::Skip(_))) {
        let claim = context.by_uid[step.wanted.uid()];
        if step.action != Action::Hold && is_garbage(context, claim) {
            step.hold("it is about to be deleted with its owner; restore again once it is gone");
        }
        if step.action == Action::Hold {
            stuck.insert(claim.name());
            continue;
        }

        if let Some(volume) = context.facts.detached_volume(claim)
            && !attach(context, step, volume)
            && (step.action == Action::Hold || !context.options.allow_empty_volumes)
        {
            without_data.insert(claim.name());
        }
    }

    order_after_data(context, steps);
    hold_users(context, steps, &stuck);
    hold_workloads(context, steps, &without_data);
}

/// Whether the claim exists only because its controller or the garbage collector has not got to it yet.
fn is_garbage(context: &Context<'_>, claim: &Wanted) -> bool {
    let Some(found) = context.found(claim) else { return false };
    let live = &context.facts.live;
    // The claims were listed after the workloads were read.
    let Some(found) = live.claims.as_ref().map_or(Some(found), |all| all.iter().find(|it| uid(it) == uid(found)))
    else {
        return true;
    };

    let is_going = |owner: &Value| {
        let is_it = |former: &&Wanted| owner["kind"] == former.resource.kind.as_ref() && owner["name"] == former.name();
        match context.facts.wanted.iter().find(is_it) {
            _ if owner["kind"] == "Pod" => !owners(&claim.object).iter().any(|former| former["kind"] == "Pod"),
            Some(former) => context.uids.get(former.uid()).is_none_or(|today| owner["uid"] != today.as_str()),
            None => false,
        }
    };
    is_deleting(found) || (!owners(found).is_empty() && owners(found).iter().all(is_going))
}

fn locate(context: &Context<'_>, claim: &Wanted, volume_name: &str) -> Data {
    let facts = context.facts;
    let versions = facts.volume_versions(volume_name);
    // Any claim can name any volume. Only the volume's own record proves that the data was this claim's.
    let is_proven = versions.iter().any(|volume| volume["spec"]["claimRef"]["uid"] == claim.uid());
    if !is_proven && facts.later.last(claim)["status"]["phase"] == "Pending" {
        return Data::NeverBound;
    }

    let Some(live) = facts.live.volumes.get(volume_name) else { return Data::Unknown };
    let Some(volume) = versions.last().copied() else { return Data::Lost("was deleted".to_owned()) };
    let holder = &volume["spec"]["claimRef"];
    if !holder.is_null() && (holder["name"] != claim.name() || holder["namespace"] != claim.namespace()) {
        return Data::Lost("went to another claim".to_owned());
    }

    let source = |is_trashed| VolumeSource { volume: volume.clone(), is_trashed };
    let exists = live.as_ref().is_some_and(|live| !is_deleting(live));
    if exists && context.found(claim).is_some_and(|found| holder["uid"] == uid(found)) {
        return Data::Available(source(false), "is reserved for it".to_owned());
    }
    match (is_retained(volume), exists) {
        (true, true) => {
            return Data::Available(source(false), "was retained, with the data that it has now".to_owned());
        }
        (true, false) => {
            return Data::Lost(format!(
                "was deleted (if its disk is left, restore persistentvolume/{volume_name} first)"
            ));
        }
        (false, _) => {}
    }

    let Some(node_name) = volumes::owner(volume).filter(|_| is_proven) else {
        return Data::Lost(if exists { "is being deleted" } else { "was deleted" }.to_owned());
    };
    let Some(node) = facts.live.nodes.get(node_name) else { return Data::Unknown };
    let Some(place) = describe_copy(volume, live.is_some(), node_name, node.as_ref()) else {
        return Data::Lost(format!("was deleted, and is not in the trash of node {node_name}"));
    };
    if !is_same_namespace(context) && !context.options.allow_newer_namespace {
        return Data::Withheld;
    }
    Data::Available(source(true), place)
}

/// What is left of a deleted volume of the built-in class. A node that misses it in its trash restores its latest backup.
fn describe_copy(volume: &Value, is_being_reclaimed: bool, node_name: &str, node: Option<&Value>) -> Option<String> {
    let annotations = &volume["metadata"]["annotations"];
    let goes_to_trash = is_being_reclaimed && annotations[TRASH_SECONDS] != "0";
    if node.is_some_and(|node| trash::find(node, volume).is_some() || (goes_to_trash && volumes::is_supported_by(node)))
    {
        return Some(format!("is in the trash of node {node_name}, with the data as of its deletion"));
    }

    let backups: Value = annotations[BACKUPS].as_str()?.parse().ok()?;
    let time = backups["last"]["time"].as_str()?;
    let restorer = if node.is_some() { "its node" } else { "`quorate volume recover`" };
    Some(format!("is NOT IN THE TRASH: its pods wait until {restorer} has restored its backup of {time}"))
}

fn is_same_namespace(context: &Context<'_>) -> bool {
    let former = context.facts.former().find(|wanted| wanted.kind() == ("", "Namespace"));
    match (former, &context.facts.live.namespace) {
        (Some(former), Some(Some(today))) => origin(&former.object) == origin(today),
        (Some(_), Some(None)) => true,
        _ => false,
    }
}

/// Returns false if pods of the claim would not get its former volume.
fn attach(context: &Context<'_>, step: &mut Step, volume: &str) -> bool {
    let data = locate(context, &step.wanted, volume);
    if step.action == Action::Keep && step.body["spec"]["volumeName"] != volume {
        let fate = match data {
            Data::NeverBound => return true,
            Data::Lost(fate) => fate,
            Data::Unknown => "may still exist; ask an administrator".to_owned(),
            Data::Withheld => "can come back, but belongs to an earlier namespace of this name".to_owned(),
            Data::Available(_, place) => {
                format!("{place}. To get it back, scale its workload to 0, delete the newer claim, and restore again")
            }
        };
        step.note(format!("A NEWER CLAIM HAS ITS NAME, and keeps its own volume. The former volume {volume} {fate}"));
        return false;
    }

    step.body["spec"]["volumeName"] = volume.into();
    match data {
        Data::NeverBound => {}
        Data::Available(source, place) => {
            step.note(format!("it is bound again to its volume {volume}, which {place}"));
            step.volume = Some(source);
        }
        Data::Unknown => step.note(format!(
            "you may not read its volume {volume} or that volume's node: the claim stays Pending until an administrator \
             runs this restore too"
        )),
        Data::Withheld => step.hold(format!(
            "its volume {volume} can come back, but the namespace was created again since, and may be another \
             tenant's; if it is not, pass --allow-newer-namespace"
        )),
        Data::Lost(fate) => replace_volume(context, step, &format!("ITS DATA CANNOT COME BACK: volume {volume} {fate}")),
    }
    step.action != Action::Hold
}

fn replace_volume(context: &Context<'_>, step: &mut Step, loss: &str) {
    let live = &context.facts.live;
    let claim = BTreeSet::from([step.wanted.name()]);
    let may_be_mounted = live.claims.is_none()
        || context.former_users.is_used(step.wanted.name())
        || live.pods.iter().any(|pod| !mounted(pod, &claim).is_empty());

    if step.action == Action::Keep {
        step.hold(format!("{loss}; delete the claim, which waits for that volume"));
    } else if may_be_mounted && !context.options.allow_empty_volumes {
        step.hold(format!("{loss}; {ALLOW_EMPTY}"));
    } else {
        remove(&mut step.body, "/spec", &["volumeName"]);
        step.note(format!("{loss}; the claim gets a new volume"));
    }
}

/// A workload is written only if its claims and the Secrets that it owns were.
fn order_after_data(context: &Context<'_>, steps: &mut [Step]) {
    let mut secrets = BTreeMap::<&str, Vec<String>>::new();
    for secret in context.facts.wanted.iter().filter(|wanted| wanted.kind() == ("", "Secret")) {
        for owner in context.ancestors(secret) {
            secrets.entry(owner.uid()).or_default().push(secret.to_string());
        }
    }
    let held: BTreeSet<String> =
        steps.iter().filter(|it| it.action == Action::Hold).map(|it| it.wanted.to_string()).collect();

    for step in steps.iter_mut().filter(|step| step.wanted.is_workload()) {
        let claims = context.former_users.claims_of(step.wanted.uid());
        step.needs.extend(claims.iter().map(|claim| format!("persistentvolumeclaim/{claim}")));

        let own = secrets.remove(step.wanted.uid()).unwrap_or_default();
        if let Some(secret) = own.iter().find(|secret| step.action == Action::Create && held.contains(*secret)) {
            step.hold(format!("it needs {secret}, which is held back"));
        }
        step.needs.extend(own);
    }
}

/// Even an update is held back: the pods that it replaces may be all that keeps a deleted claim in existence.
fn hold_users(context: &Context<'_>, steps: &mut [Step], stuck: &BTreeSet<&str>) {
    for step in steps.iter_mut().filter(|step| step.action == Action::Create || step.changes_spec) {
        let claims = context.former_users.claims_of(step.wanted.uid());
        if let Some(claim) = claims.intersection(stuck).next().filter(|_| step.writes() && step.wanted.is_workload()) {
            step.hold(format!("it needs persistentvolumeclaim/{claim}, which is held back"));
        }
    }
}

fn hold_workloads(context: &Context<'_>, steps: &mut [Step], without_data: &BTreeSet<&str>) {
    let live_claims = context.facts.live.claims.as_ref();
    let exists = |claim: &str| live_claims.is_some_and(|all| all.iter().any(|live| name(live) == claim));

    for step in steps.iter_mut().filter(|step| step.writes() && step.wanted.is_workload()) {
        let found = context.found(&step.wanted);
        let mut lacking = &context.former_users.claims_of(step.wanted.uid()) & without_data;
        match found {
            Some(_) if step.wanted.is_custom() => lacking.retain(|claim| !exists(claim) && step.changes_spec),
            Some(found) => lacking = &mounted(&step.body, without_data) - &mounted(found, without_data),
            None => {}
        }
        let creates_claims = !items(&step.body, "/spec/volumeClaimTemplates").is_empty()
            && found.map_or(0, |found| ordinals(found).end) < ordinals(&step.body).end;

        if let Some(claim) = lacking.first() {
            let advice = if exists(claim) { ALLOW_EMPTY } else { "see that claim's note" };
            step.hold(format!("it would start without the data of the claim {claim}; {advice}"));
        } else if creates_claims && live_claims.is_none() && !context.options.allow_empty_volumes {
            step.hold(format!("its claims cannot be read, so it might start on empty ones; {ALLOW_EMPTY}"));
        }
    }

    let is_absent = |step: &&Step| step.action == Action::Hold && context.found(&step.wanted).is_none();
    let absent: BTreeSet<String> = steps.iter().filter(is_absent).map(|step| step.wanted.uid().to_owned()).collect();
    for step in steps.iter_mut().filter(|step| step.action == Action::Create && step.wanted.is_workload()) {
        if context.ancestors(&step.wanted).iter().any(|owner| absent.contains(owner.uid())) {
            step.action = Action::Skip("their owners are held back");
            step.notes.clear();
        }
    }
}
