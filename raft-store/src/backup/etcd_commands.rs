//! The commands of the etcd API in a log, which etcd's robustness model replays to validate watches and historical reads.

use std::collections::HashSet;

use crate::disk::DiskError;
use crate::disk::log::LogDisk;
use crate::proto::etcd::quorate::etcd::v1 as etcd;
use crate::raft::Payload;
use crate::raft::log::record;
use crate::state::entry::{self, Command, RequestId};

const READ_BYTES: usize = 2 << 20;

/// The first copy of each command, in log order. `None` if the log no longer has all its entries.
pub(super) fn read(log: &dyn LogDisk) -> Result<Option<Vec<etcd::Command>>, DiskError> {
    let Some((last, _)) = log.last()? else { return Ok(None) };
    let mut seen = HashSet::new();
    let mut commands = Vec::new();

    let mut next = 0;
    while next <= last {
        let records = log.read(next, last + 1, READ_BYTES)?;
        if records.is_empty() {
            return Ok(None);
        }

        for (index, bytes) in records {
            if index != next {
                return Ok(None);
            }
            if let Payload::Normal(body) = record::decode(index, &bytes)?.payload {
                collect(entry::decode(&body.0)?.command, &mut seen, &mut commands);
            }
            next += 1;
        }
    }

    Ok(Some(commands))
}

fn collect(command: Command, seen: &mut HashSet<RequestId>, commands: &mut Vec<etcd::Command>) {
    match command {
        Command::Etcd { id, command, .. } if seen.insert(id) => commands.push(command),
        Command::Frugal { entry } => collect(entry.command, seen, commands),
        Command::Several { entries } => {
            for entry in entries {
                collect(entry.command, seen, commands);
            }
        }
        _ => {}
    }
}
