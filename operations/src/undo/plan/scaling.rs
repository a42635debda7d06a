//! Keeps an undo from making a controller delete claims, and from contending with an autoscaler.

use std::collections::BTreeSet;

use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::{Context, Step};
use crate::undo::facts::Facts;
use crate::undo::mounts::{ClaimUsers, ordinal_of, ordinals};
use crate::undo::object::{Wanted, name, uid};

const RETENTION: &str = "persistentVolumeClaimRetentionPolicy";

pub(super) fn newer_users(facts: &Facts) -> ClaimUsers<'_> {
    let live = &facts.live;
    let former: BTreeSet<&str> = facts.former().filter(|wanted| wanted.is_claim()).map(Wanted::name).collect();
    let newer: Vec<&Value> = live.claims.iter().flatten().filter(|claim| !former.contains(name(claim))).collect();
    let users: Vec<&Value> = live.pods.iter().chain(&live.stateful_sets).chain(live.objects.values()).collect();
    ClaimUsers::new(&newer, &users)
}

fn deletes_claims(set: &Value, when: &str) -> bool {
    set["spec"][RETENTION][when] == "Delete" && !items(set, "/spec/volumeClaimTemplates").is_empty()
}

fn has_other_ordinals(set: &Value, than: &Value) -> bool {
    let own = ordinals(set);
    let other = ordinals(than);
    !own.is_empty() && (own.start < other.start || own.end > other.end)
}

fn scales(autoscaler: &Value, kind: &str, target: &Value) -> bool {
    let reference = &autoscaler["spec"]["scaleTargetRef"];
    reference["kind"] == kind && reference["name"] == name(target)
}

/// Chooses the fields that an update leaves as they are in `found`.
pub(super) fn keep_fields(context: &Context<'_>, step: &mut Step, found: &Value) {
    let Step { wanted, kept, notes, .. } = step;
    let former = &wanted.object;
    let replicas = &found["spec"]["replicas"];

    // An autoscaler does not act on a workload with no replicas.
    let autoscaler = context.facts.live.autoscalers.iter().find(|it| scales(it, &wanted.resource.kind, found));
    if let Some(autoscaler) = autoscaler.filter(|_| *replicas != 0) {
        kept.push("replicas");
        if *replicas != former["spec"]["replicas"] {
            notes.push(format!("its replicas are left to the autoscaler {}", name(autoscaler)));
        }
    }
    if !wanted.is_stateful_set() {
        return;
    }

    if ["whenDeleted", "whenScaled"].iter().any(|when| deletes_claims(former, when) && !deletes_claims(found, when)) {
        kept.push(RETENTION);
        notes.push(format!("it keeps its {RETENTION}, since the former one deletes claims"));
    }
    let loses_ordinals = has_other_ordinals(found, former) || ordinals(found).start != ordinals(former).start;
    if deletes_claims(found, "whenScaled") && *replicas != 0 && loses_ordinals {
        kept.extend(["replicas", "ordinals"]);
        notes.push(format!("it keeps its {replicas} replicas, since scaling down would delete their claims"));
    }
}

/// Amends or holds back a write after which a controller may delete claims.
pub(super) fn check(context: &Context<'_>, step: &mut Step, found: Option<&Value>) {
    if !step.writes() || (found.is_some() && !step.changes_spec) {
        return;
    }

    match found {
        Some(found) if step.wanted.is_stateful_set() => {
            let is_shrinking = found["status"]["observedGeneration"] != found["metadata"]["generation"]
                || found["status"]["replicas"].as_u64() > found["spec"]["replicas"].as_u64();
            if is_shrinking && deletes_claims(found, "whenScaled") && has_other_ordinals(&step.body, found) {
                step.hold("it is still scaling down and deleting claims; restore again once they are gone");
            }
        }
        None if step.wanted.is_stateful_set() => check_new_set(context, step),
        Some(found) if step.wanted.is_custom() => check_operator(context, step, found),
        _ if step.wanted.kind() == ("autoscaling", "HorizontalPodAutoscaler") => check_autoscaler(context, step),
        _ => {}
    }
}

/// A new set adopts the pods that an orphaning deletion has left, and scales away those beyond its replicas.
fn check_new_set(context: &Context<'_>, step: &mut Step) {
    let range = ordinals(&step.body);
    let is_beyond = |claim: &Value| ordinal_of(&step.body, name(claim)).is_some_and(|at| !range.contains(&at));
    let has_more = context.facts.live.claims.as_ref().is_none_or(|claims| claims.iter().any(is_beyond));

    if has_more && deletes_claims(&step.body, "whenScaled") {
        step.body["spec"][RETENTION]["whenScaled"] = "Retain".into();
        step.note("it comes back with whenScaled: Retain, so that the claims of further replicas are not deleted");
    }
}

/// What an operator does with a former spec is unknown, but that spec did not ask for the newer claims.
fn check_operator(context: &Context<'_>, step: &mut Step, found: &Value) {
    if let Some(claim) = context.newer_users.claims_of(uid(found)).first() {
        step.hold(format!(
            "its operator might delete the newer claim {claim}; `quorate history` shows the fields to change by hand"
        ));
    } else if context.facts.live.claims.is_none() && !context.is_named(&step.wanted) {
        step.hold("you may not list the claims that its operator might delete; to revert it, restore it by its name");
    }
}

fn check_autoscaler(context: &Context<'_>, step: &mut Step) {
    let live = &context.facts.live;
    let least = step.body["spec"]["minReplicas"].as_u64().unwrap_or(1);
    let set = live.stateful_sets.iter().find(|set| {
        scales(&step.body, "StatefulSet", set)
            && deletes_claims(set, "whenScaled")
            && set["spec"]["replicas"].as_u64() > Some(least)
    });
    let custom = live.objects.values().find(|target| {
        target["apiVersion"] != "apps/v1"
            && scales(&step.body, text(target, "/kind"), target)
            && !context.newer_users.claims_of(uid(target)).is_empty()
    });

    if let Some(target) = set.or(custom) {
        step.hold(format!(
            "it might scale {} down, which deletes claims; `quorate history` shows the fields to change by hand",
            name(target)
        ));
    }
}
