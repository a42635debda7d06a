//! DRA drivers: their instances on this node, the calls to them, and the removal of the ResourceSlices of one that is gone.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use quorate_env::clock::Instant;
use quorate_env::{Clock, Scope};
use quorate_reflector::client::{Request, Resource, items, text};
use serde_json::json;
use tokio_util::sync::DropGuard;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use super::health::{Health, Reports};
use super::record::{Claim, ClaimDevice};
use super::{DeviceError, Devices};
use crate::plugins::proto::dra::{
    self, ClaimsRequest, HealthRequest, HealthResponse, PrepareResponse, UnprepareResponse,
};
use crate::plugins::registry::Plugin;
use crate::plugins::{self, call};

const SLICES: Resource = Resource::new("resource.k8s.io/v1", "resourceslices", "ResourceSlice");
/// The versions of each service, the preferred one first.
const SERVICES: [&str; 2] = ["v1.DRAPlugin", "v1beta1.DRAPlugin"];
const HEALTH_SERVICES: [&str; 2] = ["v1.DRAResourceHealth", "v1alpha1.DRAResourceHealth"];
/// The kubelet's limit for one call.
const CALL_LIMIT: Duration = Duration::from_secs(45);
/// How long a driver may be away, as for an update, before its slices are deleted. Also the pause after a failed attempt.
const WIPE_DELAY: Duration = Duration::from_secs(30);
/// Between two attempts to connect, and two looks for drivers that are gone.
const POLL: Duration = Duration::from_secs(1);
const HEALTH_RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Drivers {
    /// By order of registration. A driver has two during a seamless upgrade.
    instances: BTreeMap<u64, Instance>,
    registrations: u64,
    /// Since when the drivers that may have left slices have had no connection.
    absent: BTreeMap<String, Instant>,
}

#[derive(Debug)]
struct Instance {
    driver: String,
    socket: PathBuf,
    service: &'static str,
    channel: Option<Channel>,
    health: Reports,
    /// Ends the task that keeps it connected.
    _keeper: DropGuard,
}

impl Drivers {
    /// Newest first.
    fn connected<'a>(&'a self, driver: &'a str) -> impl Iterator<Item = (&'a Instance, &'a Channel)> {
        let own = self.instances.values().rev().filter(move |instance| instance.driver == driver);
        own.filter_map(|instance| Some((instance, instance.channel.as_ref()?)))
    }

    pub(super) fn health(&self, device: &ClaimDevice) -> Health {
        let reported = self.connected(&device.driver).find_map(|(own, _)| own.health.get(&device.pool, &device.name));
        reported.unwrap_or(Health::UNKNOWN)
    }

    fn note_presence(&mut self, driver: &str, now: Instant) {
        if self.connected(driver).next().is_some() {
            self.absent.remove(driver);
        } else {
            self.absent.entry(driver.to_owned()).or_insert(now);
        }
    }

    fn take_overdue(&mut self, now: Instant) -> Vec<String> {
        self.absent.extract_if(.., |_, since| now - *since >= WIPE_DELAY).map(|(driver, _)| driver).collect()
    }
}

/// A connection to one instance of a driver.
pub(super) struct Driver {
    name: String,
    service: &'static str,
    channel: Channel,
}

impl Driver {
    pub(super) async fn prepare(&self, claim: &Claim, clock: &Clock) -> Result<Vec<ClaimDevice>, DeviceError> {
        const METHOD: &str = "NodePrepareResources";
        let result = self.call::<PrepareResponse>(METHOD, claim, clock).await?.claims.remove(&claim.uid);
        self.check(METHOD, claim, result.as_ref().map(|result| result.error.as_str()))?;
        let device = |dra::Device { requests, pool, name, cdi_devices, share_id }| ClaimDevice {
            driver: self.name.clone(),
            pool,
            name,
            share_id,
            requests,
            cdi_devices,
        };
        Ok(result.into_iter().flat_map(|result| result.devices).map(device).collect())
    }

    pub(super) async fn unprepare(&self, claim: &Claim, clock: &Clock) -> Result<(), DeviceError> {
        const METHOD: &str = "NodeUnprepareResources";
        let answer = self.call::<UnprepareResponse>(METHOD, claim, clock).await?;
        self.check(METHOD, claim, answer.claims.get(&claim.uid).map(|result| result.error.as_str()))
    }

    fn check(&self, method: &'static str, claim: &Claim, error: Option<&str>) -> Result<(), DeviceError> {
        let message = error.unwrap_or("the response has no result for it").to_owned();
        if message.is_empty() {
            return Ok(());
        }
        Err(DeviceError::Refused { driver: self.name.clone(), method, claim: claim.name.clone(), message })
    }

    async fn call<T>(&self, method: &'static str, claim: &Claim, clock: &Clock) -> Result<T, DeviceError>
    where
        T: prost::Message + Default + 'static,
    {
        let claim = dra::Claim { namespace: claim.namespace.clone(), uid: claim.uid.clone(), name: claim.name.clone() };
        let send = |request| async move {
            let path = format!("/k8s.io.kubelet.pkg.apis.dra.{}/{method}", self.service);
            let (mut client, path) = ready(self.channel.clone(), path).await?;
            client.unary(request, path, ProstCodec::<ClaimsRequest, T>::default()).await
        };
        let answer = Box::pin(call(clock, (method, CALL_LIMIT), ClaimsRequest { claims: vec![claim] }, send)).await;
        answer.map_err(|cause| DeviceError::Driver { driver: self.name.clone(), cause })
    }
}

async fn ready(channel: Channel, path: String) -> Result<(Grpc<Channel>, PathAndQuery), Status> {
    let mut client = Grpc::new(channel);
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok((client, PathAndQuery::try_from(path).map_err(|error| Status::internal(error.to_string()))?))
}

impl Devices {
    pub(crate) fn add_driver(self: &Arc<Self>, plugin: Plugin, scope: &Scope) -> Result<(), String> {
        let Plugin { name, endpoint: socket, versions, gone, .. } = plugin;
        let offered =
            |services: [&'static str; 2]| services.into_iter().find(|own| versions.iter().any(|one| one == own));
        let service = offered(SERVICES).ok_or_else(|| {
            format!("the DRA driver offers the services {versions:?}, but one of {SERVICES:?} is required")
        })?;
        if !quorate_api::validate::dns1123_subdomain(&name.to_lowercase()).is_empty() {
            return Err(format!("the driver name {name:?} is not a DNS subdomain"));
        }
        let (this, stop, health_service) = (Arc::clone(self), gone.child_token(), offered(HEALTH_SERVICES));
        let instance = Instance {
            driver: name.clone(),
            socket: socket.clone(),
            service,
            channel: None,
            health: Reports::default(),
            _keeper: stop.clone().drop_guard(),
        };
        let id = self.change_driver(&name, |drivers| {
            drivers.registrations += 1;
            drivers.instances.retain(|_, own| own.driver != name || own.socket != socket);
            drivers.instances.insert(drivers.registrations, instance);
            drivers.registrations
        });
        tracing::info!(driver = name, "DRA driver registered");
        scope.spawn_until_cancelled("dra-driver", async move {
            stop.run_until_cancelled(Box::pin(this.keep_connected(&name, id, &socket, health_service))).await;
            this.change_driver(&name, |drivers| drivers.instances.remove(&id));
        });
        Ok(())
    }

    /// The newest instance that is connected.
    pub(super) fn driver(&self, name: &str) -> Result<Driver, DeviceError> {
        let drivers = self.drivers.lock();
        let (instance, channel) =
            drivers.connected(name).next().ok_or_else(|| DeviceError::NoDriver(name.to_owned()))?;
        Ok(Driver { name: name.to_owned(), service: instance.service, channel: channel.clone() })
    }

    fn change_driver<T>(&self, name: &str, change: impl FnOnce(&mut Drivers) -> T) -> T {
        let mut drivers = self.drivers.lock();
        let outcome = change(&mut drivers);
        drivers.note_presence(name, self.env.clock.now());
        self.changed.send_replace(());
        outcome
    }

    /// A driver that is killed leaves its sockets behind, so only the connection shows whether it runs.
    async fn keep_connected(&self, name: &str, id: u64, socket: &Path, health_service: Option<&str>) {
        let set = |channel: Option<Channel>| {
            self.change_driver(name, |drivers| {
                if let Some(instance) = drivers.instances.get_mut(&id) {
                    (instance.channel, instance.health) = (channel, Reports::default());
                }
            });
        };
        loop {
            if let Ok((channel, closed)) = plugins::dial(socket).await {
                set(Some(channel.clone()));
                if let Some(service) = health_service {
                    closed.run_until_cancelled(Box::pin(self.keep_watching_health(id, &channel, service))).await;
                }
                closed.cancelled().await;
                set(None);
            }
            self.env.clock.sleep(POLL).await;
        }
    }

    async fn keep_watching_health(&self, id: u64, channel: &Channel, service: &str) {
        loop {
            let ended = self.watch_health(id, channel.clone(), service).await;
            self.change_health(id, Reports::clear);
            if ended.is_err_and(|status| status.code() == Code::Unimplemented) {
                return;
            }
            self.env.clock.sleep(HEALTH_RETRY).await;
        }
    }

    async fn watch_health(&self, id: u64, channel: Channel, service: &str) -> Result<(), Status> {
        let (mut client, path) = ready(channel, format!("/{service}/NodeWatchResources")).await?;
        let codec = ProstCodec::<HealthRequest, HealthResponse>::default();
        let mut stream =
            client.server_streaming(tonic::Request::new(HealthRequest {}), path, codec).await?.into_inner();
        loop {
            // Reports also expire while the driver is silent.
            let next = self.env.clock.timeout(POLL, stream.message()).await;
            let Some(response) = next.unwrap_or_else(|_elapsed| Ok(Some(HealthResponse::default())))? else {
                return Ok(());
            };
            self.change_health(id, |reports| reports.update(response.devices, self.env.clock.now()));
        }
    }

    fn change_health(&self, id: u64, change: impl FnOnce(&mut Reports) -> bool) {
        if self.drivers.lock().instances.get_mut(&id).is_some_and(|instance| change(&mut instance.health)) {
            self.changed.send_replace(());
        }
    }

    /// Deletes this node's slices of each driver that stays away, so that the scheduler stops allocating its devices. Unlike
    /// the kubelet, a restart of the agent deletes none of a driver that registers again.
    pub(crate) async fn wipe_slices(self: Arc<Self>) {
        let (clock, own) = (&self.env.clock, format!("spec.nodeName={}", self.node));
        let list = Request::get(&SLICES.collection("")).query("fieldSelector", &own);
        let mut list_at = Some(clock.now());
        loop {
            if list_at.is_some_and(|at| at <= clock.now()) {
                let listed = self.api.request(&list).await;
                list_at = listed.is_err().then(|| clock.now() + WIPE_DELAY);
                for slice in listed.iter().flat_map(|list| items(list, "/items")) {
                    self.drivers.lock().note_presence(text(slice, "/spec/driver"), clock.now());
                }
            }
            let overdue = self.drivers.lock().take_overdue(clock.now());
            for driver in overdue {
                let selector = format!("{own},spec.driver={driver}");
                let delete = Request::delete(&SLICES.collection(""), &json!({})).query("fieldSelector", &selector);
                if let Err(error) = self.api.request(&delete).await {
                    tracing::warn!(%error, driver, "cannot delete the ResourceSlices of a DRA driver that is gone; retrying");
                    self.drivers.lock().note_presence(&driver, clock.now());
                    continue;
                }
                let seconds = WIPE_DELAY.as_secs();
                let message = format!(
                    "the DRA driver {driver} has not run for {seconds} s, so this node's ResourceSlices of it were deleted"
                );
                self.warn("DRADriverGone", message);
            }
            clock.sleep(POLL).await;
        }
    }
}
