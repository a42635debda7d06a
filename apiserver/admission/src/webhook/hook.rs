//! One webhook of a configuration, and one call to it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::codec::MAX_BODY_BYTES;
use quorate_api::object::Object;
use quorate_api::validate::qualified_name;
use quorate_apiserver_outbound::{Client, ConfigError};
use quorate_apiserver_registry::admission_registration::language::environment;
use quorate_apiserver_registry::display::{field, items_at};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use serde_json::Value;

use super::review::{self, Failure, Verdict, Version};
use crate::AdmissionRequest;
use crate::deferred::Deferred;
use crate::expressions::Conditions;
use crate::matching::Criteria;
pub(super) use crate::timing::Phase;
use crate::versioned_attributes::Shown;
use crate::webhook::circuit_breaker::Breaker;

const DEFAULT_TIMEOUT_SECONDS: u64 = 10;
/// The timeout for a node's Lease if the webhook's failure is ignored. Nodes give up on a heartbeat after 5 s, and on the
/// renewal for at-most-one pods after 2 s, so a longer wait would stop them although the webhook is optional.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The optional webhooks of one heartbeat share that time. Each that comes after it is used up still gets this much.
const HEARTBEAT_LEAST: Duration = Duration::from_millis(100);
/// A call whose client leaves after this is logged as a failure. It would otherwise hang without a trace.
const ABANDONED_AFTER: Duration = Duration::from_secs(4);
/// Some webhooks send the request back, with both objects, beside a patch as large as one.
const MAX_REPLY_BYTES: usize = 4 * MAX_BODY_BYTES;

/// It lives as long as its configuration is unchanged, and with it its connections and its breaker.
#[derive(Debug)]
pub(super) struct Hook {
    pub(super) name: String,
    pub(super) configuration: String,
    /// Unique within its phase.
    pub(super) key: String,
    pub(super) phase: Phase,
    pub(super) criteria: Criteria,
    pub(super) conditions: Option<Deferred<Conditions>>,
    pub(super) fails_open: bool,
    pub(super) wants_second_call: bool,
    pub(super) has_side_effects: bool,
    breaker: Mutex<Breaker>,
    /// For calls with [`HEARTBEAT_TIMEOUT`], whose timeouts say nothing about the full one.
    heartbeat_breaker: Mutex<Breaker>,
    timeout: Duration,
    version: Option<Version>,
    client_config: Value,
    client: OnceLock<Result<Client, ConfigError>>,
    /// Whether the last call failed: the log tells of the changes only.
    is_failing: AtomicBool,
}

/// A call that is under way, until `since` is cleared.
struct Waiting<'a> {
    hook: &'a Hook,
    clock: &'a Clock,
    since: Option<Instant>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Self { hook, clock, since } = self;
        if since.is_some_and(|since| clock.now() - since >= ABANDONED_AFTER)
            && !hook.is_failing.swap(true, Ordering::Relaxed)
        {
            let failure = "a client has given up waiting for its answer";
            tracing::warn!(webhook = hook.key, ignored = hook.fails_open, failure, "an admission webhook fails");
        }
    }
}

impl Hook {
    pub(super) fn all(configuration: &Object, phase: Phase) -> Vec<Self> {
        let conditions =
            |list: &Value| Deferred::new(list, |list| Conditions::compile(list, &environment().authorizer()));
        let read = |source: &Value| Self {
            name: field(source, "name").to_owned(),
            configuration: configuration.name().to_owned(),
            key: format!("{}/{}", configuration.name(), field(source, "name")),
            phase,
            criteria: Criteria::of_webhook(source),
            conditions: source.get("matchConditions").map(conditions),
            fails_open: source["failurePolicy"] == "Ignore",
            wants_second_call: source["reinvocationPolicy"] == "IfNeeded",
            has_side_effects: !matches!(field(source, "sideEffects"), "None" | "NoneOnDryRun"),
            breaker: Mutex::default(),
            heartbeat_breaker: Mutex::default(),
            timeout: Duration::from_secs(source["timeoutSeconds"].as_u64().unwrap_or(DEFAULT_TIMEOUT_SECONDS)),
            version: source["admissionReviewVersions"].as_array().into_iter().flatten().find_map(Version::named),
            client_config: source["clientConfig"].clone(),
            client: OnceLock::new(),
            is_failing: AtomicBool::new(false),
        };
        items_at(configuration, "/webhooks").iter().map(read).collect()
    }

    pub(super) fn is_breaker_open(&self) -> bool {
        self.breaker.lock().is_open() || self.heartbeat_breaker.lock().is_open()
    }

    fn is_optional_for_heartbeat(&self, request: &AdmissionRequest<'_>) -> bool {
        let resource = &request.row.group_resource;
        let is_lease = resource.resource == "leases" && resource.group == "coordination.k8s.io";
        self.fails_open && is_lease && request.namespace == "kube-node-lease"
    }

    /// The breaker, the timeout, and what is left of the request's budget after it has `waited`.
    fn limits(&self, request: &AdmissionRequest<'_>, waited: Duration) -> (&Mutex<Breaker>, Duration, Duration) {
        if self.is_optional_for_heartbeat(request) {
            let left = HEARTBEAT_TIMEOUT.saturating_sub(waited).max(HEARTBEAT_LEAST);
            return (&self.heartbeat_breaker, self.timeout.min(HEARTBEAT_TIMEOUT), left);
        }

        let left = request.admission().settings.webhook_budget.saturating_sub(waited);
        // Only its full timeout lets the request pass an optional webhook, so a call that begins in time gets all of it.
        let left = if self.fails_open && !left.is_zero() { self.timeout } else { left };
        (&self.breaker, self.timeout, left.max(self.breaker.lock().least()))
    }

    /// Whether a timeout admits the write, so that a shortened one would bypass the webhook.
    fn needs_full_timeout(&self, request: &AdmissionRequest<'_>) -> bool {
        self.fails_open && !self.is_optional_for_heartbeat(request)
    }

    pub(super) async fn call(&self, shown: &Shown<'_>) -> Result<Verdict, Failure> {
        let clock = shown.request.clock();
        let mut waiting = Waiting { hook: self, clock, since: Some(clock.now()) };
        let outcome = self.ask(shown).await;
        waiting.since = None;
        match (&outcome, self.is_failing.swap(outcome.is_err(), Ordering::Relaxed)) {
            (Err(failure), false) => {
                tracing::warn!(webhook = self.key, ignored = self.fails_open, %failure, "an admission webhook fails");
            }
            (Ok(_), true) => tracing::info!(webhook = self.key, "the admission webhook answers again"),
            _ => {}
        }
        outcome
    }

    async fn ask(&self, shown: &Shown<'_>) -> Result<Verdict, Failure> {
        let request = shown.request;
        let version = self.version.ok_or(Failure::NoVersion)?;
        let uid = request.admission().env.random.uuid().to_string();
        let reply = self.post(request, review::question(shown, version, &uid)).await?;
        let answer = review::answer(&reply, version, self.phase, &uid)?;
        for (key, value) in answer.audit_annotations.iter().flatten() {
            let key = format!("{}/{key}", self.name);
            if request.context.is_audited() && qualified_name(&key).is_empty() {
                request.context.annotate(&key, value);
            }
        }
        answer.warnings.iter().flatten().for_each(|warning| request.warnings.add(warning));
        answer.verdict(&self.name)
    }

    async fn post(&self, request: &AdmissionRequest<'_>, question: Bytes) -> Result<Bytes, Failure> {
        let (admission, clock) = (request.admission(), request.clock());
        let credentials = match self.phase {
            Phase::Mutating => &admission.settings.plugins.shown_to_mutating,
            Phase::Validating => &admission.settings.plugins.shown_to_validating,
        };
        let connect = || Ok(admission.outbound.webhook(&self.client_config, credentials)?.bounded(MAX_REPLY_BYTES));
        let client = self.client.get_or_init(connect).as_ref().map_err(|error| Failure::NoClient(error.clone()))?;
        let (begun, before) = (clock.now(), request.context.progress.waited.lock().unwrap_or_default());
        let (breaker, timeout, left) = self.limits(request, before);
        let granted = if self.needs_full_timeout(request) { timeout } else { breaker.lock().grant(timeout, begun) };
        let limit = granted.min(left);
        let query = format!("timeout={}s", limit.as_millis().div_ceil(1000));
        let reply = client.post(&query, question, limit).await;
        let now = clock.now();
        // Calls that run side by side count once.
        let mut waited = request.context.progress.waited.lock();
        *waited = (*waited).max(Some(before + (now - begun)));
        // Heartbeats share one timeout, so a webhook that follows another never gets all of it.
        let is_fair = limit == timeout || (self.is_optional_for_heartbeat(request) && limit > breaker.lock().least());
        match &reply {
            Ok(_) => breaker.lock().answered(now - begun),
            Err(error) if !error.is_timeout() => {}
            Err(_) if is_fair => breaker.lock().timed_out(now),
            Err(_) => {
                let by = if limit == granted { "breaker" } else { "budget" };
                request.context.annotate(&format!("{}/cut-short-by", self.name), by);
                if self.needs_full_timeout(request) {
                    return Err(Failure::BudgetSpent);
                }
            }
        }
        reply?.success().map_err(Failure::Refused)
    }
}
