//! The requests in our members' Raft logs, as the JSON of upstream's `model.EtcdRequest`.
//!
//! The model replays them to compute what watches and historical reads must return. They are requests and not their results,
//! so nothing that our state machine computed enters the expectation.

use std::path::Path;
use std::str::from_utf8;

use anyhow::{Context, Result, bail, ensure};
use quorate_env::Random;
use quorate_raft_store::Sealing;
use quorate_raft_store::backup::Survivor;
use quorate_raft_store::etcd::proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_raft_store::etcd::proto::etcdserverpb::request_op::Request;
use quorate_raft_store::etcd::proto::etcdserverpb::{Compare, RequestOp};
use quorate_raft_store::etcd::proto::quorate::etcd::v1::command::Command;
use serde_json::{Value, json};

use crate::real::cluster::Member;

/// The members must have stopped.
pub(super) fn export(members: &[Member], path: &Path, random: &Random) -> Result<()> {
    let mut logs = Vec::new();
    for member in members {
        let store = member.home.join("data/store");
        let stopped = Survivor::open(&store, &member.home.join("copy"), &Sealing::default(), random)?;
        logs.extend(stopped.etcd_commands()?);
    }

    let commands = longest(&logs)?.iter().filter_map(|entry| entry.command.as_ref());
    let requests: Value = commands.map(request).collect::<Result<_>>()?;
    std::fs::write(path, requests.to_string()).with_context(|| format!("{}", path.display()))
}

/// A follower may have stopped before the last write reached it, but must otherwise agree.
fn longest<T: PartialEq>(logs: &[Vec<T>]) -> Result<&[T]> {
    let longest = logs.iter().max_by_key(|log| log.len()).context("every member has truncated its Raft log")?;
    ensure!(logs.iter().all(|log| longest.starts_with(log)), "the members' Raft logs differ");
    Ok(longest)
}

fn request(command: &Command) -> Result<Value> {
    Ok(match command {
        Command::Txn(txn) => json!({"Type": "txn", "Txn": {
            "Conditions": txn.compare.iter().map(condition).collect::<Result<Value>>()?,
            "OperationsOnSuccess": txn.success.iter().map(operation).collect::<Result<Value>>()?,
            "OperationsOnFailure": txn.failure.iter().map(operation).collect::<Result<Value>>()?,
        }}),
        Command::Grant(grant) => json!({"Type": "leaseGrant", "LeaseGrant": {"LeaseID": grant.id}}),
        Command::Revoke(revoke) => json!({"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": revoke.id}}),
        Command::Compact(compact) => json!({"Type": "compact", "Compact": {"Revision": compact.revision}}),
        Command::Access(_) | Command::Alarm(_) => bail!("etcd's model has no request for {command:?}"),
    })
}

fn condition(compare: &Compare) -> Result<Value> {
    let key = from_utf8(&compare.key)?;
    Ok(match (compare.result(), &compare.target_union) {
        (CompareResult::Equal, Some(TargetUnion::ModRevision(at))) => json!({"Key": key, "ExpectedRevision": at}),
        (CompareResult::Equal, Some(TargetUnion::Version(version))) => json!({"Key": key, "ExpectedVersion": version}),
        _ => bail!("etcd's model has no condition for {compare:?}"),
    })
}

fn operation(operation: &RequestOp) -> Result<Value> {
    Ok(match &operation.request {
        Some(Request::RequestRange(range)) => json!({"Type": "range-operation", "Range": {
            "Start": from_utf8(&range.key)?,
            "End": from_utf8(&range.range_end)?,
            "Limit": range.limit,
        }}),
        Some(Request::RequestPut(put)) => json!({"Type": "put-operation", "Put": {
            "Key": from_utf8(&put.key)?,
            "Value": {"Value": from_utf8(&put.value)?},
            "LeaseID": put.lease,
        }}),
        Some(Request::RequestDeleteRange(delete)) if delete.range_end.is_empty() => {
            json!({"Type": "delete-operation", "Delete": {"Key": from_utf8(&delete.key)?}})
        }
        _ => bail!("etcd's model has no operation for {operation:?}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_may_lag_but_not_differ() {
        assert_eq!(longest(&[vec![1], vec![1, 2, 3], vec![1, 2]]).unwrap(), [1, 2, 3]);
        assert!(longest(&[vec![1, 3], vec![1, 2, 3]]).is_err());
        assert!(longest::<u8>(&[]).is_err());
    }
}
