//! The ConfigMaps that tell others the cluster's roots: they follow a rotation, and are put back when they are deleted.
//! The address in `cluster-info` follows the members.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_api::kubeconfig::{Kubeconfig, Section};
use quorate_api::status::Status;
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use serde_json::Value;

use super::objects;

const PERIOD: Duration = Duration::from_secs(60);
/// How soon a change of the members is noticed.
const MEMBERS_PERIOD: Duration = Duration::from_secs(2);
/// On `cluster-info`: the address that a member has put there. Any other is an administrator's, and stays.
const PUBLISHED: &str = "quorate.io/published-server";

/// Runs until it is dropped.
pub(super) async fn keep(server: &Server, client: &Client) {
    let Some(pki) = server.pki() else { return };
    let clock = &server.env().clock;
    loop {
        let members = live_members(server);
        let served = server.settings().served_names.borrow().clone();
        for wanted in
            [objects::extension_authentication(server), objects::cluster_info(&server.settings().cluster, pki)]
        {
            if let Err(status) = ensure(client, &wanted, &members, &served).await {
                tracing::warn!(%status, "the cluster's roots are not published");
            }
        }
        let due = clock.now() + PERIOD;
        while clock.now() < due && live_members(server) == members {
            clock.sleep(MEMBERS_PERIOD).await;
        }
    }
}

/// As URLs.
fn live_members(server: &Server) -> Vec<String> {
    let status = server.storage().store().status();
    let alive = status.members.iter().filter(|member| member.alive && !member.api_address.is_empty());
    alive.map(|member| format!("https://{}", member.api_address)).collect()
}

async fn ensure(client: &Client, wanted: &Value, members: &[String], served: &[String]) -> Result<(), Status> {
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
    if let Some(own) = cluster_field(&wanted["data"]["kubeconfig"], "server") {
        follow_members(&mut mended, &own, members, served);
    }
    if mended == found { Ok(()) } else { client.update(&place, &mended).await }
}

/// Puts `own` in the place of a member's address that no longer answers.
fn follow_members(info: &mut Value, own: &str, members: &[String], served: &[String]) {
    let Some(shown) = cluster_field(&info["data"]["kubeconfig"], "server") else { return };
    if shown == own || members.contains(&shown) {
        info["metadata"]["annotations"][PUBLISHED] = shown.into();
        return;
    }
    let is_ours = match info["metadata"]["annotations"][PUBLISHED].as_str() {
        Some(published) => published == shown,
        // Members publish IP addresses, and a balancer's is among the names that they serve.
        None => {
            let address = shown.trim_start_matches("https://").parse::<SocketAddr>();
            address.is_ok_and(|address| !served.contains(&address.ip().to_string()))
        }
    };
    if is_ours {
        let text = info["data"]["kubeconfig"].as_str().unwrap_or_default().replace(&shown, own);
        info["data"]["kubeconfig"] = text.into();
        info["metadata"]["annotations"][PUBLISHED] = own.into();
    }
}

fn roots_in(kubeconfig: &Value) -> Option<String> {
    cluster_field(kubeconfig, "certificate-authority-data")
}

fn cluster_field(kubeconfig: &Value, field: &str) -> Option<String> {
    let file = Kubeconfig::parse(kubeconfig.as_str()?.as_bytes()).ok()?;
    let (_name, cluster) = file.entries(Section::Cluster).next()?;
    cluster[field].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cluster_info_leaves_a_member_that_is_gone_and_keeps_a_balancer() {
        let (own, alive, gone) = ("https://10.0.0.2:6443", "https://10.0.0.3:6443", "https://10.0.0.1:6443");
        let (balancer, named) = ("https://10.0.0.100:6443", "https://api.example:6443");
        for (shown, published, expected) in [
            (alive, Some(alive), alive),
            (gone, Some(gone), own),
            (gone, None, own),
            (gone, Some(alive), gone),
            (balancer, None, balancer),
            (named, None, named),
        ] {
            let mut kubeconfig = Kubeconfig::default();
            kubeconfig.add(Section::Cluster, "", json!({"server": shown}));
            let mut info = json!({"metadata": {"annotations": {PUBLISHED: published}}, "data": {"kubeconfig": kubeconfig.to_yaml()}});
            follow_members(&mut info, own, &[own.to_owned(), alive.to_owned()], &["10.0.0.100".to_owned()]);
            let after = cluster_field(&info["data"]["kubeconfig"], "server");
            assert_eq!(after.as_deref(), Some(expected), "{shown} {published:?}");
        }
    }
}
