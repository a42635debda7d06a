//! Applies `--manifests` once the member is ready.

use std::path::Path;

use quorate_operations::manifests;

use crate::run::control_plane::ControlPlane;

/// Returns only if the cluster refuses the member.
pub(crate) async fn keep_applied(
    directory: Option<&Path>,
    member: &str,
    control_plane: &ControlPlane,
) -> anyhow::Result<()> {
    let Some(directory) = directory else { return std::future::pending().await };

    Box::pin(control_plane.ready()).await?;
    match manifests::keep_applied(directory, member, &control_plane.server).await {}
}
