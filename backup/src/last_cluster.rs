//! Whose backups a data directory holds.

use std::path::Path;

use crate::catalog::Series;

/// The id of the cluster that began the last series in `directory`.
pub fn last_cluster(directory: &Path) -> Option<String> {
    let entries = std::fs::read_dir(directory).ok()?.flatten();

    entries.filter_map(|entry| Series::parse(entry.file_name().to_str()?)).max().map(|series| series.cluster)
}
