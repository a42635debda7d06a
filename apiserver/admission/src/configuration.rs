//! Validates Quorate's own configuration: its annotations, labels, ConfigMaps and custom objects.
//!
//! Their parsers live with the components that read them, above this crate, so the server is given them as
//! [`Validator`]s. Only what a write changes is validated: an invalid value that is already stored blocks neither other
//! edits of its object nor its deletion. A workload's templates are validated with the workload, and not again when its
//! controller copies them, so a stored workload keeps getting its pods and claims.

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::{Object, StringMap};
use quorate_api::status::Status;
use quorate_apiserver_registry::settings::Settings;
use quorate_apiserver_storage::{read_status, stored_status};
use quorate_raft_store::Consistency;
use serde_json::Value;

use crate::AdmissionRequest;

/// Every key of Quorate's own annotations and labels contains it.
const DOMAIN: &str = "quorate.io/";

/// The workloads by group and plural, each with the path of its pod template.
const WORKLOADS: [(&str, &str, &str); 7] = [
    ("", "replicationcontrollers", "spec.template"),
    ("apps", "daemonsets", "spec.template"),
    ("apps", "deployments", "spec.template"),
    ("apps", "replicasets", "spec.template"),
    ("apps", "statefulsets", "spec.template"),
    ("batch", "cronjobs", "spec.jobTemplate.spec.template"),
    ("batch", "jobs", "spec.template"),
];
/// The accounts in `kube-system` that create objects from the templates of those workloads.
const WORKLOAD_CONTROLLERS: [&str; 8] = [
    "cronjob-controller",
    "daemon-set-controller",
    "deployment-controller",
    "ephemeral-volume-controller",
    "job-controller",
    "replicaset-controller",
    "replication-controller",
    "statefulset-controller",
];

/// Is given a key and its value, and accepts the keys that it does not know.
type EntryCheck = fn(&str, &str) -> Result<(), String>;
type ObjectCheck = fn(&Object, &Settings) -> Result<(), String>;
/// Is given the new spec, the old one, and the names and specs of the kind's other objects.
type SpecCheck = fn(&Value, Option<&Value>, &[(&str, &Value)]) -> Result<(), String>;

#[derive(Clone, Copy, Debug)]
pub struct Validator {
    /// The group and the plural; `None` for every resource.
    pub resource: Option<(&'static str, &'static str)>,
    pub check: Check,
}

/// Each error is for the user, and says what would be valid.
#[derive(Clone, Copy, Debug)]
pub enum Check {
    Annotations(EntryCheck),
    Labels(EntryCheck),
    /// The data of one ConfigMap.
    Data {
        namespace: &'static str,
        name: &'static str,
        check: ObjectCheck,
    },
    /// The spec of a cluster-scoped kind that has few objects.
    Spec(SpecCheck),
}

/// Adds to `errors`, which hold the findings of the kind's own validation.
pub(super) async fn validate(
    request: &AdmissionRequest<'_>,
    new: &Object,
    errors: &mut Vec<FieldError>,
) -> Result<(), Status> {
    let settings = &request.admission().settings;
    let old = request.old;
    let changes = |pointer: &str| old.is_none_or(|old| old.get(pointer) != new.get(pointer));

    if let Some(("kube-system", account)) = request.identity.service_account_name()
        && WORKLOAD_CONTROLLERS.contains(&account)
    {
        return Ok(());
    }

    if let Some((.., path)) = WORKLOADS.iter().find(|(group, plural, _)| request.row.is(group, plural)) {
        check_templates(path, new, old, &settings.validators, errors);
    }

    for Validator { resource, check } in &settings.validators {
        if resource.is_some_and(|(group, plural)| !request.row.is(group, plural)) {
            continue;
        }

        match *check {
            Check::Annotations(check) => {
                check_entries("metadata.annotations", new.annotations(), old.map(Object::annotations), check, errors);
            }
            Check::Labels(check) => {
                check_entries("metadata.labels", new.labels(), old.map(Object::labels), check, errors);
            }
            Check::Data { namespace, name, check } => {
                if request.namespace == namespace && new.name() == name && (changes("/data") || changes("/binaryData"))
                {
                    errors.extend(check(new, &settings.cluster).err().map(|why| invalid("data", why)));
                }
            }
            // The parser relies on the schema.
            Check::Spec(check) => {
                if errors.is_empty() && changes("/spec") {
                    errors.extend(Box::pin(check_spec(request, new, check)).await?);
                }
            }
        }
    }
    Ok(())
}

/// Applies the checks of pods and claims to a workload's templates for them.
fn check_templates(
    pod_template: &str,
    new: &Object,
    old: Option<&Object>,
    validators: &[Validator],
    errors: &mut Vec<FieldError>,
) {
    let claims = new.get("/spec/volumeClaimTemplates").and_then(Value::as_array).map_or(0, Vec::len);
    let claims = (0..claims).map(|index| ("persistentvolumeclaims", format!("spec.volumeClaimTemplates[{index}]")));

    for (plural, template) in std::iter::once(("pods", pod_template.to_owned())).chain(claims) {
        let field = format!("{template}.metadata.annotations");
        let pointer = format!("/{field}").replace(['.', '['], "/").replace(']', "");

        for validator in validators.iter().filter(|validator| validator.resource == Some(("", plural))) {
            if let Check::Annotations(check) = validator.check {
                let before = old.map(|old| StringMap::new(old.get(&pointer)));
                check_entries(&field, StringMap::new(new.get(&pointer)), before, check, errors);
            }
        }
    }
}

fn check_entries(
    field: &str,
    new: StringMap<'_>,
    old: Option<StringMap<'_>>,
    check: EntryCheck,
    errors: &mut Vec<FieldError>,
) {
    for (key, value) in new.iter().filter(|(key, _)| key.contains(DOMAIN)) {
        if old.as_ref().and_then(|old| old.get(key)) != Some(value)
            && let Err(why) = check(key, value)
        {
            errors.push(FieldError::invalid(&FieldPath::new(field).key(key), value, why));
        }
    }
}

async fn check_spec(
    request: &AdmissionRequest<'_>,
    new: &Object,
    check: SpecCheck,
) -> Result<Option<FieldError>, Status> {
    let Some(spec) = new.get("/spec") else { return Ok(None) };

    // Another object may have just been written through another member.
    request.storage().store().confirm(Consistency::Linearizable).await.map_err(read_status)?;
    let (stored, _revision) = request.storage().all(&request.row.home, "").await?;
    let all = stored.iter().map(|stored| stored.object().map_err(stored_status)).collect::<Result<Vec<_>, _>>()?;

    let others = all.iter().filter(|other| other.name() != new.name());
    let others: Vec<_> = others.filter_map(|other| Some((other.name(), other.get("/spec")?))).collect();
    let old = request.old.and_then(|old| old.get("/spec"));

    Ok(check(spec, old, &others).err().map(|why| invalid("spec", why)))
}

/// Without the value, which may be long.
fn invalid(field: &str, why: String) -> FieldError {
    FieldError::invalid(&FieldPath::new(field), Value::Null, "").showing(why)
}
