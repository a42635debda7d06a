//! A pool's status. The API server holds bindings to its `capacity` and to each tenant's `limit`.

use quorate_api::quantity::{Format, Quantity};
use quorate_api::requests::CPU;
use serde_json::{Value, json};

use super::model::{Invalid, Pool, Spec, add};
use super::plan::Plan;
use crate::api::next_condition;

/// An amount as users write it.
pub(crate) fn quantity(resource: &str, amount: i64) -> String {
    if resource == CPU {
        return Quantity::from_milli(amount, Format::DecimalSi).to_string();
    }
    let is_bytes = !resource.contains('/') && resource != "pods" && amount % 1024 == 0;
    Quantity::new(amount, if is_bytes { Format::BinarySi } else { Format::DecimalSi }).to_string()
}

/// `refusal` says why some eviction was refused.
pub(super) fn of(pool: &Pool, spec: &Spec, plan: &Plan, refusal: Option<&str>, now: &str) -> Value {
    let map = |amounts: &[i64]| -> Value {
        spec.resources.iter().zip(amounts).map(|(name, amount)| (name.clone(), quantity(name, *amount))).collect()
    };
    let (mut used, mut tenants) = (vec![0; spec.resources.len()], Vec::new());
    for (tenant, account) in spec.tenants.iter().zip(&plan.accounts) {
        add(&mut used, &account.used, 1);
        tenants.push(json!({
            "namespace": tenant.namespace, "demand": map(&account.demand), "share": map(&account.share),
            "used": map(&account.used), "limit": map(&account.limit), "waitingPods": account.waiting,
        }));
    }
    let cause = spec.invalid.as_ref().map_or(("Valid", ""), |Invalid(reason, message)| (*reason, message.as_str()));
    let mut conditions = vec![next_condition(&pool.object, "Valid", spec.invalid.is_none(), cause, now)];
    if let Some(why) = refusal.filter(|_| plan.is_blocked) {
        conditions.push(next_condition(&pool.object, "ReclaimBlocked", true, ("EvictionRefused", why), now));
    }
    json!({
        "observedGeneration": pool.object["generation"], "capacity": map(&spec.capacity), "used": map(&used),
        "waitingPods": plan.waiting.len(), "tenants": tenants, "conditions": conditions,
    })
}
