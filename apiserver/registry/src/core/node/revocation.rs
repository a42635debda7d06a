//! Deleting a Node ends the renewal of the certificates that it had then. The machine may still register again with them,
//! as a kubelet does, so the Node's existence proves nothing: the time of the deletion is recorded instead.

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_api::status::Status;
use quorate_apiserver_pki::authority::{BACKDATE, LEAF_VALIDITY};
use quorate_apiserver_pki::identity::Peer;
use quorate_apiserver_storage::record::{FORMAT, Record};
use quorate_apiserver_storage::{Storage, key, read_status, stored_status};
use quorate_raft_store::{Consistency, Numbering, Op, Seconds, Transaction};

use crate::guard::{GuardRequest, Guards};

fn record_key(node: &str) -> Bytes {
    key::internal("node-deleted", node)
}

/// The record expires with the last certificate that it concerns.
fn record(node: &str, second: i64) -> Op {
    let ttl = Seconds(u32::try_from(LEAF_VALIDITY.as_secs()).unwrap_or(u32::MAX));
    Op::Put { key: record_key(node), value: format!("{FORMAT} {second}").into(), ttl: Some(ttl) }
}

async fn deleted_at(storage: &Storage, node: &str) -> Result<Option<i64>, Status> {
    let (found, _) = storage.store().get(record_key(node), Consistency::Linearizable).await.map_err(read_status)?;
    let second = |record: Record| record.read(record.words::<1>()?[0]);
    found.map(|found| second(Record::open(&found)?)).transpose().map_err(stored_status)
}

/// The guards of a Node: those of its pod range, and the record of its deletion.
pub(crate) fn guards(request: GuardRequest<'_>) -> BoxFuture<'_, Result<Guards, Status>> {
    let deleted = request.old.filter(|_| request.new.is_none());
    let ops = deleted.map(|node| record(node.name(), request.env.clock.wall().as_second())).into_iter().collect();
    Box::pin(async move { Ok(crate::pod_cidr::guards(request).await?.and(Guards { ops, ..Guards::default() })) })
}

/// Why `node`, which is connected as `peer`, gets no further certificate.
pub async fn objection(storage: &Storage, peer: Option<&Peer>, node: &str) -> Result<Option<String>, Status> {
    let presented = peer.and_then(|peer| peer.certificate.as_ref());
    let Some((_, certificate)) = presented.and_then(|der| x509_parser::parse_x509_certificate(der).ok()) else {
        return Ok(None);
    };
    let issued = certificate.validity().not_before.timestamp().saturating_add_unsigned(BACKDATE.as_secs());
    let is_revoked = deleted_at(storage, node).await?.is_some_and(|deleted| issued <= deleted);
    Ok(is_revoked
        .then(|| format!("node {node:?} was deleted after its certificate was issued; join it with a new token")))
}

/// Keeps a certificate that is issued in the second of the deletion, or by a slower clock, from counting as an older one.
pub async fn before_issuing(storage: &Storage, node: &str, second: i64) -> Result<(), Status> {
    if deleted_at(storage, node).await?.is_some_and(|deleted| second <= deleted) {
        let then = vec![record(node, second - 1)];
        storage.commit(Transaction { compares: Vec::new(), then, numbering: Numbering::PerObject }).await?;
    }
    Ok(())
}
