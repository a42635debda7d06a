//! The alarms that health probes report.

use super::pb::{AlarmMember, AlarmType};
use crate::state::etcd::alarms::raised;
use crate::store::Store;

/// The names of all alarms that a probe of this member should hear of: its own, and those of clients.
pub async fn alarms(store: &Store) -> Vec<&'static str> {
    let parts = &store.0;
    let mut kinds = Vec::new();
    kinds.extend(parts.proposer.is_disk_full().then_some(AlarmType::Nospace));
    kinds.extend(parts.fence.is_raised().then_some(AlarmType::Corrupt));
    // A failed read is logged by the reader.
    if let Ok(raised) = parts.reader.view(|view| Ok(raised(view)?)).await {
        kinds.extend(raised.iter().map(AlarmMember::alarm));
    }
    kinds.iter().map(AlarmType::as_str_name).collect()
}
