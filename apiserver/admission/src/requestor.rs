//! What the server says in a CertificateSigningRequest: who asks, and when its conditions were set.
//!
//! A certificate is asked for by whoever sends the request: signers go by these fields, so no client may fill them.

use std::collections::BTreeMap;

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_registry::defaulting::default_value;
use quorate_apiserver_registry::display::{field, items_at};
use quorate_env::Env;
use serde_json::{Value, json};

use super::{AdmissionRequest, Operation};

pub(super) fn mutate(request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), Status> {
    if request.operation != Operation::Create || !request.is("certificates.k8s.io", "certificatesigningrequests") {
        return Ok(());
    }
    let who = request.identity;
    let fields = [
        ("username", json!(who.user)),
        ("uid", json!(who.uid)),
        ("groups", json!(who.groups)),
        ("extra", json!(who.extra)),
    ];
    for (field, value) in fields {
        super::put(object, &format!("/spec/{field}"), value)?;
    }
    Ok(())
}

/// Fills in the times that a client leaves out. A condition whose status stays keeps the time of its transition.
pub(super) fn date_conditions(request: &AdmissionRequest<'_>, object: &mut Object, env: &Env) {
    let Some(old) = request.old.filter(|_| request.row.is("certificates.k8s.io", "certificatesigningrequests")) else {
        return;
    };
    let now = json!(Time::from_timestamp(env.clock.wall()));
    let state = |condition: &Value| ["type", "status"].map(|name| field(condition, name).to_owned());
    let earlier: BTreeMap<_, _> =
        items_at(old, "/status/conditions").iter().map(|old| (state(old), &old["lastTransitionTime"])).collect();
    for condition in object.get_mut("/status/conditions").and_then(Value::as_array_mut).into_iter().flatten() {
        let since = earlier.get(&state(condition)).copied().filter(|time| !time.is_null()).unwrap_or(&now);
        default_value(condition, "lastTransitionTime", since.clone());
        default_value(condition, "lastUpdateTime", now.clone());
    }
}
