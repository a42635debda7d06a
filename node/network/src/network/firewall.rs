//! Serves the node ports of exports, to the clients that they admit, on a node that has no Quorate agent.
//!
//! kube-proxy ignores these Services, so a port is closed until one transaction brings both its endpoints and its source
//! ranges. The tables outlive the process, so that a restart drops nothing, and are deleted with the last export.

use std::collections::BTreeSet;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_env::{Clock, Env, Scope};
use tokio::sync::mpsc;

use super::dataplane::CHECK_EVERY;
use super::feed::{self, FEED_CAPACITY, Source, Update};
use super::service_table::ServiceTable;
use crate::catalog::{Catalog, ServiceKey};
use crate::proxy::family::Family;
use crate::proxy::nft::NftError;
use crate::proxy::planner::Viewpoint;
use crate::proxy::ruleset::{Neighbours, Program, Ruleset};

/// Follows the Services that the label selector matches. Ends only with `scope`, or if `nft` fails.
pub fn run(
    client: &kube::Client,
    node: &str,
    labels: &str,
    env: &Env,
    scope: &Scope,
) -> BoxFuture<'static, Result<(), NftError>> {
    let table = |family| {
        let others = Neighbours { pod_network: true, proxy: true };
        let rules = Ruleset { program: Program::Firewall, family, others, ..Ruleset::default() };
        ServiceTable::new(rules, Viewpoint { family, node: node.to_owned(), ..Viewpoint::default() }, Vec::new())
    };

    let firewall = Firewall { tables: Family::BOTH.map(table), catalog: Catalog::default(), clock: env.clock.clone() };
    firewall.follow(feed::labelled_updates(client, labels, env, scope)).boxed()
}

struct Firewall {
    tables: [ServiceTable; 2],
    catalog: Catalog,
    clock: Clock,
}

impl Firewall {
    async fn follow(mut self, mut feed: mpsc::Receiver<Update>) -> Result<(), NftError> {
        let mut unlisted = BTreeSet::from([Source::Services, Source::Slices]);
        let mut dirty = BTreeSet::new();
        let mut updates = Vec::new();

        while self.clock.timeout(CHECK_EVERY, feed.recv_many(&mut updates, FEED_CAPACITY)).await.ok() != Some(0) {
            for update in updates.drain(..) {
                match update {
                    Update::Catalog(change) => dirty.extend(self.catalog.update(change)),
                    Update::Listed(source) => drop(unlisted.remove(&source)),
                    Update::Nodes(_) | Update::Tunnels(_) => {}
                }
            }

            // An earlier write would close the ports that the last run left open.
            if unlisted.is_empty() {
                self.write(&std::mem::take(&mut dirty)).await?;
            }
        }
        Ok(())
    }

    async fn write(&mut self, dirty: &BTreeSet<ServiceKey>) -> Result<(), NftError> {
        for table in &mut self.tables {
            for key in dirty {
                table.plan(key, &self.catalog, None, &BTreeSet::new());
            }

            // The selector also matches the Services of imports.
            let has_ranges = |key| self.catalog.exposure(key).is_some_and(|it| it.node_port_ranges.is_some());
            let exports = self.catalog.services().filter(|service| has_ranges(&service.key));
            let mut addresses = exports.flat_map(|service| &service.cluster_ips);
            if !addresses.any(|address| table.family().has(*address)) {
                table.remove_stale(&self.clock).await?;
                continue;
            }

            // The write then restores rules that another program has removed.
            table.is_lost().await;
            let written = table.write(&self.clock).await?;
            table.forget_flows(dirty, written).await;
        }
        Ok(())
    }
}
