//! Admission: who changes or refuses a write, in upstream's order.
//!
//! Mutation: built-in plugins → policies → webhooks, and all once more if one of the last two changed the object.
//! Validation: built-in plugins → policies → webhooks. A new plugin is a file here and a line in its phase.

mod configured;
mod deferred;
mod device_taints;
mod escalation;
mod exemption;
pub(crate) mod expressions;
mod ingress_class;
mod limit_ranger;
mod matching;
mod mountable_secrets;
mod namespaces;
mod node_restriction;
mod optional;
mod plugins;
mod pod_resize;
mod pod_security;
pub(crate) mod policy;
mod priority;
pub(crate) mod quota;
mod reinvocation;
mod request;
mod requestor;
mod rights;
mod runtime_class;
mod service_account;
mod shown;
mod signers;
mod taints;
mod tolerations;
pub(crate) mod topology_labels;
mod volumes;
mod webhook;

use futures::future::BoxFuture;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_env::Env;
use quorate_raft_store::Consistency;
use serde_json::Value;

use crate::authorize::Authorizer;
use crate::metrics::MetricsError;
use crate::registry::core::pod_spec::profiles::adopt_app_armor;
pub(crate) use crate::registry::core::pod_spec::template::MIRROR as MIRROR_ANNOTATION;
use crate::registry::display::items;
use crate::storage::by_namespace::ByNamespace;
use crate::storage::standing::Standing;
use crate::storage::{Home, Storage, stored_status};
use policy::Policies;
use reinvocation::Reinvocation;
use webhook::Webhooks;

pub(crate) use exemption::breaks_glass;
pub use node_restriction::may_label as node_may_label;
pub(crate) use plugins::Plugin;
pub use plugins::{PluginError, Plugins};
pub(crate) use pod_security::PodSecurityMetrics;
pub(crate) use request::Progress;
pub use request::{AdmissionRequest, Operation};
pub(crate) use service_account::TOKEN_SECONDS;
pub(crate) use webhook::DEFAULT_BUDGET;

/// Who has mutated, and who is due in a second round.
#[derive(Debug, Default)]
struct Turns {
    policies: Reinvocation,
    webhooks: Reinvocation,
}

impl Turns {
    fn again(&self) -> bool {
        self.policies.has_changed() || self.webhooks.has_changed()
    }
}

/// The plugins' owner. `mutate` runs after defaulting and before the strategy; `validate` after validation, last
/// before the transaction. Both may run again when the transaction lost a race.
#[derive(Debug)]
pub struct Admission {
    storage: Storage,
    authorizer: Authorizer,
    env: Env,
    priority_classes: Standing,
    policies: Policies,
    limit_ranges: ByNamespace,
    pub(crate) quotas: quota::Quotas,
    webhooks: Webhooks,
}

impl Admission {
    pub fn new(
        storage: Storage,
        authorizer: Authorizer,
        env: Env,
        metrics: &prometheus::Registry,
    ) -> Result<Self, MetricsError> {
        Ok(Self {
            storage,
            authorizer,
            env,
            priority_classes: priority::classes(),
            policies: Policies::new(metrics)?,
            limit_ranges: ByNamespace::new(Home::new("", "limitranges")),
            quotas: quota::Quotas::new(),
            webhooks: Webhooks::new(metrics)?,
        })
    }

    /// Both phases, where nothing happens between them. Tells what [`Admission::mutate`] does.
    pub async fn admit(&self, request: &AdmissionRequest<'_>, mut object: Option<&mut Object>) -> Result<bool, Status> {
        let changed = self.mutate(request, object.as_deref_mut()).await?;
        self.validate(request, object.as_deref()).await?;
        Ok(changed)
    }

    /// `object` is the new state, absent on delete. Tells whether a policy or a webhook has changed it.
    pub fn mutate<'a>(
        &'a self,
        request: &'a AdmissionRequest<'a>,
        mut object: Option<&'a mut Object>,
    ) -> BoxFuture<'a, Result<bool, Status>> {
        Box::pin(async move {
            let mut turns = Turns::default();
            self.mutate_round(request, object.as_deref_mut(), &mut turns).await?;
            if let Some(object) = object.filter(|_| turns.again()) {
                self.mutate_round(request, Some(&mut *object), &mut turns).await?;
                // Signers go by it, so no webhook has the last word.
                requestor::mutate(request, object)?;
            }
            Ok(turns.again())
        })
    }

    async fn mutate_round(
        &self,
        request: &AdmissionRequest<'_>,
        mut object: Option<&mut Object>,
        turns: &mut Turns,
    ) -> Result<(), Status> {
        match object.as_deref_mut() {
            _ if request.operation == Operation::Connect => {}
            Some(object) => self.mutate_built_in(request, object).await?,
            None => {
                namespaces::validate(request)?;
                if request.meets(Plugin::NodeRestriction) {
                    node_restriction::validate(request, None, &self.storage, &self.authorizer).await?;
                }
            }
        }
        if exemption::is_exempt(request) {
            return Ok(());
        }
        if let Some(object) = object.as_deref_mut()
            && request.meets(Plugin::MutatingAdmissionPolicy)
        {
            self.policies.mutate(request, object, &mut turns.policies).await?;
        }
        if request.meets(Plugin::MutatingAdmissionWebhook) && !exemption::configures_webhooks(request) {
            self.webhooks.mutate(request, object, &mut turns.webhooks).await?;
        }
        Ok(())
    }

    pub fn validate<'a>(
        &'a self,
        request: &'a AdmissionRequest<'a>,
        object: Option<&'a Object>,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            if request.operation != Operation::Connect {
                self.validate_built_in(request, object).await?;
            }
            if exemption::is_exempt(request) {
                exemption::announce(request);
                return Ok(());
            }
            if request.meets(Plugin::ValidatingAdmissionPolicy) {
                self.policies.validate(request, object).await?;
            }
            if request.meets(Plugin::ValidatingAdmissionWebhook) && !exemption::configures_webhooks(request) {
                self.webhooks.validate(request, object).await?;
            }
            Ok(())
        })
    }

    async fn mutate_built_in(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), Status> {
        limit_ranger::mutate(request, object, &self.limit_ranges).await?;
        if request.meets(Plugin::ServiceAccount) {
            service_account::mutate(request, object, &self.storage, &self.env).await?;
        }
        requestor::mutate(request, object)?;
        requestor::date_conditions(request, object, &self.env);
        if request.meets(Plugin::NodeRestriction) {
            node_restriction::validate(request, Some(&*object), &self.storage, &self.authorizer).await?;
        }
        if request.meets(Plugin::TaintNodesByCondition) {
            taints::mutate(request, object)?;
        }
        device_taints::mutate(request, object, &self.env)?;
        if request.meets(Plugin::Priority) {
            priority::mutate(request, object, &self.storage, &self.priority_classes).await?;
        }
        if request.meets(Plugin::PodTopologyLabels) {
            topology_labels::mutate(request, object, &self.storage).await?;
        }
        if request.meets(Plugin::DefaultIngressClass) {
            ingress_class::mutate(request, object, &self.storage).await?;
        }
        if request.meets(Plugin::DefaultTolerationSeconds) {
            tolerations::mutate(request, object)?;
        }
        optional::mutate(request, object)?;
        volumes::mutate(request, object, &self.storage, &self.env).await?;
        if request.operation == Operation::Create && request.is("", "pods") {
            if request.meets(Plugin::RuntimeClass) {
                runtime_class::mutate(request, object, &self.storage).await?;
            }
            for warning in adopt_app_armor(object) {
                request.warnings.add(warning);
            }
        }
        Ok(())
    }

    async fn validate_built_in(&self, request: &AdmissionRequest<'_>, object: Option<&Object>) -> Result<(), Status> {
        if let Some(object) = object {
            limit_ranger::validate(request, object, &self.limit_ranges).await?;
        }
        if request.meets(Plugin::ServiceAccount) {
            mountable_secrets::validate(request, object, &self.storage, &self.env).await?;
        }
        if request.meets(Plugin::Priority) {
            priority::validate(request, object, &self.storage, &self.priority_classes).await?;
        }
        if let Some(object) = object {
            optional::validate(request, object)?;
            pod_security::validate(request, object).await?;
            if request.meets(Plugin::PersistentVolumeClaimResize) {
                volumes::validate(request, object, &self.storage).await?;
            }
            if request.meets(Plugin::RuntimeClass) {
                runtime_class::validate(request, object, &self.storage).await?;
            }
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

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Of a pod's spec, in the order of their start.
fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    CONTAINER_LISTS.into_iter().flat_map(|list| items(spec.get(list)))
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
