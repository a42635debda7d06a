//! What admission needs of the HTTP request that a write belongs to, and of the server above it.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Extensions;
use parking_lot::Mutex;
use quorate_api::object::Object;
use quorate_api::query::Query;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::Stored;

use crate::Admission;

/// The same for all writes and attempts of one HTTP request.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    pub admission: &'a Admission,
    pub info: &'a RequestInfo,
    pub query: &'a Query,
    /// They hold the connection's `Peer`.
    pub extensions: &'a Extensions,
    /// Whether the request comes from the leader's own process.
    pub is_fenced: bool,
    /// Whether the server audits at all; if not, `host` is not asked about audit.
    pub has_audit: bool,
    pub progress: &'a Progress,
    pub host: &'a dyn Host,
}

/// What only the server can do for one request. Without audit, the default plugins call none of it.
pub trait Host: Debug + Sync {
    /// What the authorizer was asked about the request.
    fn attributes(&self) -> Attributes<'_>;

    /// The record in the row's version and under its current schema.
    fn convert_on_read<'a>(&'a self, row: &'a Arc<Row>, stored: Stored) -> BoxFuture<'a, Result<Stored, Status>>;

    /// The plural of a kind that an aggregated server serves, and whether it is namespaced.
    fn aggregated_resource(&self, api_version: &str, kind: &str) -> Option<(String, bool)>;

    /// Creates a namespace as the API server's own user, through admission. One that exists is no error.
    fn create_namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Status>>;

    fn is_audited(&self) -> bool;

    /// Whether the audit level is `Request` or higher.
    fn audits_objects(&self) -> bool;

    fn annotate(&self, key: &str, value: &str);
}

impl Context<'_> {
    pub(super) fn is_audited(&self) -> bool {
        self.has_audit && self.host.is_audited()
    }

    /// Adds an annotation to the request's audit event. The first value of a key stays.
    pub fn annotate(&self, key: &str, value: &str) {
        if self.has_audit {
            self.host.annotate(key, value);
        }
    }
}

/// What lasts over all phases and attempts of one request.
#[derive(Debug, Default)]
pub struct Progress {
    /// How long webhooks have been waited for; none until one is called.
    pub waited: Mutex<Option<Duration>>,
    pub namespace: OnceLock<Stored>,
    /// The first service account that was read for a pod; both phases want it.
    pub(super) account: OnceLock<Arc<Object>>,
    /// Those of EventRateLimit.
    pub(super) limits_reached: OnceLock<Vec<String>>,
}

impl Progress {
    pub fn has_called_out(&self) -> bool {
        self.waited.lock().is_some()
    }
}
