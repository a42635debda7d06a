//! A ServiceCIDR is ready until it is deleted, and stays as long as a Service has an address that no other one covers.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use jiff::Timestamp;
use quorate_api::name::ObjectKey;
use serde_json::json;

use crate::control_loop::Pure;
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Condition, Projected, ServiceCidr, condition};
use crate::plan::{Action, Patch, PatchKind, Plan, Target};

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const ALLOCATOR: &str = "ipallocator.k8s.io";
const READY: &str = "Kubernetes Service CIDR is ready";
const IN_USE: &str =
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
/// Time for the watch of addresses to show those that were allocated just before the deletion.
const GRACE: Duration = Duration::from_secs(10);

pub(crate) fn controller() -> Pure {
    Pure {
        name: "service_cidr",
        kind: Kind::ServiceCidr,
        account: "service-cidrs-controller",
        component: "service-cidr-controller",
        wakes,
        plan: |pass, key| {
            pass.cache.service_cidrs.get(key).map_or_else(Plan::nothing, |cidr| plan(&pass.cache, &cidr, pass.now))
        },
    }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    let changed = match change {
        Change::ServiceCidr(delta) => Some(delta.key.clone()),
        Change::IpAddress(delta) if delta.old.is_some() => None,
        _ => return Vec::new(),
    };
    cache.service_cidrs.all().iter().filter(|cidr| cidr.is_deleting()).map(|cidr| cidr.key()).chain(changed).collect()
}

fn plan(cache: &Cache, cidr: &ServiceCidr, now: Timestamp) -> Plan {
    let Some(deleted) = &cidr.metadata.deletion_timestamp else {
        return Plan::of(protect(cidr, true).or_else(|| report(cidr, ["True", "", READY], now)).into_iter().collect());
    };
    if is_needed(cache, cidr) {
        return Plan::of(report(cidr, ["False", "Terminating", IN_USE], now).into_iter().collect());
    }
    match GRACE.saturating_sub(Duration::try_from(now.duration_since(deleted.0)).unwrap_or_default()) {
        Duration::ZERO => Plan::of(protect(cidr, false).into_iter().collect()),
        left => Plan::waiting(left),
    }
}

/// Others that are being deleted do not count: two of them could each go because of the other.
fn is_needed(cache: &Cache, cidr: &ServiceCidr) -> bool {
    let networks =
        |cidr: &ServiceCidr| -> Vec<IpNet> { cidr.spec.cidrs.iter().filter_map(|text| text.parse().ok()).collect() };
    let own = networks(cidr);
    let staying: Vec<IpNet> = cache
        .service_cidrs
        .all()
        .iter()
        .filter(|other| !other.is_deleting())
        .flat_map(|other| networks(other))
        .collect();
    let addresses = cache.ip_addresses.all();
    let allocated =
        addresses.iter().filter(|address| address.labels().get(MANAGED_BY).is_some_and(|by| by == ALLOCATOR));
    allocated.filter_map(|address| address.name().parse().ok()).any(|ip| covers(&own, ip) && !covers(&staying, ip))
}

fn covers(networks: &[IpNet], ip: IpAddr) -> bool {
    networks
        .iter()
        .any(|network| network.contains(&ip) && ip != network.network() && (ip.is_ipv6() || ip != network.broadcast()))
}

fn target(cidr: &ServiceCidr) -> Target {
    Target::cluster(Kind::ServiceCidr.resource(), cidr.name())
}

fn protect(cidr: &ServiceCidr, wanted: bool) -> Option<Action> {
    let has = cidr.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER);
    let change = if wanted { "finalizers" } else { "$deleteFromPrimitiveList/finalizers" };
    (has != wanted)
        .then(|| Action::strategic(target(cidr), json!({"metadata": {"uid": cidr.uid(), change: [FINALIZER]}})))
}

fn report(cidr: &ServiceCidr, [status, reason, message]: [&str; 3], now: Timestamp) -> Option<Action> {
    if condition(&cidr.status.conditions, "Ready")
        .is_some_and(|ready| ready.status == status && ready.message == message)
    {
        return None;
    }
    let ready = Condition::new("Ready", (status, reason, message), now).to_json();
    let body = json!({"metadata": {"uid": cidr.uid()}, "status": {"conditions": [ready]}});
    Some(Action::Patch(Patch {
        target: target(cidr),
        subresource: Some("status"),
        kind: PatchKind::Strategic,
        body: body.into(),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;

    const DELETED: &str = "2026-01-01T00:00:00Z";
    const LATER: &str = "2026-01-01T00:00:10Z";

    fn cidr(name: &str, finalizers: &[&str], deleted: Option<&str>) -> ServiceCidr {
        let metadata = json!({"name": name, "uid": "u", "finalizers": finalizers, "deletionTimestamp": deleted});
        from_value(json!({"metadata": metadata, "spec": {"cidrs": ["10.1.0.0/24"]}})).unwrap()
    }

    fn patch(cache: &Cache, cidr: &ServiceCidr) -> Value {
        let planned = plan(cache, cidr, LATER.parse().unwrap());
        let [Action::Patch(patch)] = &planned.actions[..] else { panic!("{planned:?}") };
        (*patch.body).clone()
    }

    #[test]
    fn a_new_range_is_protected_and_then_ready() {
        let cache = Cache::default();
        assert_eq!(patch(&cache, &cidr("a", &[], None)), json!({"metadata": {"uid": "u", "finalizers": [FINALIZER]}}));
        let mut protected = cidr("a", &[FINALIZER], None);
        let status = patch(&cache, &protected)["status"].clone();
        let ready =
            json!({"type": "Ready", "status": "True", "reason": "", "message": READY, "lastTransitionTime": LATER});
        assert_eq!(status, json!({"conditions": [ready]}));
        protected.status = from_value(status).unwrap();
        assert_eq!(plan(&cache, &protected, LATER.parse().unwrap()), Plan::nothing());
    }

    #[test]
    fn a_range_stays_until_its_addresses_have_another() {
        let (cache, going) = (Cache::default(), cidr("a", &[FINALIZER], Some(DELETED)));
        cache
            .ip_addresses
            .put(from_value(json!({"metadata": {"name": "10.1.0.7", "labels": {MANAGED_BY: ALLOCATOR}}})).unwrap());
        cache.service_cidrs.put(going.clone());
        cache.service_cidrs.put(cidr("b", &[FINALIZER], Some(DELETED)));
        assert_eq!(patch(&cache, &going)["status"]["conditions"][0]["message"], IN_USE);
        let created = Change::ServiceCidr(cache.service_cidrs.put(cidr("c", &[], None)));
        assert_eq!(wakes(&cache, &created).iter().map(|key| key.name.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(plan(&cache, &going, DELETED.parse().unwrap()), Plan::waiting(GRACE));
        let released = json!({"metadata": {"uid": "u", "$deleteFromPrimitiveList/finalizers": [FINALIZER]}});
        assert_eq!(patch(&cache, &going), released);
    }
}
