//! A blocking client of one cluster's API. It stays with one member until a request to it fails.

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use kube::config::KubeConfigOptions;
use quorate_api::kubeconfig::Kubeconfig;
use quorate_env::Env;
use quorate_lab::await_until::await_uninterrupted;
use quorate_reflector::client::{Client, Error, Pages, Request, items};
use serde_json::Value;
use tokio::runtime::Handle;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DEADLINE: Duration = Duration::from_secs(30);
const PAGE_SIZE: usize = 500;
const MAX_MESSAGE_CHARS: usize = 300;

/// A failed request, as reports show it: with its HTTP status, and cut short.
#[derive(Debug, Clone)]
pub(crate) struct Failure(Error);

impl Failure {
    pub(crate) fn code(&self) -> Option<u16> {
        self.0.code()
    }

    /// Whether a write may succeed later as it is, once a member, a webhook or a ServiceAccount is there. Server-side
    /// apply also answers a value of the wrong type with 500, which no retry cures.
    pub(crate) fn may_clear(&self) -> bool {
        let causes = ["failed calling webhook", "conversion webhook", "error looking up service account"];
        causes.iter().any(|cause| self.0.message().contains(cause)) || self.0.is_transient() && self.code() != Some(500)
    }

    /// A member that throttles a request has answered it, so a scenario sees the 429.
    pub(crate) fn is_outage(&self) -> bool {
        self.0.is_transient() && !self.0.is_throttled()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code() {
            Some(code) => write!(out, "HTTP {code}: {:.MAX_MESSAGE_CHARS$}", self.0.message()),
            None => out.write_str(self.0.message()),
        }
    }
}

impl std::error::Error for Failure {}

pub(crate) struct Api {
    clients: Vec<Client>,
    configs: Vec<kube::Config>,
    current: AtomicUsize,
    pub(crate) handle: Handle,
}

pub(crate) fn config(kubeconfig: &Path, context: Option<&str>, handle: &Handle) -> Result<kube::Config> {
    let unusable = || format!("cannot use the kubeconfig {}", kubeconfig.display());
    let bytes = std::fs::read(kubeconfig).with_context(unusable)?;
    let file = Kubeconfig::of_file(&bytes, &std::path::absolute(kubeconfig)?).and_then(|mut file| {
        if let Some(context) = context {
            file.use_context(context);
        }
        file.minify()?.typed(std::fs::read_to_string)
    });
    let file = file.map_err(anyhow::Error::msg).with_context(unusable)?;

    handle.block_on(kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default())).with_context(unusable)
}

impl Api {
    /// One configuration for each member.
    pub(crate) fn new(configs: Vec<kube::Config>, handle: &Handle) -> Result<Self> {
        quorate_net::tls::install_provider();
        let _context = handle.enter();
        anyhow::ensure!(!configs.is_empty(), "no member");
        let client = |mut config: kube::Config| {
            // A hidden retry would hide an outage.
            config.default_retry = false;
            kube::Client::try_from(config).map(|client| Client::new(client, Env::real()).with_timeout(REQUEST_TIMEOUT))
        };
        let clients = configs.iter().cloned().map(client).collect::<Result<_, _>>()?;
        Ok(Self { clients, configs, current: AtomicUsize::new(0), handle: handle.clone() })
    }

    /// The same members, with a choice of its own among them.
    pub(crate) fn starting_at(&self, member: usize) -> Self {
        Self {
            clients: self.clients.clone(),
            configs: self.configs.clone(),
            current: AtomicUsize::new(member),
            handle: self.handle.clone(),
        }
    }

    /// A client of the member at `HOST:PORT`, which must have a certificate of the same CA.
    pub(crate) fn at(&self, address: &str) -> Result<Self> {
        let mut config = self.configs[0].clone();
        config.cluster_url = format!("https://{address}").parse()?;
        Self::new(vec![config], &self.handle)
    }

    /// A client that never moves to another member.
    pub(crate) fn only(&self, member: usize) -> Self {
        Self { clients: vec![self.clients[member].clone()], ..self.starting_at(0) }
    }

    /// For a proxy: a client of each member that adds no credentials, retries nothing, and lets watches idle.
    pub(crate) fn anonymous_clients(&self) -> Result<Vec<kube::Client>> {
        let _context = self.handle.enter();
        let client = |mut config: kube::Config| {
            config.auth_info = kube::config::AuthInfo::default();
            config.default_retry = false;
            config.read_timeout = None;
            Ok(kube::Client::try_from(config)?)
        };

        self.configs.iter().cloned().map(client).collect()
    }

    pub(crate) fn members(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn client(&self) -> kube::Client {
        self.clients[self.current.load(Ordering::Relaxed)].kube().clone()
    }

    /// One attempt at one member; returns the response's body. It does not wait for Retry-After, which would distort
    /// the measured length of an outage.
    pub(crate) fn exchange(&self, member: usize, request: &Request) -> Result<String, Failure> {
        let response = self.handle.block_on(self.clients[member].exchange(request)).map_err(Failure)?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    }

    /// One attempt at the current member; after a failure the next member is the current one.
    pub(crate) fn send(&self, call: &Request) -> Result<String, Failure> {
        let member = self.current.load(Ordering::Relaxed);
        self.exchange(member, call).inspect_err(|failure| {
            if failure.is_outage() {
                let next = (member + 1) % self.clients.len();
                let _moved_by_another =
                    self.current.compare_exchange(member, next, Ordering::Relaxed, Ordering::Relaxed);
            }
        })
    }

    pub(crate) fn json(&self, call: &Request) -> Result<Value, Failure> {
        self.send(call).map(|body| serde_json::from_str(&body).unwrap_or_default())
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value, Failure> {
        self.json(&Request::get(path))
    }

    /// Repeats a request until a member answers it. An interruption does not end this: cleaning up needs it.
    pub(crate) fn retry(&self, call: &Request) -> Result<Value, Failure> {
        let answered = await_uninterrupted(&call.to_string(), RETRY_DEADLINE, || match self.json(call) {
            Err(failure) if failure.is_outage() => Err(failure.into()),
            outcome => Ok(Some(outcome)),
        });
        answered.unwrap_or_else(|error| Err(Failure(Error::NoAnswer(error.to_string()))))
    }

    /// All objects at `path` that match a label selector, with retries.
    pub(crate) fn list(&self, path: &str, selector: &str) -> Result<Vec<Value>, Failure> {
        pages(path, selector, |call| self.retry(&call))
    }
}

pub(crate) fn pages(
    path: &str,
    selector: &str,
    fetch: impl Fn(Request) -> Result<Value, Failure>,
) -> Result<Vec<Value>, Failure> {
    let (mut all, mut pages) = (Vec::new(), Pages::new(path, selector, PAGE_SIZE));
    while let Some(request) = pages.request() {
        all.extend(pages.advance(fetch(request)?).map_err(Failure)?);
    }
    Ok(all)
}

/// Turns the failure with this status, which means that nothing is left to do, into a success.
pub(crate) fn tolerate(code: u16, outcome: Result<Value, Failure>) -> Result<(), Failure> {
    outcome.map(drop).or_else(|failure| if failure.code() == Some(code) { Ok(()) } else { Err(failure) })
}

pub(crate) fn is_ready(object: &Value) -> bool {
    items(object, "/status/conditions")
        .iter()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
