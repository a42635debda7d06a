//! What ties the writes of objects to their definition.
//!
//! Each write of a definition also writes its *terms*, a few bytes that each write of an object compares. So, however far
//! behind a member is, nothing is created once the clean-up may have begun, and nothing is stored in a version that a
//! migration has left.

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_storage::{Storage, key, read_status, unavailable};
use quorate_raft_store::{Compare, Consistency, Op};

use super::Custom;
use super::naming::Standing;
use crate::defaulting::{ensure, set};
use crate::display::{field, items_at};
use crate::guard::{GuardRequest, Guards};

pub const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";
pub const TERMINATING: &str = "Terminating";
const FORMAT: u8 = 1;

fn terms_key(definition: &str) -> Bytes {
    key::internal("definitions", definition)
}

fn terms(uid: &str, stored_version: &str, is_deleting: bool) -> Bytes {
    [&[FORMAT, u8::from(is_deleting)][..], uid.as_bytes(), stored_version.as_bytes()].concat().into()
}

/// The guards of a definition.
pub(crate) fn write_terms(request: GuardRequest<'_>) -> BoxFuture<'_, Result<Guards, Status>> {
    let op = match request.new.as_deref() {
        Some(new) => items_at(new, "/spec/versions").iter().find(|version| version["storage"] == true).map(|stored| {
            let value = terms(new.uid().unwrap_or_default(), field(stored, "name"), new.is_deleting());
            Op::Put { key: terms_key(new.name()), value, ttl: None }
        }),
        None => request.old.map(|old| Op::Delete { key: terms_key(old.name()) }),
    };
    Box::pin(std::future::ready(Ok(Guards { ops: op.into_iter().collect(), ..Guards::default() })))
}

/// The first delete of a definition only asks for its objects to be deleted.
pub(crate) fn begin_deletion(definition: &mut Object, now: Time) {
    const MESSAGE: &str = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    definition.set_deletion_timestamp(Some(now));
    definition.add_finalizer(CLEANUP);
    let conditions = Some(items_at(definition, "/status/conditions").to_vec());
    let mut standing = Standing { conditions, ..Standing::default() };
    standing.set(TERMINATING, true, "InstanceDeletionPending", MESSAGE, now);
    set(ensure(definition.as_map_mut(), "status"), "conditions", standing.conditions.unwrap_or_default());
}

impl Custom {
    /// The guards of a write that stores an object; `created` is its name if it is new.
    pub async fn guards(
        &self,
        storage: &Storage,
        resource: &GroupResource,
        created: Option<&str>,
    ) -> Result<Guards, Status> {
        let key = terms_key(&self.definition.name);
        let (found, _revision) = storage.store().get(key.clone(), Consistency::Local).await.map_err(read_status)?;
        let value = found.ok_or_else(Status::unknown_resource)?.value;
        let is = |is_deleting| value == terms(&self.definition.uid, &self.definition.stored.name, is_deleting);
        match created {
            Some(name) if is(true) => Err(Status::forbidden(
                resource,
                name,
                "create not allowed while custom resource definition is terminating",
            )),
            _ if is(false) || is(true) => {
                Ok(Guards { compares: vec![Compare::Value { key, value }], ..Guards::default() })
            }
            _ => Err(unavailable(&"the custom resource definition changed during the request")),
        }
    }
}
