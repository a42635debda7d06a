//! An admission policy can reveal its parameters, so whoever names them must be allowed to read them.

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::name::Gvk;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::display::{field, text_at};
use quorate_apiserver_storage::Home;
use serde_json::Value;

use crate::node_restriction::object;
use crate::{Admission, AdmissionRequest};

const KIND: &str = "/spec/paramKind";
const REFERENCE: &str = "/spec/paramRef";
const POLICY: &str = "/spec/policyName";

pub(super) async fn validate(
    admission: &Admission,
    request: &AdmissionRequest<'_>,
    new: &Object,
) -> Result<Option<FieldError>, Status> {
    if request.old.is_some_and(|old| [KIND, REFERENCE, POLICY].iter().all(|part| old.get(part) == new.get(part))) {
        return Ok(None);
    }
    let (path, refusal) = match (new.get(KIND), new.get(REFERENCE)) {
        (Some(kind), _) => ("spec.paramKind", policy(admission, request, kind).await),
        (_, Some(reference)) => ("spec.paramRef", binding(admission, request, text_at(new, POLICY), reference).await?),
        _ => return Ok(None),
    };
    Ok(refusal.map(|why| FieldError::forbidden(&FieldPath::new(path), why)))
}

/// Group and resource of a `paramKind`; `*` for what is not known, which only the widest right covers.
fn resolve(request: &AdmissionRequest<'_>, kind: Option<&Value>) -> (String, String) {
    match kind.and_then(|kind| Gvk::from_type_fields(field(kind, "apiVersion"), field(kind, "kind")).ok()) {
        Some(gvk) => match request.admission().definitions.registry().by_kind(&gvk.api_version(), &gvk.kind) {
            Some(row) => (row.today().group.clone(), row.today().plural.clone()),
            None => (gvk.group.clone(), "*".to_owned()),
        },
        None => ("*".to_owned(), "*".to_owned()),
    }
}

async fn policy(admission: &Admission, request: &AdmissionRequest<'_>, kind: &Value) -> Option<String> {
    let who = request.identity;
    let (group, resource) = resolve(request, Some(kind));
    let question = Attributes { namespace: "*", name: "*", ..Attributes::resource(who, "get", &group, &resource) };
    (admission.authorizer.authorize(&question).await != Decision::Allow).then(|| {
        format!(
            "user {} must have \"get\" permission on all objects of the referenced paramKind (kind={}, apiVersion={})",
            shown(who),
            field(kind, "kind"),
            field(kind, "apiVersion"),
        )
    })
}

async fn binding(
    admission: &Admission,
    request: &AdmissionRequest<'_>,
    policy_name: &str,
    reference: &Value,
) -> Result<Option<String>, Status> {
    let bindings = request.resource();
    let home = Home::new(&bindings.group, &bindings.plural.replace("policybindings", "policies"));
    let policy = object(&admission.storage, &home, "", policy_name).await?;
    let kind = policy.as_ref().and_then(|policy| policy.get(KIND));
    let (group, resource) = resolve(request, kind);
    let (namespace, name) = (field(reference, "namespace"), field(reference, "name"));
    let verb = if name.is_empty() { "list" } else { "get" };
    let question = Attributes { namespace, name, ..Attributes::resource(request.identity, verb, &group, &resource) };
    if admission.authorizer.authorize(&question).await == Decision::Allow {
        return Ok(None);
    }
    let lacks = format!("user {} does not have \"{verb}\" permission", shown(request.identity));
    let step = match kind {
        _ if policy.is_none() => format!("get policy {policy_name}"),
        Some(kind) if resource == "*" => {
            format!("resolve paramKind &{{{} {}}}", field(kind, "apiVersion"), field(kind, "kind"))
        }
        _ => return Ok(Some(format!("{lacks} on the object referenced by paramRef"))),
    };
    Ok(Some(format!(
        "unable to {step} to determine minimum required permissions and {lacks} for all groups, versions and resources"
    )))
}

/// A user in Go's notation, as these messages have it.
fn shown(who: &Identity) -> String {
    let extra: Vec<String> = who.extra.iter().map(|(key, values)| format!("{key}:[{}]", values.join(" "))).collect();
    format!("&{{{} {} [{}] map[{}]}}", who.user, who.uid, who.groups.join(" "), extra.join(" "))
}
