//! Leases: grant, revoke, keep alive, time to live, list.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use super::proto::etcdserverpb::lease_server::Lease;
use super::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use super::proto::quorate::etcd::v1::command::Command;
use super::proto::quorate::etcd::v1::reply::Reply;
use super::{Etcd, status};
use crate::cluster::peer::proto::LeaseResponse;
use crate::disk::View;
use crate::model::Consistency;
use crate::state::etcd::access::Rights;
use crate::state::etcd::records;

/// A shorter time is raised to this, and to what leaves room for an election.
const MIN_TTL_SECONDS: i64 = 2;
const MAX_TTL_SECONDS: i64 = 9_000_000_000;
/// Numbers are drawn at random; another draw finds a free one.
const DRAWS: usize = 8;

/// An election and a half, in whole seconds.
fn shortest_ttl(election: Duration) -> i64 {
    let seconds = (election * 3 / 2).as_millis().div_ceil(1000);
    i64::try_from(seconds).unwrap_or(MAX_TTL_SECONDS).max(MIN_TTL_SECONDS)
}

impl Etcd {
    pub(super) async fn grant(&self, request: LeaseGrantRequest, asker: String) -> Result<LeaseGrantResponse, Status> {
        if request.ttl > MAX_TTL_SECONDS {
            return Err(status::LEASE_TTL_TOO_LARGE.into());
        }
        let ttl = request.ttl.max(shortest_ttl(self.store().0.config.timers.election()));
        let exists = Status::from(status::LEASE_EXISTS);
        for _ in 0..DRAWS {
            let id = if request.id == 0 { self.draw_id() } else { request.id };
            match self.commit(Command::Grant(LeaseGrantRequest { id, ttl }), asker.clone()).await {
                Ok((revision, Reply::Grant(response))) => {
                    return Ok(LeaseGrantResponse { header: self.header(revision), ..response });
                }
                Ok(_) => return Err(status::TIMEOUT_LEADER_FAILED.into()),
                Err(refused) if request.id == 0 && refused.message() == exists.message() => {}
                Err(error) => return Err(error),
            }
        }
        Err(exists)
    }

    /// Positive, as clients print it.
    fn draw_id(&self) -> i64 {
        let drawn = self.0.random.u64() >> 1;
        i64::try_from(drawn).unwrap_or(i64::MAX).max(1)
    }

    /// A member that knows that it is cut off says so at once, so that the client tries another.
    async fn ask_leader(&self, id: i64, renew: bool) -> Result<LeaseResponse, Status> {
        self.store().expect_quorum().map_err(|_who_is_missed| status::NO_LEADER)?;
        Ok(self.store().0.lessor.ask(id, renew).await.ok_or(status::NO_LEADER)?)
    }

    async fn keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        let answer = self.ask_leader(id, true).await?;
        let ttl = if answer.found { answer.granted_seconds } else { 0 };
        Ok(LeaseKeepAliveResponse { header: self.header(self.head()), id, ttl })
    }

    async fn time_to_live(&self, request: LeaseTimeToLiveRequest) -> Result<LeaseTimeToLiveResponse, Status> {
        let LeaseTimeToLiveRequest { id, keys } = request;
        let answer = self.ask_leader(id, false).await?;
        let mut response = LeaseTimeToLiveResponse {
            header: self.header(self.head()),
            id,
            ttl: -1,
            ..LeaseTimeToLiveResponse::default()
        };
        if answer.found {
            response.ttl = i64::try_from(answer.remaining_ms / 1000).unwrap_or(i64::MAX);
            response.granted_ttl = answer.granted_seconds;
            if keys {
                self.store().confirm(Consistency::Linearizable).await.map_err(status::of_read)?;
                let read = self.store().0.reader.view(move |view| Ok(records::attached(view, id)?));
                response.keys = read.await.map_err(status::of_read)?;
            }
        }
        Ok(response)
    }
}

#[tonic::async_trait]
impl Lease for Etcd {
    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Result<Response<LeaseGrantResponse>, Status> {
        self.check_leader(request.metadata())?;
        let asker = self.asker(request.metadata()).await?;
        self.grant(request.into_inner(), asker).await.map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        self.check_leader(request.metadata())?;
        let asker = self.asker(request.metadata()).await?;
        let (revision, _done) = self.commit(Command::Revoke(request.into_inner()), asker).await?;
        Ok(Response::new(LeaseRevokeResponse { header: self.header(revision) }))
    }

    /// Answers in the order of the requests.
    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        self.check_leader(request.metadata())?;
        let etcd = self.clone();
        let (metadata, _, requests) = request.into_parts();
        let answers = requests.then(move |request| {
            let (etcd, metadata) = (etcd.clone(), metadata.clone());
            async move {
                let id = request?.id;
                etcd.judge(&metadata, move |view, rights| rights.lease(view, id)).await?;
                etcd.keep_alive(id).await
            }
        });
        // A client that was refused comes again with another stream.
        let mut refused = false;
        let answers = answers.take_while(move |answer| {
            let goes_on = !refused;
            refused |= answer.is_err();
            std::future::ready(goes_on)
        });
        let closed = self.0.scope.token().cancelled_owned();
        Ok(Response::new(answers.take_until(closed).boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        self.check_leader(request.metadata())?;
        let id = request.get_ref().id;
        self.judge(request.metadata(), move |view, rights| rights.look_at_lease(view, id)).await?;
        self.time_to_live(request.into_inner()).await.map(Response::new)
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.check_leader(request.metadata())?;
        self.store().confirm(Consistency::Linearizable).await.map_err(status::of_read)?;
        let judge = |view: &dyn View, rights: &Rights| {
            records::leases(view)?.into_iter().try_for_each(|(id, _lease)| rights.look_at_lease(view, id))
        };
        self.judge(request.metadata(), judge).await?;
        let leases = self.store().0.reader.view(|view| Ok(records::leases(view)?)).await.map_err(status::of_read)?;
        let leases = leases.into_iter().map(|(id, _ttl)| LeaseStatus { id }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: self.header(self.head()), leases }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_outlive_an_election() {
        let shortest = |election| shortest_ttl(Duration::from_millis(election));
        assert_eq!([shortest(300), shortest(1000), shortest(2000), shortest(50_000)], [2, 2, 3, 75]);
    }
}
