//! A client of one member by the etcd API, over a connection or within the process, that writes down what it sees.

mod convert;
mod watcher;

use std::time::Duration;

use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use tonic::{Code, Request, Status};
use tower::util::BoxCloneSyncService;

use crate::history::{Call, Consistency, Op, Outcome, Transaction};
use crate::recorder::Recorder;
pub use watcher::Watcher;

/// Carries requests to a member: a `tonic` channel, or the member's own routes.
pub type Transport =
    BoxCloneSyncService<http::Request<tonic::body::Body>, http::Response<tonic::body::Body>, TransportError>;

/// Why a transport brought no answer.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TransportError(#[source] pub tower::BoxError);

/// What a transport says when a request has certainly not reached the member.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the member cannot be reached")]
pub(crate) struct NotSent;

/// A member as its clients reach it.
#[derive(Clone, Debug)]
pub struct Member {
    pub name: String,
    pub transport: Transport,
}

/// One client, which has one operation at a time.
#[derive(Clone, Debug)]
pub struct Client {
    pub number: usize,
    /// An answer that takes longer is not waited for.
    pub patience: Duration,
    pub recorder: Recorder,
}

impl Client {
    /// Ask a member, and write down what became of it.
    pub async fn call(&self, member: &Member, call: Call) -> Outcome {
        let invoked = self.recorder.now();
        let answered = self.recorder.clock().timeout(self.patience, ask(member.transport.clone(), &call)).await;
        let outcome = match answered {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(status)) => refused_or_unknown(&call, &status),
            Err(elapsed) => Outcome::Unknown(elapsed.to_string()),
        };
        self.recorder.operation((self.number, &member.name), call, invoked, outcome.clone());
        outcome
    }
}

/// What an error says about the call's effect.
fn refused_or_unknown(call: &Call, status: &Status) -> Outcome {
    let text = status.message().to_owned();
    if let (Call::KeepAlive { .. } | Call::Revoke { .. }, Code::NotFound) = (call, status.code()) {
        return Outcome::NoLease;
    }
    if text.contains("has been compacted") {
        return Outcome::Compacted;
    }
    let judged = matches!(
        status.code(),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange | Code::NotFound | Code::ResourceExhausted
    );
    // The store says so only of what was not proposed.
    let unproposed = text == "etcdserver: no leader";
    if judged || unproposed || was_not_sent(status) { Outcome::Refused(text) } else { Outcome::Unknown(text) }
}

fn was_not_sent(status: &Status) -> bool {
    let mut next = std::error::Error::source(status);
    while let Some(error) = next {
        if error.is::<NotSent>() || error.is::<tonic::ConnectError>() {
            return true;
        }
        next = error.source();
    }
    false
}

async fn ask(transport: Transport, call: &Call) -> Result<Outcome, Status> {
    let mut keys = pb::kv_client::KvClient::new(transport.clone());
    let mut leases = pb::lease_client::LeaseClient::new(transport);
    match call {
        Call::Range { range, consistency } => {
            let revision = if let Consistency::At(revision) = consistency { convert::signed(*revision) } else { 0 };
            let request = pb::RangeRequest {
                serializable: *consistency == Consistency::Local,
                revision,
                ..convert::range(range)
            };
            let response = keys.range(request).await?.into_inner();
            // A read of the past is answered with the head's revision.
            let shown = if revision > 0 { revision } else { convert::revision(response.header.as_ref()) };
            let items = response.kvs.into_iter().map(convert::key_value).collect();
            Ok(Outcome::Found { revision: convert::unsigned(shown), items })
        }
        Call::Transact(transaction) => transact(keys, transaction).await,
        Call::Grant { lease, ttl } => {
            let request = pb::LeaseGrantRequest { id: *lease, ttl: convert::seconds(*ttl) };
            let granted = leases.lease_grant(request).await?.into_inner();
            Ok(Outcome::Leased { ttl: convert::duration(granted.ttl) })
        }
        Call::KeepAlive { lease } => {
            let request = futures::stream::iter([pb::LeaseKeepAliveRequest { id: *lease }]);
            let mut answers = leases.lease_keep_alive(Request::new(request)).await?.into_inner();
            let answer = answers.message().await?.ok_or_else(|| Status::unknown("the stream ended"))?;
            Ok(if answer.ttl > 0 { Outcome::Leased { ttl: convert::duration(answer.ttl) } } else { Outcome::NoLease })
        }
        Call::Revoke { lease } => {
            let revoked = leases.lease_revoke(pb::LeaseRevokeRequest { id: *lease }).await?.into_inner();
            Ok(Outcome::Revoked { revision: convert::unsigned(convert::revision(revoked.header.as_ref())) })
        }
    }
}

/// A lone step without a condition goes the way that clients send such a thing.
async fn transact(mut keys: pb::kv_client::KvClient<Transport>, asked: &Transaction) -> Result<Outcome, Status> {
    let (header, succeeded, responses) = match (&asked.compares[..], &asked.then[..]) {
        ([], [Op::Put { key, value, lease }]) => {
            let response = keys.put(convert::put(key, value, *lease)).await?.into_inner();
            (response.header, true, vec![pb::response_op::Response::ResponsePut(response)])
        }
        ([], [Op::Delete { key }]) => {
            let response = keys.delete_range(convert::delete(key)).await?.into_inner();
            (response.header, true, vec![pb::response_op::Response::ResponseDeleteRange(response)])
        }
        _ => {
            let response = keys.txn(convert::transaction(asked)).await?.into_inner();
            let responses = response.responses.into_iter().filter_map(|op| op.response).collect();
            (response.header, response.succeeded, responses)
        }
    };
    let revision = convert::unsigned(convert::revision(header.as_ref()));
    if !succeeded {
        return Ok(Outcome::CompareFailed { revision });
    }
    Ok(Outcome::Committed {
        revision,
        results: responses.into_iter().map(|done| convert::result(done, revision)).collect(),
    })
}
