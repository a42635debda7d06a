//! Opens the node to its plugins: the plugin registry, the device plugins' socket and the pod-resources socket.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use quorate_env::{Clock, Scope};
use tokio_util::sync::CancellationToken;

use crate::footprint::{FOOTPRINT_FILE, Footprint};
use crate::host::kubelet_paths::{DEVICE_PLUGINS, KUBELET_DIR, POD_RESOURCES, SOCKET_NAME};
use crate::plugins::devices::Devices;
use crate::plugins::registry::{self, Handler, Plugin};
use crate::plugins::{csi, server};
use crate::pod::shared::Shared;
use crate::usage::pod_resources;

/// What plugins register with on a node with real containers.
pub(super) struct Plugins {
    pub devices: Arc<Devices>,
    pub csi: Arc<csi::Drivers>,
    /// Cancelled once the Node is registered.
    pub registered: CancellationToken,
    pub scope: Scope,
}

/// Takes over the resources and ResourceSlices that the API shows of the node's devices.
pub(super) async fn reconcile_devices(devices: &Arc<Devices>, root: &Path, node: &Node, scope: &Scope) {
    match Footprint::load(root).await {
        Ok(Some(_)) => {}
        Ok(None) => {
            let capacity = node.status.as_ref().and_then(|status| status.capacity.clone());
            devices.adopt_resources(capacity.unwrap_or_default().into_keys()).await;
        }
        Err(error) => tracing::warn!(%error, "cannot read {FOOTPRINT_FILE}; the node writes it again"),
    }

    scope.spawn_lasting_until_cancelled("resource-slices", devices.clone().wipe_slices());
}

impl Plugins {
    /// The two sockets are below `/var/lib/kubelet` if the node serves the kubelet's paths, and else below `root`. They are
    /// not bind-mounted like the other paths, since a mount would hide them from plugins that are already running.
    pub(super) async fn start(self, root: &Path, has_kubelet_paths: bool, shared: Arc<Shared>, clock: &Clock) {
        let (devices, scope) = (self.devices.clone(), self.scope.clone());
        let base = if has_kubelet_paths { Path::new(KUBELET_DIR) } else { root };
        let report = |directory: &str, error: std::io::Error| {
            let socket = base.join(directory).join(SOCKET_NAME);
            let message =
                format!("cannot listen on {}: {error}; remove the cause and restart the node", socket.display());
            devices.warn("PluginSocketUnavailable", message);
        };
        match server::listen(&base.join(DEVICE_PLUGINS)).await {
            Ok(listener) => {
                let served = devices.clone().serve_registration(listener, base.join(DEVICE_PLUGINS), scope.clone());
                scope.spawn_lasting_until_cancelled("device-plugins", served);
            }
            Err(error) => report(DEVICE_PLUGINS, error),
        }
        match server::listen(&base.join(POD_RESOURCES)).await {
            Ok(listener) => {
                let served = pod_resources::serve(listener, devices.clone(), shared, clock.clone());
                scope.spawn_lasting_until_cancelled("pod-resources", served);
            }
            Err(error) => report(POD_RESOURCES, error),
        }
        let directory = root.join(registry::DIRECTORY);
        let followed = registry::follow(directory, Arc::new(self), clock.clone(), scope.clone());
        scope.spawn_lasting_until_cancelled("plugin-registry", followed);
    }
}

impl Handler for Plugins {
    fn register(&self, plugin: Plugin) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            match plugin.kind.as_str() {
                "CSIPlugin" => self.csi.add(plugin, &self.registered).await.map_err(|error| error.to_string()),
                "DevicePlugin" => self.devices.add_plugin(plugin, &self.scope).await,
                "DRAPlugin" => self.devices.add_driver(plugin, &self.scope),
                other => Err(format!(
                    "plugins of type {other:?} are not supported, only CSIPlugin, DevicePlugin and DRAPlugin"
                )),
            }
        })
    }

    fn report(&self, socket: &Path, why: &str) {
        self.devices
            .warn("FailedPluginRegistration", format!("the plugin at {} is not registered: {why}", socket.display()));
    }
}
