//! What puts a policy in force: for which requests, with which parameters, to what effect.

use std::sync::Arc;

use quorate_api::object::Object;
use quorate_api::selector::LabelSelector;
use quorate_api::status::Status;
use quorate_apiserver_registry::display::field;
use quorate_apiserver_registry::{Row, convert};
use quorate_apiserver_storage::stored::LabelsOf;
use quorate_apiserver_storage::stored_status;
use quorate_raft_store::Consistency;

use super::{items, spec};
use crate::AdmissionRequest;
use crate::matching::Criteria;

/// What defaults that came later may add to all parameters of a binding, which are held at once.
const MAX_DEFAULTS_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Binding {
    pub(super) name: String,
    pub(super) policy: String,
    pub(super) criteria: Criteria,
    pub(super) actions: Vec<Action>,
    reference: Option<Reference>,
}

/// What a failed validation leads to.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub(super) enum Action {
    Deny,
    Warn,
    Audit,
}

#[derive(Debug)]
struct Reference {
    /// Empty for that of the request.
    namespace: String,
    /// Empty where the selector chooses.
    name: String,
    selector: Result<LabelSelector, String>,
    must_find: bool,
}

impl Binding {
    pub(super) fn read(binding: &Object) -> Self {
        let spec = spec(binding);
        let actions = items(&spec["validationActions"]).iter().map(|action| match action.as_str() {
            Some("Warn") => Action::Warn,
            Some("Audit") => Action::Audit,
            _ => Action::Deny,
        });
        Self {
            name: binding.name().to_owned(),
            policy: field(spec, "policyName").to_owned(),
            criteria: Criteria::of_policy(&spec["matchResources"]),
            actions: actions.collect(),
            reference: spec.get("paramRef").map(|reference| Reference {
                namespace: field(reference, "namespace").to_owned(),
                name: field(reference, "name").to_owned(),
                selector: LabelSelector::from_json(reference.get("selector")).map_err(|error| error.to_string()),
                must_find: reference["parameterNotFoundAction"] == "Deny",
            }),
        }
    }

    /// One entry for each time that the policy is to run. `source` is the policy's kind of parameters.
    pub(super) async fn parameters(
        &self,
        request: &AdmissionRequest<'_>,
        source: Option<&Arc<Row>>,
    ) -> Result<Vec<Option<Object>>, String> {
        let Some((reference, row)) = self.reference.as_ref().zip(source) else { return Ok(vec![None]) };
        let namespace = match (row.namespaced(), reference.namespace.as_str(), request.told_namespace()) {
            (true, "", "") => {
                Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")
            }
            (true, "", namespace) | (true, namespace, _) | (false, namespace @ "", _) => Ok(namespace),
            (false, ..) => Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`"),
        }?;
        let found = reference.find(request, row, namespace).await.map_err(|status| status.message)?;
        if found.is_empty() && reference.must_find {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
        }
        Ok(found.into_iter().map(Some).collect())
    }
}

impl Reference {
    async fn find(
        &self,
        request: &AdmissionRequest<'_>,
        row: &Arc<Row>,
        namespace: &str,
    ) -> Result<Vec<Object>, Status> {
        let (storage, mut records) = (request.storage(), Vec::new());
        if self.name.is_empty() {
            let selector = self.selector.as_ref().map_err(Status::internal)?;
            (records, _) = storage.all(&row.home, namespace).await?;
            records.retain(|record| selector.matches(&LabelsOf(record)));
        } else if let Some(record) = storage.get(&row.home, namespace, &self.name, Consistency::Local).await? {
            records.push(record);
        } else {
            // It may have just been created through another member.
            records.extend(storage.get(&row.home, namespace, &self.name, Consistency::Linearizable).await?);
        }
        let (mut objects, mut growth) = (Vec::new(), 0);
        for record in records {
            let stored_bytes = record.value().len();
            let record = if convert::is_current(row, record.value()) {
                record
            } else {
                request.context.host.convert_on_read(row, record).await?
            };
            growth += record.value().len().saturating_sub(stored_bytes);
            if growth > MAX_DEFAULTS_BYTES {
                return Err(Status::internal(format!(
                    "the defaults of the params take more than {MAX_DEFAULTS_BYTES} bytes"
                )));
            }
            let mut object = record.object().map_err(stored_status)?;
            convert::to_served(row, &mut object);
            objects.push(object);
        }
        Ok(objects)
    }
}
