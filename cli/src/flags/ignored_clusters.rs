//! `--ignore-cluster`, which members of both kinds take.

use clap::Args;

const ID_DIGITS: usize = 32;

#[derive(Clone, Debug, Args)]
pub(crate) struct IgnoredClusters {
    /// Start although the cluster with this id has fenced this member, or was in its data directory. Neither cluster fences the
    /// other from then on.
    #[arg(long = "ignore-cluster", value_name = "ID", value_delimiter = ',', value_parser = cluster_id)]
    pub ids: Vec<String>,
}

fn cluster_id(text: &str) -> Result<String, String> {
    let id = text.trim().to_ascii_lowercase();
    if id.len() == ID_DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        Ok(id)
    } else {
        Err(format!(
            "expected a cluster's whole id of {ID_DIGITS} hexadecimal digits, as the refusal to start prints it"
        ))
    }
}
