//! The ResourceClaims of a GangBinding: allocated and reserved in the transaction that binds their pods.
//!
//! Each change is admitted as an update of `resourceclaims/status`, with the rights that this needs.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::placement::node_term_matches;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_auth::authorize::message;
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::devices::claim_status::device_id;
use quorate_apiserver_registry::display::{items, items_at, text_at};
use quorate_apiserver_registry::guard::Guards;
use quorate_apiserver_registry::ledger::devices::{self, CLAIMS, GROUP};
use quorate_apiserver_storage::{Home, stored_status};
use quorate_raft_store::Consistency;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::call::Call;
use crate::verb::write::{Door, Part, Refused, Writer};

/// Keeps an allocated claim until the claim controller has released its devices.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

/// An item of a GangBinding's `claims`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ClaimBinding {
    pub(super) name: String,
    uid: String,
    /// Absent for a claim that is allocated already.
    allocation: Option<Value>,
    /// Added to `status.reservedFor`.
    pods: Vec<Consumer>,
    /// For the claim that stands for its pod's extended resources: goes into the pod's status.
    request_mappings: Option<Value>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Consumer {
    name: String,
    uid: String,
}

pub(super) async fn authorize(call: &Call, claims: &[ClaimBinding]) -> Result<(), Status> {
    let mut names = BTreeSet::new();
    for claim in claims {
        if !names.insert(&claim.name) {
            return Err(Status::bad_request(format!("claim {:?} is listed twice; list each claim once", claim.name)));
        }
        let of_claims = Attributes::resource(&call.identity, "update", GROUP, CLAIMS);
        let question =
            Attributes { subresource: "status", namespace: &call.info.namespace, name: &claim.name, ..of_claims };
        if let Decision::Deny { reason } = call.server.authorizer().authorize(&question).await {
            return Err(message::forbidden(&question, &reason));
        }
    }
    Ok(())
}

/// The `extendedResourceClaimStatus` of the pods that get one, by name.
pub(super) fn extended_statuses(claims: &[ClaimBinding]) -> BTreeMap<&str, Value> {
    let statuses = claims.iter().filter_map(|claim| {
        let status = json!({"resourceClaimName": claim.name, "requestMappings": claim.request_mappings.as_ref()?});
        Some((claim.pods.first()?.name.as_str(), status))
    });
    statuses.collect()
}

/// The pod with such a status, validated as a write of its status would be.
pub(super) fn with_extended_status(pods: &Row, old: &Object, status: &Value) -> Result<Object, Status> {
    let mut new = old.clone();
    new.set("/status/extendedResourceClaimStatus", status.clone()).map_err(Status::internal)?;
    let errors = (pods.strategy.validate_status)(&new, old);
    if errors.is_empty() { Ok(new) } else { Err(Status::invalid(&pods.group_kind(), old.name(), &errors)) }
}

/// All that the transaction needs to write the claims. `pods` are those that it binds.
pub(super) async fn stage(
    of_pods: &Writer<'_>,
    claims: &[ClaimBinding],
    pods: &[Object],
    now: Time,
) -> Result<Guards, Refused> {
    let server = &of_pods.call.server;
    let row = server.registry().row("resource.k8s.io/v1", CLAIMS).cloned().ok_or_else(Status::unknown_resource)?;
    let door = Door { narrow: |_, _| {}, validate: row.strategy.validate_status, counts_as_change: false };
    let nodes: BTreeMap<&str, &str> = pods.iter().map(|pod| (pod.name(), text_at(pod, "/spec/nodeName"))).collect();
    let (mut guards, mut allocated) = (Guards::default(), Vec::new());
    for claim in claims {
        let writer = Writer { row: &row, name: &claim.name, subresource: "status", ..*of_pods };
        let staged = writer.stage(Part::Through(door), &|old| claim.applied(old, now), Consistency::Local).await;
        let staged = staged.map_err(|refused| match refused {
            // To a scheduler, 404 says that the pod is gone.
            Refused::ByState(status) if status.code == 404 => claim.conflict("the claim does not exist").into(),
            refused => refused,
        })?;
        for node in claim.pods.iter().filter_map(|pod| nodes.get(pod.name.as_str())) {
            check_usable(of_pods.call, &staged.new, node).await?;
        }
        guards = guards.and(staged.guards);
        if devices::allocates(&staged.new, Some(&staged.old)) {
            allocated.push(staged.new);
        }
    }
    let allocated: Vec<&Object> = allocated.iter().collect();
    Ok(guards.and(devices::guards(server.storage(), &server.env().clock, &allocated).await?))
}

/// A pod is bound only where its devices can be reached, and once their binding conditions hold.
async fn check_usable(call: &Call, claim: &Object, node: &str) -> Result<(), Status> {
    for result in items_at(claim, "/status/allocation/devices/results") {
        let report = items_at(claim, "/status/devices").iter().find(|own| device_id(own) == device_id(result));
        let conditions = items(report.and_then(|report| report.get("conditions")));
        let holds = |kind: &&Value| conditions.iter().any(|own| own["type"] == **kind && own["status"] == "True");
        if let Some(kind) = items(result.get("bindingConditions")).iter().find(|kind| !holds(kind)) {
            return Err(devices::refusal(claim, &format!("device {} awaits condition {kind}", result["device"])));
        }
    }
    let terms = items_at(claim, "/status/allocation/nodeSelector/nodeSelectorTerms");
    let mut labels = BTreeMap::new();
    if terms.iter().any(|term| term.get("matchExpressions").is_some())
        && let Some(stored) = call.server.storage().get(&Home::new("", "nodes"), "", node, Consistency::Local).await?
    {
        let object = stored.object().map_err(stored_status)?;
        labels.extend(object.labels().iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    if terms.is_empty() || terms.iter().any(|term| node_term_matches(term, node, &labels)) {
        return Ok(());
    }
    Err(devices::refusal(claim, &format!("its devices are not available on node {node:?}")))
}

impl ClaimBinding {
    fn conflict(&self, why: &str) -> Status {
        Status::conflict(&GroupResource::new(GROUP, CLAIMS), &self.name, why)
    }

    fn applied(&self, old: &Object, now: Time) -> Result<Object, Status> {
        if old.uid() != Some(&self.uid) || old.is_deleting() {
            return Err(self.conflict("the claim has been deleted"));
        }
        let devices = |of: &Value| items(of.pointer("/devices/results")).iter().map(device_id).collect::<BTreeSet<_>>();
        let mut new = old.clone();
        match (old.get("/status/allocation"), &self.allocation) {
            (None, None) => return Err(self.conflict("the claim is not allocated")),
            // Pods that share a claim all bring its allocation, and the first one writes it.
            (Some(own), Some(wanted)) if devices(own) != devices(wanted) => {
                return Err(self.conflict("the claim has been allocated other devices"));
            }
            (Some(_), _) => {}
            (None, Some(allocation)) => {
                let malformed = |error| Status::bad_request(format!("the allocation of {:?}: {error}", self.name));
                new.set("/status/allocation", allocation.clone()).map_err(malformed)?;
                new.set("/status/allocation/allocationTimestamp", now.to_string()).map_err(malformed)?;
                add(&mut new, "/metadata/finalizers", FINALIZER.into())?;
            }
        }
        for Consumer { name, uid } in &self.pods {
            add(&mut new, "/status/reservedFor", json!({"resource": "pods", "name": name, "uid": uid}))?;
        }
        Ok(new)
    }
}

fn add(object: &mut Object, list: &str, item: Value) -> Result<(), Status> {
    let mut items = items_at(object, list).to_vec();
    if !items.contains(&item) {
        items.push(item);
    }
    object.set(list, items).map_err(Status::internal)
}
