//! Connects a request to admission, which knows neither [`Call`] nor the server.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_admission::{AdmissionRequest, Context, Host, Operation};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::display::field;
use quorate_apiserver_storage::Stored;
use serde_json::json;

use crate::audit::Level;
use crate::call::Call;
use crate::convert_on_read::Lifter;
use crate::loopback::{Client, Place};

impl Call {
    pub(crate) fn admission_context(&self) -> Context<'_> {
        Context {
            admission: self.server.admission(),
            info: &self.info,
            query: &self.query,
            extensions: &self.parts.extensions,
            is_fenced: self.fence.is_some(),
            has_audit: self.server.auditor().is_some(),
            progress: &self.admission,
            host: self,
        }
    }

    /// About what the request's path names.
    pub(crate) fn admission_request<'a>(
        &'a self,
        row: &'a Row,
        operation: Operation,
        dry_run: bool,
    ) -> AdmissionRequest<'a> {
        AdmissionRequest {
            context: self.admission_context(),
            identity: &self.identity,
            operation,
            row,
            subresource: &self.info.subresource,
            namespace: &self.info.namespace,
            name: &self.info.name,
            old: None,
            of_collection: self.info.action.verb() == Some(Verb::DeleteCollection),
            delete_options: None,
            dry_run,
            warnings: &self.warnings,
        }
    }
}

impl Host for Call {
    fn attributes(&self) -> Attributes<'_> {
        Self::attributes(self)
    }

    fn convert_on_read<'a>(&'a self, row: &'a Arc<Row>, stored: Stored) -> BoxFuture<'a, Result<Stored, Status>> {
        Box::pin(async move { Lifter { server: self.server.clone(), row: Arc::clone(row) }.one(stored).await })
    }

    fn aggregated_resource(&self, api_version: &str, kind: &str) -> Option<(String, bool)> {
        let listed = self.server.aggregator().of_path(&format!("/apis/{api_version}"))?.resources()?;
        let found = listed.as_array()?.iter().find(|resource| resource["responseKind"]["kind"] == kind)?;
        Some((field(found, "resource").to_owned(), found["scope"] == "Namespaced"))
    }

    fn create_namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
            // Without a fence, which would take it past webhooks and policies.
            let client = Client::new(self.server.in_process(Identity::api_server(), None));
            client.create(&Place::of(&namespace)?, &namespace).await
        })
    }

    fn is_audited(&self) -> bool {
        self.audit.is_on()
    }

    fn audits_objects(&self) -> bool {
        self.audit.level() >= Level::Request
    }

    fn annotate(&self, key: &str, value: &str) {
        self.audit.annotate(key, value);
    }
}
