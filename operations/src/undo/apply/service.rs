//! Restores a Service of which another one may have taken the address or a node port. It gives up only those, since
//! clients and external load balancers depend on each.

use quorate_reflector::client::{Client, Error, Request};
use serde_json::Value;

use super::send;
use crate::undo::body::remove;

const HEALTH_CHECK: &str = "healthCheckNodePort";

/// Each retry removes a field of `service`, which bounds them.
pub(super) async fn write(
    client: &Client,
    mut service: Value,
    request: impl Fn(&Value) -> Request + Send,
) -> Result<Value, Error> {
    loop {
        let attempt = request(&service);
        match send(client, attempt).await {
            Err(error) => service = without_taken(&service, error.message()).ok_or(error)?,
            written => return written,
        }
    }
}

pub(super) fn has_moved(wanted: &Value, written: &Value) -> bool {
    let differs = |key: &&str| wanted["spec"].get(key).is_some_and(|value| *value != written["spec"][key]);
    ["clusterIP", "ports", HEALTH_CHECK].iter().any(differs)
}

/// None if the refusal has another cause. That of a health check's port names no field, so the text decides.
fn without_taken(service: &Value, refusal: &str) -> Option<Value> {
    let is_taken = |port: &Value| refusal.contains(&format!(" {port}: provided port is already allocated"));
    let mut body = service.clone();

    if refusal.contains("provided IP is already allocated") {
        remove(&mut body, "/spec", &["clusterIP", "clusterIPs"]);
    }
    if is_taken(&service["spec"][HEALTH_CHECK]) {
        remove(&mut body, "/spec", &[HEALTH_CHECK]);
    }
    for port in body.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten() {
        if is_taken(&port["nodePort"]) {
            remove(port, "", &["nodePort"]);
        }
    }

    (body != *service).then_some(body)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::undo::diff;

    #[test]
    fn a_service_gives_up_only_what_is_taken() {
        let ports = json!([{"nodePort": 30080}, {"nodePort": 30443}]);
        let service = json!({"spec": {"clusterIP": "10.96.0.9", HEALTH_CHECK: 30500, "ports": ports}});
        let lost = |refusal| without_taken(&service, refusal).map(|body| diff::lines(&service, &body).concat());

        for (refusal, field) in [
            ("Invalid value: 30443: provided port is already allocated", "- spec.ports[1].nodePort: 30443"),
            ("HealthCheck NodePort 30500: provided port is already allocated", "- spec.healthCheckNodePort: 30500"),
            ("IP 10.96.0.9: provided IP is already allocated", r#"- spec.clusterIP: "10.96.0.9""#),
        ] {
            assert_eq!(lost(refusal).as_deref(), Some(field));
        }
        assert_eq!(lost("Invalid value: 30001: provided port is already allocated"), None);
    }
}
