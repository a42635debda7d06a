//! Between the stored form of an object and the one that a write works on.

use bytes::Bytes;
use quorate_api::object::{Object, managers_of};
use quorate_api::status::Status;
use quorate_apiserver_registry::custom::Custom;
use quorate_apiserver_registry::custom::catalog::{GROUP, PLURAL};
use quorate_apiserver_storage::{Stored, stored_status};

use super::owners::{Owners, encodes_managers};
use super::{Refused, Writer, open};
use crate::call::conversion_replay;
use crate::convert_on_read;
use crate::memory::weight::COPIES;

/// The largest stored object, far enough below the limit of a transaction.
pub(super) const MAX_RECORD_BYTES: usize = 8 << 20;
/// The largest record that keeps its managers; the rest of a transaction is for keys, compares and guards.
const MAX_MANAGED_RECORD_BYTES: usize = MAX_RECORD_BYTES - (64 << 10);

impl Writer<'_> {
    /// With today's defaults and form, so that an update is not taken to change them.
    pub(crate) async fn at_this_level(&self, stored: &Stored) -> Result<Object, Refused> {
        self.call.memory.will_open(stored, COPIES).await.map_err(Refused::ByNewestState)?;
        let stored = convert_on_read::one(&self.call.server, self.row, stored.clone()).await?;
        let object = if encodes_managers(self.row) { stored.object_with_encoded_managers() } else { stored.object() };

        Ok(object.map_err(stored_status)?)
    }

    /// What a write is answered with.
    pub(crate) async fn answer(&self, stored: Stored) -> Result<Stored, Status> {
        if self.row.is(GROUP, PLURAL) {
            // The writer's next request goes by the definition that it wrote.
            Box::pin(self.call.server.definitions().catch_up()).await;
        }
        convert_on_read::one(&self.call.server, self.row, stored).await
    }

    /// The record to store of an object in the version of the write.
    pub(super) async fn lowered(&self, object: &Object) -> Result<Bytes, Status> {
        let Some(custom) = &self.row.custom else { return Ok(self.encode(object)) };
        Ok(self.encode(&Box::pin(custom.lowered(self.call.server.converter(), object.clone())).await?))
    }

    /// The record of an object in the stored version. As upstream, one too large for the store loses its managers, but not
    /// by an apply.
    pub(crate) fn encode(&self, object: &Object) -> Bytes {
        let record = |object: &Object| match &self.row.custom {
            Some(custom) => custom.record(object),
            None => self.row.record(object),
        };
        let whole = record(object);
        if whole.len() <= MAX_MANAGED_RECORD_BYTES || self.owners == Owners::AsGiven {
            return whole;
        }
        let mut unmanaged = object.clone();
        unmanaged.replace_managers(None);
        record(&unmanaged)
    }

    /// A custom object does not get a new revision for the sake of its header row.
    pub(super) fn is_unchanged(&self, record: &Bytes, stored: &Stored) -> bool {
        let has_same_body =
            || open(stored.key.clone(), record.clone(), stored.revision).is_ok_and(|new| new.body() == stored.body());
        record == stored.value() || (self.row.custom.is_some() && has_same_body())
    }

    fn converted_by_webhook(&self) -> Option<&Custom> {
        self.row.custom.as_deref().filter(|custom| custom.has_webhook())
    }

    /// What `make` makes, which may ask for objects in the versions of their managers.
    pub(super) async fn converting(
        &self,
        make: &(dyn Fn() -> Result<Object, Status> + Sync),
    ) -> Result<Object, Status> {
        match self.converted_by_webhook() {
            Some(custom) => Box::pin(conversion_replay::replayed(custom, self.call, make)).await,
            None => make(),
        }
    }

    /// [`Writer::with_managers`]. A webhook that only the managers need does not stop an update: they stay as they were.
    pub(super) async fn managed(&self, mut new: Object, old: Option<&Object>) -> Result<Object, Status> {
        if self.converted_by_webhook().is_none() {
            return self.with_managers(new, old);
        }
        let made = self.converting(&|| self.with_managers(new.clone(), old)).await;
        made.or_else(|status| {
            tracing::warn!(%status, "the managers of an object are not updated");
            new.put_managers(old.and_then(managers_of).cloned().unwrap_or_default());
            self.canonical(new)
        })
    }
}
