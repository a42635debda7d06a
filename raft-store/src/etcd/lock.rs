//! Locks: whoever has the first key below a name.

use tonic::{Request, Response, Status};

use super::Etcd;
use super::proto::etcdserverpb::DeleteRangeRequest;
use super::proto::etcdserverpb::request_op::Request as Op;
use super::proto::v3lockpb::lock_server::Lock;
use super::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

/// In the words of etcd's client.
const EXPIRED: &str = "mutex: session is expired";

#[tonic::async_trait]
impl Lock for Etcd {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let asker = self.asker(request.metadata()).await?;
        let LockRequest { name, lease } = request.into_inner();
        let place = self.take_place(&name, lease, bytes::Bytes::new(), &asker).await?;
        self.await_turn(&name, &place, &asker).await?;
        // Its lease may have ended meanwhile.
        match self.key(&place.key, &asker).await? {
            Some(kv) if kv.create_revision == place.revision => {
                Ok(Response::new(LockResponse { header: self.header(self.head()), key: place.key }))
            }
            Some(_) | None => Err(Status::unknown(EXPIRED)),
        }
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let asker = self.asker(request.metadata()).await?;
        let delete = DeleteRangeRequest { key: request.into_inner().key, ..DeleteRangeRequest::default() };
        crate::state::etcd::check::delete_range(&delete)?;
        let (revision, _answer) = self.write(Op::RequestDeleteRange(delete), asker).await?;
        Ok(Response::new(UnlockResponse { header: self.header(revision) }))
    }
}
