//! Refuses a first start of `quorate server` that does not fit what was imported, before bootstrap makes it permanent.

use anyhow::{bail, ensure};
use futures::future::BoxFuture;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use quorate_apiserver::founding;
use quorate_apiserver_registry::pod_cidr;
use quorate_apiserver_storage::{Home, Storage};
use quorate_raft_store::{Consistency, Range};
use serde_json::Value;

/// kube-apiserver's default namespace, as the etcd API stores it.
const UNCONVERTED: &str = "etcd//registry/namespaces/default";

/// By this member's copy. What cannot be read here is reported by the checks that follow.
pub fn check(
    storage: &Storage,
    pods: pod_cidr::PodNetwork,
    ipv6: Option<Ipv6Net>,
    cluster_cidr: IpNet,
) -> BoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        if !matches!(pod_cidr::recorded(storage).await, Ok(None)) {
            return Ok(());
        }
        if matches!(founding::exists(storage, Consistency::Local).await, Ok(false))
            && matches!(storage.store().get(UNCONVERTED, Consistency::Local).await, Ok((Some(_), _)))
        {
            bail!(
                "this store holds kube-apiserver's keys, and would be served as an empty cluster: start `quorate store` on it, or \
             restore etcd's snapshot with `--for server`"
            );
        }
        let nodes = Range { keys_only: true, ..Range::prefix(Home::new("", "nodes").range("").0) };
        let Ok(page) = storage.page(nodes, Consistency::Local).await else { return Ok(()) };
        for stored in page.items {
            let Ok(Some(node)) = storage.get_key(stored.key, Consistency::Local).await else { continue };
            let Ok(node) = node.object() else { continue };
            let range =
                node.get("/spec/podCIDR").and_then(Value::as_str).and_then(|range| range.parse::<Ipv4Net>().ok());
            ensure!(
                range.is_none_or(|range| cluster_cidr.contains(&IpNet::V4(range))),
                "--cluster-cidr {cluster_cidr} lacks the pod range {} of node {}: give the old cluster's range",
                range.unwrap_or_default(),
                node.name()
            );
            let mut all = node.get("/spec/podCIDRs").and_then(Value::as_array).into_iter().flatten();
            let own = all.find_map(|range| range.as_str()?.parse::<Ipv6Net>().ok());
            if let Some((network, own)) = ipv6.zip(own).filter(|(network, own)| network.contains(own)) {
                ensure!(
                    range.and_then(|range| pods.ipv6_range(network, range)) == Some(own),
                    "--cluster-cidr: a new node could get the range {own} of node {}; give an IPv6 range that the old \
                 cluster did not use, and its nodes keep theirs",
                    node.name()
                );
            }
        }
        Ok(())
    })
}
