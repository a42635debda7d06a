//! Elections: the leader is whoever has the first key below a name, and says what it says in the key's value.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use super::proto::etcdserverpb::PutRequest;
use super::proto::etcdserverpb::request_op::Request as Op;
use super::proto::mvccpb::KeyValue;
use super::proto::v3electionpb::election_server::Election;
use super::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use super::turn::{below, name_of};
use super::{Etcd, status};
use crate::error::WatchEnd;
use crate::model::{Change, Revision, prefix_end};
use crate::state::etcd::keys::{bounds, pair, signed};
use crate::state::watch::{Batch, Watcher};

// In the words of etcd's client.
const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";
const NO_KEY: &str = "\"leader\" field must be provided";

impl Etcd {
    /// Say something else as the leader; returns the revision.
    async fn proclaim_as(&self, leader: LeaderKey, value: Bytes, asker: String) -> Result<i64, Status> {
        let LeaderKey { key, rev, lease, .. } = leader;
        let put = Op::RequestPut(PutRequest { key: key.clone(), value, lease, ..PutRequest::default() });
        match self.while_made_at(&key, rev, put, asker).await? {
            (true, revision) => Ok(revision),
            (false, _) => Err(Status::unknown(NOT_LEADER)),
        }
    }
}

/// Follows who leads and what it says.
struct Observer {
    etcd: Etcd,
    name: Bytes,
    asker: String,
    /// Made with the first look.
    watcher: Option<Watcher>,
    leader: Option<Bytes>,
    told: std::collections::VecDeque<LeaderResponse>,
}

impl Observer {
    fn tell(&mut self, kv: KeyValue, revision: i64) {
        self.told.push_back(LeaderResponse { header: self.etcd.header(revision), kv: Some(kv) });
    }

    async fn look(&mut self) -> Result<(), Status> {
        let (first, revision) = self.etcd.first(&self.name, &self.asker).await?;
        self.leader = first.as_ref().map(|kv| kv.key.clone());
        if self.watcher.is_none() {
            let prefix = below(&self.name);
            let after = Revision(u64::try_from(revision).unwrap_or_default());
            let range = bounds(&prefix, &prefix_end(&prefix));
            self.watcher = Some(self.etcd.store().watch(range, after).map_err(status::of_read)?);
        }
        if let Some(kv) = first {
            self.tell(kv, revision);
        }
        Ok(())
    }

    /// What of a batch concerns the leader. Its end is found out about by another look.
    fn see(&mut self, batch: &Batch) -> Result<(), Status> {
        for event in &batch.events {
            let is_leader = self.leader.as_ref().is_some_and(|leader| *leader == name_of(&event.key));
            match &event.change {
                Change::Put(kv) if is_leader => {
                    let kv = pair(kv.clone()).map_err(|error| status::of_read(error.into()))?;
                    self.tell(kv, signed(event.revision.0));
                }
                Change::Delete if is_leader => self.leader = None,
                Change::Put(_) | Change::Delete => {}
            }
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Option<LeaderResponse>, Status> {
        loop {
            if let Some(told) = self.told.pop_front() {
                return Ok(Some(told));
            }
            let Some(watcher) = &mut self.watcher else {
                self.look().await?;
                continue;
            };
            match watcher.next().await {
                Ok(batch) => {
                    self.see(&batch)?;
                    if self.leader.is_none() {
                        // From there on, so that nothing is told twice.
                        self.watcher = None;
                    }
                }
                Err(WatchEnd::Closed) => return Ok(None),
                Err(WatchEnd::Compacted { .. } | WatchEnd::Overflow) => self.watcher = None,
            }
        }
    }
}

#[tonic::async_trait]
impl Election for Etcd {
    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn campaign(&self, request: Request<CampaignRequest>) -> Result<Response<CampaignResponse>, Status> {
        let asker = self.asker(request.metadata()).await?;
        let CampaignRequest { name, lease, value } = request.into_inner();
        let place = self.take_place(&name, lease, value.clone(), &asker).await?;
        let leader = LeaderKey { name: name.clone(), key: place.key.clone(), rev: place.revision, lease: place.lease };
        if place.found.as_ref().is_some_and(|found| found.value != value) {
            self.proclaim_as(leader.clone(), value, asker.clone()).await?;
        }
        self.await_turn(&name, &place, &asker).await?;
        Ok(Response::new(CampaignResponse { header: self.header(place.head), leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> Result<Response<ProclaimResponse>, Status> {
        let asker = self.asker(request.metadata()).await?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(|| Status::unknown(NO_KEY))?;
        let revision = self.proclaim_as(leader, value, asker).await?;
        Ok(Response::new(ProclaimResponse { header: self.header(revision) }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let asker = self.asker(request.metadata()).await?;
        let (first, revision) = self.first(&request.into_inner().name, &asker).await?;
        let kv = Some(first.ok_or_else(|| Status::unknown(NO_LEADER))?);
        Ok(Response::new(LeaderResponse { header: self.header(revision), kv }))
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> Result<Response<Self::ObserveStream>, Status> {
        let asker = self.asker(request.metadata()).await?;
        let name = request.into_inner().name;
        let (etcd, told) = (self.clone(), std::collections::VecDeque::new());
        let observer = Observer { etcd, name, asker, watcher: None, leader: None, told };
        let stream = futures::stream::try_unfold(observer, |mut observer| async move {
            let told = observer.next().await?;

            // By name: a quiet election outlasts the idle period of a token.
            let user = observer.etcd.of_client(&observer.asker);
            let prefix = below(&observer.name);
            let no_token = tonic::metadata::MetadataMap::new();
            user.judge(&no_token, move |_view, rights| Ok(rights.read(&prefix, &prefix_end(&prefix))?)).await?;
            Ok(told.map(|told| (told, observer)))
        });
        let closed = self.0.scope.token().cancelled_owned();
        Ok(Response::new(stream.take_until(closed).boxed()))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let asker = self.asker(request.metadata()).await?;
        let LeaderKey { key, rev, .. } = request.into_inner().leader.ok_or_else(|| Status::unknown(NO_KEY))?;
        let revision = self.give_up(&key, rev, asker).await?;
        Ok(Response::new(ResignResponse { header: self.header(revision) }))
    }
}
