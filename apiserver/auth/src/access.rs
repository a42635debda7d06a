//! What an administrator says about who gets in and who may do what, and what authenticators and authorizers share:
//! files that are read again, answers that are remembered, webhooks that are asked, refusals that are logged.

pub mod expiring;
pub mod metrics;
pub mod refusals;
pub(crate) mod reload;
pub mod remote;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::codec::{FieldValidation, yaml};
use quorate_api::config_file;
use quorate_apiserver_outbound::Outbound;
use quorate_cel::{Environment, Program, Type};
use quorate_env::{Env, Scope};
use serde::de::DeserializeOwned;
use serde_json::Value;

pub const DEFAULT_ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The default is the cluster's own authorities and key, then the Node authorizer and RBAC.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Authorities of client certificates beside the cluster's own.
    pub client_ca: Option<PathBuf>,
    pub front_proxy: FrontProxy,
    pub service_accounts: ServiceAccounts,
    /// An `AuthenticationConfiguration`.
    pub authentication: Option<Document>,
    /// What issuers of it may sign with; empty for all that is known.
    pub oidc_algorithms: Vec<String>,
    /// Of fixed tokens; read at the start.
    pub token_file: Option<PathBuf>,
    pub token_webhook: Option<TokenWebhook>,
    /// Whether requests without credentials reach the authorizers, where `authentication` does not say it.
    pub anonymous: Option<bool>,
    /// An `AuthorizationConfiguration`.
    pub authorization: Option<Document>,
}

#[derive(Clone, Debug)]
pub enum Document {
    /// Read again when it changes.
    File(PathBuf),
    /// Made of flags.
    Given(String),
}

/// Who may name the user of a request in headers, and in which.
#[derive(Clone, Debug)]
pub struct FrontProxy {
    /// Authorities beside the cluster's own for front proxies.
    pub ca_file: Option<PathBuf>,
    /// Common names; empty for any.
    pub allowed_names: Vec<String>,
    pub username_headers: Vec<String>,
    pub uid_headers: Vec<String>,
    pub group_headers: Vec<String>,
    pub extra_prefixes: Vec<String>,
}

impl Default for FrontProxy {
    fn default() -> Self {
        let only = |name: &str| vec![name.to_owned()];
        Self {
            ca_file: None,
            allowed_names: only("front-proxy-client"),
            username_headers: only("X-Remote-User"),
            uid_headers: only("X-Remote-Uid"),
            group_headers: only("X-Remote-Group"),
            extra_prefixes: only("X-Remote-Extra-"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ServiceAccounts {
    pub issuer: String,
    /// Their tokens are still accepted.
    pub former_issuers: Vec<String>,
    /// What tokens for this API must be made out to; empty for the issuers.
    pub audiences: Vec<String>,
    /// In place of the key of the PKI directory, which is then retired unless `key_files` has it.
    pub signing_key_file: Option<PathBuf>,
    /// Keys whose tokens are accepted beside the signing key's.
    pub key_files: Vec<PathBuf>,
    pub jwks_uri: Option<String>,
    pub max_lifetime: Option<Duration>,
    /// Whether the tokens that pods get unasked outlive their time, for clients that read them once.
    pub extend: bool,
}

impl Default for ServiceAccounts {
    fn default() -> Self {
        Self {
            issuer: DEFAULT_ISSUER.to_owned(),
            former_issuers: Vec::new(),
            audiences: Vec::new(),
            signing_key_file: None,
            key_files: Vec::new(),
            jwks_uri: None,
            max_lifetime: None,
            extend: true,
        }
    }
}

impl ServiceAccounts {
    pub(crate) fn issuers(&self) -> Vec<String> {
        [&self.issuer].into_iter().chain(&self.former_issuers).cloned().collect()
    }
}

#[derive(Clone, Debug)]
pub struct TokenWebhook {
    pub kubeconfig: PathBuf,
    /// Of `authentication.k8s.io`.
    pub version: String,
    pub cache_ttl: Duration,
}

/// A setting with which the server does not start.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct AccessError {
    place: String,
    reason: String,
}

impl AccessError {
    pub(crate) fn in_file(path: &Path, reason: impl std::fmt::Display) -> Self {
        Self { place: path.display().to_string(), reason: reason.to_string() }
    }
}

/// What authenticators and authorizers are built with.
#[derive(Clone, Debug)]
pub struct Kit {
    pub env: Env,
    /// Owns what must go on when the request that began it has gone.
    pub scope: Scope,
    pub outbound: Outbound,
    pub metrics: Arc<metrics::Metrics>,
}

/// The fields of a configuration of `kind`, in any of its versions: they are all alike.
pub(crate) fn fields_of<T: DeserializeOwned>(text: &str, kind: &str) -> Result<T, String> {
    config_file::load(text, |text| serde_json::from_value(untyped_fields(text, kind)?).map_err(|why| why.to_string()))
}

fn untyped_fields(text: &str, kind: &str) -> Result<Value, String> {
    let mut value = yaml::decode(text.as_bytes(), None, FieldValidation::Strict).map_err(|why| why.to_string())?.value;
    let mut take = |field| value.as_object_mut().and_then(|all| all.remove(field)).unwrap_or_default();
    let (api_version, found) = (take("apiVersion"), take("kind"));
    let version = api_version.as_str().and_then(|text| text.strip_prefix("apiserver.config.k8s.io/"));
    if found != kind || !matches!(version, Some("v1" | "v1beta1" | "v1alpha1")) {
        return Err(format!("expected an {kind} of apiserver.config.k8s.io/v1, not {found} of {api_version}"));
    }
    drop_nulls(&mut value);
    Ok(value)
}

/// A key without a value, as templates leave it, counts as absent.
pub fn drop_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(drop_nulls);
    }
    value.as_array_mut().into_iter().flatten().for_each(drop_nulls);
}

/// A rule of a configuration.
pub(crate) fn require(holds: bool, field: &str, why: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{field}: {why}")) }
}

/// An expression of a configuration that is true or false.
pub(crate) fn condition(environment: &Environment, source: &str, field: &str) -> Result<Program, String> {
    let program = environment.compile(source).map_err(|why| format!("{field}: {why}"))?;
    require(*program.result() == Type::Bool, field, "must evaluate to bool")?;
    Ok(program)
}
