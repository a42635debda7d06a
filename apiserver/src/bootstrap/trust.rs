//! The ConfigMaps that tell others the cluster's roots: they follow a rotation, and are put back when they are deleted.

use std::time::Duration;

use quorate_api::kubeconfig::{Kubeconfig, Section};
use quorate_api::status::Status;
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use serde_json::Value;

use super::objects;

const PERIOD: Duration = Duration::from_secs(60);

/// Runs until it is dropped.
pub(super) async fn keep(server: &Server, client: &Client) {
    let Some(pki) = server.pki() else { return };
    loop {
        for wanted in [objects::extension_authentication(server), objects::cluster_info(&server.config().cluster, pki)]
        {
            if let Err(status) = ensure(client, &wanted).await {
                tracing::warn!(%status, "the cluster's roots are not published");
            }
        }
        server.env().clock.sleep(PERIOD).await;
    }
}

async fn ensure(client: &Client, wanted: &Value) -> Result<(), Status> {
    let place = Place::of(wanted)?;
    let Some(found) = client.get(&place).await? else { return client.create(&place, wanted).await };
    let mut mended = found.clone();
    for (key, text) in wanted["data"].as_object().into_iter().flatten() {
        let before = &found["data"][key];
        // Of a kubeconfig only the roots: somebody may have named a balancer as its server.
        mended["data"][key] = match roots_in(before).zip(roots_in(text)) {
            Some((old, new)) => before.as_str().unwrap_or_default().replace(&old, &new).into(),
            None => text.clone(),
        };
    }
    if mended == found { Ok(()) } else { client.update(&place, &mended).await }
}

fn roots_in(kubeconfig: &Value) -> Option<String> {
    let file = Kubeconfig::parse(kubeconfig.as_str()?.as_bytes()).ok()?;
    let (_name, cluster) = file.entries(Section::Cluster).next()?;
    cluster["certificate-authority-data"].as_str().filter(|roots| !roots.is_empty()).map(str::to_owned)
}
