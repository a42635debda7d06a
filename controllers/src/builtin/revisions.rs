//! The history of a template as ControllerRevisions, for workloads that have no ReplicaSets to keep it.

use std::sync::Arc;

use quorate_api::selector::LabelSelector;
use serde_json::{Value, json};

use super::claim::claim;
use super::{controller_reference, string_map};
use crate::informer::Cache;
use crate::kind::Kind;
use crate::objects::{ControllerRevision, Pod, Projected};
use crate::plan::{Action, Create, Delete, Plan, Target};

/// On pods: the revision they were made from. On the revisions of daemon sets, too; those of others have the next.
pub(crate) const HASH_LABEL: &str = "controller-revision-hash";
const REVISION_HASH_LABEL: &str = "controller.kubernetes.io/hash";
/// Upstream's default for the history limit.
const DEFAULT_LIMIT: i32 = 10;

/// What the history says, and what it takes to bring it up to date.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Hash of the current template: what pods carry.
    pub(crate) hash: String,
    /// Name of its revision.
    pub(crate) name: String,
    pub(crate) actions: Vec<Action>,
    /// The name is taken by another template; count and try again.
    pub(crate) collides: bool,
}

/// The owner's template and how its history is kept.
#[derive(Debug)]
pub(crate) struct Owner<'a, O> {
    pub(crate) kind: Kind,
    pub(crate) object: &'a O,
    pub(crate) template: &'a Value,
    pub(crate) collisions: Option<i32>,
    pub(crate) limit: Option<i32>,
}

/// The revisions that the owner has or may adopt, and those whose name a new one could collide with.
pub(crate) fn concerning(
    cache: &Cache,
    owner: &impl Projected,
    selector: &LabelSelector,
) -> Vec<Arc<ControllerRevision>> {
    let mut all = cache.revisions.claimable(owner, |revision| selector.matches(revision.labels()));
    all.extend(cache.revisions.prefixed(owner.namespace(), &format!("{}-", owner.name())));
    all.sort_by(|a, b| a.name().cmp(b.name()));
    all.dedup_by(|a, b| a.name() == b.name());
    all
}

fn data_of(template: &Value) -> Value {
    let mut template = template.clone();
    template["$patch"] = json!("replace");
    json!({"spec": {"template": template}})
}

/// The template that a revision holds.
pub(crate) fn template_of(revision: &ControllerRevision) -> Value {
    let mut template = revision.data["spec"]["template"].clone();
    if let Some(fields) = template.as_object_mut() {
        fields.remove("$patch");
    }
    // Nobody validates a revision's data, and to set a field of what is no object is a panic.
    for pointer in ["/spec", "/metadata/labels"] {
        if let Some(odd) = template.pointer_mut(pointer).filter(|part| !part.is_object()) {
            *odd = json!({});
        }
    }
    template
}

pub(crate) fn hash_of(revision: &ControllerRevision) -> &str {
    revision.labels().get(REVISION_HASH_LABEL).or(revision.labels().get(HASH_LABEL)).map_or("", String::as_str)
}

/// What every pass of such a workload begins with.
#[derive(Debug)]
pub(crate) struct Begun {
    /// Adoptions, releases, and the history brought up to date.
    pub(crate) plan: Plan,
    /// The pods that are the owner's.
    pub(crate) pods: Vec<Arc<Pod>>,
    pub(crate) history: History,
}

/// Claims the pods and keeps the history; the plan alone if the new revision's name is taken by another template: then
/// the collision is counted, and the next pass goes on under another name.
pub(crate) fn begin<O: Projected>(
    owner: &Owner<'_, O>,
    selector: &LabelSelector,
    pods: &[Arc<Pod>],
    revisions: &[Arc<ControllerRevision>],
    in_use: impl Fn(&ControllerRevision) -> bool,
) -> Result<Begun, Plan> {
    let members = claim((owner.kind, owner.object), selector, Kind::Pod, pods);
    // Those that an owner of the same name has left behind tell which pods are up to date.
    let history = claim((owner.kind, owner.object), selector, Kind::ControllerRevision, revisions);
    let mut plan = Plan::of(members.actions);
    plan.actions.extend(history.actions);
    let mut history = keep(owner, &history.owned, revisions, in_use);
    plan.actions.append(&mut history.actions);
    if history.collides {
        let next = owner.collisions.unwrap_or(0).saturating_add(1);
        let target = Target::namespaced(owner.kind.resource(), owner.object.namespace(), owner.object.name());
        plan.actions.push(Action::merge_status(target, json!({"status": {"collisionCount": next}})));
        return Err(plan);
    }
    Ok(Begun { plan, pods: members.owned, history })
}

/// `own` are the owner's, or about to be. `in_use` says whether pods still carry a revision's hash or its name is in a status.
fn keep<O: Projected>(
    owner: &Owner<'_, O>,
    own: &[Arc<ControllerRevision>],
    all: &[Arc<ControllerRevision>],
    in_use: impl Fn(&ControllerRevision) -> bool,
) -> History {
    let data = data_of(owner.template);
    let mut own: Vec<&Arc<ControllerRevision>> = own.iter().collect();
    own.sort_by_key(|revision| (revision.revision, revision.created()));
    let newest = own.last().map_or(0, |revision| revision.revision);
    let mut history = History::default();
    if let Some(current) =
        own.iter().rev().find(|revision| revision.data == data || bare(&revision.data) == bare(&data))
    {
        hash_of(current).clone_into(&mut history.hash);
        current.name().clone_into(&mut history.name);
        if current.revision < newest {
            history.actions.push(Action::merge(target(current), json!({"revision": newest.saturating_add(1)})));
        }
    } else {
        history.hash = super::templates::hash(owner.template, owner.collisions);
        history.name = format!("{}-{}", owner.object.name(), history.hash);
        history.collides = all.iter().any(|revision| revision.name() == history.name);
        if !history.collides {
            history.actions.push(create(owner, &history, data, newest.saturating_add(1)));
        }
    }
    own.retain(|revision| revision.name() != history.name);
    let idle: Vec<_> = own.iter().filter(|revision| !in_use(revision)).collect();
    let limit = usize::try_from(owner.limit.unwrap_or(DEFAULT_LIMIT)).unwrap_or(0);
    // As upstream, revisions in use count against the limit of a DaemonSet, but not against that of a StatefulSet.
    let counted = if matches!(owner.kind, Kind::DaemonSet) { own.len() } else { idle.len() };
    let surplus = counted.saturating_sub(limit);
    history.actions.extend(
        idle.into_iter()
            .take(surplus)
            .map(|revision| Action::Delete(Delete::of(target(revision), Some(revision.uid().to_owned())))),
    );
    history
}

/// Without what Go's encoder writes for nothing. Up to 1.33, every revision has `creationTimestamp: null` in its template.
fn bare(value: &Value) -> Value {
    let is_void =
        |name: &str, own: &Value| own.is_null() || (matches!(name, "metadata" | "resources") && *own == json!({}));
    match value {
        Value::Object(fields) => fields
            .iter()
            .map(|(name, own)| (name.clone(), bare(own)))
            .filter(|(name, own)| !is_void(name, own))
            .collect(),
        Value::Array(items) => items.iter().map(bare).collect(),
        other => other.clone(),
    }
}

fn target(revision: &ControllerRevision) -> Target {
    Target::namespaced(Kind::ControllerRevision.resource(), revision.namespace(), revision.name())
}

fn create<O: Projected>(owner: &Owner<'_, O>, history: &History, data: Value, number: i64) -> Action {
    let mut labels = string_map(owner.template.pointer("/metadata/labels"));
    let label = if matches!(owner.kind, Kind::DaemonSet) { HASH_LABEL } else { REVISION_HASH_LABEL };
    labels.insert(label.to_owned(), history.hash.clone());
    Action::Create(Create {
        resource: Kind::ControllerRevision.resource(),
        namespace: Some(owner.object.namespace().to_owned()),
        body: json!({
            "apiVersion": "apps/v1",
            "kind": "ControllerRevision",
            "metadata": {
                "name": history.name,
                "namespace": owner.object.namespace(),
                "labels": labels,
                // `kubectl rollout history` finds the cause of a change there.
                "annotations": owner.object.annotations(),
                "ownerReferences": [controller_reference(owner.kind, owner.object)],
            },
            "data": data,
            "revision": number,
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_of_an_older_kubernetes_holds_the_same_template() {
        let ours =
            json!({"metadata": {"labels": {"a": "b"}}, "spec": {"volumes": [{"emptyDir": {}}], "containers": [{}]}});
        let mut theirs = ours.clone();
        theirs["metadata"]["creationTimestamp"] = Value::Null;
        theirs["spec"]["containers"][0]["resources"] = json!({});
        assert_eq!(bare(&theirs), ours);
    }

    #[test]
    fn a_forged_template_has_objects_where_fields_are_set() {
        let forged = json!({"data": {"spec": {"template": {"metadata": {"labels": 1}, "spec": "x"}}}});
        let revision: ControllerRevision = serde_json::from_value(forged).unwrap();
        assert_eq!(template_of(&revision), json!({"metadata": {"labels": {}}, "spec": {}}));
    }
}
