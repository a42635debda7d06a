//! A blocking client of one cluster's API. It stays with one member until a request to it fails.

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use http::{Method, Request, header};
use kube::config::{KubeConfigOptions, Kubeconfig};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_env::Clock;
use quorate_lab::await_until::await_uninterrupted;
use serde_json::Value;
use tokio::runtime::Handle;

pub(crate) const STATUS_PATH: &str = "/quorate/v1/status";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DEADLINE: Duration = Duration::from_secs(30);
const PAGE_SIZE: usize = 500;
const MAX_PAGES: usize = 10_000;
const MAX_MESSAGE_CHARS: usize = 300;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

#[derive(Debug, Clone)]
pub(crate) struct Call {
    method: Method,
    path: String,
    content_type: &'static str,
    body: Vec<u8>,
    timeout: Duration,
}

impl Call {
    fn new(method: Method, path: &str, content_type: &'static str, body: Option<&Value>) -> Self {
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        Self { method, path: path.to_owned(), content_type, body, timeout: REQUEST_TIMEOUT }
    }

    pub(crate) fn get(path: &str) -> Self {
        Self::new(Method::GET, path, "application/json", None)
    }

    pub(crate) fn post(path: &str, body: &Value) -> Self {
        Self::new(Method::POST, path, "application/json", Some(body))
    }

    pub(crate) fn delete(path: &str, options: &Value) -> Self {
        Self::new(Method::DELETE, path, "application/json", Some(options))
    }

    pub(crate) fn merge(path: &str, patch: &Value) -> Self {
        Self::new(Method::PATCH, path, "application/merge-patch+json", Some(patch))
    }

    pub(crate) fn apply(path: &str, object: &Value) -> Self {
        let path = format!("{path}?fieldManager=quorate-chaos&force=true&fieldValidation=Strict");
        Self::new(Method::PATCH, &path, "application/apply-patch+yaml", Some(object))
    }

    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Failure {
    /// The HTTP status; none if there was no answer.
    pub(crate) code: Option<u16>,
    message: String,
}

impl Failure {
    pub(crate) fn is_transient(&self) -> bool {
        self.code.is_none_or(|code| code >= 500)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.code.map_or(Ok(()), |code| write!(out, "HTTP {code}: "))?;
        out.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

pub(crate) struct Api {
    clients: Vec<kube::Client>,
    /// That of the first member.
    config: kube::Config,
    current: AtomicUsize,
    pub(crate) handle: Handle,
}

pub(crate) fn config(kubeconfig: &Path, context: Option<&str>, handle: &Handle) -> Result<kube::Config> {
    let unusable = || format!("cannot use the kubeconfig {}", kubeconfig.display());
    let text = std::fs::read_to_string(kubeconfig).with_context(unusable)?;
    let problem = |_quoting| anyhow::anyhow!(quorate_api::kubeconfig::problem(&text));
    let file = Kubeconfig::read_from(kubeconfig).map_err(problem).with_context(unusable)?;
    let options = KubeConfigOptions { context: context.map(str::to_owned), ..KubeConfigOptions::default() };
    handle.block_on(kube::Config::from_custom_kubeconfig(file, &options)).with_context(unusable)
}

impl Api {
    /// One configuration for each member.
    pub(crate) fn new(configs: Vec<kube::Config>, handle: &Handle) -> Result<Self> {
        let _context = handle.enter();
        let config = configs.first().context("no member")?.clone();
        let client = |mut config: kube::Config| {
            // A hidden retry would hide an outage.
            config.default_retry = false;
            kube::Client::try_from(config)
        };
        let clients = configs.into_iter().map(client).collect::<Result<_, _>>()?;
        Ok(Self { clients, config, current: AtomicUsize::new(0), handle: handle.clone() })
    }

    /// The same members, with a choice of its own among them.
    pub(crate) fn starting_at(&self, member: usize) -> Self {
        let (clients, config) = (self.clients.clone(), self.config.clone());
        Self { clients, config, current: AtomicUsize::new(member), handle: self.handle.clone() }
    }

    /// A client of the member at `HOST:PORT`, which must have a certificate of the same CA.
    pub(crate) fn at(&self, address: &str) -> Result<Self> {
        let mut config = self.config.clone();
        config.cluster_url = format!("https://{address}").parse()?;
        Self::new(vec![config], &self.handle)
    }

    /// A client that never moves to another member.
    pub(crate) fn only(&self, member: usize) -> Self {
        Self { clients: vec![self.clients[member].clone()], ..self.starting_at(0) }
    }

    pub(crate) fn members(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn client(&self) -> kube::Client {
        self.clients[self.current.load(Ordering::Relaxed)].clone()
    }

    /// One attempt at one member; returns the response's headers and body.
    pub(crate) fn exchange(&self, member: usize, call: &Call) -> Result<http::Response<String>, Failure> {
        let exchange = async {
            let request =
                Request::builder().method(&call.method).uri(&call.path).header(header::CONTENT_TYPE, call.content_type);
            let (head, body) = self.clients[member].send(request.body(call.body.clone().into())?).await?.into_parts();
            anyhow::Ok(http::Response::from_parts(
                head,
                String::from_utf8_lossy(&body.collect_bytes().await?).into_owned(),
            ))
        };
        let response = match self.handle.block_on(Clock::real().timeout(call.timeout, exchange)) {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(Failure { code: None, message: error.root_cause().to_string() }),
            Err(_) => return Err(Failure { code: None, message: format!("no answer within {:?}", call.timeout) }),
        };
        if response.status().is_success() {
            return Ok(response);
        }
        let status: Value = serde_json::from_str(response.body()).unwrap_or_default();
        let message = status["message"].as_str().unwrap_or(response.body()).chars().take(MAX_MESSAGE_CHARS).collect();
        Err(Failure { code: Some(response.status().as_u16()), message })
    }

    /// One attempt at the current member; after a failure the next member is the current one.
    pub(crate) fn send(&self, call: &Call) -> Result<String, Failure> {
        let member = self.current.load(Ordering::Relaxed);
        self.exchange(member, call).map(http::Response::into_body).inspect_err(|failure| {
            if failure.is_transient() {
                let next = (member + 1) % self.clients.len();
                let _moved_by_another =
                    self.current.compare_exchange(member, next, Ordering::Relaxed, Ordering::Relaxed);
            }
        })
    }

    pub(crate) fn json(&self, call: &Call) -> Result<Value, Failure> {
        self.send(call).map(|body| serde_json::from_str(&body).unwrap_or_default())
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value, Failure> {
        self.json(&Call::get(path))
    }

    /// Repeats a request until a member answers it. An interruption does not end this: cleaning up needs it.
    pub(crate) fn retry(&self, call: &Call) -> Result<Value, Failure> {
        let answered =
            await_uninterrupted(&format!("{} {}", call.method, call.path), RETRY_DEADLINE, || match self.json(call) {
                Err(failure) if failure.is_transient() => Err(failure.into()),
                outcome => Ok(Some(outcome)),
            });
        answered.unwrap_or_else(|error| Err(Failure { code: None, message: error.to_string() }))
    }

    /// All objects at `path` that match a label selector, with retries.
    pub(crate) fn list(&self, path: &str, selector: &str) -> Result<Vec<Value>, Failure> {
        pages(path, selector, |call| self.retry(&call))
    }
}

pub(crate) fn pages(
    path: &str,
    selector: &str,
    fetch: impl Fn(Call) -> Result<Value, Failure>,
) -> Result<Vec<Value>, Failure> {
    let (mut all, mut token) = (Vec::new(), String::new());
    for _ in 0..MAX_PAGES {
        let page = fetch(Call::get(&format!(
            "{path}?limit={PAGE_SIZE}&labelSelector={}&continue={}",
            escape(selector),
            escape(&token)
        )))?;
        all.extend_from_slice(items(&page, "/items"));
        text(&page, "/metadata/continue").clone_into(&mut token);
        if token.is_empty() {
            return Ok(all);
        }
    }
    Err(Failure { code: None, message: format!("{path} has more than {MAX_PAGES} pages") })
}

/// Turns the failure with this status, which means that nothing is left to do, into a success.
pub(crate) fn tolerate(code: u16, outcome: Result<Value, Failure>) -> Result<(), Failure> {
    outcome.map(drop).or_else(|failure| if failure.code == Some(code) { Ok(()) } else { Err(failure) })
}

pub(crate) fn escape(part: &str) -> String {
    utf8_percent_encode(part, ESCAPED).to_string()
}

pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

pub(crate) fn is_ready(object: &Value) -> bool {
    items(object, "/status/conditions")
        .iter()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
