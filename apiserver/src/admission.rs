//! Admission: the built-in plugins that change or refuse a write, in upstream's order.

mod device_taints;
mod escalation;
mod ingress_class;
mod mountable_secrets;
mod namespaces;
mod node_restriction;
mod pod_resize;
mod priority;
mod requestor;
mod rights;
mod runtime_class;
mod service_account;
mod signers;
mod taints;
mod tolerations;
pub(crate) mod topology_labels;
mod volumes;

use quorate_api::object::Object;
use quorate_api::resource::Resource;
use quorate_api::status::Status;
use quorate_env::Env;
use quorate_raft_store::Consistency;
use serde_json::Value;

use crate::authorize::Authorizer;
use crate::identity::Identity;
use crate::registry::Row;
use crate::registry::core::pod_spec::profiles::adopt_app_armor;
pub(crate) use crate::registry::core::pod_spec::template::MIRROR as MIRROR_ANNOTATION;
use crate::storage::standing::Standing;
use crate::storage::{Home, Storage, stored_status};
use crate::warnings::Warnings;

pub use node_restriction::may_label as node_may_label;
pub(crate) use service_account::TOKEN_SECONDS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
}

/// One write, as the plugins see it. The object itself is passed beside it, because mutation changes it.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionRequest<'a> {
    pub identity: &'a Identity,
    pub operation: Operation,
    pub row: &'a Row,
    /// Empty unless the request is for a subresource.
    pub subresource: &'a str,
    /// Empty for cluster-scoped resources.
    pub namespace: &'a str,
    /// Also on a create: a name that is generated is generated before.
    pub name: &'a str,
    /// The stored object on update and delete.
    pub old: Option<&'a Object>,
    /// Whether this is one of the deletes of a `deletecollection`.
    pub of_collection: bool,
    pub dry_run: bool,
    pub warnings: &'a Warnings,
}

impl AdmissionRequest<'_> {
    pub fn resource(&self) -> &Resource {
        &self.row.resource
    }

    /// Whether this is about `resource` of `group` itself (no subresource).
    pub fn is(&self, group: &str, resource: &str) -> bool {
        self.subresource.is_empty() && self.row.resource.group == group && self.row.resource.plural == resource
    }
}

/// The plugins' owner. `mutate` runs after defaulting and before the strategy; `validate` after validation, last
/// before the transaction. Both may run again when the transaction lost a race.
#[derive(Clone, Debug)]
pub struct Admission {
    storage: Storage,
    authorizer: Authorizer,
    env: Env,
    priority_classes: Standing,
}

impl Admission {
    pub fn new(storage: Storage, authorizer: Authorizer, env: Env) -> Self {
        Self { storage, authorizer, env, priority_classes: priority::classes() }
    }

    pub async fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), Status> {
        service_account::mutate(request, object, &self.storage, &self.env).await?;
        requestor::mutate(request, object)?;
        requestor::date_conditions(request, object, &self.env);
        // The field is dropped before validation, and a node that sets it is to be refused.
        if request.is("", "nodes") && object.get("/spec/configSource").is_some() {
            node_restriction::validate(request, Some(&*object), &self.storage, &self.authorizer).await?;
        }
        taints::mutate(request, object)?;
        device_taints::mutate(request, object, &self.env)?;
        priority::mutate(request, object, &self.storage, &self.priority_classes).await?;
        topology_labels::mutate(request, object, &self.storage).await?;
        ingress_class::mutate(request, object, &self.storage).await?;
        tolerations::mutate(request, object)?;
        volumes::mutate(request, object, &self.storage, &self.env).await?;
        if request.operation == Operation::Create && request.is("", "pods") {
            runtime_class::mutate(request, object, &self.storage).await?;
            for warning in adopt_app_armor(object) {
                request.warnings.add(warning);
            }
        }
        Ok(())
    }

    /// `object` is the new state, absent on delete.
    pub async fn validate(&self, request: &AdmissionRequest<'_>, object: Option<&Object>) -> Result<(), Status> {
        namespaces::validate(request)?;
        mountable_secrets::validate(request, object, &self.storage, &self.env).await?;
        node_restriction::validate(request, object, &self.storage, &self.authorizer).await?;
        priority::validate(request, object, &self.storage, &self.priority_classes).await?;
        if let Some(object) = object {
            volumes::validate(request, object, &self.storage).await?;
            runtime_class::validate(request, object, &self.storage).await?;
            pod_resize::validate(request, object, &self.storage).await?;
        }
        signers::validate(request, object, &self.authorizer).await?;
        escalation::validate(request, object, &self.authorizer).await
    }
}

/// A plugin's refusal. An object whose name is still to be generated is called by its prefix.
fn forbidden(request: &AdmissionRequest<'_>, object: Option<&Object>, why: &str) -> Status {
    let given =
        object.map(
            |object| {
                if object.name().is_empty() { object.generate_name().unwrap_or_default() } else { object.name() }
            },
        );
    let name = match (request.name, given) {
        ("", Some(given)) if !given.is_empty() => given,
        ("", _) => "Unknown",
        (name, _) => name,
    };
    Status::forbidden(&request.row.group_resource, name, why)
}

/// Sets a field in an object whose shape the schema has already vouched for.
fn put(object: &mut Object, pointer: &str, value: impl Into<Value>) -> Result<(), Status> {
    object.set(pointer, value).map_err(Status::internal)
}

/// A cluster-scoped object; one that this member lacks may have just been created through another.
async fn find(storage: &Storage, home: &Home, name: &str) -> Result<Option<Object>, Status> {
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        if let Some(stored) = storage.get(home, "", name, consistency).await? {
            return stored.object().map(Some).map_err(stored_status);
        }
    }
    Ok(None)
}

/// The name of the newest class with one of the annotations `marks`; of several made at once, the first by name.
async fn default_class(storage: &Storage, home: &Home, marks: &[&str]) -> Result<Option<String>, Status> {
    let (all, _revision) = storage.all(home, "").await?;
    let mut defaults = Vec::new();
    for class in all {
        let class = class.object().map_err(stored_status)?;
        if marks.iter().any(|mark| class.annotation(mark) == Some("true")) {
            defaults.push((std::cmp::Reverse(class.creation_timestamp()), class.name().to_owned()));
        }
    }
    Ok(defaults.into_iter().min().map(|(_, name)| name))
}

/// Why upstream's plugins, which are clients of the API, cannot even ask for an object of this name.
fn unaddressable(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("resource name may not be empty".to_owned());
    }
    let faults = quorate_api::validate::name_is_path_segment(name, false).join(" ");
    (!faults.is_empty()).then(|| format!("invalid resource name {}: [{faults}]", quorate_api::quote::quote(name)))
}
