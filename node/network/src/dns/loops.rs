//! Finds forwarding loops: a resolver is asked for a random name, and loops if that query arrives here.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use parking_lot::Mutex;
use quorate_env::Env;

use super::routes::Route;
use super::upstream::{Transport, exchange};

#[derive(Debug, Default)]
pub(super) struct LoopDetector {
    /// The names of the outstanding probes, and whether each has come back.
    probes: Mutex<BTreeMap<Name, bool>>,
}

impl LoopDetector {
    /// Whether `name` is that of a probe, which is then marked as returned and must not be forwarded.
    pub(super) fn intercept(&self, name: &Name) -> bool {
        self.probes.lock().get_mut(name).map(|has_returned| *has_returned = true).is_some()
    }

    pub(super) async fn looping(&self, routes: BTreeSet<Route>, env: &Env) -> BTreeSet<Route> {
        let probes = routes.into_iter().map(|route| self.probe(route, env));
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Returns the route if it loops.
    async fn probe(&self, route: Route, env: &Env) -> Option<Route> {
        // Two labels, since some resolvers do not forward a single one.
        let prefix = Name::from_ascii(format!("loop-check.q{:016x}", env.random.u64())).ok()?;
        let name = prefix.append_domain(&route.domain).ok()?;

        let mut request = Message::new(0, MessageType::Query, OpCode::Query);
        request.metadata.recursion_desired = true;
        request.add_query(Query::query(name.clone(), RecordType::TXT));
        let request = request.to_vec().ok()?;

        self.probes.lock().insert(name.clone(), false);
        let _any_outcome = exchange(route.resolver, &request, Transport::Udp, env).await;
        self.probes.lock().remove(&name)?.then_some(route)
    }
}
