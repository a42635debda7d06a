//! The etcd v3 API on a [`Store`]: an unmodified client of etcd finds here what it finds there.
//!
//! Its keys stand under a prefix of their own and share revision and cluster with whatever else the store holds. Start at
//! [`Etcd`]; `kv`, `watch`, `lease`, `cluster`, `maintenance` and `auth` are its services. What changes the state goes as
//! one command to the log (`proto/etcd/command.proto`) and is applied by `crate::state::apply::etcd`; in `crate::state::etcd`,
//! `keys` and `records` are its bytes, `check` and `status` what is refused and in which words.
//! How long a lease still has is known to the leader only (`crate::cluster::lessor`).
//!
//! Bounds: [`Options`], `auth::HASHES_AT_ONCE`, a watch's `QUEUED_ANSWERS`, a stream's `MAX_WATCHES`.

mod alarms;
mod auth;
mod cluster;
mod election;
mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod password;
mod snapshot;
pub(crate) mod status;
mod token;
mod turn;
mod unary;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use quorate_env::{FairPool, Random, Scope};
use tokio::sync::Semaphore;
use tonic::Status;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;

use crate::LOWEST_LEVEL;
use crate::error::ReadError;
pub use crate::limits::MAX_REQUEST_BYTES;
pub use crate::proto::etcd as proto;
use crate::state::apply::etcd::Failure;
use crate::state::etcd::keys::{self, signed};
use crate::store::Store;
pub use alarms::alarms;
use proto::etcdserverpb as pb;
use proto::quorate::etcd::v1 as command;
use token::Tokens;
pub use unary::Unary;

/// What the messages and methods of the API are, as protobuf describes itself.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd-descriptors.bin"));
/// The version of etcd whose API is served; clients choose by it what they ask for.
pub const API_VERSION: &str = "3.6.0";
/// What gRPC may add to a request that is within its bound; a longer message is not read at all.
const REQUEST_OVERHEAD_BYTES: usize = 512 << 10;

/// Where the store keeps what a client calls `key`.
pub fn stored_key(key: &str) -> Vec<u8> {
    keys::stored(key.as_bytes()).to_vec()
}

/// What an operator may set, with etcd's defaults.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// A request that changes something is at most so long.
    pub max_request_bytes: usize,
    /// Operations in a branch of a transaction, and compares; at most [`crate::MAX_TXN_OPS`], which is what
    /// other members take.
    pub max_txn_ops: usize,
    /// A watch that asked for it is told its progress this often.
    pub watch_progress_notify_interval: Duration,
    /// A token is good for so long after it was used last.
    pub auth_token_ttl: Duration,
    /// The store holds more than this API's keys: what a client compacts is gone for clients of this API only, and members
    /// are not changed by it.
    pub shares_history: bool,
    /// Members are only removed while enough of the others live.
    pub strict_reconfig_check: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_request_bytes: 3 << 19,
            max_txn_ops: 128,
            watch_progress_notify_interval: Duration::from_mins(10),
            auth_token_ttl: Duration::from_mins(5),
            shares_history: false,
            strict_reconfig_check: true,
        }
    }
}

/// The API's services. Clones share the store.
#[derive(Clone, Debug)]
pub struct Etcd(Arc<Inner>, Option<Arc<str>>);

#[derive(Debug)]
struct Inner {
    store: Store,
    options: Options,
    random: Random,
    tokens: Tokens,
    /// Turns to hash a password.
    hashing: Arc<Semaphore>,
    /// Watches and their streams, by user.
    watches: FairPool,
    /// Owns the tasks of streams.
    scope: Scope,
}

impl Etcd {
    pub fn new(store: Store, options: Options, random: Random, scope: Scope) -> Self {
        let tokens = Tokens::new(store.0.clock.clone(), options.auth_token_ttl);
        let hashing = Arc::new(Semaphore::new(auth::HASHES_AT_ONCE));
        Self(Arc::new(Inner { store, options, random, tokens, hashing, watches: FairPool::unbounded(), scope }), None)
    }

    /// The same for one client that has shown who it is, which counts wherever it gives no token.
    #[must_use]
    pub fn of_client(&self, user: &str) -> Self {
        Self(Arc::clone(&self.0), Some(user.into()))
    }

    /// The gRPC services, to be served where clients expect them.
    // Compiled in the caller's crate, which the dev profile does not optimise.
    #[inline]
    pub fn routes(&self) -> Routes {
        // Clients may compress what they send, and are then answered likewise.
        macro_rules! service {
            ($server:path) => {{
                use $server as Server;
                Server::new(self.clone()).accept_compressed(Gzip).send_compressed(Gzip)
            }};
        }
        let limit = self.max_body_bytes();
        Routes::new(service!(pb::kv_server::KvServer).max_decoding_message_size(limit))
            .add_service(service!(pb::watch_server::WatchServer))
            .add_service(service!(pb::lease_server::LeaseServer))
            .add_service(service!(pb::cluster_server::ClusterServer))
            .add_service(service!(pb::maintenance_server::MaintenanceServer))
            .add_service(service!(pb::auth_server::AuthServer))
            .add_service(service!(proto::grpc::health::v1::health_server::HealthServer))
            .add_service(service!(proto::v3lockpb::lock_server::LockServer))
            .add_service(service!(proto::v3electionpb::election_server::ElectionServer))
    }

    /// Resolves once the cluster has the id that every answer tells: a new one has yet to agree on it.
    async fn named(&self) {
        let mut scalars = self.store().0.machine.subscribe_scalars();
        scalars.wait_for(|scalars| scalars.cluster.is_some()).await.ok();
    }

    fn store(&self) -> &Store {
        &self.0.store
    }

    /// The revision of this member; an empty etcd is at 1.
    fn head(&self) -> i64 {
        signed(self.store().head().0).max(1)
    }

    #[expect(clippy::unnecessary_wraps, reason = "what the messages hold")]
    fn header(&self, revision: i64) -> Option<pb::ResponseHeader> {
        let parts = &self.store().0;
        let cluster = parts.machine.scalars().cluster.unwrap_or_default();
        let half = cluster.to_be_bytes().last_chunk().copied().unwrap_or_default();
        Some(pb::ResponseHeader {
            cluster_id: u64::from_be_bytes(half),
            member_id: parts.id,
            revision,
            raft_term: parts.leader.now().term,
        })
    }

    /// Apply a command once, and return the revision after it and what it answered.
    async fn commit(
        &self,
        command: command::command::Command,
        user: String,
    ) -> Result<(i64, command::reply::Reply), Status> {
        let command = command::Command { command: Some(command), user, ..command::Command::default() };
        let command = command.encode_to_vec();
        if command.len() > self.0.options.max_request_bytes {
            return Err(status::REQUEST_TOO_LARGE.into());
        }
        self.store().expect_quorum().map_err(|_who_is_missed| status::NO_LEADER)?;
        let parts = &self.store().0;
        let limit = parts.config.timers.commit_deadline;
        // Below it, the command would be applied by the rules of an older release.
        let has_risen = self.store().feature_level() >= LOWEST_LEVEL;
        if !has_risen && parts.clock.timeout(limit, parts.machine.reaches_lowest_level()).await.is_err() {
            return Err(status::NOT_CAPABLE.into());
        }
        let reply = parts.committer.commit_etcd(command.into()).await.map_err(status::of_commit)?;
        match reply.reply {
            Some(command::reply::Reply::Refusal(refusal)) => {
                Err(status::of_refusal(command::Refusal::try_from(refusal).unwrap_or_default()))
            }
            Some(answer) => Ok((reply.revision, answer)),
            None => Err(status::TIMEOUT_LEADER_FAILED.into()),
        }
    }

    /// Who asks for it is answered only by a member that has a leader.
    fn check_leader(&self, metadata: &tonic::metadata::MetadataMap) -> Result<bool, Status> {
        let requires = metadata.get("hasleader").is_some_and(|value| value.as_bytes() == b"true");
        if requires && self.store().expect_quorum().is_err() {
            return Err(status::NO_LEADER.into());
        }
        Ok(requires)
    }
}

/// A refusal as an answer, so that it is told from a disk's error.
fn refusal_of(judged: Result<(), Failure>) -> Result<Result<(), command::Refusal>, ReadError> {
    match judged {
        Ok(()) => Ok(Ok(())),
        Err(Failure::Refused(refusal)) => Ok(Err(refusal)),
        Err(Failure::Disk(error)) => Err(error.into()),
    }
}
