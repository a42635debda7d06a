//! Whether a write fits its namespace's quotas, and what they have used after it. Pure.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quorate_api::object::Object;
use quorate_api::quota::{Amounts, Devices, Measure, Metered, Scope, Side};
use quorate_apiserver_registry::display::{field, items};
use serde::Deserialize;
use serde_json::Value;

/// What may be used only where a quota allows it: an entry of `limitedResources`.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Limited {
    #[serde(default)]
    pub api_group: String,
    pub resource: String,
    #[serde(default)]
    match_contains: Vec<String>,
    #[serde(default)]
    match_scopes: Vec<Scope>,
}

/// One write, as quotas see it.
#[derive(Debug)]
pub(super) struct Demand<'a> {
    pub(super) metered: Metered<'a>,
    pub(super) new: &'a Object,
    pub(super) old: Option<&'a Object>,
    /// A status tells what has happened already: it is charged, never refused.
    pub(super) is_fact: bool,
    pub(super) devices: Devices,
    pub(super) limited: Vec<&'a Limited>,
    pub(super) now: Timestamp,
}

impl Demand<'_> {
    fn usage(&self, object: Option<&Object>) -> Amounts {
        object.map_or_default(|object| self.metered.usage(object, &self.devices, self.now))
    }

    fn is_within(&self, quota: &Object, object: &Object) -> bool {
        Scope::all_of(quota).iter().all(|scope| scope.holds(self.metered.measure, object))
    }

    /// The limits of `quota` that hold for this write.
    fn limits(&self, quota: &Object) -> Amounts {
        let hard = quota.get("/status/hard").filter(|_| self.is_within(quota, self.new));
        let mut limits = Amounts::read(hard).only(|name| self.metered.draws_on(name, &self.devices));

        // A lowered limit holds before the controller has copied it to the status.
        let edited = quota.get("/spec/hard").filter(|wanted| hard.is_some_and(|hard| hard != *wanted));
        for (name, amount) in Amounts::read(edited).iter() {
            if limits.get(name) > Some(amount) {
                limits.set(name, amount.clone());
            }
        }
        limits
    }

    /// For each quota its new `status.used`, where that changes.
    pub(super) fn judge(&self, quotas: &[Object]) -> Result<Vec<Option<Amounts>>, String> {
        let limits: Vec<Amounts> = quotas.iter().map(|quota| self.limits(quota)).collect();
        for (quota, limits) in quotas.iter().zip(&limits) {
            self.can_be_measured(quota, limits)?;
        }
        let usage = self.usage(Some(self.new));
        if !self.limited.is_empty() {
            self.is_covered(&usage.clone().beyond(&self.usage(self.old)), quotas, &limits)?;
        }
        quotas.iter().zip(limits).map(|(quota, limits)| self.debit(quota, limits, usage.clone())).collect()
    }

    fn can_be_measured(&self, quota: &Object, limits: &Amounts) -> Result<(), String> {
        let spec = self.new.get("/spec").filter(|_| self.metered.measure == Measure::Pod);
        let missing: Vec<String> = limits.names().filter_map(|name| unspecified(spec?, name)).collect();
        if !missing.is_empty() {
            return Err(format!("failed quota: {}: must specify {}", quota.name(), missing.join("; ")));
        }
        if limits.names().any(|name| quota.get("/status/used").and_then(|used| used.get(name)).is_none()) {
            let names = limits.names().collect::<Vec<_>>().join(",");
            return Err(format!("status unknown for quota: {}, resources: {names}", quota.name()));
        }
        Ok(())
    }

    fn is_covered(&self, more: &Amounts, quotas: &[Object], limits: &[Amounts]) -> Result<(), String> {
        let is_limited =
            |name: &&str| self.limited.iter().flat_map(|own| &own.match_contains).any(|part| name.contains(part));
        let uncovered = more.names().filter(is_limited).filter(|name| limits.iter().all(|own| own.get(name).is_none()));
        let uncovered = uncovered.collect::<Vec<_>>().join(",");
        if !uncovered.is_empty() {
            return Err(format!("insufficient quota to consume: {uncovered}"));
        }
        let holds = |scope: &Scope| scope.holds(self.metered.measure, self.new);
        let covered: Vec<String> =
            quotas.iter().flat_map(Scope::all_of).filter(holds).map(|scope| scope.name).collect();
        let scopes = self.limited.iter().flat_map(|own| &own.match_scopes);
        let uncovered: Vec<String> = scopes
            .filter(|scope| holds(scope) && !covered.contains(&scope.name))
            .map(|scope| format!("{{{} {} [{}]}}", scope.name, scope.operator, scope.values.join(" ")))
            .collect();
        if uncovered.is_empty() || more.is_empty() {
            return Ok(());
        }
        Err(format!("insufficient quota to match these scopes: [{}]", uncovered.join(" ")))
    }

    fn debit(&self, quota: &Object, limits: Amounts, usage: Amounts) -> Result<Option<Amounts>, String> {
        let paid = self.usage(self.old.filter(|old| self.is_within(quota, old)));
        let requested = usage.named_in(&limits).beyond(&paid);
        if requested.is_empty() {
            return Ok(None);
        }
        let before = Amounts::read(quota.get("/status/used"));
        let mut after = before.clone();
        after.add(&requested);
        let requested = requested.only(|name| after.get(name) > limits.get(name));
        if requested.is_empty() || self.is_fact {
            return Ok(Some(after));
        }
        let (name, used, limited) = (quota.name(), before.named_in(&requested), limits.named_in(&requested));
        Err(format!("exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}"))
    }
}

/// Where CPU or memory is limited, every container must say what it takes, unless the pod does as a whole.
fn unspecified(spec: &Value, limit: &str) -> Option<String> {
    let (side, resource) = limit.split_once('.').unwrap_or(("requests", limit));
    let as_a_whole = [Side::Requests, Side::Limits].into_iter().any(|side| !Amounts::of(spec, side).is_empty());
    if as_a_whole || !matches!(resource, "cpu" | "memory") {
        return None;
    }
    let containers = items(spec.get("containers")).iter().chain(items(spec.get("initContainers")));
    let silent = containers.filter(|container| container["resources"][side][resource].is_null());
    let names: BTreeSet<&str> = silent.map(|container| field(container, "name")).collect();
    (!names.is_empty()).then(|| format!("{limit} for: {}", Vec::from_iter(names).join(",")))
}
