//! Keys and values: ranges, puts, deletes, transactions, compaction.

use tonic::{Request, Response, Status};

use super::proto::etcdserverpb::kv_server::Kv;
use super::proto::etcdserverpb::request_op::Request as Op;
use super::proto::etcdserverpb::response_op::Response as Answer;
use super::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use super::proto::quorate::etcd::v1::command::Command;
use super::proto::quorate::etcd::v1::reply::Reply;
use super::proto::quorate::etcd::v1::{Compact, Refusal};
use super::{Etcd, status};
use crate::model::{Consistency, Revision};
use crate::state::apply::etcd::{Execution, Failure};
use crate::state::apply::overlay::Overlay;
use crate::state::etcd::access::Rights;
use crate::state::etcd::keys::{pair, signed, stored};
use crate::state::etcd::{check, range, records};
use crate::state::mvcc;

impl Etcd {
    async fn confirm(&self, serializable: bool) -> Result<Revision, Status> {
        let consistency = if serializable { Consistency::Local } else { Consistency::Linearizable };
        self.store().confirm(consistency).await.map_err(status::of_read)
    }

    pub(super) async fn read(&self, request: RangeRequest, asker: String) -> Result<RangeResponse, Status> {
        let at_least = self.confirm(request.serializable).await?;
        let asks = self.asks_users();
        let reader = &self.store().0.reader;
        if !asks && is_point(&request) {
            let (found, revision) = reader.get(stored(&request.key), at_least).await.map_err(status::of_read)?;
            self.store().settled(revision).await.map_err(status::of_read)?;
            let found = found.map(pair).transpose().map_err(|error| status::of_read(error.into()))?;
            let mut kvs: Vec<_> = found.into_iter().collect();
            let count = signed(kvs.len() as u64);
            if request.keys_only {
                for kv in &mut kvs {
                    kv.value.clear();
                }
            }
            return Ok(RangeResponse { header: self.header(signed(revision.0).max(1)), kvs, more: false, count });
        }
        let read = reader.view(move |view| {
            let scalars = mvcc::scalars(view)?;
            if asks && let Err(refusal) = Rights::of(view, &asker)?.read(&request.key, &request.range_end) {
                return Ok(Err(refusal));
            }
            let floor = records::floor(view, &scalars)?.read;
            match range::revision(&request, signed(scalars.revision).max(1), floor) {
                Ok(at) => Ok(Ok((Revision(scalars.revision), range::collect(view, &scalars, &request, at)?))),
                Err(refusal) => Ok(Err(refusal)),
            }
        });
        let (seen, mut response) = read.await.map_err(status::of_read)?.map_err(status::of_refusal)?;
        self.store().settled(seen).await.map_err(status::of_read)?;
        response.header = self.header(response.header.unwrap_or_default().revision);
        Ok(response)
    }

    /// A transaction that changes nothing, whichever branches it takes, needs no place in the log.
    async fn read_txn(&self, request: TxnRequest, asker: String) -> Result<TxnResponse, Status> {
        let local = check::all_ops(&request, &|op| matches!(op, Op::RequestRange(range) if range.serializable));
        self.confirm(local).await?;
        let asks = self.asks_users();
        let read = self.store().0.reader.view(move |view| {
            let scalars = mvcc::scalars(view)?;
            let rights = if asks { Rights::of(view, &asker)? } else { Rights::All };
            let mut overlay = Overlay::new(view);
            let mut execution = Execution::new(&scalars, &mut overlay);
            match execution.txn(&request, &rights) {
                Ok(response) => Ok(Ok((Revision(scalars.revision), response))),
                Err(Failure::Refused(refusal)) => Ok(Err(refusal)),
                Err(Failure::Disk(error)) => Err(error.into()),
            }
        });
        let (seen, response) = read.await.map_err(status::of_read)?.map_err(status::of_refusal)?;
        self.store().settled(seen).await.map_err(status::of_read)?;
        Ok(self.headed(signed(seen.0).max(1), response))
    }

    /// Once this member's disk has no more of the history that has been let go.
    async fn swept(&self) -> Result<(), Status> {
        let compacted = self.store().compacted().0;
        let mut swept = self.store().0.swept.subscribe();
        let swept = swept.wait_for(|swept| swept.tried >= compacted).await.map_err(|_closed| status::STOPPED)?;
        if swept.gone < compacted {
            return Err(Status::internal("quorate: history is compacted, but its removal from the disk has failed"));
        }
        Ok(())
    }

    pub(super) async fn write_txn(&self, request: TxnRequest, asker: String) -> Result<TxnResponse, Status> {
        match self.commit(Command::Txn(request), asker).await? {
            (revision, Reply::Txn(response)) => Ok(self.headed(revision, response)),
            _ => Err(status::TIMEOUT_LEADER_FAILED.into()),
        }
    }

    fn headed(&self, revision: i64, mut response: TxnResponse) -> TxnResponse {
        empty_inner_headers(&mut response);
        TxnResponse { header: self.header(revision), ..response }
    }

    /// One operation, as the transaction that it is; returns its answer and the revision after it.
    pub(super) async fn write(&self, op: Op, asker: String) -> Result<(i64, Option<Answer>), Status> {
        let success = vec![RequestOp { request: Some(op) }];
        let response = self.write_txn(TxnRequest { success, ..TxnRequest::default() }, asker).await?;
        let revision = response.header.unwrap_or_default().revision;
        Ok((revision, response.responses.into_iter().next().and_then(|answer| answer.response)))
    }
}

/// A transaction within another one tells no revision, as in etcd.
fn empty_inner_headers(response: &mut TxnResponse) {
    for answer in &mut response.responses {
        if let Some(Answer::ResponseTxn(inner)) = &mut answer.response {
            inner.header = Some(ResponseHeader::default());
            empty_inner_headers(inner);
        }
    }
}

/// One key at the head: what is in memory answers most of these.
fn is_point(request: &RangeRequest) -> bool {
    let plain = RangeRequest {
        key: request.key.clone(),
        limit: request.limit,
        serializable: request.serializable,
        keys_only: request.keys_only,
        sort_order: request.sort_order,
        sort_target: request.sort_target,
        ..RangeRequest::default()
    };
    *request == plain
}

#[tonic::async_trait]
impl Kv for Etcd {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        self.check_leader(request.metadata())?;
        let asker = self.asker(request.metadata()).await?;
        let request = request.into_inner();
        check::range(&request)?;
        Ok(Response::new(self.read(request, asker).await?))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.check_leader(request.metadata())?;
        let asker = self.asker(request.metadata()).await?;
        let request = request.into_inner();
        check::put(&request)?;
        match self.write(Op::RequestPut(request), asker).await? {
            (revision, Some(Answer::ResponsePut(response))) => {
                Ok(Response::new(PutResponse { header: self.header(revision), ..response }))
            }
            _ => Err(status::TIMEOUT_LEADER_FAILED.into()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.check_leader(request.metadata())?;
        let asker = self.asker(request.metadata()).await?;
        let request = request.into_inner();
        check::delete_range(&request)?;
        match self.write(Op::RequestDeleteRange(request), asker).await? {
            (revision, Some(Answer::ResponseDeleteRange(response))) => {
                Ok(Response::new(DeleteRangeResponse { header: self.header(revision), ..response }))
            }
            _ => Err(status::TIMEOUT_LEADER_FAILED.into()),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.check_leader(request.metadata())?;
        let asker = self.asker(request.metadata()).await?;
        let request = request.into_inner();
        check::txn(&request, self.0.options.max_txn_ops)?;
        let reads_only = check::all_ops(&request, &|op| matches!(op, Op::RequestRange(_)));
        let response =
            if reads_only { self.read_txn(request, asker).await? } else { self.write_txn(request, asker).await? };
        Ok(Response::new(response))
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        self.check_leader(request.metadata())?;
        let asker = self.asker(request.metadata()).await?;
        let CompactionRequest { revision, physical } = request.into_inner();
        if revision < 0 {
            return Err(status::of_refusal(Refusal::Compacted));
        }
        let compact = Compact { revision, for_clients_only: self.0.options.shares_history };
        let (revision, _done) = self.commit(Command::Compact(compact), asker).await?;
        if physical {
            self.swept().await?;
        }
        Ok(Response::new(CompactionResponse { header: self.header(revision) }))
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::{Env, Random, Scope};

    use super::*;
    use crate::config::Config;
    use crate::disk::Family;
    use crate::etcd::Options;
    use crate::store::Store;

    /// How many values are on the disk that are not the latest.
    async fn old_values(store: &Store) -> usize {
        let counted = store.0.reader.view(|view| {
            let (mut count, mut cursor) = (0, view.cursor(Family::Old, b"", b"")?);
            while cursor.entry().is_some() {
                count += 1;
                cursor.advance()?;
            }
            Ok(count)
        });
        counted.await.unwrap()
    }

    #[tokio::test]
    async fn what_is_compacted_physically_is_gone_from_the_disk_when_that_is_answered() {
        const PUTS: i64 = 1500;
        let store = Store::open(Config::in_memory("a"), Env::real(), Scope::root("store")).await.unwrap();
        let etcd = Etcd::new(store.clone(), Options::default(), Random::seeded(7), Scope::root("etcd"));
        for _ in 0..PUTS {
            let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
            etcd.put(Request::new(put)).await.unwrap();
        }
        assert_eq!(old_values(&store).await, 1499);
        let compaction = CompactionRequest { revision: PUTS + 1, physical: true };
        etcd.compact(Request::new(compaction)).await.unwrap();
        // The revision before it is kept for watches that begin at it.
        assert_eq!(old_values(&store).await, 1);
        store.close().await;
    }
}
