//! Records in a restored store which cluster it replaces, for [`crate::cluster::lineage`].

use jiff::Timestamp;

use crate::cluster::lineage::record::{self, PREDECESSORS_KEY, Record};
use crate::disk::log::LogDisk;
use crate::disk::{Batch, DiskError, Family, StateDisk, View, envelope};
use crate::raft::machine;
use crate::state::mvcc;
use crate::status::cluster_id;

/// Call it while `state` is still the old cluster's. A copy that replaces nothing forgets the earlier predecessors too.
pub(super) fn note(state: &dyn StateDisk, log: &dyn LogDisk, replaces_at: Option<Timestamp>) -> Result<(), DiskError> {
    let mut batch = Batch::default();
    let Some(now) = replaces_at else {
        batch.delete(Family::Meta, PREDECESSORS_KEY);
        return state.write(&batch);
    };

    let mut found = Err(DiskError::Io("the disk gave no view".to_owned()));
    state.view(&mut |view| found = record_of(view, now));
    let record = found?;

    batch.put(Family::Meta, PREDECESSORS_KEY, envelope::seal(&record.predecessors));
    state.write(&batch)?;
    log.write(&[record.to_op()])
}

fn record_of(view: &dyn View, now: Timestamp) -> Result<Record, DiskError> {
    let members = machine::applied(view)?.membership;
    let addresses = members.nodes().map(|(_, peer)| peer.address.clone()).filter(|address| !address.is_empty());

    Ok(Record {
        predecessors: record::predecessors(view, mvcc::scalars(view)?.cluster.map(cluster_id))?,
        former_addresses: addresses.collect(),
        restored_ms: now.as_millisecond(),
        ..Record::default()
    })
}
