//! Since when a device taint has its effect.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_env::Env;
use serde_json::json;

use super::AdmissionRequest;

const SINCE: &str = "/spec/taint/timeAdded";

/// A time that a client sends is kept, unless the effect changes and the time does not.
pub(super) fn mutate(request: &AdmissionRequest<'_>, rule: &mut Object, env: &Env) -> Result<(), Status> {
    if !request.is("resource.k8s.io", "devicetaintrules") {
        return Ok(());
    }
    let effect = |of: &Object| of.get("/spec/taint/effect").cloned();
    let given = rule.get(SINCE).filter(|time| !time.is_null());
    let outdated = request.old.is_some_and(|old| given == old.get(SINCE) && effect(old) != effect(rule));
    if outdated {
        return super::put(rule, SINCE, json!(Time::from_timestamp(env.clock.wall())));
    }
    Ok(())
}
