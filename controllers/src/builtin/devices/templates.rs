//! Gives each pod a ResourceClaim for each of its templates, and reserves allocated claims for pods that no scheduler bound.

use quorate_api::name::ObjectKey;
use serde_json::{Value, json};

use super::{ACCOUNT, named_claims, status_of};
use crate::builtin::{reference, target};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change, Delta};
use crate::kind::Kind;
use crate::objects::devices::{Consumer, PodClaim, ResourceClaim};
use crate::objects::{Pod, Projected};
use crate::plan::{Action, Create, Event, Patch, PatchKind, Plan};

/// On a generated claim: the item of `spec.resourceClaims` that it is for.
const POD_CLAIM_NAME: &str = "resource.kubernetes.io/pod-claim-name";
const FAILED: &str = "FailedResourceClaimCreation";
/// The entries that `status.reservedFor` can hold.
const MAX_CONSUMERS: usize = 256;
/// With the suffix, a generated name has at most 63 characters.
const MAX_PREFIX: usize = 57;

pub(crate) fn controller() -> Pure {
    Pure { name: "resource_claim", kind: Kind::Pod, account: ACCOUNT, component: "resource_claim", wakes, plan }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    let pods = |key: &ObjectKey, wanted: &dyn Fn(&Pod) -> bool| {
        cache.pods.select(key.namespace.as_deref().unwrap_or_default(), wanted).iter().map(|pod| pod.key()).collect()
    };
    match change {
        Change::Pod(Delta { key, old, new: Some(new) }) if !new.spec.resource_claims.is_empty() => {
            let is_same = |old: &Pod| {
                (old.uid(), &old.spec.node_name, &old.status.resource_claim_statuses)
                    == (new.uid(), &new.spec.node_name, &new.status.resource_claim_statuses)
            };
            if old.as_deref().is_some_and(is_same) { Vec::new() } else { vec![key.clone()] }
        }
        Change::ResourceClaimTemplate(Delta { key, old: None, .. }) => pods(key, &|pod| {
            pod.spec.resource_claims.iter().any(|own| own.resource_claim_template_name.as_ref() == Some(&key.name))
        }),
        Change::ResourceClaim(delta) => {
            let owners = delta.states().filter_map(|claim| claim.controller()).filter(|owner| owner.kind == "Pod");
            let key = |name: &str| ObjectKey { namespace: delta.key.namespace.clone(), name: name.to_owned() };
            let mut keys: Vec<ObjectKey> = owners.map(|owner| key(&owner.name)).collect();
            if keys.is_empty()
                && delta.new.as_deref().is_some_and(has_room)
                && !delta.old.as_deref().is_some_and(has_room)
            {
                keys = pods(&delta.key, &|pod| {
                    !pod.spec.node_name.is_empty() && named_claims(pod).any(|name| name == delta.key.name)
                });
            }
            keys
        }
        _ => Vec::new(),
    }
}

fn has_room(claim: &ResourceClaim) -> bool {
    claim.status.allocation.is_some() && claim.status.reserved_for.len() < MAX_CONSUMERS && !claim.is_deleting()
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let Some(pod) = pass.cache.pods.get(key).filter(|pod| pod.is_active()) else { return Plan::nothing() };
    let (mut actions, mut statuses) = (Vec::new(), Vec::new());
    for own in &pod.spec.resource_claims {
        let name = generate(&pass.cache, &pod, own, &mut actions);
        let is_new =
            |name: &String| status_of(&pod, own).is_none_or(|old| old.resource_claim_name.as_ref() != Some(name));
        statuses.extend(name.filter(is_new).map(|name| json!({"name": own.name, "resourceClaimName": name})));
    }
    if !statuses.is_empty() {
        let body = json!({"metadata": {"uid": pod.uid()}, "status": {"resourceClaimStatuses": statuses}});
        let target = target(Kind::Pod, &*pod);
        actions.push(Action::Patch(Patch {
            target,
            subresource: Some("status"),
            kind: PatchKind::Strategic,
            body: body.into(),
        }));
    }
    if !pod.spec.node_name.is_empty() {
        actions.extend(reservations(&pass.cache, &pod));
    }
    Plan::of(actions)
}

/// The name that the pod's status is to give for the item, once `actions` are carried out.
fn generate(cache: &Cache, pod: &Pod, item: &PodClaim, actions: &mut Vec<Action>) -> Option<String> {
    let template = item.resource_claim_template_name.as_ref()?;
    // A status without a claim says that none is needed.
    let recorded = status_of(pod, item).map(|status| status.resource_claim_name.as_ref());
    if recorded == Some(None) {
        return None;
    }
    let owned = cache.device_claims.controlled_by(pod.namespace(), pod.uid());
    let is_for_item = |claim: &ResourceClaim| claim.annotations().get(POD_CLAIM_NAME) == Some(&item.name);
    let found = owned.iter().find(|claim| Some(claim.name()) == recorded.flatten().map(String::as_str));
    if let Some(claim) = found.or_else(|| owned.iter().find(|claim| is_for_item(claim))) {
        return Some(claim.name().to_owned());
    }
    let warning =
        |why: &str| Event::warning(reference(Kind::Pod, pod), FAILED, format!("PodResourceClaim {}: {why}", item.name));
    let Some(template) = cache.claim_templates.find(pod.namespace(), template) else {
        actions.push(Action::Event(warning(&format!("resource claim template {template:?} not found; create it"))));
        return None;
    };
    // A name that is known beforehand lets one pass create the claim and record it.
    let prefix: String = format!("{}-{}", pod.name(), item.name).chars().take(MAX_PREFIX).collect();
    let prefix = format!("{}-", prefix.trim_end_matches(['.', '-']));
    let name = format!("{prefix}{}", pod.uid().get(..5).unwrap_or("0"));
    let is_free = prefix.len() < MAX_PREFIX && cache.device_claims.find(pod.namespace(), &name).is_none();
    let name = is_free.then_some(name);
    let mut body = claim(pod, item, &template.spec);
    body["metadata"][if is_free { "name" } else { "generateName" }] = name.clone().unwrap_or(prefix).into();
    let create = Create { resource: Kind::ResourceClaim.resource(), namespace: Some(pod.namespace().to_owned()), body };
    actions.push(Action::Create(create).warn_on_refusal(warning("the ResourceClaim was not created")));
    name
}

fn claim(pod: &Pod, item: &PodClaim, template: &Value) -> Value {
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid(), "controller": true});
    let mut metadata = json!({
        "namespace": pod.namespace(), "ownerReferences": [owner],
        "labels": template["metadata"]["labels"], "annotations": template["metadata"]["annotations"],
    });
    metadata["annotations"][POD_CLAIM_NAME] = item.name.as_str().into();
    json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": metadata, "spec": template["spec"]})
}

fn reservations(cache: &Cache, pod: &Pod) -> Vec<Action> {
    let is_generated =
        |name: &str| pod.spec.resource_claims.iter().all(|own| own.resource_claim_name.as_deref() != Some(name));
    let claims = named_claims(pod).filter_map(|name| cache.device_claims.find(pod.namespace(), name));
    let claims = claims.filter(|claim| !is_generated(claim.name()) || claim.is_controlled_by(pod.uid()));
    let lacking =
        claims.filter(|claim| has_room(claim) && claim.status.reserved_for.iter().all(|own| own.uid != pod.uid()));
    let reserve = |claim: std::sync::Arc<ResourceClaim>| {
        let mut consumers = claim.status.reserved_for.clone();
        let (name, uid) = (pod.name().to_owned(), pod.uid().to_owned());
        consumers.push(Consumer { api_group: String::new(), resource: "pods".to_owned(), name, uid });
        let patch =
            json!({"metadata": {"resourceVersion": claim.resource_version()}, "status": {"reservedFor": consumers}});
        Action::merge_status(target(Kind::ResourceClaim, &*claim), patch)
    };
    lacking.map(reserve).collect()
}
