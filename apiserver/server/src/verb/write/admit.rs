//! What admission is shown of a write, and what is put right after mutators have had the object.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_admission::{AdmissionRequest, Operation};
use quorate_apiserver_registry::delete_options::DeleteOptions;
use quorate_apiserver_storage::Stored;
use quorate_raft_store::Consistency;

use super::{Refused, Writer, metadata};
use crate::scale;

impl Writer<'_> {
    pub(crate) fn admission<'b>(
        &'b self,
        operation: Operation,
        name: &'b str,
        old: Option<&'b Object>,
    ) -> AdmissionRequest<'b> {
        let of_path = self.call.admission_request(self.row, operation, self.dry_run);
        AdmissionRequest { subresource: self.subresource, namespace: self.namespace, name, old, ..of_path }
    }

    pub(super) async fn mutate(&self, request: &AdmissionRequest<'_>, new: &mut Object) -> Result<(), Status> {
        let admission = self.call.server.admission();
        match (self.subresource, request.old) {
            // The Binding has been admitted.
            ("binding", _) => {}
            ("scale", Some(old)) => {
                let (before, mut wanted) = (self.scale(old)?, self.scale(new)?);
                if admission.mutate(&AdmissionRequest { old: Some(&before), ..*request }, Some(&mut wanted)).await? {
                    *new = scale::scaled(self.row, new, &wanted)?;
                }
            }
            (_, old) => {
                if admission.mutate(request, Some(&mut *new)).await? {
                    self.warn(metadata::merge_repeated_owners(new, true).into_iter().collect());
                    self.convertible(new)?;
                    match old {
                        Some(old) => metadata::begin_update(new, old, self.row)?,
                        None => metadata::begin_create(new, self.namespace, self.row)?,
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) async fn validate(&self, request: &AdmissionRequest<'_>, new: &Object) -> Result<(), Status> {
        let admission = self.call.server.admission();
        match (self.subresource, request.old) {
            ("binding", _) => Ok(()),
            ("scale", Some(old)) => {
                let (before, wanted) = (self.scale(old)?, self.scale(new)?);
                admission.validate(&AdmissionRequest { old: Some(&before), ..*request }, Some(&wanted)).await
            }
            _ => admission.validate(request, Some(new)).await,
        }
    }

    pub(crate) async fn admit_delete(&self, options: &DeleteOptions, old: &Object) -> Result<(), Status> {
        // The Eviction has been admitted.
        if self.subresource == "eviction" {
            return Ok(());
        }
        let request = self.admission(Operation::Delete, self.name, Some(old));
        let request = AdmissionRequest { delete_options: Some(options), ..request };
        self.call.server.admission().admit(&request, None).await.map(drop)
    }

    /// A refusal that webhooks had a part in stands if they were shown the newest state: they are not asked the same twice.
    pub(crate) async fn refusal(&self, status: Status, judged: &Stored) -> Refused {
        if !self.call.admission.has_called_out() {
            return Refused::ByState(status);
        }
        match self.call.server.storage().get_key(judged.key.clone(), Consistency::Linearizable).await {
            Ok(Some(newest)) if newest.revision == judged.revision => Refused::ByNewestState(status),
            Ok(_) => Refused::ByState(status),
            Err(unread) => Refused::ByStore(unread),
        }
    }

    fn scale(&self, object: &Object) -> Result<Object, Status> {
        Object::from_value(scale::scale_of(self.row, object)?).map_err(Status::internal)
    }
}
