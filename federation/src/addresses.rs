//! The URLs of a cluster's API servers, and how a stored list follows them when machines come and go.
//!
//! A list follows only if it names one of those servers. A load balancer or an address behind NAT is the user's choice,
//! and the servers' own addresses may not be reachable from here.

use std::net::IpAddr;

use quorate_api::quorate::routes::STATUS_PATH;
use serde_json::Value;

use crate::client::{Client, Error, items, text};

const SLICE_PATH: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
const SERVERS_MAX: usize = 16;

/// Quorate lists all its members, also those that are down.
pub(crate) async fn of_quorate(rest: &Client) -> Result<Vec<String>, Error> {
    let status = rest.get(STATUS_PATH).await?.unwrap_or_default();
    Ok(urls(items(&status, "/members").iter().map(|member| text(member, "/apiAddress").to_owned())))
}

pub(crate) async fn of_upstream(rest: &Client) -> Result<Vec<String>, Error> {
    let slice = rest.get(SLICE_PATH).await?.unwrap_or_default();
    let port = slice.pointer("/ports/0/port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
    let addresses = items(&slice, "/endpoints").iter().filter_map(|endpoint| {
        Some(std::net::SocketAddr::new(text(endpoint, "/addresses/0").parse().ok()?, port?).to_string())
    });
    Ok(urls(addresses))
}

fn urls(addresses: impl Iterator<Item = String>) -> Vec<String> {
    let is_plain = |address: &String| address.parse::<http::uri::Authority>().is_ok() && !address.contains('@');
    let mut urls: Vec<String> = addresses.filter(is_plain).map(|address| format!("https://{address}")).collect();
    urls.sort();
    urls.dedup();
    urls.truncate(SERVERS_MAX);
    urls
}

/// `stored` with the servers of `before` replaced by those of `now`. Other entries stay, and so does the order.
pub(crate) fn follow(stored: &[String], before: &[String], now: &[String]) -> Vec<String> {
    let is_local = stored.iter().any(|url| is_loopback(url));
    let now: Vec<&String> = now.iter().filter(|url| is_usable(url) && (is_local || !is_loopback(url))).collect();
    if now.is_empty() || !stored.iter().any(|url| before.contains(url) || now.contains(&url)) {
        return stored.to_vec();
    }
    let kept = stored.iter().filter(|url| !before.contains(url) || now.contains(url));
    kept.chain(now.iter().copied().filter(|url| !stored.contains(url))).cloned().collect()
}

fn host(url: &str) -> String {
    url.parse::<http::Uri>()
        .ok()
        .and_then(|url| Some(url.host()?.trim_matches(['[', ']']).to_owned()))
        .unwrap_or_default()
}

fn is_loopback(url: &str) -> bool {
    let host = host(url);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

fn is_usable(url: &str) -> bool {
    match host(url).parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => !(address.is_unspecified() || address.is_link_local() || address.is_multicast()),
        Ok(IpAddr::V6(address)) => {
            !(address.is_unspecified() || address.is_unicast_link_local() || address.is_multicast())
        }
        Err(_name) => url.starts_with("https://"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_follows_the_servers_only_if_it_names_one() {
        let list = |hosts: &str| hosts.split_whitespace().map(|host| format!("https://{host}:1")).collect::<Vec<_>>();
        for (stored, before, now, expected) in [
            ("b", "", "a b c", "b a c"),
            ("balancer a b", "a b", "b c", "balancer b c"),
            ("a", "a", "d", "d"),
            ("balancer", "a", "a b", "balancer"),
            ("a b", "a b", "", "a b"),
            ("a", "", "a 127.0.0.1 localhost [::1] 0.0.0.0 224.0.0.1", "a"),
            ("127.0.0.1", "", "127.0.0.1 127.0.0.2", "127.0.0.1 127.0.0.2"),
        ] {
            assert_eq!(follow(&list(stored), &list(before), &list(now)), list(expected), "{stored} with {now}");
        }
    }
}
