//! An Ingress that names no class gets the one that is marked as default: upstream's `DefaultIngressClass`.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, Storage};
use serde_json::Value;

use super::{AdmissionRequest, Operation};

/// The old way to name a class.
const OLD_CLASS: &str = "kubernetes.io/ingress.class";
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

pub(super) async fn mutate(
    request: &AdmissionRequest<'_>,
    ingress: &mut Object,
    storage: &Storage,
) -> Result<(), Status> {
    let is_named = ingress.get("/spec/ingressClassName").is_some_and(|name| !name.is_null());
    let is_new = request.operation == Operation::Create && request.is("networking.k8s.io", "ingresses");
    if !is_new || is_named || ingress.annotation(OLD_CLASS).is_some() {
        return Ok(());
    }
    match super::default_class(storage, &Home::new("networking.k8s.io", "ingressclasses"), &[IS_DEFAULT]).await? {
        Some(name) => super::put(ingress, "/spec/ingressClassName", Value::from(name)),
        None => Ok(()),
    }
}
