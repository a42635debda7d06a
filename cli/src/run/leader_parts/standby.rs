//! The caches that a follower keeps for the day it leads (`docs/decisions/0008-warm-caches.md`).

use std::time::Duration;

use http::{Method, Request, Response};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::server::Server;
use quorate_controllers::Informers;
use quorate_env::{Clock, Scope};
use quorate_raft_store::Consistency;
use quorate_scheduler::Standby;
use tower::util::BoxCloneService;
use tower::{BoxError, ServiceExt};

/// Caches that have not caught up after this are dropped, and the parts begin with lists.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);
const CATCH_UP_POLL: Duration = Duration::from_millis(5);
const READY_POLL: Duration = Duration::from_millis(50);

pub(super) struct Warm {
    /// Each with the part that has its watches, and later the component that uses them.
    pub(super) scheduler: Option<(Scope, Standby)>,
    pub(super) informers: Option<(Scope, Informers)>,
}

impl Warm {
    pub(super) fn cancel(self) {
        let parts = [self.scheduler.map(|(part, _)| part), self.informers.map(|(part, _)| part)];
        parts.iter().flatten().for_each(Scope::cancel);
    }

    pub(super) async fn failed(&self) -> String {
        tokio::select! {
            Some(failure) = async { Some(self.scheduler.as_ref()?.0.failed().await) } => failure,
            Some(failure) = async { Some(self.informers.as_ref()?.0.failed().await) } => failure,
            else => std::future::pending().await,
        }
    }

    /// Call it after the fence is taken. `None` unless the caches then show every write of earlier leaders.
    pub(super) async fn caught_up(self, server: &Server, clock: &Clock) -> Option<Self> {
        let groups = [
            self.scheduler.as_ref().map(|(_, standby)| standby.progress()),
            self.informers.as_ref().map(|(_, informers)| informers.progress()),
        ];
        let reached = async {
            let fenced = server.storage().store().confirm(Consistency::Local).await.ok()?;
            while groups.iter().flatten().any(|watches| watches.revision() < fenced.0) {
                server.request_bookmarks();
                clock.sleep(CATCH_UP_POLL).await;
            }
            Some(())
        };
        if clock.timeout(CATCH_UP_LIMIT, reached).await == Ok(Some(())) {
            return Some(self);
        }
        tracing::warn!("the standby caches have not caught up; listing again");
        self.cancel();
        None
    }
}

/// It has no fence, so it refuses writes. A read waits for the member's quorum, where a refusal would make its watch back off
/// beyond the election.
pub(super) fn reader(
    server: &Server,
    identity: Identity,
    clock: &Clock,
) -> BoxCloneService<Request<kube::client::Body>, Response<quorate_apiserver_outbound::body::Body>, BoxError> {
    let (service, server, clock) = (server.in_process(identity, None), server.clone(), clock.clone());
    BoxCloneService::new(tower::service_fn(move |request: Request<kube::client::Body>| {
        let (service, server, clock) = (service.clone(), server.clone(), clock.clone());
        async move {
            if request.method() != Method::GET {
                return Err("a member that does not lead only reads".into());
            }
            while !server.store_ready() {
                clock.sleep(READY_POLL).await;
            }
            Ok(service.oneshot(request).await?)
        }
    }))
}
