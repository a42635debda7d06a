//! A node's serving certificate names only addresses that the node has shown to have: the one that its request comes
//! from, and those at which its own server answers. With any other it could later pass as the machine that gets it.
//!
//! A node behind NAT or a balancer, or with several interfaces, has no server yet when it first joins. Its agent asks again
//! once it runs. Members verify a node by its subject, so they reach it meanwhile.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use quorate_api::status::Status;
use quorate_apiserver_outbound::nodes::Endpoint;
use quorate_apiserver_pki::authority::Name;
use quorate_apiserver_pki::x509;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::{Home, stored_status};
use quorate_raft_store::Consistency;
use rcgen::SanType;

/// Addresses that are dialled for one request.
const DIALS_MAX: usize = 8;
/// Well within the 10 s that an agent waits for its certificates.
const DIAL_LIMIT: Duration = Duration::from_secs(3);

/// The addresses that one request may have signed.
pub(super) struct Proof<'a> {
    server: &'a Server,
    node: &'a str,
    /// `None` if the request comes from this machine, which may have any address.
    asker: Option<IpAddr>,
    answering: Vec<IpAddr>,
}

impl<'a> Proof<'a> {
    pub(super) async fn gather(
        server: &'a Server,
        node: &'a str,
        request_pem: &str,
        asker: Option<IpAddr>,
    ) -> Result<Self, Status> {
        let asker = asker.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_loopback());
        let mut proof = Self { server, node, asker, answering: Vec::new() };
        let mut open = requested(request_pem);
        open.retain(|ip| !proof.has(*ip) && !ip.is_loopback());
        if open.is_empty() {
            return Ok(proof);
        }
        let stored = server.storage().get(&Home::new("", "nodes"), "", node, Consistency::Linearizable).await?;
        let Some(object) = stored.map(|stored| stored.object().map_err(stored_status)).transpose()? else {
            return Ok(proof);
        };
        // Members dial what a Node lists for its logs anyway, so a request cannot point them anywhere new.
        let listed = open.iter().filter_map(|ip| Endpoint::listed(&object, *ip)).take(DIALS_MAX);
        let dials: Vec<_> = listed.map(|endpoint| dial(server, endpoint)).collect();
        proof.answering = join_all(dials).await.into_iter().flatten().collect();
        Ok(proof)
    }

    fn has(&self, ip: IpAddr) -> bool {
        let exempt = &self.server.settings().unverified_node_addresses;
        self.asker.is_none_or(|asker| asker == ip)
            || self.answering.contains(&ip)
            || exempt.iter().any(|range| range.contains(&ip))
    }

    pub(super) fn admits(&self, name: &Name<'_>) -> bool {
        let Name::Ip(address) = name else { return true };
        let is_proven = self.has(address.to_canonical());
        if !is_proven {
            tracing::info!(
                node = self.node,
                %address,
                "an address is left out of a node's certificate until the node answers there; \
                 if members cannot reach it, add it to --unverified-node-addresses"
            );
        }
        is_proven
    }
}

/// The endpoint's address, if its node answers there.
async fn dial(server: &Server, endpoint: Endpoint) -> Option<IpAddr> {
    let outcome = server.env().clock.timeout(DIAL_LIMIT, server.nodes().verify(&endpoint)).await;
    tracing::debug!(address = %endpoint.address(), ?outcome, "checked an address of a node");
    matches!(outcome, Ok(Ok(()))).then(|| endpoint.address().ip())
}

fn requested(request_pem: &str) -> Vec<IpAddr> {
    let blocks = x509::blocks(request_pem.as_bytes());
    let request = blocks.first().and_then(|block| x509::Request::from_der(block.contents()));
    let addresses = request.iter().flat_map(|request| &request.names).filter_map(|name| match name {
        SanType::IpAddress(ip) => Some(ip.to_canonical()),
        _ => None,
    });
    addresses.collect()
}
