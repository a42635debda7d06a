//! A write and what it debits from quotas are one transaction: neither happens without the other.

use futures::future::BoxFuture;
use quorate_api::ownership::{self, Given, Write};
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_admission::quota::{Charge, Debit};
use quorate_apiserver_registry::guard::Guards;
use quorate_apiserver_registry::owned;
use quorate_raft_store::{Compare, Op, Revision};
use serde_json::json;

use super::owners::{self, Served};
use super::{Race, Refused, Step, Writer};

/// How often a debit is tried. Each lost race is another write's success, and a try costs no admission.
const DEBIT_ATTEMPTS: u32 = 512;
/// Whose debits are in `managedFields`, as upstream.
const MANAGER: &str = "kube-apiserver";

impl Writer<'_> {
    /// As [`Writer::commit`], under the object's and the namespace's compares.
    pub(super) fn commit_charged<'a>(
        &'a self,
        (object, namespace): (Compare, Option<Compare>),
        op: Op,
        guards: Guards,
        charge: &'a Charge<'a>,
    ) -> BoxFuture<'a, Result<Step<Revision>, Refused>> {
        Box::pin(async move {
            let _turn = charge.turn().await;
            let mut tried = None;
            for _ in 0..DEBIT_ATTEMPTS {
                // The refusal is by the newest quotas already.
                let mut debits = charge.debits().await.map_err(Refused::ByStore)?;
                // A quota that counts quotas is created a second time: that is refused for its name.
                debits.retain(|debit| debit.stored.key != op.key());
                let debits = self.debiting(debits)?;
                if tried.replace(debits.compares.clone()).as_ref() == Some(&debits.compares) {
                    // The quotas are as they were, so the race was for something else.
                    return Ok(Step::Raced(Race::Guard));
                }
                match self.commit(object.clone(), namespace.clone(), op.clone(), guards.clone().and(debits)).await? {
                    Step::Raced(Race::Guard) => self.count_retry("quota"),
                    step => return Ok(step),
                }
            }
            Err(Refused::ByStore(self.contended("debit")))
        })
    }

    fn debiting(&self, debits: Vec<Debit>) -> Result<Guards, Status> {
        let registry = self.call.server.registry();
        let row = registry.row("v1", "resourcequotas").ok_or_else(|| Status::internal("quotas are not served"))?;
        let (time, door) = (Time::from_timestamp(self.call.now()), owned::door(row, "status"));
        let write = Write { manager: MANAGER, api_version: "v1", subresource: "status", time, door };
        let versions = Served { registry: &registry, row, conversions: &self.call.conversions };
        let mut guards = Guards::default();
        for Debit { stored, quota, used } in debits {
            let mut new = quota.clone();
            new.set("/status/used", json!(used)).map_err(Status::internal)?;
            let managers = owners::after(&Given::Nothing, quorate_api::object::managers_of(&quota), false, |managed| {
                ownership::update(quota.as_map(), new.as_map(), managed, &write, &versions)
            });
            if let Some(managers) = managers {
                new.put_managers(managers);
            }
            let writer = Writer { row, ..*self };
            guards.compares.push(Compare::ModRevision { key: stored.key.clone(), revision: stored.revision });
            guards.ops.push(writer.put(stored.key.clone(), writer.encode(&new)));
        }
        Ok(guards)
    }
}
