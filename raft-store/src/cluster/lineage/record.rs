//! What is stored of a cluster's origin.
//!
//! The state holds only the predecessors' ids, which snapshots pass on to later restores. The rest lies beside the log, because
//! members that are restored one by one must get equal states.

use std::collections::BTreeSet;
use std::path::Path;

use bincode::{Decode, Encode};

use crate::cluster::peer::proto;
use crate::disk::log::{LogDisk, LogOp};
use crate::disk::{DiskError, Family, View, envelope};
use crate::error::OpenError;

const RECORD: &str = "lineage";
pub(crate) const PREDECESSORS_KEY: &[u8] = b"predecessors";
/// Older ones are dropped. Each takes 33 bytes of every handshake and of every probe by a node.
const MAX_PREDECESSORS: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Record {
    /// Cluster ids, the oldest first.
    pub(crate) predecessors: Vec<String>,
    /// The peer addresses of the last predecessor's members.
    pub(crate) former_addresses: Vec<String>,
    /// In Unix milliseconds; 0 for a cluster that was not restored.
    pub(crate) restored_ms: i64,
    pub(crate) ignored: BTreeSet<String>,
    pub(crate) fenced: Option<Mark>,
}

/// The cluster to which this member has given way.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Mark {
    pub(crate) cluster: String,
    pub(crate) peer: String,
    pub(crate) was_replaced: bool,
}

impl Mark {
    pub(crate) fn error(&self, path: &Path) -> OpenError {
        let (path, cluster, peer) = (path.to_owned(), self.cluster.clone(), self.peer.clone());
        if self.was_replaced {
            OpenError::Replaced { path, cluster, peer }
        } else {
            OpenError::Outlived { path, cluster, peer }
        }
    }
}

impl Record {
    pub(crate) fn load(log: &dyn LogDisk) -> Result<Self, DiskError> {
        log.meta(RECORD)?.map_or_else(|| Ok(Self::default()), |sealed| envelope::open(&sealed))
    }

    pub(crate) fn to_op(&self) -> LogOp {
        LogOp::Meta { name: RECORD, value: envelope::seal(self) }
    }

    /// Loads the record, and keeps in it that the `ignored` clusters are ignored. Refuses a member that is still fenced.
    pub(crate) fn open(log: &dyn LogDisk, path: &Path, ignored: &[String]) -> Result<Self, OpenError> {
        let disk = |error| OpenError::of_disk(path, error);
        let stored = Self::load(log).map_err(disk)?;
        let mut record = stored.clone();
        record.ignored.extend(ignored.iter().cloned());
        record.fenced.take_if(|mark| ignored.contains(&mark.cluster));
        record.expect_unfenced(path)?;

        if record != stored {
            log.write(&[record.to_op()]).map_err(disk)?;
        }
        Ok(record)
    }

    pub(crate) fn expect_unfenced(&self, path: &Path) -> Result<(), OpenError> {
        self.fenced.as_ref().map_or(Ok(()), |mark| Err(mark.error(path)))
    }

    /// Takes in what another member of the same cluster knows.
    pub(super) fn adopt(&mut self, peer: &proto::Lineage) {
        self.ignored.extend(peer.ignored.iter().cloned());
        if peer.restored_ms > self.restored_ms {
            self.restored_ms = peer.restored_ms;
            self.predecessors.clone_from(&peer.predecessors);
            self.former_addresses.clone_from(&peer.former_addresses);
        }
    }
}

/// The predecessors of a cluster that is restored from `view`, the state of `cluster`.
pub(crate) fn predecessors(view: &dyn View, cluster: Option<String>) -> Result<Vec<String>, DiskError> {
    let stored = view.get(Family::Meta, PREDECESSORS_KEY)?;
    let mut all: Vec<String> = stored.map_or_else(|| Ok(Vec::new()), |sealed| envelope::open(&sealed))?;
    all.extend(cluster);

    Ok(all.split_off(all.len().saturating_sub(MAX_PREDECESSORS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_level_10_opens() {
        let mark = Mark { cluster: "z".into(), peer: "p".into(), was_replaced: true };
        let record = Record {
            predecessors: vec!["x".into()],
            former_addresses: vec!["a:1".into()],
            restored_ms: 7,
            ignored: ["y".to_owned()].into(),
            fenced: Some(mark),
        };
        let stored = b"\x01\x01x\x01\x03a:1\x0e\x01\x01y\x01\x01z\x01p\x01";

        assert_eq!(bincode::decode_from_slice(stored, bincode::config::standard()).unwrap(), (record, stored.len()));
    }
}
