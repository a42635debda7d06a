//! Decides what a restore does about each object. It deletes nothing, and leaves to controllers what they derive.
//!
//! Dependents are created before their owners and linked to them afterwards. Otherwise an operator would find its Secret
//! missing and draw a new password, and a Deployment would lose its ReplicaSets' history.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::ensure;
use quorate_reflector::client::{Resource, items, text};
use quorate_terminal::escape;
use serde_json::Value;

use super::diff;
use super::kinds::group_of;
use super::past::Item;

/// Owners are followed so far; a cycle ends there.
const MAX_DEPTH: usize = 8;
const SERVER_METADATA: [&str; 5] = ["uid", "resourceVersion", "creationTimestamp", "generation", "selfLink"];
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const CLAIM_ANNOTATIONS: [&str; 3] =
    ["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller", "volume.kubernetes.io/selected-node"];
/// Kept by the Deployment controller.
const REVISION: &str = "deployment.kubernetes.io/revision";

/// An object as it was.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub resource: Resource,
    pub(crate) object: Value,
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, group) = (self.resource.kind.to_ascii_lowercase(), self.resource.group());
        write!(f, "{kind}{}{group}/{}", if group.is_empty() { "" } else { "." }, escape::line(self.name()))
    }
}

impl Wanted {
    pub(crate) fn new(Item { resource, object, .. }: Item) -> Self {
        let [api_version, kind] = ["/apiVersion", "/kind"].map(|field| text(&object, field).to_owned());
        Self { resource: Resource::owned(api_version, resource, kind), object }
    }

    pub(crate) fn uid(&self) -> &str {
        text(&self.object, "/metadata/uid")
    }

    pub(crate) fn name(&self) -> &str {
        text(&self.object, "/metadata/name")
    }

    pub(crate) fn namespace(&self) -> &str {
        text(&self.object, "/metadata/namespace")
    }

    pub(crate) fn path(&self) -> String {
        self.resource.path(self.namespace(), self.name())
    }

    pub(crate) fn kind(&self) -> (&str, &str) {
        (self.resource.group(), &self.resource.kind)
    }

    /// The volume that a claim was bound to.
    pub(crate) fn volume(&self) -> Option<&str> {
        Some(text(&self.object, "/spec/volumeName"))
            .filter(|name| !name.is_empty() && self.kind() == ("", "PersistentVolumeClaim"))
    }

    fn has_controller(&self) -> bool {
        owners(&self.object).iter().any(|owner| owner["controller"] == true)
    }

    /// Describes a moment, or is made anew by a controller.
    pub(crate) fn is_transient(&self) -> bool {
        let metadata = &self.object["metadata"];
        match self.kind() {
            ("" | "events.k8s.io", "Event") | ("coordination.k8s.io", "Lease") => true,
            ("", "Pod") => self.has_controller(),
            ("discovery.k8s.io", "EndpointSlice") => self.has_controller(),
            ("", "Endpoints") => metadata["labels"]["endpoints.kubernetes.io/managed-by"].is_string(),
            ("", "ConfigMap") => self.name() == "kube-root-ca.crt",
            _ => false,
        }
    }

    fn has_finished(&self) -> bool {
        let is_final = |condition: &Value| {
            matches!(text(condition, "/type"), "Complete" | "Failed") && condition["status"] == "True"
        };
        match self.kind() {
            ("", "Pod") => matches!(text(&self.object, "/status/phase"), "Succeeded" | "Failed"),
            ("batch", "Job") => items(&self.object, "/status/conditions").iter().any(is_final),
            _ => false,
        }
    }

    /// What admission and pods need comes before them; quotas and limits would refuse or change what follows them.
    fn rank(&self) -> u8 {
        match self.kind() {
            ("", "Namespace") => 0,
            ("", "ServiceAccount") | ("rbac.authorization.k8s.io", "Role") => 1,
            ("", "Pod" | "ReplicationController") => 3,
            ("", "ResourceQuota" | "LimitRange") => 4,
            ("" | "rbac.authorization.k8s.io" | "networking.k8s.io", _) => 2,
            _ => 3,
        }
    }
}

pub(crate) fn owners(object: &Value) -> &[Value] {
    items(object, "/metadata/ownerReferences")
}

fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// The running cluster. A map lacks what the caller may not read, and has `None` for what does not exist.
#[derive(Debug, Default)]
pub struct Live {
    /// What has the name of a wanted object today, by that object's former uid.
    pub(crate) objects: BTreeMap<String, Value>,
    /// The same for owners that are not restored.
    pub(crate) owners: BTreeMap<String, Option<Value>>,
    pub(crate) volumes: BTreeMap<String, Option<Value>>,
    #[expect(clippy::option_option, reason = "unknown, missing or there, as in the maps")]
    pub(crate) namespace: Option<Option<Value>>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    Create,
    /// With the fields that differ.
    Update(Vec<String>),
    /// Only its owner references are repaired, if they need it.
    Keep,
    Skip(&'static str),
}

#[derive(Debug)]
pub struct Step {
    pub wanted: Wanted,
    pub action: Action,
    /// What is sent, without the owner references that can be set only afterwards.
    pub(crate) body: Value,
    /// Steps with equal values may run at the same time.
    pub(crate) stage: (u8, usize),
    /// What the user must know.
    pub notes: Vec<String>,
    /// A volume that is reserved for the claim before the claim is created.
    pub(crate) reserves: Option<Value>,
}

#[derive(Debug)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// Today's uid for each former one that has a successor.
    pub(crate) uids: BTreeMap<String, String>,
}

impl Plan {
    /// Whether applying it would write anything.
    pub fn has_changes(&self) -> bool {
        self.steps.iter().any(|step| match step.action {
            Action::Create | Action::Update(_) => true,
            Action::Keep => relinked(&step.wanted.object, &self.uids).len() > owners(&step.body).len(),
            Action::Skip(_) => false,
        })
    }
}

pub fn plan(wanted: &[Wanted], live: &Live) -> anyhow::Result<Plan> {
    if let Some(namespace) = &live.namespace {
        let is_restored = wanted.iter().any(|wanted| wanted.rank() == 0);
        ensure!(namespace.is_some() || is_restored, "the namespace does not exist; create it, or restore it first");
        ensure!(
            !namespace.as_ref().is_some_and(is_deleting),
            "the namespace is still being deleted; wait until it is gone (its conditions name any finalizer that holds it)"
        );
    }
    let by_uid: BTreeMap<&str, &Wanted> = wanted.iter().map(|wanted| (wanted.uid(), wanted)).collect();
    let mut uids = BTreeMap::new();
    let successors =
        live.objects.iter().chain(live.owners.iter().filter_map(|(uid, found)| Some((uid, found.as_ref()?))));
    for (former, found) in successors.filter(|(_, found)| !is_deleting(found)) {
        uids.insert(former.clone(), text(found, "/metadata/uid").to_owned());
    }
    // An owner that cannot be read gets no reference: if it is gone, the garbage collector would delete the object.
    let context = Context { by_uid, live, uids };
    let mut steps = wanted.iter().map(|wanted| context.step(wanted)).collect::<anyhow::Result<Vec<_>>>()?;
    steps.sort_by_key(|step| step.stage);
    Ok(Plan { steps, uids: context.uids })
}

struct Context<'a> {
    by_uid: BTreeMap<&'a str, &'a Wanted>,
    live: &'a Live,
    uids: BTreeMap<String, String>,
}

impl Context<'_> {
    fn owners_of(&self, wanted: &Wanted) -> Vec<&Wanted> {
        owners(&wanted.object).iter().filter_map(|owner| self.by_uid.get(text(owner, "/uid")).copied()).collect()
    }

    fn depth(&self, wanted: &Wanted, left: usize) -> usize {
        let Some(left) = left.checked_sub(1) else { return 0 };
        self.owners_of(wanted).first().map_or(0, |owner| 1 + self.depth(owner, left))
    }

    fn skips(&self, wanted: &Wanted, left: usize) -> Option<&'static str> {
        match () {
            () if wanted.is_transient() => Some("the cluster makes them anew"),
            () if is_deleting(&wanted.object) => Some("they were being deleted at that time"),
            () if wanted.has_finished() => Some("they had finished, and would run again"),
            () => self.skips(self.owners_of(wanted).first()?, left.checked_sub(1)?),
        }
    }

    fn step(&self, wanted: &Wanted) -> anyhow::Result<Step> {
        let stage = (wanted.rank(), MAX_DEPTH - self.depth(wanted, MAX_DEPTH));
        let mut step = Step {
            wanted: wanted.clone(),
            action: Action::Keep,
            body: Value::Null,
            stage,
            notes: Vec::new(),
            reserves: None,
        };
        match (self.skips(wanted, MAX_DEPTH), self.live.objects.get(wanted.uid())) {
            (Some(why), _) => step.action = Action::Skip(why),
            (None, Some(found)) => {
                ensure!(!is_deleting(found), "{wanted} is still being deleted; wait until it is gone");
                Self::revert(&mut step, found);
            }
            (None, None) => self.create(&mut step),
        }
        Ok(step)
    }

    fn create(&self, step: &mut Step) {
        (step.action, step.body) = (Action::Create, as_new(&step.wanted));
        step.body["metadata"]["ownerReferences"] = relinked(&step.wanted.object, &self.uids).into();
        let uid = |owner: &Value| text(owner, "/uid").to_owned();
        for owner in owners(&step.wanted.object) {
            if !self.uids.contains_key(&uid(owner)) && !self.by_uid.contains_key(uid(owner).as_str()) {
                let (kind, name) = (text(owner, "/kind"), text(owner, "/name"));
                let fate = if self.live.owners.contains_key(&uid(owner)) { "is gone" } else { "cannot be read" };
                step.notes.push(format!("its owner {kind} {name} {fate}, so it comes back without that owner"));
            }
        }
        if step.wanted.object["type"] == "kubernetes.io/service-account-token" {
            step.notes.push("it gets a new token".to_owned());
        }
        if step.wanted.kind() == ("", "PersistentVolume") {
            step.notes.push("it comes back with the reclaim policy Retain, so that its disk is not deleted".to_owned());
        }
        if let Some(name) = step.wanted.volume().map(str::to_owned) {
            self.claim(step, &name);
        }
    }

    fn claim(&self, step: &mut Step, name: &str) {
        let is_free = |volume: &Value| {
            let claim = &volume["spec"]["claimRef"];
            let is_own = claim["name"] == step.wanted.name() && claim["namespace"] == step.wanted.namespace();
            let is_kept = volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain" && !is_deleting(volume);
            is_kept && (is_own || claim.is_null())
        };
        match self.live.volumes.get(name) {
            Some(Some(volume)) if is_free(volume) => {
                step.notes.push(format!("its volume {name} was retained, and is bound again with the data that it has now"));
                step.reserves = Some(volume.clone());
            }
            Some(found) => {
                let fate = if found.is_none() { "was deleted" } else { "is being deleted or has another claim" };
                step.notes.push(format!("ITS DATA CANNOT COME BACK: volume {name} {fate}; the claim gets a new volume"));
                remove(&mut step.body, "/spec", &["volumeName"]);
            }
            None => step.notes.push(format!(
                "you may not read its volume {name}: the claim stays Pending until an administrator frees that volume, and \
                 its data cannot come back if the volume was deleted"
            )),
        }
    }

    fn revert(step: &mut Step, found: &Value) {
        if step.wanted.volume().is_some_and(|volume| found["spec"]["volumeName"] != volume) {
            step.notes
                .push("ITS DATA DOES NOT COME BACK: a newer claim has its name, and keeps its own volume".to_owned());
        }
        // Their specs are immutable, or are their controller's to set.
        let is_fixed = matches!(
            step.wanted.kind(),
            ("", "Pod" | "PersistentVolumeClaim" | "PersistentVolume" | "Node") | ("batch", "Job")
        );
        let is_derived = step.wanted.has_controller() && step.wanted.kind().0 == "apps";
        let is_token = step.wanted.object["type"] == "kubernetes.io/service-account-token";
        let (body, current) = (as_update(&step.wanted, found), found.clone());
        let differences = diff::lines(&current, &body);
        step.body = current;
        if differences.is_empty() || is_derived || is_token {
            return;
        }
        if is_fixed {
            step.notes.push("it has changed since, and is left as it is".to_owned());
        } else {
            (step.action, step.body) = (Action::Update(differences), body);
        }
    }
}

/// The owner references of `object` whose owners exist, with today's uids.
pub(crate) fn relinked(object: &Value, uids: &BTreeMap<String, String>) -> Vec<Value> {
    let relink = |owner: &Value| {
        let mut owner = owner.clone();
        owner["uid"] = uids.get(text(&owner, "/uid"))?.as_str().into();
        Some(owner)
    };
    owners(object).iter().filter_map(relink).collect()
}

pub(crate) fn remove(object: &mut Value, pointer: &str, keys: &[&str]) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        map.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

/// Without what the server or a controller gave to the former object alone.
fn as_new(wanted: &Wanted) -> Value {
    let mut body = wanted.object.clone();
    remove(&mut body, "/metadata", &SERVER_METADATA);
    remove(&mut body, "/metadata", &["managedFields"]);
    match wanted.kind() {
        ("", "Pod") => remove(&mut body, "/spec", &["nodeName", "ephemeralContainers"]),
        ("", "PersistentVolumeClaim") => remove(&mut body, "/metadata/annotations", &CLAIM_ANNOTATIONS),
        ("", "PersistentVolume") => {
            // With the uid of a claim that is gone, it would be released at once.
            remove(&mut body, "/spec/claimRef", &["uid", "resourceVersion"]);
            body["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        }
        ("", "Secret") if body["type"] == "kubernetes.io/service-account-token" => {
            remove(&mut body, "/metadata/annotations", &["kubernetes.io/service-account.uid"]);
            remove(&mut body, "", &["data"]);
        }
        ("batch", "Job") if body["spec"]["manualSelector"] != true => {
            remove(&mut body, "/spec", &["selector"]);
            remove(&mut body, "/metadata/labels", &JOB_LABELS);
            remove(&mut body, "/spec/template/metadata/labels", &JOB_LABELS);
        }
        _ => {}
    }
    body
}

/// The former contents in today's object, whose identity, owners, finalizers and status stay.
pub(crate) fn as_update(wanted: &Wanted, found: &Value) -> Value {
    let mut body = wanted.object.clone();
    body["metadata"] = found["metadata"].clone();
    let mut copy = |from: &Value, parent: &str, key: &str| {
        remove(&mut body, parent, &[key]);
        let value = from.pointer(parent).and_then(|parent| parent.get(key));
        if let Some((parent, value)) = body.pointer_mut(parent).and_then(Value::as_object_mut).zip(value) {
            parent.insert(key.to_owned(), value.clone());
        }
    };
    copy(&wanted.object, "/metadata", "labels");
    copy(&wanted.object, "/metadata", "annotations");
    copy(found, "", "status");
    match (group_of(text(found, "/apiVersion")), text(found, "/kind")) {
        ("apps", "Deployment") => copy(found, "/metadata/annotations", REVISION),
        ("", "Service") if wanted.object["spec"]["clusterIP"].is_string() => {
            copy(found, "/spec", "clusterIP");
            copy(found, "/spec", "clusterIPs");
        }
        _ => {}
    }
    body
}

/// A Service without the addresses and node ports that it had, since another one may have taken them.
pub(crate) fn unallocated(service: &Value) -> Value {
    let mut body = service.clone();
    if body["spec"]["clusterIP"] != "None" {
        remove(&mut body, "/spec", &["clusterIP", "clusterIPs"]);
    }
    remove(&mut body, "/spec", &["healthCheckNodePort"]);
    for at in 0..items(service, "/spec/ports").len() {
        remove(&mut body, &format!("/spec/ports/{at}"), &["nodePort"]);
    }
    body
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Its uid is its name.
    fn wanted(api_version: &str, kind: &str, name: &str, owner: Option<&str>, mut object: Value) -> Wanted {
        let owners: Vec<Value> = owner.iter().map(|uid| json!({"uid": uid, "controller": true})).collect();
        (object["apiVersion"], object["kind"]) = (api_version.into(), kind.into());
        object["metadata"] = json!({"name": name, "namespace": "n", "uid": name, "ownerReferences": owners});
        Wanted::new(Item { resource: "things".to_owned(), revision: 1, time: None, object })
    }

    fn actions(plan: &Plan) -> Vec<(&str, bool)> {
        plan.steps.iter().map(|step| (step.wanted.name(), step.action == Action::Create)).collect()
    }

    #[test]
    fn dependents_come_first_and_nothing_runs_twice() {
        let done = json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}});
        let all = [
            wanted("v1", "ResourceQuota", "quota", None, json!({})),
            wanted("apps/v1", "Deployment", "web", None, json!({})),
            wanted("apps/v1", "ReplicaSet", "set", Some("web"), json!({})),
            wanted("v1", "Pod", "pod", Some("set"), json!({})),
            wanted("batch/v1", "Job", "job", None, done),
            wanted("v1", "ConfigMap", "result", Some("job"), json!({})),
            wanted("v1", "Secret", "password", Some("web"), json!({})),
        ];
        let plan = plan(&all, &Live::default()).unwrap();
        let created: Vec<&str> = actions(&plan).into_iter().filter_map(|(name, is)| is.then_some(name)).collect();
        assert_eq!(created, ["password", "set", "web", "quota"]);
        assert!(plan.steps.iter().all(|step| owners(&step.body).is_empty()), "the collector would delete it");
    }

    #[test]
    fn nothing_comes_back_in_a_state_that_gets_it_deleted() {
        let spec =
            json!({"spec": {"persistentVolumeReclaimPolicy": "Delete", "claimRef": {"name": "c", "uid": "gone"}}});
        let plan = plan(&[wanted("v1", "PersistentVolume", "v", Some("unread"), spec)], &Live::default()).unwrap();
        let body = &plan.steps[0].body;
        assert_eq!(body["spec"], json!({"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"name": "c"}}));
        assert!(owners(body).is_empty() && plan.uids.is_empty());
    }

    #[test]
    fn a_claim_is_bound_again_only_to_a_volume_that_is_kept_for_it() {
        let claim = [wanted("v1", "PersistentVolumeClaim", "c", None, json!({"spec": {"volumeName": "v"}}))];
        let outcome = |volume: Option<Option<Value>>| {
            let volumes = volume.map(|volume| ("v".to_owned(), volume)).into_iter().collect();
            let step = plan(&claim, &Live { volumes, ..Live::default() }).unwrap().steps.remove(0);
            (
                step.reserves.is_some(),
                step.body["spec"]["volumeName"] == "v",
                step.notes[0].contains("CANNOT COME BACK"),
            )
        };
        let volume = |policy: &str, claim: &str| {
            Some(Some(
                json!({"spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": {"namespace": "n", "name": claim}}}),
            ))
        };
        assert_eq!(outcome(volume("Retain", "c")), (true, true, false));
        for lost in [volume("Retain", "other"), volume("Delete", "c"), Some(None)] {
            assert_eq!(outcome(lost), (false, false, true));
        }
        assert_eq!(outcome(None), (false, true, false));
    }

    #[test]
    fn what_is_still_being_deleted_is_waited_for() {
        let all = [wanted("v1", "Secret", "s", None, json!({}))];
        let deleting = json!({"metadata": {"deletionTimestamp": "t"}});
        let refusal = |live: Live| plan(&all, &live).unwrap_err().to_string();
        assert!(refusal(Live { namespace: Some(Some(deleting.clone())), ..Live::default() }).contains("wait until"));
        assert!(
            refusal(Live { objects: [("s".to_owned(), deleting)].into(), ..Live::default() })
                .starts_with("secret/s is")
        );
        assert!(refusal(Live { namespace: Some(None), ..Live::default() }).contains("does not exist"));
    }
}
