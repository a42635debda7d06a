//! The operator under test: a local process, or the pods of one ServiceAccount, behind a proxy that injects API faults.
//!
//! The API server has no part in these faults, so no ordinary cluster can switch them on (decision 0096).

pub(crate) mod inject;
mod proxy;
mod routing;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_lab::await_until::await_until;
use quorate_lab::port::free_port;
use quorate_reflector::client::{Request, text};
use serde_json::json;

use self::proxy::{Proxy, RETRY_DELAY};
use self::routing::{Account, ServingCertificate};
use crate::api::{Api, tolerate};
use crate::explore::baseline::Expected;
use crate::fault::pods::Pod;
use crate::local::{self, ProcessGroup};
use crate::manifests::{self, Manifest};
use crate::spec::operator::OperatorSpec;
use crate::trace::{ObjectName, State, Write};
use crate::workspace::Workspace;
use crate::world::World;

/// This process's address in a topology, which every machine can reach.
const FABRIC_ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 31, 0, 1);
/// Below `TMPDIR`, where controller-runtime looks by default.
const WEBHOOK_CERTIFICATES: &str = "k8s-webhook-server/serving-certs";
const BOOTSTRAP_TOKEN: &str = "bootstrap.kubernetes.io/token";
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_millis(50);

pub(crate) struct Operator {
    spec: OperatorSpec,
    workspace: Workspace,
    account: Account,
    proxy: Arc<Proxy>,
    proxy_address: SocketAddr,
    webhook_address: SocketAddr,
    certificate: ServingCertificate,
    /// None for an operator in pods.
    process: Mutex<Option<ProcessGroup>>,
    /// Exiting is a fair response to a fault, so each API fault permits some restarts.
    restarts_left: AtomicUsize,
    /// What the operator watches once it has started.
    initial_watches: OnceLock<BTreeSet<String>>,
}

impl Operator {
    /// Starts the proxy. Must precede the creation of the operator's pods.
    pub(crate) fn prepare(spec: &OperatorSpec, namespace: &str, workspace: &Workspace, api: &Api) -> Result<Self> {
        let name = spec.service_account.as_deref().unwrap_or(routing::NAME);
        let (namespace, name) = name.split_once('/').unwrap_or((namespace, name));
        let account = Account { namespace: namespace.to_owned(), name: name.to_owned() };

        let listener =
            TcpListener::bind((if workspace.is_isolated { FABRIC_ADDRESS } else { Ipv4Addr::LOCALHOST }, 0))?;
        let proxy_address = listener.local_addr()?;
        let certificate = ServingCertificate::issue(&workspace.pki, proxy_address.ip())?;

        if spec.command.is_none() {
            routing::redirect_pods(api, &account, proxy_address)
                .context("cannot lead the operator's pods to the proxy")?;
        } else if spec.service_account.is_none() {
            routing::create_administrator(api, namespace)?;
        }

        Ok(Self {
            spec: spec.clone(),
            workspace: workspace.clone(),
            account,
            webhook_address: SocketAddr::new(proxy_address.ip(), spec.webhook_port.map_or_else(free_port, Ok)?),
            proxy: Proxy::start(api, listener, certificate.acceptor()?)?,
            proxy_address,
            certificate,
            process: Mutex::new(None),
            restarts_left: AtomicUsize::new(0),
            initial_watches: OnceLock::new(),
        })
    }

    /// If a local operator serves webhooks, points the manifests at it and splits off those that [`Self::start`] applies.
    pub(crate) fn adopt_webhooks(&self, manifests: &mut Vec<Manifest>) -> Option<Vec<Manifest>> {
        let serves = self.spec.command.is_some()
            && routing::redirect_webhooks(manifests, self.webhook_address, &self.certificate);
        serves.then(|| routing::take_webhook_dependents(manifests))
    }

    pub(crate) fn start(&self, world: &World<'_>, webhook_dependents: Option<Vec<Manifest>>) -> Result<()> {
        let timeout = world.scenario.settle_timeout;
        let kubeconfig = routing::kubeconfig(&world.apis[0], &self.account, self.proxy_address, &self.certificate)?;

        DirBuilder::new().mode(0o700).create(self.directory())?;
        std::fs::write(self.directory().join("kubeconfig"), kubeconfig.to_string())?;
        self.certificate.write(&self.directory().join(WEBHOOK_CERTIFICATES))?;
        *self.process.lock() = self.spawn()?;

        if let Some(manifests) = webhook_dependents {
            let listens = self.wait(world, timeout, || TcpStream::connect(self.webhook_address).is_ok())?;
            ensure!(
                listens,
                "the operator serves no webhooks on {}; pass it $(WEBHOOK_PORT), or set `webhookPort`",
                self.webhook_address
            );
            manifests::deploy(&manifests, &world.apis[0], world.scenario.namespace(), timeout)?;
        }

        let watches = self.wait(world, timeout, || !self.proxy.traffic.lock().watched_paths().is_empty())?;
        let source =
            if self.spec.command.is_some() { "$KUBECONFIG" } else { "`serviceAccount` and $KUBERNETES_SERVICE_HOST" };
        ensure!(
            watches,
            "the operator opened no watch within {timeout:?}; check that it uses {source}{}",
            self.log_tail()
        );
        self.settle(world, None)?;

        self.initial_watches.get_or_init(|| self.proxy.traffic.lock().watched_paths());
        self.take_writes();
        Ok(())
    }

    fn directory(&self) -> PathBuf {
        self.workspace.scratch.join("operator")
    }

    fn spawn(&self) -> Result<Option<ProcessGroup>> {
        let Some(words) = &self.spec.command else { return Ok(None) };
        let directory = self.directory().display().to_string();
        let variables = [
            ("KUBECONFIG", format!("{directory}/kubeconfig")),
            ("WEBHOOK_CERT_DIR", format!("{directory}/{WEBHOOK_CERTIFICATES}")),
            ("WEBHOOK_PORT", self.webhook_address.port().to_string()),
            ("TMPDIR", directory),
        ];
        let expand = |word: &String| {
            variables.iter().fold(word.clone(), |word, (name, value)| word.replace(&format!("$({name})"), value))
        };

        let mut command = self.workspace.command(&words.iter().map(expand).collect::<Vec<_>>());
        command.envs(variables.clone()).envs(self.spec.env.iter().map(|(name, value)| (name, expand(value))));
        ProcessGroup::spawn("operator", &self.workspace.scratch, command).map(Some)
    }

    fn log_tail(&self) -> String {
        let tail = self.process.lock().as_ref().map(|group| format!("\n{}", group.leader.log_tail()));
        tail.unwrap_or_default().trim_end().to_owned()
    }

    /// Restarts a local operator that has exited after a fault. Any other exit is an error.
    pub(crate) fn keep_running(&self, world: &World<'_>) -> Result<()> {
        let ended = self.process.lock().as_mut().map(|group| group.leader.ended()).transpose()?;
        let Some(status) = ended.flatten() else { return Ok(()) };

        if self.restarts_left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_err() {
            bail!("the operator has exited ({status}){}", self.log_tail());
        }
        world.progress(format_args!("the operator has exited ({status}); restarting it"));
        self.restart(world)
    }

    /// Sends SIGKILL, and starts the successor.
    fn restart(&self, world: &World<'_>) -> Result<()> {
        let mut process = self.process.lock();
        self.proxy.update(|traffic| traffic.is_fenced = true);

        *process = None;
        let killed = if self.spec.command.is_some() { self.await_disconnect() } else { self.kill_pods(world) };
        let killed = killed.and_then(|()| self.release_leases(&world.apis[0]));
        self.proxy.update(|traffic| {
            traffic.awaited_watches = self.initial_watches.get().cloned().unwrap_or_default();
            traffic.is_fenced = false;
        });

        *process = self.spawn()?;
        killed
    }

    /// A daemon or a container is outside the killed process group, and keeps its watches.
    fn await_disconnect(&self) -> Result<()> {
        let closed = || Ok(self.proxy.traffic.lock().watched_paths().is_empty().then_some(()));

        await_until("its watches to close", DISCONNECT_TIMEOUT, closed)
            .context("the operator has survived SIGKILL; its `command` must run it in the foreground")
    }

    fn kill_pods(&self, world: &World<'_>) -> Result<()> {
        let Account { namespace, name } = &self.account;
        let mut pods = world.apis[0].list(&format!("/api/v1/namespaces/{namespace}/pods"), "")?;
        pods.retain(|pod| text(pod, "/spec/serviceAccountName") == name && text(pod, "/status/phase") == "Running");
        ensure!(!pods.is_empty(), "no running pod has the ServiceAccount {namespace}/{name}");

        pods.into_iter().try_for_each(|object| Pod { cluster: 0, object }.kill(world))
    }

    /// Spares the successor the wait for their expiry.
    fn release_leases(&self, api: &Api) -> Result<()> {
        for path in self.proxy.update(|traffic| std::mem::take(&mut traffic.leases)) {
            tolerate(404, api.retry(&Request::merge_patch(&path, &json!({"spec": {"holderIdentity": ""}}))))?;
        }

        Ok(())
    }

    /// Returns whether the condition came to hold in time.
    fn wait(&self, world: &World<'_>, timeout: Duration, mut holds: impl FnMut() -> bool) -> Result<bool> {
        let deadline = Clock::real().now() + timeout;
        while Clock::real().now() < deadline {
            self.keep_running(world)?;
            if holds() {
                return Ok(true);
            }
            ensure!(world.sleep(TICK), "interrupted");
        }

        Ok(false)
    }

    /// Waits until it has been quiet for its period, or is idle with the `expected` result.
    pub(crate) fn settle(&self, world: &World<'_>, expected: Option<&Expected>) -> Result<()> {
        let timeout = world.scenario.settle_timeout;
        if self.await_quiet(world, timeout, expected)? {
            return Ok(());
        }

        let cause = self.proxy.update(|traffic| match traffic.awaited_watches.first() {
            Some(path) => format!("it has not watched {path} again"),
            None => format!(
                "its last request was `{}`; if it polls, set `quietPeriod` below its interval",
                traffic.last_request
            ),
        });
        bail!("the operator has not settled within {timeout:?}: {cause}{}", self.log_tail())
    }

    /// Silence counts only in ticks in which the API answers and the operator's threads sleep, so an overloaded
    /// machine does not pass for an idle operator.
    fn await_quiet(&self, world: &World<'_>, timeout: Duration, expected: Option<&Expected>) -> Result<bool> {
        let mut seen = None;
        let mut compared = None;
        let mut left = self.spec.quiet_period;

        self.wait(world, timeout, || {
            let answers = world.apis[0].send(&Request::get("/api/v1/namespaces/default")).is_ok();
            let is_busy = self.process.lock().as_ref().is_some_and(|group| local::is_busy(group.leader.id()));

            let mut traffic = self.proxy.traffic.lock();
            let is_pending = traffic.is_fenced || traffic.in_flight > 0 || !traffic.awaited_watches.is_empty();
            if std::mem::take(&mut traffic.is_throttled) {
                left = self.spec.quiet_period + RETRY_DELAY;
            } else if seen.replace(traffic.activity) != Some(traffic.activity) || is_pending {
                left = left.max(self.spec.quiet_period);
            } else if answers && !is_busy {
                left = left.saturating_sub(TICK);

                let expected = expected.filter(|it| traffic.writes.len() >= it.writes && compared != seen);
                drop(traffic);
                if let Some(expected) = expected {
                    compared = seen;
                    return left.is_zero() || self.state(world).is_ok_and(|state| expected.matches(&state));
                }
            }

            left.is_zero()
        })
    }

    pub(crate) fn has_fault(&self) -> bool {
        self.proxy.traffic.lock().injection.is_some()
    }

    pub(crate) fn take_writes(&self) -> Vec<Write> {
        std::mem::take(&mut self.proxy.traffic.lock().writes)
    }

    pub(crate) fn deletions(&self, is_selected: impl Fn(&ObjectName) -> bool) -> usize {
        self.proxy.traffic.lock().deleted.values().filter(|name| is_selected(name)).count()
    }

    pub(crate) fn state(&self, world: &World<'_>) -> Result<State> {
        let mut collections = world.baseline.map_or_default(|baseline| baseline.collections.clone());
        collections.extend(self.proxy.traffic.lock().resources.clone());

        let mut objects = BTreeMap::new();
        for (resource, collection) in &collections {
            let listed = match world.apis[0].list(collection, "") {
                // Its definition is deleted, or it can only be created.
                Err(failure) if matches!(failure.code(), Some(404 | 405)) => Vec::new(),
                listed => listed?,
            };
            objects.insert(resource.clone(), listed);
        }

        // The cluster's own token expires at another time in each trial, but not in two that start together.
        let traffic = self.proxy.traffic.lock();
        if let Some(secrets) = objects.get_mut("secrets") {
            secrets.retain(|secret| {
                secret["type"] != BOOTSTRAP_TOKEN || traffic.created.contains_key(text(secret, "/metadata/uid"))
            });
        }

        Ok(State { objects, collections, created: traffic.created.clone(), deleted: traffic.deleted.clone() })
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.proxy.scope.cancel();
    }
}
