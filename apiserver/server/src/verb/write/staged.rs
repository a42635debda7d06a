//! An update that is admitted but not committed, so that several can share one transaction.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::guard::Guards;
use quorate_raft_store::{Compare, Consistency};

use super::{Part, Refused, Transform, Writer, metadata};

pub(crate) struct Staged {
    pub(crate) old: Object,
    pub(crate) new: Object,
    /// The write itself, with the guards of its kind. Those that span objects are made for the whole transaction.
    pub(crate) guards: Guards,
}

impl Writer<'_> {
    /// The new state of a built-in object, and all that a transaction needs to write it. No quota is charged.
    pub(crate) async fn stage(
        &self,
        part: Part,
        transform: &Transform<'_>,
        consistency: Consistency,
    ) -> Result<Staged, Refused> {
        let stored = self.call.server.storage().get(&self.row.home, self.namespace, self.name, consistency).await?;
        let stored = stored.ok_or_else(|| Status::not_found(&self.row.group_resource, self.name))?;
        let old = self.at_this_level(&stored).await?;
        let mut new = transform(&old)?;
        metadata::begin_update(&mut new, &old, self.row)?;
        let mut new = self.admitted_update(part, new, &old).await?;
        let guards = self.guards_of_kind(Some(&mut new), Some(&old)).await?;
        let own = Guards {
            compares: vec![Compare::ModRevision { key: stored.key.clone(), revision: stored.revision }],
            ops: vec![self.put(stored.key.clone(), self.lowered(&new).await?)],
            on_violation: None,
        };
        Ok(Staged { old, new, guards: own.and(guards) })
    }
}
