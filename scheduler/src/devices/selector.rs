//! CEL selectors: compiled once for all claims that have the same text, and evaluated once for each device.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use parking_lot::Mutex;
use quorate_cel::{Bindings, Environment, Program};
use quorate_reflector::client::{items, text};
use serde_json::Value;

/// What a selector may cost on one device. One that compares a few attributes costs less than 100. The API server's
/// limit is a hundred times higher, and would let one claim stop all scheduling for minutes.
const MAX_COST: u64 = 10_000;
/// Beyond so many, the selectors that nothing uses any more are dropped.
const KEPT_UNUSED: usize = 1024;
/// Selectors whose results one pool remembers.
const KEPT_BY_POOL: usize = 32;

static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| Environment::new().device_selectors());

#[derive(Debug)]
pub(super) struct Selector {
    source: String,
    program: OnceLock<Result<Program, String>>,
    /// Once set, it is evaluated on no further device.
    is_too_costly: AtomicBool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Selectors {
    by_source: BTreeMap<String, Arc<Selector>>,
    /// At the last sweep.
    in_use: usize,
}

/// One selector's results, one for each device of a pool.
pub(super) type Results = Arc<[OnceLock<Result<bool, Box<str>>>]>;

/// The results of the selectors that were last used on a pool.
#[derive(Debug, Default)]
pub(super) struct Memo(Mutex<Vec<(Arc<Selector>, Results)>>);

impl Selectors {
    /// The `selectors` of a class or a request.
    pub(super) fn read(&mut self, owner: &Value) -> Vec<Arc<Selector>> {
        items(owner, "/selectors").iter().map(|selector| self.intern(text(selector, "/cel/expression"))).collect()
    }

    fn intern(&mut self, source: &str) -> Arc<Selector> {
        if let Some(known) = self.by_source.get(source) {
            return Arc::clone(known);
        }
        if self.by_source.len() >= self.in_use + KEPT_UNUSED {
            self.by_source.retain(|_, selector| Arc::strong_count(selector) > 1);
            self.in_use = self.by_source.len();
        }
        let selector = Selector { source: source.to_owned(), program: OnceLock::new(), is_too_costly: false.into() };
        Arc::clone(self.by_source.entry(source.to_owned()).or_insert(Arc::new(selector)))
    }
}

impl Selector {
    /// Adds its cost to `spent`.
    pub(super) fn matches(&self, driver: &str, device: &Value, spent: &AtomicU64) -> Result<bool, Box<str>> {
        let too_costly =
            || format!("too costly: it exceeds the limit of {MAX_COST} CEL cost units for a device; simplify it");
        if self.is_too_costly.load(Ordering::Relaxed) {
            return Err(too_costly().into());
        }
        let program = self.program.get_or_init(|| ENVIRONMENT.compile(&self.source).map_err(|why| why.to_string()));
        let program = program.as_ref().map_err(|why| format!("CEL compile error: {why}"))?;
        let device = quorate_cel::Value::device(driver, device).map_err(|why| format!("CEL runtime error: {why}"))?;
        let outcome = program.eval(&mut Bindings::new().with("device", device).with_cost_limit(MAX_COST));
        spent.fetch_add(outcome.cost, Ordering::Relaxed);
        if outcome.cost > MAX_COST || matches!(outcome.value, Err(quorate_cel::Error::CostLimit)) {
            self.is_too_costly.store(true, Ordering::Relaxed);
            return Err(too_costly().into());
        }
        let value = outcome.value.map_err(|why| match why.to_string() {
            why if why.starts_with("no such key") => format!("CEL runtime error: {why}; test for it with has() first"),
            why => format!("CEL runtime error: {why}"),
        })?;
        let mistyped = || format!("CEL runtime error: the result is of type {}, not bool", value.type_name()).into();
        value.as_bool().ok_or_else(mistyped)
    }
}

impl Memo {
    pub(super) fn results(&self, selector: &Arc<Selector>, devices: usize) -> Results {
        let mut known = self.0.lock();
        if let Some((_, results)) = known.iter().find(|(own, _)| Arc::ptr_eq(own, selector)) {
            return Arc::clone(results);
        }
        if known.len() == KEPT_BY_POOL {
            known.remove(0);
        }
        let results: Results = (0..devices).map(|_| OnceLock::new()).collect();
        known.push((Arc::clone(selector), Arc::clone(&results)));
        results
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_selector_stops_at_its_cost_limit() {
        let selector = Selectors::default().intern("lists.range(300).all(a, lists.range(300).all(b, a + b >= 0))");
        let spent = AtomicU64::new(0);

        let refusal = selector.matches("d", &json!({}), &spent).unwrap_err();

        assert!(refusal.starts_with("too costly"), "{refusal}");
        assert!((MAX_COST..2 * MAX_COST).contains(&spent.load(Ordering::Relaxed)), "{spent:?}");
    }
}
