//! A snapshot, written into an empty etcd through its API.

use std::path::Path;

use anyhow::{Context, ensure};
use futures::future::LocalBoxFuture;
use quorate_apiserver_storage::Stored;
use quorate_raft_store::KeyValue;
use quorate_raft_store::backup::{self, Exported, FindKey};
use quorate_raft_store::etcd::proto::etcdserverpb::kv_client::KvClient;
use quorate_raft_store::etcd::proto::etcdserverpb::lease_client::LeaseClient;
use quorate_raft_store::etcd::proto::etcdserverpb::request_op::Request;
use quorate_raft_store::etcd::proto::etcdserverpb::{
    LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use super::registry;

/// Within etcd's default limits of a transaction.
const BATCH_PUTS: usize = 100;
const BATCH_BYTES: usize = 512 << 10;
/// kube-apiserver's default `--event-ttl`.
const EVENT_SECONDS: i64 = 3600;

struct Writer {
    runtime: Runtime,
    channel: Channel,
    batch: Vec<RequestOp>,
    bytes: usize,
    keys: u64,
    event_lease: i64,
}

/// Returns what to print.
pub fn run(
    file: &Path,
    connect: LocalBoxFuture<'_, anyhow::Result<Channel>>,
    find: FindKey<'_>,
) -> anyhow::Result<String> {
    // A first pass, so that a damaged file or a missing key writes nothing.
    let mut users = 0;
    backup::export(file, find, &mut |item| {
        users += usize::from(matches!(item, Exported::EtcdUser(_)));
        anyhow::Ok(())
    })?;
    let revision = backup::inspect(file)?.revision;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let channel = runtime.block_on(connect)?;
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), count_only: true, ..Default::default() };
    let count = runtime.block_on(KvClient::new(channel.clone()).range(all))?.into_inner().count;
    ensure!(count == 0, "--endpoints: this etcd holds {count} keys already; export into an empty one");
    let mut writer = Writer { runtime, channel, batch: Vec::new(), bytes: 0, keys: 0, event_lease: 0 };
    let written = backup::export(file, find, &mut |item| match item {
        Exported::EtcdLease { id, seconds } => writer.grant(id, seconds).map(drop),
        Exported::EtcdKey(kv) => {
            writer.put(PutRequest { key: kv.key, value: kv.value, lease: kv.lease, ..Default::default() })
        }
        Exported::Key(kv) => writer.object(&kv),
        Exported::EtcdUser(_) => Ok(()),
    });
    written
        .and_then(|()| writer.flush())
        .context("the export is incomplete; empty the etcd before the next attempt")?;
    let users = if users == 0 { String::new() } else { format!("{users} users and their roles were not exported\n") };
    Ok(format!(
        "{} keys written; clients may have seen revisions up to {revision}, which etcd has not reached\n{users}",
        writer.keys
    ))
}

impl Writer {
    fn grant(&self, id: i64, ttl: i64) -> anyhow::Result<i64> {
        let mut leases = LeaseClient::new(self.channel.clone());
        Ok(self.runtime.block_on(leases.lease_grant(LeaseGrantRequest { id, ttl }))?.into_inner().id)
    }

    /// As JSON, which kube-apiserver reads whatever it writes itself.
    fn object(&mut self, kv: &KeyValue) -> anyhow::Result<()> {
        let Some(key) = registry::upstream_key(&String::from_utf8_lossy(&kv.key)) else { return Ok(()) };
        let is_event = key.starts_with("/registry/events/");
        if is_event && self.event_lease == 0 {
            self.event_lease = self.grant(0, EVENT_SECONDS)?;
        }
        let (value, lease) = (Stored::open(kv)?.body().to_vec().into(), if is_event { self.event_lease } else { 0 });
        self.put(PutRequest { key: key.into(), value, lease, ..PutRequest::default() })
    }

    fn put(&mut self, put: PutRequest) -> anyhow::Result<()> {
        let bytes = put.key.len() + put.value.len();
        if self.batch.len() == BATCH_PUTS || self.bytes + bytes > BATCH_BYTES {
            self.flush()?;
        }
        self.batch.push(RequestOp { request: Some(Request::RequestPut(put)) });
        (self.bytes, self.keys) = (self.bytes + bytes, self.keys + 1);
        Ok(())
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        let transaction = TxnRequest { success: std::mem::take(&mut self.batch), ..TxnRequest::default() };
        self.bytes = 0;
        self.runtime.block_on(KvClient::new(self.channel.clone()).txn(transaction))?;
        Ok(())
    }
}
