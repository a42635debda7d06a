//! Whether a webhook or a policy is concerned with a request, and in which version it wants to see it.

use std::borrow::Cow;
use std::sync::Arc;

use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::selector::LabelSelector;
use quorate_api::status::Status;
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::stored::LabelsOf;
use quorate_apiserver_storage::{Home, Stored, stored_status};
use quorate_raft_store::Consistency;
use serde_json::Value;

use super::{AdmissionRequest, Operation};

#[derive(Debug)]
pub(crate) struct Criteria {
    /// Without any, every resource is meant.
    rules: Option<Vec<Rule>>,
    excluded: Vec<Rule>,
    /// Whether a rule also means the other versions and groups by which the same objects are reached.
    equivalent: bool,
    namespaces: Result<LabelSelector, String>,
    objects: Result<LabelSelector, String>,
}

#[derive(Debug)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<String>,
    names: Vec<String>,
    namespaced: Option<bool>,
}

impl Criteria {
    /// Of `matchConstraints` or `matchResources`.
    pub(crate) fn of_policy(source: &Value) -> Self {
        let selector = |name: &str| match &source[name] {
            Value::Null => Ok(LabelSelector::everything()),
            given => LabelSelector::from_json(Some(given)).map_err(|error| error.to_string()),
        };
        Self {
            rules: Some(Rule::all(&source["resourceRules"])).filter(|rules| !rules.is_empty()),
            excluded: Rule::all(&source["excludeResourceRules"]),
            equivalent: source["matchPolicy"] != "Exact",
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
        }
    }

    pub(crate) fn of_webhook(webhook: &Value) -> Self {
        Self { rules: Some(Rule::all(&webhook["rules"])), ..Self::of_policy(webhook) }
    }

    /// The row of the version that is wanted, if the request is of concern.
    pub(crate) async fn matches<'a>(
        &self,
        request: &AdmissionRequest<'a>,
        object: Option<&Object>,
    ) -> Result<Option<Cow<'a, Row>>, Status> {
        let row = match &self.rules {
            Some(rules) => self.named_by(rules, request),
            None => Some(current(request)),
        };
        let concerned = row.is_some()
            && self.named_by(&self.excluded, request).is_none()
            && self.selects_object(request, object)?
            && self.selects_namespace(request, object).await?;
        Ok(row.filter(|_| concerned))
    }

    fn named_by<'a>(&self, rules: &[Rule], request: &AdmissionRequest<'a>) -> Option<Cow<'a, Row>> {
        let mut fitting = rules.iter().filter(|rule| rule.fits(request)).peekable();
        fitting.peek()?;
        let own = current(request);
        if fitting.clone().any(|rule| rule.names_version(&own)) {
            return Some(own);
        }
        let others = self.equivalent.then(|| equivalents(request))?;
        let other = fitting.find_map(|rule| others.iter().find(|row| rule.names_version(row)))?;
        Some(Cow::Owned(Row::clone(other)))
    }

    fn selects_object(&self, request: &AdmissionRequest<'_>, object: Option<&Object>) -> Result<bool, Status> {
        let selector = self.objects.as_ref().map_err(Status::internal)?;
        // The options of a connection cannot have labels, which is not the same as having none.
        let object = object.filter(|_| request.operation != Operation::Connect);
        Ok(selector.is_everything() || object.into_iter().chain(request.old).any(|one| selector.matches(&one.labels())))
    }

    async fn selects_namespace(&self, request: &AdmissionRequest<'_>, object: Option<&Object>) -> Result<bool, Status> {
        let selector = self.namespaces.as_ref().map_err(Status::internal)?;
        if request.row.is("", "namespaces") {
            let itself = object.filter(|_| request.subresource.is_empty()).or(request.old);
            return Ok(itself.is_some_and(|namespace| selector.matches(&namespace.labels())));
        }
        Ok(selector.is_everything()
            || request.namespace.is_empty()
            || selector.matches(&LabelsOf(namespace(request).await?)))
    }
}

impl Rule {
    fn all(list: &Value) -> Vec<Self> {
        let texts = |list: &Value| -> Vec<String> {
            list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let read = |rule: &Value| Self {
            operations: texts(&rule["operations"]),
            groups: texts(&rule["apiGroups"]),
            versions: texts(&rule["apiVersions"]),
            resources: texts(&rule["resources"]),
            names: texts(&rule["resourceNames"]),
            namespaced: rule["scope"].as_str().filter(|scope| *scope != "*").map(|scope| scope == "Namespaced"),
        };
        list.as_array().into_iter().flatten().map(read).collect()
    }

    /// All but group and version.
    fn fits(&self, request: &AdmissionRequest<'_>) -> bool {
        let mut resources = self.resources.iter().map(|both| both.split_once('/').unwrap_or((both, "")));
        resources.any(|(plural, part)| covers(plural, &request.row.today().plural) && covers(part, request.subresource))
            && self.operations.iter().any(|operation| covers(operation, request.operation.as_str()))
            && self.namespaced.is_none_or(|namespaced| namespaced == request.row.namespaced())
            && (self.names.is_empty() || self.names.iter().any(|name| name == request.name))
    }

    fn names_version(&self, row: &Row) -> bool {
        self.groups.iter().any(|group| covers(group, &row.resource.group))
            && self.versions.iter().any(|version| covers(version, &row.version))
    }
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern == "*" || pattern == name
}

/// Nobody writes rules for versions that Kubernetes has removed, so these must not be a way around any: a request to one
/// counts as one to today's version.
fn current<'a>(request: &AdmissionRequest<'a>) -> Cow<'a, Row> {
    let today =
        request.resource().legacy.then(|| equivalents(request).into_iter().find(|row| row.serves_stored_form()));
    today.flatten().map_or(Cow::Borrowed(request.row), |row| Cow::Owned(Row::clone(&row)))
}

/// Every way to the same part of the same objects.
fn equivalents(request: &AdmissionRequest<'_>) -> Vec<Arc<Row>> {
    let (registry, own) = (request.admission().definitions.registry(), request.resource());
    let versions = own.versions.iter().map(|version| own.gvk(&version.name).api_version());
    let of_group = versions.filter_map(|version| registry.row(&version, &own.plural));
    let elsewhere = registry.rows().iter().filter(|row| row.resource.storage == own.storage);
    let has_part = |row: &Row| request.subresource.is_empty() || row.subresource(request.subresource).is_some();
    of_group.chain(elsewhere).filter(|row| !row.resource.legacy && has_part(row)).cloned().collect()
}

/// The namespace that the object is in.
pub(crate) async fn namespace_object(request: &AdmissionRequest<'_>) -> Result<Option<Object>, Status> {
    if request.namespace.is_empty() {
        return Ok(None);
    }
    namespace(request).await?.object().map(Some).map_err(stored_status)
}

/// Read once for a request.
async fn namespace<'a>(request: &AdmissionRequest<'a>) -> Result<&'a Stored, Status> {
    let kept = &request.context.progress.namespace;
    if let Some(stored) = kept.get() {
        return Ok(stored);
    }
    let (storage, home) = (request.storage(), Home::new("", "namespaces"));
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        if let Some(stored) = storage.get(&home, "", request.namespace, consistency).await? {
            return Ok(kept.get_or_init(|| stored));
        }
    }
    Err(Status::not_found(&GroupResource::new("", "namespaces"), request.namespace))
}
