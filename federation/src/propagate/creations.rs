//! The creations of Jobs, CronJobs and Pods that may still land.
//!
//! A creation has no precondition that a later write could fail, so the workload starts in no other cluster until it is
//! answered or too old. The list is stored before each is sent, which informs the next leader. That write is fenced, so
//! it also stops a leader that was deposed and too stalled to notice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::clock::Instant;
use serde_json::{Value, json};

use super::TERM_PATH;
use super::inputs::kinds::ObjectKey;
use crate::client::{Client, Error, text};

/// For how long an API server works on a request.
const MEMBER_TIMEOUT: Duration = Duration::from_mins(1);
/// For how long after storing the list a leader may still send a creation.
const PROOF_VALIDITY: Duration = Duration::from_secs(5);
const LATE_CREATION: Duration = PROOF_VALIDITY.saturating_add(MEMBER_TIMEOUT);

/// The object, and the name of the cluster.
pub(super) type Creation = (ObjectKey, String);

#[derive(Debug)]
pub(super) struct Creations {
    rest: Client,
    /// Each with the time until which it may land.
    open: Mutex<BTreeMap<Creation, Instant>>,
    /// Locked during a write, so that the creations which arrive meanwhile share the next one.
    stored: tokio::sync::Mutex<Stored>,
}

#[derive(Debug, Default)]
struct Stored {
    creations: BTreeSet<Creation>,
    /// `None` while it is unknown whether the last write has taken effect.
    valid_until: Option<Instant>,
}

impl Creations {
    /// `term` is the answer to this leader's first write, after which no predecessor can add one.
    pub(super) fn inherit(rest: &Client, term: &Value) -> Self {
        let listed: Vec<[String; 4]> = serde_json::from_str(text(term, "/data/creations")).unwrap_or_default();
        let until = rest.env().clock.now() + LATE_CREATION;
        let open = listed.into_iter().map(|[kind, namespace, name, cluster]| {
            ((ObjectKey::new(&kind.into(), &namespace, &name), cluster), until)
        });

        Self { rest: rest.clone(), open: Mutex::new(open.collect()), stored: tokio::sync::Mutex::default() }
    }

    pub(super) fn may_land(&self, key: &ObjectKey, cluster: &str) -> bool {
        self.open.lock().contains_key(&(key.clone(), cluster.to_owned()))
    }

    /// Forgets those that can no longer land, and returns their objects.
    pub(super) fn expire(&self) -> Vec<ObjectKey> {
        let now = self.rest.env().clock.now();
        self.open.lock().extract_if(.., |_, until| *until <= now).map(|((key, _), _)| key).collect()
    }

    /// Awaits `create` once the creation is stored. It stays open if that future is dropped or gets no answer.
    pub(super) async fn send(
        &self,
        creation: Creation,
        create: impl Future<Output = Result<Value, Error>>,
    ) -> Result<Value, Error> {
        let note = || self.open.lock().insert(creation.clone(), self.rest.env().clock.now() + LATE_CREATION);
        let earlier = note();

        let result = match self.store(Some(&creation)).await {
            Ok(()) => {
                note();
                match create.await {
                    Err(error) if !error.is_refused() => return Err(error),
                    answer => answer,
                }
            }
            Err(error) => Err(error),
        };

        // An earlier creation without an answer can still land once this copy is gone.
        match earlier {
            Some(until) => self.open.lock().insert(creation, until),
            None => self.open.lock().remove(&creation),
        };
        // If this fails, the next leader merely waits longer than it must.
        let _outdated = self.store(None).await;
        result
    }

    /// Brings the stored list up to date, or far enough to send `needed` now. Fails if no creation could be sent.
    pub(super) async fn store(&self, needed: Option<&Creation>) -> Result<(), Error> {
        let mut stored = self.stored.lock().await;
        let env = self.rest.env();
        let is_valid = |stored: &Stored| stored.valid_until.is_some_and(|until| env.clock.now() < until);
        let creations: BTreeSet<Creation> = self.open.lock().keys().cloned().collect();
        if is_valid(&stored)
            && needed.map_or(stored.creations.is_subset(&creations), |it| stored.creations.contains(it))
        {
            return Ok(());
        }

        let listed = creations.iter().map(|(key, cluster)| json!([key.kind, key.namespace, key.name, cluster]));
        // Only a write that changes something is fenced.
        let data = json!({"creations": listed.collect::<Value>().to_string(), "proof": env.random.u64().to_string()});
        let valid_until = Some(env.clock.now() + PROOF_VALIDITY);
        *stored = Stored::default();

        let failed = |cause: &str| Error::NoAnswer(format!("the hub cannot write {TERM_PATH}: {cause}"));
        self.rest.patch(TERM_PATH, &json!({ "data": data })).await.map_err(|error| failed(error.message()))?;
        *stored = Stored { creations, valid_until };
        if is_valid(&stored) { Ok(()) } else { Err(failed("its store answered too late")) }
    }
}
