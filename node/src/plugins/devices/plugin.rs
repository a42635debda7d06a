//! Device plugins: their registration, and the stream in which each lists its devices.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_env::{Scope, blocking};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use self::inventory::{Amounts, RESOURCES_MAX};
use super::{Devices, record};
use crate::instruments::KUBELET;
use crate::plugins::proto::device_plugin::device_plugin_client::DevicePluginClient;
use crate::plugins::proto::device_plugin::registration_server::{Registration, RegistrationServer};
use crate::plugins::proto::device_plugin::{Empty, Options, RegisterRequest};
use crate::plugins::registry::Plugin;
use crate::plugins::{self, CallError, call, server};
use crate::pod_spec::resources::is_extended;

mod assign;
pub(super) mod inventory;

const VERSION: &str = "v1beta1";
/// Some plugins register before they listen.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
const CONNECT_POLL: Duration = Duration::from_millis(100);
/// For each call to a plugin, and for its first list.
const CALL_LIMIT: Duration = Duration::from_secs(30);
/// Of the invalid ids in one event.
const IDS_SHOWN_MAX: usize = 5;

/// A registered instance of a plugin.
#[derive(Debug)]
pub(super) struct Endpoint {
    client: DevicePluginClient<Channel>,
    options: Options,
    /// Failed allocations. Each moves the choice on, so that one broken device does not block the others.
    failures: std::sync::atomic::AtomicUsize,
    /// Ends the task that follows its stream.
    _follower: DropGuard,
}

impl Devices {
    /// Serves `Register` until it is dropped. Plugins name their sockets relative to `directory`.
    pub(crate) async fn serve_registration(self: Arc<Self>, listener: UnixListener, directory: PathBuf, scope: Scope) {
        let clock = self.env.clock.clone();
        server::serve(listener, RegistrationServer::new(Registrar { devices: self, directory, scope }), clock).await;
    }

    pub(crate) async fn add_plugin(self: &Arc<Self>, plugin: Plugin, scope: &Scope) -> Result<(), String> {
        let Plugin { name, endpoint: socket, versions, gone, .. } = plugin;
        if !versions.iter().any(|version| version == VERSION) {
            return Err(format!("the device plugin supports the versions {versions:?}, but {VERSION} is required"));
        }
        if !is_extended(&name) {
            return Err(format!("{name:?} is not the name of an extended resource, such as example.com/gpu"));
        }
        let mut client = DevicePluginClient::new(self.connect(&socket).await?);
        let asked = ("GetDevicePluginOptions", CALL_LIMIT);
        let options = call(&self.env.clock, asked, Empty {}, |own| client.get_device_plugin_options(own)).await;
        let (options, stop) = (options.map_err(|error| error.to_string())?, gone.child_token());
        let endpoint =
            Endpoint { client: client.clone(), options, failures: 0.into(), _follower: stop.clone().drop_guard() };
        let id = self.inventory.lock().add(&name, socket, endpoint, self.env.clock.now());
        let id =
            id.ok_or_else(|| format!("the node has {RESOURCES_MAX} resources of device plugins, which is its limit"))?;
        tracing::info!(resource = name, "device plugin registered");
        KUBELET.devices.registrations.with_label_values(&[&name]).inc();
        let this = Arc::clone(self);
        scope.spawn_until_cancelled("device-plugin", async move {
            this.save_resources().await;
            let ended = stop.run_until_cancelled(Box::pin(this.follow_devices(&name, id, client))).await;
            if this.inventory.lock().remove(&name, id, this.env.clock.now()) {
                let why = ended.unwrap_or_else(|| "its socket was removed".to_owned());
                let message =
                    format!("the device plugin for {name} has stopped, so its devices are not allocatable: {why}");
                this.warn("DevicePluginDisconnected", message);
            }
            this.announce();
        });
        Ok(())
    }

    async fn connect(&self, socket: &Path) -> Result<Channel, String> {
        let deadline = self.env.clock.now() + CONNECT_LIMIT;
        loop {
            match plugins::dial(socket).await {
                Ok((channel, _closed)) => return Ok(channel),
                Err(error) if self.env.clock.now() >= deadline => {
                    return Err(format!("cannot connect to {}: {error}", socket.display()));
                }
                Err(_) => self.env.clock.sleep(CONNECT_POLL).await,
            }
        }
    }

    /// Returns why the stream has ended. As on the kubelet, it is not opened again until the plugin registers again.
    async fn follow_devices(&self, name: &str, id: u64, mut client: DevicePluginClient<Channel>) -> String {
        let mut first = std::pin::pin!(async {
            let mut stream = client.list_and_watch(Empty {}).await?.into_inner();
            Ok::<_, Status>((stream.message().await, stream))
        });
        let opened = match self.env.clock.timeout(CALL_LIMIT, &mut first).await {
            Ok(opened) => opened,
            Err(_elapsed) => {
                let seconds = CALL_LIMIT.as_secs();
                self.warn(
                    "DevicePluginSilent",
                    format!("the device plugin for {name} has listed no devices in {seconds} s; see its log"),
                );
                first.await
            }
        };
        let (mut next, mut stream) = match opened {
            Ok(opened) => opened,
            Err(status) => return CallError::of("ListAndWatch", &status).to_string(),
        };
        let mut reported = BTreeSet::new();
        loop {
            let (devices, invalid) = match next {
                Ok(Some(list)) => inventory::listing(list.devices),
                Ok(None) => return "it ended ListAndWatch".to_owned(),
                Err(status) => return CallError::of("ListAndWatch", &status).to_string(),
            };
            if !invalid.is_subset(&reported) {
                let ids: Vec<&String> = invalid.iter().take(IDS_SHOWN_MAX).collect();
                let message = format!(
                    "the device plugin for {name} lists the ids {ids:?} twice or empty; a device counts once, and only with an id"
                );
                self.warn("InvalidDeviceList", message);
            }
            reported = invalid;
            if self.inventory.lock().list(name, id, devices) {
                self.announce();
            }
            next = stream.message().await;
        }
    }

    fn announce(&self) {
        self.listed.send_replace(());
        self.changed.send_replace(());
    }

    async fn save_resources(&self) {
        let Some(root) = self.root.clone() else { return };
        let _alone = self.locks.acquire(record::RESOURCES_FILE).await;
        let names = self.inventory.lock().names();
        if let Err(error) = blocking(move || record::save_resources(&root, &names)).await {
            tracing::warn!(%error, "cannot write {}", record::RESOURCES_FILE);
        }
    }

    /// Treats the extended resources that an earlier installation left in the Node as those of absent plugins.
    pub(crate) async fn adopt_resources(&self, names: impl Iterator<Item = String>) {
        let names: Vec<String> = names.filter(|name| is_extended(name)).collect();
        if !names.is_empty() {
            self.inventory.lock().expect(names, self.env.clock.now());
            self.save_resources().await;
        }
    }

    /// The plugins' resources as the Node is to show them, given the capacity that it has.
    pub(crate) async fn amounts(&self, stored: &BTreeMap<String, i64>) -> BTreeMap<String, Amounts> {
        let known = self.inventory.lock().names();
        let amounts = self.inventory.lock().amounts(stored, self.env.clock.now());
        if self.inventory.lock().names() != known {
            self.save_resources().await;
        }
        amounts
    }

    /// Changes when [`Self::amounts`] may have.
    pub(crate) fn listings(&self) -> watch::Receiver<()> {
        self.listed.subscribe()
    }

    pub(crate) fn is_from_plugin(&self, resource: &str) -> bool {
        self.inventory.lock().knows(resource)
    }
}

struct Registrar {
    devices: Arc<Devices>,
    directory: PathBuf,
    scope: Scope,
}

#[tonic::async_trait]
impl Registration for Registrar {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let RegisterRequest { version, endpoint, resource_name: name } = request.into_inner();
        let socket = Path::new(endpoint.trim_start_matches('/'));
        let outcome = if socket.components().any(|part| part == Component::ParentDir) {
            Err(format!("its socket {endpoint:?} is not in {}", self.directory.display()))
        } else {
            let (endpoint, gone) = (self.directory.join(socket), CancellationToken::new());
            let plugin = Plugin { kind: String::new(), name: name.clone(), endpoint, versions: vec![version], gone };
            self.devices.add_plugin(plugin, &self.scope).await
        };
        outcome.map(|()| Response::new(Empty {})).map_err(|why| {
            self.devices
                .warn("FailedPluginRegistration", format!("the device plugin for {name} is not registered: {why}"));
            Status::unknown(why)
        })
    }
}
