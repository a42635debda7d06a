//! ResourceQuota, the last plugin. It tells what a write adds to `status.used` of its namespace's quotas; `verb/write/charged.rs`
//! commits that with the write. What is given back, the controller finds (docs/decisions/0019).

pub(super) mod evaluator;

use quorate_api::object::Object;
use quorate_api::quota::{Amounts, Devices, Measure, Metered, claiming_pod};
use quorate_api::status::Status;
use quorate_apiserver_storage::by_namespace::ByNamespace;
use quorate_apiserver_storage::key_lock::{KeyLocks, Streak};
use quorate_apiserver_storage::{Home, Storage, Stored, read_status, stored_status};
use quorate_raft_store::Consistency;
use tokio::sync::OwnedMutexGuard;

use super::timing::{Phase, Stopwatch};
use super::{AdmissionRequest, Plugin, forbidden};
use evaluator::Demand;

const DEVICES: &str = "resource.k8s.io";

#[derive(Debug)]
pub struct Quotas {
    known: ByNamespace,
    turns: KeyLocks,
}

/// A write that uses more of some quota.
#[derive(Debug)]
pub struct Charge<'a> {
    quotas: &'a Quotas,
    request: &'a AdmissionRequest<'a>,
    demand: Demand<'a>,
}

/// A quota as it was read, and what it has used once the write is made.
#[derive(Debug)]
pub struct Debit {
    pub stored: Stored,
    pub quota: Object,
    pub used: Amounts,
}

impl Quotas {
    pub(super) fn new() -> Self {
        Self { known: ByNamespace::new(Home::new("", "resourcequotas")), turns: KeyLocks::default() }
    }

    /// Refuses what does not fit; none if there is nothing to debit.
    pub async fn charge<'a>(
        &'a self,
        request: &'a AdmissionRequest<'a>,
        new: &'a Object,
    ) -> Result<Option<Box<Charge<'a>>>, Status> {
        let (group, plural) = (&request.resource().storage.group, &request.row.today().plural);
        let metered = Metered::of(group, plural).filter(|metered| may_grow(request, metered.measure, new));
        let Some(metered) = metered.filter(|_| request.row.namespaced() && request.meets(Plugin::ResourceQuota)) else {
            return Ok(None);
        };
        let storage = request.storage();
        let limited = request.plugins().limited.iter();
        let limited: Vec<_> = limited.filter(|own| own.api_group == *group && own.resource == *plural).collect();
        if limited.is_empty() && self.known.of(request.namespace, storage).await?.is_empty() {
            return Ok(None);
        }
        let devices = match metered.measure {
            Measure::Devices => Box::pin(devices(storage, request.namespace, new)).await?,
            _ => Devices::default(),
        };
        let (is_fact, now) = (request.subresource == "status", request.clock().wall());
        let demand = Demand { metered, new, old: request.old, is_fact, devices, limited, now };
        let charge = Box::new(Charge { quotas: self, request, demand });
        let mut watch = Stopwatch::start(request, Phase::Validating);
        let debits = watch.lap(Plugin::ResourceQuota, Box::pin(charge.debits()).await)?;
        Ok((!debits.is_empty() && !request.dry_run).then_some(charge))
    }
}

impl Charge<'_> {
    pub async fn turn(&self) -> OwnedMutexGuard<Streak> {
        self.quotas.turns.take(self.request.namespace, self.request.clock()).await
    }

    /// Whoever is to be refused is judged by the newest state.
    pub async fn debits(&self) -> Result<Vec<Debit>, Status> {
        if let Ok(debits) = self.judge().await {
            return Ok(debits);
        }
        self.request.storage().store().confirm(Consistency::Linearizable).await.map_err(read_status)?;
        self.judge().await
    }

    async fn judge(&self) -> Result<Vec<Debit>, Status> {
        let stored = self.quotas.known.of(self.request.namespace, self.request.storage()).await?;
        let quotas = objects(&stored)?;
        let used = self.demand.judge(&quotas).map_err(|why| forbidden(self.request, Some(self.demand.new), &why))?;
        let all = stored.into_iter().zip(quotas).zip(used);
        Ok(all.filter_map(|((stored, quota), used)| Some(Debit { stored, quota, used: used? })).collect())
    }
}

fn may_grow(request: &AdmissionRequest<'_>, measure: Measure, new: &Object) -> bool {
    let Some(old) = request.old else { return true };
    let ends = |pod: &Object| pod.get("/spec/activeDeadlineSeconds").is_some();
    match (measure, request.subresource) {
        // With a deadline it comes into the scope of other quotas.
        (Measure::Pod, "") => ends(old) != ends(new),
        (Measure::Pod, "resize") | (Measure::Service, "") | (Measure::Volume, _) => true,
        _ => false,
    }
}

fn objects(stored: &[Stored]) -> Result<Vec<Object>, Status> {
    stored.iter().map(|stored| stored.object().map_err(stored_status)).collect()
}

async fn devices(storage: &Storage, namespace: &str, claim: &Object) -> Result<Devices, Status> {
    let mut devices = Devices::default();
    for class in objects(&storage.all(&Home::new(DEVICES, "deviceclasses"), "").await?.0)? {
        devices.note_class(&class);
    }
    if let Some(owner) = claiming_pod(claim)
        && let Some(pod) =
            storage.get(&Home::new("", "pods"), namespace, &owner.name, Consistency::Linearizable).await?
    {
        let mut claims = objects(&storage.all(&Home::new(DEVICES, "resourceclaims"), namespace).await?.0)?;
        claims.push(claim.clone());
        devices.note_pod(&pod.object().map_err(stored_status)?, &claims);
    }
    Ok(devices)
}
