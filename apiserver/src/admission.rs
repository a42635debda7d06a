//! The settings of admission, and the released forms of two types of [`quorate_apiserver_admission`].
#![expect(deprecated, reason = "the deprecated types are defined here")]

use futures::future::BoxFuture;
use quorate_api::object::Object;
use quorate_api::resource::Resource;
use quorate_api::status::Status;
use quorate_apiserver_admission as layer;

use crate::Identity;
use crate::call::Call;
use crate::registry::Row;
use crate::warnings::Warnings;
pub use layer::{Operation, PluginError, Plugins, node_may_label};

/// One write, with the whole [`Call`] where the layer's type has a [`layer::Context`]. The other fields are the same.
#[deprecated(note = "convert it into `quorate_apiserver_admission::AdmissionRequest`")]
#[derive(Clone, Copy, Debug)]
pub struct AdmissionRequest<'a> {
    pub call: &'a Call,
    pub identity: &'a Identity,
    pub operation: Operation,
    pub row: &'a Row,
    pub subresource: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
    pub old: Option<&'a Object>,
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
        layer::AdmissionRequest::from(*self).is(group, resource)
    }
}

impl<'a> From<AdmissionRequest<'a>> for layer::AdmissionRequest<'a> {
    fn from(request: AdmissionRequest<'a>) -> Self {
        Self {
            context: request.call.admission_context(),
            identity: request.identity,
            operation: request.operation,
            row: request.row,
            subresource: request.subresource,
            namespace: request.namespace,
            name: request.name,
            old: request.old,
            of_collection: request.of_collection,
            delete_options: None,
            dry_run: request.dry_run,
            warnings: request.warnings,
        }
    }
}

/// A [`layer::Admission`] whose methods take the deprecated [`AdmissionRequest`].
#[deprecated(note = "use `quorate_apiserver_admission::Admission`")]
#[derive(Debug)]
pub struct Admission(pub layer::Admission);

impl Admission {
    pub async fn admit(&self, request: &AdmissionRequest<'_>, object: Option<&mut Object>) -> Result<bool, Status> {
        self.0.admit(&(*request).into(), object).await
    }

    pub fn mutate<'a>(
        &'a self,
        request: &'a AdmissionRequest<'a>,
        object: Option<&'a mut Object>,
    ) -> BoxFuture<'a, Result<bool, Status>> {
        Box::pin(async move { self.0.mutate(&(*request).into(), object).await })
    }

    pub fn validate<'a>(
        &'a self,
        request: &'a AdmissionRequest<'a>,
        object: Option<&'a Object>,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move { self.0.validate(&(*request).into(), object).await })
    }
}
