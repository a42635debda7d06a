//! EventRateLimit: how many writes of Events a member takes in a second, in all and from one origin.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::object::Object;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_auth::access::expiring::{Key, key};
use quorate_apiserver_auth::authorize::message::aggregate;
use quorate_apiserver_registry::display::text_at;
use quorate_env::clock::Instant;
use serde::Deserialize;

use super::AdmissionRequest;

const DEFAULT_BUCKETS: usize = 4096;
const SOURCE_AND_OBJECT: [&str; 7] = [
    "/source/component",
    "/source/host",
    "/involvedObject/kind",
    "/involvedObject/namespace",
    "/involvedObject/name",
    "/involvedObject/uid",
    "/involvedObject/apiVersion",
];

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    pub(super) limits: Vec<Limit>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Limit {
    #[serde(rename = "type")]
    per: Origin,
    qps: NonZeroU32,
    burst: NonZeroU32,
    #[serde(default)]
    cache_size: usize,
}

#[derive(Clone, Copy, Debug, Deserialize)]
enum Origin {
    Server,
    Namespace,
    User,
    SourceAndObject,
}

/// A bucket of tokens is kept as the time at which it is full again.
#[derive(Debug, Default)]
struct Buckets {
    full_at: BTreeMap<Key, Instant>,
    by_time: BTreeSet<(Instant, Key)>,
}

impl Buckets {
    fn take(&mut self, limit: Limit, origin: Key, now: Instant) -> bool {
        let refill = Duration::from_secs(1) / limit.qps.get();
        let before = self.full_at.get(&origin).copied().unwrap_or(now);
        let after = before.max(now) + refill;
        if after - now > refill * limit.burst.get() {
            return false;
        }
        self.by_time.remove(&(before, origin));
        let room = if limit.cache_size == 0 { DEFAULT_BUCKETS } else { limit.cache_size };
        // To forget the fullest gives the least away.
        if self.by_time.len() >= room
            && let Some((_, fullest)) = self.by_time.pop_first()
        {
            self.full_at.remove(&fullest);
        }
        self.by_time.insert((after, origin));
        self.full_at.insert(origin, after);
        true
    }
}

#[derive(Debug)]
pub(super) struct EventRate(Vec<(Limit, Mutex<Buckets>)>);

impl EventRate {
    pub(super) fn new(settings: &Settings) -> Self {
        Self(settings.limits.iter().map(|limit| (*limit, Mutex::default())).collect())
    }

    /// A request counts once, however often its write is tried.
    pub(super) fn validate(&self, request: &AdmissionRequest<'_>, event: &Object) -> Result<(), Status> {
        if request.dry_run {
            return Ok(());
        }
        match &request.context.progress.limits_reached.get_or_init(|| self.reached(request, event))[..] {
            [] => Ok(()),
            reached => {
                Err(Status::failure(Reason::TooManyRequests, format!("Too many requests: {}", aggregate(reached))))
            }
        }
    }

    fn reached(&self, request: &AdmissionRequest<'_>, event: &Object) -> Vec<String> {
        let (now, mut reached) = (request.clock().now(), Vec::new());
        for (limit, buckets) in &self.0 {
            let origin = match limit.per {
                Origin::Server => String::new(),
                Origin::Namespace => request.namespace.to_owned(),
                Origin::User => request.identity.user.clone(),
                Origin::SourceAndObject => SOURCE_AND_OBJECT.map(|at| text_at(event, at)).concat(),
            };
            let digest = key(&origin);
            if !buckets.lock().take(*limit, digest, now) {
                reached.push(format!("limit reached on type {:?} for key {origin}", limit.per));
            }
        }
        reached
    }
}
