//! Status, hashes, leadership, alarms; there is nothing to defragment.

use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use super::proto::etcdserverpb::alarm_request::AlarmAction;
use super::proto::etcdserverpb::downgrade_request::DowngradeAction;
use super::proto::etcdserverpb::maintenance_server::Maintenance;
use super::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse, DowngradeInfo,
    DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};
use super::proto::quorate::etcd::v1::command::Command;
use super::proto::quorate::etcd::v1::reply::Reply;
use super::{API_VERSION, Etcd, status};
use crate::disk::View;
use crate::error::ReadError;
use crate::model::{self, Revision};
use crate::state::etcd::keys::{PREFIX, decode_value, signed};
use crate::state::etcd::{alarms, range, records};
use crate::state::mvcc;
use crate::status::{MemberStatus, Role};

/// What two members must agree on, up to a revision.
struct Hashed {
    hash: u32,
    revision: i64,
    compacted: i64,
}

/// Over all pairs as they stood at a revision (0 for the head), in key order.
fn hash(view: &dyn View, revision: i64) -> Result<Result<Hashed, super::command::Refusal>, ReadError> {
    let scalars = mvcc::scalars(view)?;
    let head = signed(scalars.revision).max(1);
    let compacted = records::floor(view, &scalars)?.read;
    let asked = super::pb::RangeRequest { revision, ..Default::default() };
    let at = match range::revision(&asked, head, compacted) {
        Ok(at) => at,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let mut range = model::Range::prefix(PREFIX);
    range.revision = u64::try_from(at).ok().map(Revision).filter(|at| at.0 < scalars.revision);
    let mut hash = 0;
    loop {
        let page = mvcc::range_of(view, &scalars, &range)?;
        let next = page.next_start();
        for kv in page.items {
            let (lease, value) = decode_value(&kv.value)?;
            let numbers = [kv.create_revision.0, kv.mod_revision.0, kv.version, kv.key.len() as u64];
            for number in numbers {
                hash = crc32c::crc32c_append(hash, &number.to_be_bytes());
            }
            hash = crc32c::crc32c_append(hash, &lease.to_be_bytes());
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, &kv.key), &value);
        }
        let Some(start) = next else { return Ok(Ok(Hashed { hash, revision: at, compacted })) };
        range.start = start;
    }
}

impl Etcd {
    async fn hashed(&self, revision: i64) -> Result<Hashed, Status> {
        let hashed = self.store().0.reader.view(move |view| hash(view, revision)).await;
        hashed.map_err(status::of_read)?.map_err(status::of_refusal)
    }

    /// Those that members raise by themselves, and those of clients.
    async fn alarms(&self) -> Vec<AlarmMember> {
        let parts = &self.store().0;
        let mut full: Vec<u64> =
            parts.members.alive().iter().filter(|member| member.disk_full).map(|member| member.id).collect();
        if parts.proposer.is_disk_full() {
            full.push(parts.id);
        }
        let mut wrong: Vec<u64> =
            parts.members.alive().iter().filter(|member| member.fenced).map(|member| member.id).collect();
        wrong.extend(parts.fence.is_raised().then_some(parts.id));
        let of = |members: Vec<u64>, alarm: AlarmType| {
            members.into_iter().map(move |member_id| AlarmMember { member_id, alarm: alarm.into() })
        };
        let mut all: Vec<AlarmMember> = of(full, AlarmType::Nospace).chain(of(wrong, AlarmType::Corrupt)).collect();
        // Who cannot read has said why.
        if let Ok(raised) = parts.reader.view(|view| Ok(alarms::raised(view)?)).await {
            all.extend(raised);
        }
        all
    }

    async fn status_of_self(&self) -> Result<StatusResponse, Status> {
        let status = self.store().status();
        let path = self.store().0.config.data_dir.clone();
        let size = if path.as_os_str().is_empty() {
            0
        } else {
            let size = self.store().0.reader.view(move |_view| Ok(crate::disk::directory::size(&path))).await;
            signed(size.map_err(status::of_read)?)
        };
        let mut errors: Vec<String> = Vec::new();
        if status.leader.is_none() {
            errors.push(status::NO_LEADER.text().to_owned());
        }
        let alarm =
            |raised: &AlarmMember| format!("memberID:{} alarm:{} ", raised.member_id, raised.alarm().as_str_name());
        errors.extend(self.alarms().await.iter().map(alarm));
        Ok(StatusResponse {
            header: self.header(self.head()),
            version: API_VERSION.to_owned(),
            db_size: size,
            db_size_in_use: size,
            leader: status.leader.unwrap_or_default(),
            raft_index: status.applied_index,
            raft_applied_index: status.applied_index,
            raft_term: status.term,
            errors,
            storage_version: API_VERSION.to_owned(),
            is_learner: status.members.iter().any(|own| own.id == status.member && own.role == Role::Learner),
            downgrade_info: Some(DowngradeInfo::default()),
            ..StatusResponse::default()
        })
    }
}

#[tonic::async_trait]
impl Maintenance for Etcd {
    type SnapshotStream = BoxStream<'static, Result<SnapshotResponse, Status>>;

    /// What members raise by themselves is not taken back by hand: it falls with what it tells of.
    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let alarms = match request.action() {
            AlarmAction::Get => {
                self.anybody(&metadata).await?;
                let is_asked = |raised: &AlarmMember| {
                    matches!(request.alarm(), AlarmType::None) || raised.alarm() == request.alarm()
                };
                self.alarms().await.into_iter().filter(is_asked).collect()
            }
            AlarmAction::Activate | AlarmAction::Deactivate => {
                let asker = self.asker(&metadata).await?;
                match self.commit(Command::Alarm(request), asker).await? {
                    (_, Reply::Alarm(response)) => response.alarms,
                    _ => return Err(status::TIMEOUT_LEADER_FAILED.into()),
                }
            }
        };
        Ok(Response::new(AlarmResponse { header: self.header(self.head()), alarms }))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.anybody(request.metadata()).await?;
        self.status_of_self().await.map(Response::new)
    }

    /// Compaction gives room back by itself.
    async fn defragment(&self, request: Request<DefragmentRequest>) -> Result<Response<DefragmentResponse>, Status> {
        self.admin(request.metadata()).await?;
        Ok(Response::new(DefragmentResponse::default()))
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        self.admin(request.metadata()).await?;
        let Hashed { hash, revision, .. } = self.hashed(0).await?;
        Ok(Response::new(HashResponse { header: self.header(revision), hash }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        self.admin(request.metadata()).await?;
        let Hashed { hash, revision, compacted } = self.hashed(request.into_inner().revision).await?;
        let (compact_revision, hash_revision) = (compacted, revision);
        Ok(Response::new(HashKvResponse { header: self.header(self.head()), hash, compact_revision, hash_revision }))
    }

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        self.admin(request.metadata()).await?;
        Ok(Response::new(self.take_snapshot().await?.boxed()))
    }

    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> Result<Response<MoveLeaderResponse>, Status> {
        self.may_change_members(request.metadata()).await?;
        let to = request.into_inner().target_id;
        let status = self.store().status();
        if status.leader != Some(status.member) {
            return Err(status::NOT_LEADER.into());
        }
        let can_lead = |member: &MemberStatus| member.id == to && member.role == Role::Voter && !member.witness;
        if !status.members.iter().any(can_lead) {
            return Err(status::BAD_TRANSFEREE.into());
        }
        if to != status.member && !self.store().transfer_leadership_to(to).await {
            return Err(status::TIMEOUT.into());
        }
        Ok(Response::new(MoveLeaderResponse { header: self.header(0) }))
    }

    /// There is no version before this one that members could go back to, and so never anything to cancel.
    async fn downgrade(&self, request: Request<DowngradeRequest>) -> Result<Response<DowngradeResponse>, Status> {
        self.admin(request.metadata()).await?;
        let DowngradeRequest { action, version } = request.into_inner();
        match DowngradeAction::try_from(action) {
            Ok(DowngradeAction::Validate | DowngradeAction::Enable) if is_version(&version) => {
                return Err(status::NO_DOWNGRADE_TARGET.into());
            }
            Ok(DowngradeAction::Validate | DowngradeAction::Enable) => {
                return Err(status::BAD_DOWNGRADE_VERSION.into());
            }
            Ok(DowngradeAction::Cancel) => {}
            Err(_unknown) => return Err(Status::unknown("etcdserver: unknown method")),
        }
        let version = API_VERSION.rsplit_once('.').map_or(API_VERSION, |(cluster, _patch)| cluster).to_owned();
        Ok(Response::new(DowngradeResponse { header: self.header(self.head()), version }))
    }
}

/// `3.5` or `3.5.1`.
fn is_version(text: &str) -> bool {
    let numbers: Vec<Result<u32, _>> = text.split('.').map(str::parse).collect();
    (2..=3).contains(&numbers.len()) && numbers.iter().all(Result::is_ok)
}
