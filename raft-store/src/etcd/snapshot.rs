//! What `etcdctl snapshot save` writes to a disk: the file of a snapshot, in messages. Where the store holds more than this
//! API's keys, only these are in it.

use futures::Stream;
use tonic::Status;

use super::proto::etcdserverpb::SnapshotResponse;
use super::{API_VERSION, Etcd, status};
use crate::backup::Contents;

impl Etcd {
    /// The messages, until the file is whole or cannot be.
    pub(super) async fn take_snapshot(
        &self,
    ) -> Result<impl Stream<Item = Result<SnapshotResponse, Status>> + Send + 'static, Status> {
        let contents = if self.0.options.shares_history { Contents::EtcdOnly } else { Contents::All };
        let snapshot = self.store().snapshot_of(contents).await.map_err(status::of_read)?;
        let (etcd, revision) = (self.clone(), self.head());
        Ok(futures::stream::try_unfold((etcd, snapshot), move |(etcd, mut snapshot)| async move {
            let Some(blob) = snapshot.next().await.map_err(status::of_read)? else { return Ok(None) };
            let message = SnapshotResponse {
                header: etcd.header(revision),
                // How long the file gets is not known before its end, but that something is still to come.
                remaining_bytes: u64::from(!snapshot.is_whole()),
                blob,
                version: API_VERSION.to_owned(),
            };
            Ok(Some((message, (etcd, snapshot))))
        }))
    }
}
