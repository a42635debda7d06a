//! The default ServiceCIDR and the IPAddress objects, which the leader puts back when they are deleted.

use std::time::Duration;

use quorate_api::condition;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_registry::core::service::allocation::ip_address;
use quorate_apiserver_registry::display::items;
use quorate_apiserver_registry::settings::DEFAULT_SERVICE_CIDR;
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::fence::Fence;
use serde_json::json;

const MANAGER: &str = "kubernetes-service-cidr-controller";
const PERIOD: Duration = Duration::from_secs(10);
/// IPAddress objects are looked after once in so many periods, since that reads the keys of all of them.
const REPAIR_PERIODS: u32 = 6;

/// Runs until it is dropped.
pub(super) async fn keep(server: &Server, client: &Client, fence: &Fence) {
    loop {
        if let Err(status) = ip_address::repair(server.storage(), server.env(), fence).await {
            tracing::warn!(%status, "the IPAddress objects were not checked");
        }
        for _ in 0..REPAIR_PERIODS {
            server.env().clock.sleep(PERIOD).await;
            if let Err(status) = ensure(server, client).await {
                tracing::debug!(%status, "the default ServiceCIDR was not checked");
            }
        }
    }
}

/// Creates it, gives it a second family if the settings have got one, and marks it ready unless somebody said otherwise.
pub(super) async fn ensure(server: &Server, client: &Client) -> Result<(), Status> {
    let cidrs: Vec<String> = server.settings().cluster.service_cidrs().iter().map(ToString::to_string).collect();
    let wanted = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": {"name": DEFAULT_SERVICE_CIDR}, "spec": {"cidrs": cidrs},
    });
    let place = Place::of(&wanted)?;
    match client.get(&place).await? {
        None => client.create(&place, &wanted).await?,
        Some(mut single) if cidrs.len() > 1 && single["spec"]["cidrs"] == json!([cidrs[0]]) => {
            single["spec"] = wanted["spec"].clone();
            client.update(&place, &single).await?;
        }
        Some(_) => {}
    }
    let Some(stored) = client.get(&place).await? else { return Ok(()) };
    let conditions = items(stored["status"].get("conditions"));
    let is_decided =
        conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] != "Unknown");
    if is_decided || stored["spec"] != wanted["spec"] || stored["metadata"]["deletionTimestamp"].is_string() {
        return Ok(());
    }
    let mut ready = condition::bare("Ready", "True", Time::from_timestamp(server.env().clock.wall()));
    ready["message"] = json!("Kubernetes default Service CIDR is ready");
    let status = json!({
        "apiVersion": wanted["apiVersion"], "kind": wanted["kind"], "metadata": wanted["metadata"],
        "status": {"conditions": [ready]},
    });
    client.as_manager(MANAGER).apply_status(&place, &status).await
}
