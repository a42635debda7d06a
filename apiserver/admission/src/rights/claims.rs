//! Who may ask for admin access to devices, allocate a claim, and report on its devices.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::message;
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::devices::claim_status::{DeviceId, device_id};
use quorate_apiserver_registry::display::items_at;
use quorate_apiserver_storage::Home;
use serde_json::{Value, json};

use crate::node_restriction::object;
use crate::{Admission, AdmissionRequest};

const ADMIN_LABEL: &str = "resource.kubernetes.io/admin-access";
const NODE_OF_TOKEN: &str = "authentication.kubernetes.io/node-name";

pub(super) async fn validate(
    admission: &Admission,
    request: &AdmissionRequest<'_>,
    verb: &str,
    new: &Object,
) -> Result<Vec<FieldError>, Status> {
    let mut errors = Vec::new();
    let mut forbid = |path: &str, detail: String| errors.push(FieldError::forbidden(&FieldPath::new(path), detail));
    if let Some(path) = new_admin_access(new, request.old) {
        let namespace = object(&admission.storage, &Home::new("", "namespaces"), "", request.namespace).await?;
        if namespace.is_none_or(|namespace| namespace.label(ADMIN_LABEL) != Some("true")) {
            let detail =
                format!("admin access to devices requires the `{ADMIN_LABEL}: true` label on the containing namespace");
            forbid(&path, detail);
        }
    }
    let Some(old) = request.old else { return Ok(errors) };
    let claims = Attributes::resource(request.identity, verb, "resource.k8s.io", "resourceclaims");
    let binds = ["/status/allocation", "/status/reservedFor"].iter().any(|part| new.get(part) != old.get(part));
    if binds
        && let Some(why) = refusal(admission, Attributes { subresource: "binding", ..claims }, &[verb.to_owned()]).await
    {
        let needs = format!("resource=\"resourceclaims/binding\", verb=\"{verb}\" permission: {why}");
        forbid("status.allocation", format!("changing status.allocation or status.reservedFor requires {needs}"));
    }
    let mut verbs = vec![format!("arbitrary-node:{verb}")];
    if runs_on_allocated_node(request.identity, new) {
        verbs.insert(0, format!("associated-node:{verb}"));
    }
    for driver in changed_drivers(new, old) {
        let question = Attributes { subresource: "driver", namespace: request.namespace, name: &driver, ..claims };
        if let Some(why) = refusal(admission, question, &verbs).await {
            let needs = format!("resource=\"resourceclaims/driver\", verb=\"[{}]\" permission: {why}", verbs.join(" "));
            forbid("status.devices", format!("changing status.devices requires {needs}"));
        }
    }
    Ok(errors)
}

/// Where the write first asks for admin access, as upstream names the place.
fn new_admin_access(new: &Object, old: Option<&Object>) -> Option<String> {
    let Some(old) = old else {
        let mut requests =
            ["/spec/devices/requests", "/spec/spec/devices/requests"].into_iter().flat_map(|list| items_at(new, list));
        let index = requests.position(|request| request["exactly"]["adminAccess"] == true)?;
        return Some(format!("spec.devices.requests[{index}].adminAccess"));
    };
    let granted = |claim| {
        items_at(claim, "/status/allocation/devices/results").iter().position(|result| result["adminAccess"] == true)
    };
    let index = granted(new).filter(|_| granted(old).is_none())?;
    Some(format!("status.allocation.devices.results[{index}].adminAccess"))
}

/// Nothing if one of the verbs is allowed, else why the first is not.
async fn refusal(admission: &Admission, question: Attributes<'_>, verbs: &[String]) -> Option<String> {
    let mut first = None;
    for verb in verbs {
        let question = Attributes { verb, ..question };
        let Decision::Deny { reason } = admission.authorizer.authorize(&question).await else { return None };
        first.get_or_insert_with(|| message::forbidden(&question, &reason).message);
    }
    first
}

/// The drivers whose reports differ. Reports that go with the allocation need no driver's right.
fn changed_drivers(new: &Object, old: &Object) -> BTreeSet<String> {
    fn reports(claim: &Object) -> BTreeMap<DeviceId, &Value> {
        items_at(claim, "/status/devices").iter().map(|report| (device_id(report), report)).collect()
    }
    if new.get("/status/allocation").is_none() {
        return BTreeSet::new();
    }
    let (new, old) = (reports(new), reports(old));
    new.keys().chain(old.keys()).filter(|id| new.get(*id) != old.get(*id)).map(|[driver, ..]| driver.clone()).collect()
}

fn runs_on_allocated_node(who: &Identity, claim: &Object) -> bool {
    let Some([node]) = who.extra.get(NODE_OF_TOKEN).map(Vec::as_slice) else { return false };
    let only_there = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    who.service_account_name().is_some()
        && claim.get("/status/allocation/nodeSelector/nodeSelectorTerms") == Some(&only_there)
}
