//! Prepares a pod's ResourceClaims, and unprepares each when its last pod on this node has terminated.
//!
//! A claim is recorded before its drivers are called, so that a call with an unknown outcome is undone too. Calls are not
//! cancelled, because an unprepare must not overtake a prepare.

use k8s_openapi::api::core::v1::{Pod, PodResourceClaim};
use quorate_reflector::client::{Resource, items, text};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::record::{Claim, Record};
use super::{DeviceError, Devices};
use crate::pod_spec::PodKey;
use crate::pod_spec::state::has_run;

const CLAIMS: Resource = Resource::new("resource.k8s.io/v1", "resourceclaims", "ResourceClaim");

/// Which earlier preparation of a claim is good enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    ThisAgent,
    Recorded,
}

/// The ResourceClaim behind an entry of `spec.resourceClaims`; `None` if the control plane has decided that none is needed.
pub(super) fn claim_name<'a>(pod: &'a Pod, entry: &'a PodResourceClaim) -> Result<Option<&'a str>, DeviceError> {
    if let Some(name) = &entry.resource_claim_name {
        return Ok(Some(name));
    }
    let mut statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let status = statuses.find(|status| status.name == entry.name);
    let missing = || DeviceError::NotReady { claim: format!("for {:?}", entry.name), state: "is not created yet" };
    Ok(status.ok_or_else(missing)?.resource_claim_name.as_deref())
}

/// The claim that the scheduler has created for the pod's extended resources.
pub(super) fn extended_claim(pod: &Pod) -> Option<&str> {
    Some(&pod.status.as_ref()?.extended_resource_claim_status.as_ref()?.resource_claim_name)
}

/// Checks that the pod may use the claim. One from a template must also be its own.
fn checked(object: Option<&Value>, pod: &PodKey, name: &str, must_own: bool) -> Result<Claim, DeviceError> {
    let not_ready = |state| DeviceError::NotReady { claim: name.to_owned(), state };
    let object = object.ok_or_else(|| not_ready("does not exist"))?;
    let is_pod = |reference: &Value| reference["uid"] == pod.uid.as_str();
    if must_own
        && !items(object, "/metadata/ownerReferences").iter().any(|owner| is_pod(owner) && owner["controller"] == true)
    {
        return Err(not_ready("was not created for this pod"));
    }
    if object["status"]["allocation"].is_null() {
        return Err(not_ready("is not allocated; only the scheduler allocates, so the pod must not set nodeName"));
    }
    if !items(object, "/status/reservedFor").iter().any(is_pod) {
        return Err(not_ready("is not reserved for this pod"));
    }
    let results = items(object, "/status/allocation/devices/results");
    Ok(Claim {
        namespace: pod.namespace.clone(),
        name: name.to_owned(),
        uid: text(object, "/metadata/uid").to_owned(),
        drivers: results.iter().map(|result| text(result, "/driver").to_owned()).collect(),
        allocated: results
            .iter()
            .map(|own| ["/driver", "/pool", "/device"].map(|at| text(own, at)).join("/"))
            .collect(),
        devices: None,
        is_fresh: false,
    })
}

impl Claim {
    fn lock_key(&self) -> String {
        format!("claim {}/{}", self.namespace, self.name)
    }
}

impl Record {
    fn set_claim(&mut self, claim: Claim) {
        self.claims.retain(|own| own.name != claim.name);
        self.claims.push(claim);
    }
}

impl Devices {
    pub(super) async fn prepare_claims(
        &self,
        pod: &Pod,
        freshness: Freshness,
        ending: &CancellationToken,
    ) -> Result<(), DeviceError> {
        let mut claims =
            ending.run_until_cancelled(Box::pin(self.resolve(pod))).await.ok_or(DeviceError::Cancelled)??;
        let is_prepared =
            |claim: &Claim| claim.is_fresh || (freshness == Freshness::Recorded && claim.devices.is_some());
        claims.retain(|claim| self.root.is_some() && !is_prepared(claim));
        // Nothing is recorded while a driver is missing, so that the pod can be deleted without it.
        claims.iter().flat_map(|claim| &claim.drivers).try_for_each(|driver| self.driver(driver).map(drop))?;
        let uid = PodKey::of(pod).uid;
        for claim in claims {
            if ending.is_cancelled() {
                return Err(DeviceError::Cancelled);
            }
            self.prepare_claim(&uid, claim).await?;
        }
        Ok(())
    }

    /// The pod's claims, from its record or else from the API.
    async fn resolve(&self, pod: &Pod) -> Result<Vec<Claim>, DeviceError> {
        let key = PodKey::of(pod);
        let recorded = self.record(&key.uid).claims;
        let entries = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
        let mut names: Vec<_> =
            entries.map(|entry| (claim_name(pod, entry), entry.resource_claim_name.is_none())).collect();
        names.push((Ok(extended_claim(pod)), false));
        let mut claims: Vec<Claim> = Vec::new();
        for (name, must_own) in names {
            let claim = match name {
                Ok(Some(name)) if claims.iter().all(|claim| claim.name != name) => {
                    match recorded.iter().find(|claim| claim.name == name) {
                        Some(claim) => Ok(claim.clone()),
                        None => self.fetch(&key, name, must_own).await,
                    }
                }
                Ok(_) => continue,
                Err(error) => Err(error),
            };
            match claim {
                // A release that ignored claims has started this pod, and nothing will allocate them now.
                Err(DeviceError::NotReady { .. }) if has_run(pod) => {}
                claim => claims.push(claim?),
            }
        }
        Ok(claims)
    }

    async fn fetch(&self, pod: &PodKey, name: &str, must_own: bool) -> Result<Claim, DeviceError> {
        let object = self.api.get(&CLAIMS.path(&pod.namespace, name)).await;
        checked(
            object.map_err(|cause| DeviceError::Api { claim: name.to_owned(), cause })?.as_ref(),
            pod,
            name,
            must_own,
        )
    }

    async fn prepare_claim(&self, uid: &str, mut claim: Claim) -> Result<(), DeviceError> {
        let _alone = self.locks.acquire(&claim.lock_key()).await;
        let others = self.held_by_others(uid, &claim);
        if let Some(old) = others.iter().find(|other| other.uid != claim.uid) {
            return Err(DeviceError::Replaced { name: old.name.clone(), uid: old.uid.clone() });
        }
        if others.iter().any(|other| other.allocated != claim.allocated) {
            let state = "is still prepared with other devices, for a pod that was deleted by force";
            return Err(DeviceError::NotReady { claim: claim.name, state });
        }
        if let Some(shared) = others.into_iter().find(|other| other.is_fresh) {
            return self.update(uid, |record| record.set_claim(shared)).await;
        }
        self.update(uid, |record| record.set_claim(claim.clone())).await?;
        let mut devices = Vec::new();
        for driver in &claim.drivers {
            devices.extend(self.driver(driver)?.prepare(&claim, &self.env.clock).await?);
        }
        (claim.devices, claim.is_fresh) = (Some(devices), true);
        self.update(uid, |record| record.set_claim(claim)).await
    }

    /// One failing driver does not keep the others from their claims.
    pub(super) async fn unprepare_claims(&self, uid: &str) -> Result<(), DeviceError> {
        let mut outcome = Ok(());
        for claim in self.record(uid).claims {
            outcome = outcome.and(self.unprepare_claim(uid, &claim).await);
        }
        outcome
    }

    async fn unprepare_claim(&self, uid: &str, claim: &Claim) -> Result<(), DeviceError> {
        let _alone = self.locks.acquire(&claim.lock_key()).await;
        if self.held_by_others(uid, claim).iter().all(|other| other.uid != claim.uid) {
            // If a call fails, the next pod must not take the claim for prepared.
            for own in self.records.lock().get_mut(uid).into_iter().flat_map(|record| &mut record.claims) {
                own.is_fresh &= own.uid != claim.uid;
            }
            let mut outcome = Ok(());
            for driver in &claim.drivers {
                outcome = outcome.and(async { self.driver(driver)?.unprepare(claim, &self.env.clock).await }.await);
            }
            outcome?;
        }
        self.update(uid, |record| record.claims.retain(|own| own.uid != claim.uid)).await
    }

    /// What other pods have recorded under the claim's name.
    fn held_by_others(&self, uid: &str, claim: &Claim) -> Vec<Claim> {
        let records = self.records.lock();
        let all = records.iter().filter(|(other, _)| *other != uid).flat_map(|(_, record)| &record.claims);
        all.filter(|other| other.namespace == claim.namespace && other.name == claim.name).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_gets_only_a_claim_that_is_allocated_and_reserved_for_it() {
        let pod = PodKey { uid: "u".into(), namespace: "n".into(), name: "p".into() };
        let why = |object: Value, must_own| checked(Some(&object), &pod, "c", must_own).unwrap_err().to_string();
        let allocation = json!({"devices": {"results": [{"driver": "b"}, {"driver": "a"}, {"driver": "b"}]}});
        let reserved = |uid: &str| json!({"status": {"allocation": allocation, "reservedFor": [{"uid": uid}]}});
        assert!(why(json!({"status": {}}), false).starts_with("ResourceClaim c is not allocated"));
        assert_eq!(why(reserved("other"), false), "ResourceClaim c is not reserved for this pod");
        assert_eq!(why(reserved("u"), true), "ResourceClaim c was not created for this pod");
        assert_eq!(checked(Some(&reserved("u")), &pod, "c", false).unwrap().drivers, ["a".into(), "b".into()].into());
    }
}
